//! An operator deletes events or sessions with SQL.

use std::sync::Arc;

use relaybus::admin::{Action, Actor, DeadLetters};
use relaybus::store::{DeliveryQuery, DeliveryStatus, EventStore, Settlement, Verdict};
use relaybus::{DispatcherOptions, RelayBus};
use relaybus_testing::store_suite::kit as contract;

use crate::kit::{Fixture, Worker, at, claimed, execute, fresh, fresh_id, handler};

async fn delete(fixture: &Fixture, rows: &str) {
    execute(fixture.store.path(), format!("DELETE FROM relaybus_{rows}")).await;
}

#[tokio::test]
async fn the_delivery_of_a_deleted_event_becomes_a_dead_letter_and_frees_its_key() {
    let fixture = Fixture::new().await;
    let key = |number| (number != 4).then(|| "k".to_owned());
    fixture.append(fresh(1, 5, key, at(0))).await;
    let mut worker = Worker::new(&fixture.store, at(0)).await;
    let turn = worker.turn(&[], 1, at(0)).await.unwrap();
    let retry = Verdict::Reschedule {
        due_at: at(1),
        error: "{}".to_owned(),
    };
    let retry = [Settlement::new(claimed(&turn.runs)[0].lease.clone(), retry)];
    let settled = worker.session.settle(&retry, at(0));
    settled.await.unwrap();

    // These are a head that is being retried, a follower, and a delivery without a key.
    delete(&fixture, "events WHERE seq IN (1, 3, 4)").await;
    let handled = worker.drain(10, at(2)).await;
    assert_eq!(handled, [2, 5].map(|number| fresh_id(number).to_string()));
    let query = DeliveryQuery::all().status(DeliveryStatus::Dead);
    let dead = fixture
        .store
        .parts()
        .admin
        .list_deliveries(&query, at(2))
        .await
        .unwrap();
    assert_eq!(dead.deliveries.len(), 3);
    for letter in dead.deliveries {
        assert!(letter.last_error.unwrap().contains("was deleted"));
    }
}

#[tokio::test]
async fn a_key_that_a_deleted_event_has_parked_is_listed_and_freed_by_a_discard() {
    let fixture = Fixture::new().await;
    let store = Arc::new(fixture.store.clone());
    let events = ["k1", "k2", "k3"].map(|id| contract::event(id).key("k"));
    contract::append(&*store, events, contract::at(0)).await;
    delete(&fixture, "events WHERE seq = 2").await;
    let mut worker = contract::Worker::open_parking(&store, &["h"], contract::at(1)).await;
    let run = worker.claim_run(10, &["k1"], contract::at(1)).await;
    worker.complete(&run[0], contract::at(1)).await;
    assert!(worker.claim_runs(10, 10, contract::at(2)).await.is_empty());

    let options = DispatcherOptions::default().enabled(false);
    let bus = RelayBus::builder(fixture.peer().await).dispatcher(options);
    let bus = bus.build().unwrap();
    let needs = format!("{:?}", bus.admin().needs().await.unwrap());
    assert!(needs.contains("was deleted"), "{needs}");
    let selection = DeadLetters::of(handler("h"));
    let plan = bus.admin().plan(Action::Discard { selection }).await;
    let actor = Actor::new("operator");
    bus.admin().act(plan.unwrap(), &actor, "").await.unwrap();
    assert_eq!(contract::ids(&worker.drain(contract::at(3)).await), ["k3"]);
}

#[tokio::test]
async fn a_restart_frees_the_deliveries_of_a_deleted_session() {
    let fixture = Fixture::new().await;
    let key = |number| (number > 5).then(|| "k".to_owned());
    fixture.append(fresh(1, 10, key, at(0))).await;
    let mut crashed = contract::Worker::open(&Arc::new(fixture.peer().await), &["h"], at(0)).await;
    assert_eq!(crashed.claim_runs(10, 10, at(0)).await.len(), 6);
    delete(&fixture, "sessions").await;

    // The first restart ends before its first sweep.
    let brief = Worker::new(&fixture.peer().await, at(1)).await;
    let closed = brief.session.close(at(1)).await;
    closed.unwrap();
    let mut worker = Worker::new(&fixture.store, at(2)).await;
    worker.sweep(0, at(2)).await.unwrap();
    assert_eq!(worker.drain(10, at(2)).await.len(), 10);
}

#[tokio::test]
async fn a_restart_after_a_graceful_shutdown_does_not_look_for_such_deliveries() {
    let fixture = Fixture::new().await;
    let mut costs = Vec::new();
    for _ in 0..2 {
        let before = fixture.store.calls();
        let mut worker = Worker::new(&fixture.store, at(0)).await;
        worker.sweep(0, at(0)).await.unwrap();
        let after = fixture.store.calls();
        costs.push((after.reads - before.reads, after.writes - before.writes));
        let closed = worker.session.close(at(0)).await;
        closed.unwrap();
    }
    assert_eq!(costs[0], costs[1]);
}
