//! Races between admin actions and workers on separate connections, as described in `operate/mod.rs`.

use std::cell::Cell;

use relaybus::Error;
use relaybus::event::OrderingKey;
use relaybus::store::operate::{Change, Counting, Listing, Pause, PauseTarget};
use relaybus::store::{
    Completed, DeliveryId, DeliveryStatus, EventStore, PurgeRequest, RunPart, Settled, Settlement,
    TurnRequest, Verdict,
};
use relaybus_stores::SqliteStore;

use crate::kit::{
    Fixture, Worker, act, all_dead, at, claimed, completions, delivery_of, execute, fresh,
    fresh_id, handler, step,
};

fn one_key(_: u64) -> Option<String> {
    Some("k".to_owned())
}

async fn give_up(store: &SqliteStore, number: u64) -> u64 {
    let delivery = delivery_of(store, number).await;
    act(store, Change::GiveUp(delivery.into(), "no".into(), false)).await
}

#[tokio::test]
async fn an_operator_cannot_dead_letter_a_delivery_that_waits_in_a_claimed_run() {
    let fixture = Fixture::new().await;
    fixture.append(fresh(1, 3, one_key, at(0))).await;
    let mut worker = Worker::new(&fixture.store, at(0)).await;
    let runs = worker.turn(&[], 1, at(0)).await.unwrap().runs;
    assert_eq!(give_up(&fixture.peer().await, 2).await, 0);
    let done = completions(&runs, &mut Vec::new());
    let turn = worker.turn(&done, 0, at(0)).await.unwrap();
    assert_eq!(turn.completed, [Settled::Applied; 3]);
}

#[tokio::test]
async fn an_operator_cannot_reschedule_a_delivery_that_waits_in_a_newly_claimed_run() {
    let fixture = Fixture::new().await;
    fixture.append(fresh(1, 3, one_key, at(1))).await;
    let read = delivery_of(&fixture.store, 2).await;
    let mut worker = Worker::new(&fixture.store, at(1)).await;
    let runs = worker.turn(&[], 1, at(1)).await.unwrap().runs;
    assert_eq!(act(&fixture.store, Change::RunNow(read.into())).await, 0);
    let done = completions(&runs, &mut Vec::new());
    let turn = worker.turn(&done, 0, at(1)).await.unwrap();
    assert_eq!(turn.completed, [Settled::Applied; 3]);
}

#[tokio::test]
async fn rescheduling_a_claimed_delivery_with_an_outdated_timestamp_does_not_block_the_key() {
    let fixture = Fixture::new().await;
    fixture.append(fresh(1, 3, one_key, at(61))).await;
    let read = delivery_of(&fixture.store, 2).await;
    let mut worker = Worker::new(&fixture.store, at(61)).await;
    let runs = worker.turn(&[], 1, at(61)).await.unwrap().runs;
    // The admin step's timestamp is from when it began to wait for the lock, over a minute ago.
    assert_eq!(act(&fixture.store, Change::RunNow(read.into())).await, 1);
    let done = completions(&runs, &mut Vec::new());
    let turn = worker.turn(&done, 0, at(61)).await.unwrap();
    assert_eq!(
        turn.completed,
        [Settled::Applied, Settled::Lost, Settled::Lost]
    );
    assert_eq!(
        worker.drain(1, at(61)).await,
        [2, 3].map(|number| fresh_id(number).to_string())
    );
}

#[tokio::test]
async fn a_session_ended_by_an_operator_is_taken_over_even_if_the_worker_is_alive() {
    let fixture = Fixture::new().await;
    let store = &fixture.store;
    fixture.append(fresh(1, 1, one_key, at(0))).await;
    let read = delivery_of(store, 1).await;
    let mut worker = Worker::new(store, at(0)).await;
    worker.turn(&[], 1, at(0)).await.unwrap();
    assert_eq!(act(store, Change::EndSession("worker".into())).await, 1);
    let mut sibling = Worker::new(store, at(0)).await;
    // This is the stored name of a session that has no liveness lock.
    let living = ["worker ".to_owned()];
    let mut sweep = TurnRequest::new(at(0));
    (sweep.sweep, sweep.living) = (true, &living);
    sibling.session.turn(&sweep).await.unwrap();
    assert_eq!(
        act(store, Change::GiveUp(read.into(), "no".into(), false)).await,
        0
    );
    let freed = delivery_of(store, 1).await;
    assert_eq!((freed.status, freed.attempts), (DeliveryStatus::Pending, 1));
}

#[tokio::test]
async fn an_admin_action_changes_nothing_if_writing_the_audit_log_fails() {
    let fixture = Fixture::new().await;
    fixture.append(fresh(1, 2, one_key, at(0))).await;
    let fail = "CREATE TRIGGER fail BEFORE UPDATE ON relaybus_actions BEGIN SELECT RAISE(ABORT, 'no'); END";
    execute(fixture.store.path(), fail.to_owned()).await;
    let before = delivery_of(&fixture.store, 1).await;
    let admin = &*fixture.store.parts().admin;
    let step = step(Change::GiveUp(before.clone().into(), "no".into(), false));
    admin.step(&step).await.unwrap_err();
    // `verify` needs the write lock, so it waits until the failed transaction has ended.
    fixture.store.parts().backend.verify().await.unwrap();
    assert_eq!(delivery_of(&fixture.store, 1).await, before);
    assert_eq!(admin.records(None, 1).await.unwrap(), []);
}

#[tokio::test]
async fn admin_queries_and_workers_do_not_block_each_other() {
    let fixture = Fixture::new().await;
    let store = &fixture.store;
    fixture.append(fresh(1, 3, |_| None, at(0))).await;
    let writing = store.begin(&Default::default()).await.unwrap();
    delivery_of(store, 1).await;
    drop(writing);
    let [questions, _] = store.operators_pools();
    let mut taken = Vec::new();
    for _ in 0..questions.options().get_max_connections() {
        taken.push(questions.acquire().await.unwrap());
    }
    let mut worker = Worker::new(store, at(0)).await;
    assert_eq!(worker.sweep(10, at(0)).await.unwrap().runs.len(), 3);
}

/// This also holds for a key with special characters.
#[tokio::test]
async fn polling_a_paused_key_takes_no_write_lock() {
    let fixture = Fixture::new().await;
    let key = "a\n\"\\\u{1b}\u{202e}🔑";
    fixture
        .append(fresh(1, 3, |_| Some(key.into()), at(0)))
        .await;
    let mut worker = Worker::new(&fixture.store, at(0)).await;
    let pause = Pause {
        target: PauseTarget {
            handler: handler("h"),
            key: Some(OrderingKey::new(key).unwrap()),
        },
        since: at(0),
        actor: "maria".into(),
        reason: String::new(),
    };
    act(&fixture.store, Change::Pause(pause)).await;
    assert!(worker.drain(10, at(0)).await.is_empty());
    let before = fixture.store.calls();
    assert!(worker.drain(10, at(0)).await.is_empty());
    assert_eq!(fixture.store.calls().writes, before.writes);
}

#[tokio::test]
async fn an_admin_lookup_finds_a_delivery_that_was_rescheduled_after_the_clock_jumped_back() {
    let fixture = Fixture::new().await;
    fixture.append(fresh(1, 1, |_| None, at(3_600))).await;
    let mut worker = Worker::new(&fixture.store, at(0)).await;
    worker.sweep(0, at(0)).await.unwrap();
    assert_eq!(delivery_of(&fixture.store, 1).await.due_at, at(0));
}

#[tokio::test]
async fn an_event_is_delivered_or_purged_and_never_both() {
    let fixture = Fixture::new().await;
    let operator = fixture.peer().await;
    let mut worker = Worker::new(&fixture.store, at(0)).await;
    for number in (2..40).step_by(2) {
        // The newest event is never purged.
        fixture.append(fresh(number, 2, |_| None, at(0))).await;
        worker.drain(10, at(0)).await;
        let late = DeliveryId::new(handler("late"), fresh_id(number));
        let change = match number % 4 {
            0 => Change::deliver(late),
            _ => Change::DeliverAgain(handler("h"), vec![fresh_id(number)]),
        };
        let (_, delivered) = tokio::join!(act(&fixture.store, purge()), act(&operator, change));
        let located = operator.parts().admin.locate(&fresh_id(number)).await;
        assert_eq!(located.unwrap().is_some(), delivered == 1);
    }
}

fn purge() -> Change {
    let mut request = PurgeRequest::new(500);
    request.completed_before = Some(at(3_600));
    Change::Purge(request)
}

#[tokio::test]
async fn every_delivery_completes_once_despite_concurrent_admin_actions() {
    const ROUNDS: u64 = 40;
    let fixture = Fixture::new().await;
    let operators = [fixture.peer().await, fixture.peer().await];
    let workers = [fixture.peer().await, fixture.peer().await];
    let is_over = Cell::new(false);
    let operating = async {
        for round in 0..ROUNDS {
            let key = |number| (number % 4 > 0).then(|| format!("k{}", number % 4));
            tokio::join!(
                fixture.append(fresh(round * 10, 10, key, at(0))),
                meddle(&operators, round)
            );
        }
        is_over.set(true);
    };
    let ((), mut done, others) = tokio::join!(
        operating,
        work(&workers[0], &is_over),
        work(&workers[1], &is_over)
    );
    done.extend(others);
    let mut last = Worker::new(&fixture.store, at(0)).await;
    last.sweep(0, at(0)).await.unwrap();
    act(&fixture.store, requeue_all(&fixture.store).await).await;
    done.extend(last.drain(10, at(60)).await);
    done.sort();
    assert_eq!(
        done,
        Vec::from_iter((0..ROUNDS * 10).map(|number| fresh_id(number).to_string()))
    );
    let queues = operators[0].parts().admin.queues(Counting::Exact, at(0));
    assert_eq!(queues.await.unwrap(), []);
}

/// Two operators concurrently apply the same admin steps to deliveries that workers are handling.
async fn meddle(operators: &[SqliteStore; 2], round: u64) {
    let [one, other] = operators.each_ref().map(|store| &*store.parts().admin);
    let mut changes = vec![requeue_all(&operators[0]).await, purge()];
    let page = one.page(&Listing::Unfinished(handler("h")), None, 8).await;
    changes.extend(page.unwrap().items.into_iter().map(|delivery| {
        if delivery.due_at > at(0) {
            Change::RunNow(delivery.into())
        } else {
            Change::GiveUp(delivery.into(), "no".into(), false)
        }
    }));
    if round % 5 == 4 {
        changes.insert(1, Change::EndSession("worker".into()));
    }
    for mut step in changes.into_iter().map(step) {
        step.is_last = false;
        let (first, second) = tokio::try_join!(one.step(&step), other.step(&step)).unwrap();
        assert_eq!((first.steps, &first), (1, &second));
    }
}

async fn requeue_all(store: &SqliteStore) -> Change {
    let listing = Listing::DeadInOrder(all_dead());
    let page = store.parts().admin.page(&listing, None, 500).await;
    let dead = page.unwrap().items.into_iter();
    Change::Requeue(dead.map(|dead| (dead, at(0))).collect())
}

/// Claims runs, and fails some deliveries at their first attempt. Returns the ids of the events whose completions were
/// committed.
async fn work(store: &SqliteStore, is_over: &Cell<bool>) -> Vec<String> {
    let mut done = Vec::new();
    let mut worker = Worker::new(store, at(0)).await;
    while !is_over.get() {
        let runs = match worker.sweep(1, at(0)).await {
            Err(Error::SessionLost) => {
                worker = Worker::new(store, at(0)).await;
                continue;
            }
            turn => turn.unwrap().runs,
        };
        let run = claimed(&runs);
        for (place, delivery) in run.iter().enumerate() {
            let lease = delivery.lease.clone();
            if lease.position % 5 == 0 && !delivery.redelivered() {
                let verdict = Verdict::Reschedule {
                    due_at: at(60),
                    error: "later".into(),
                };
                let failed = [Settlement::new(lease, verdict)];
                worker.session.settle(&failed, at(0)).await.unwrap();
                break;
            }
            let part = if place + 1 < run.len() {
                RunPart::Continues
            } else {
                RunPart::Last
            };
            if !complete(store, &Completed::new(lease, part)).await {
                break;
            }
            done.push(delivery.event.id.to_string());
        }
    }
    done
}

async fn complete(store: &SqliteStore, completed: &Completed) -> bool {
    use relaybus::store::StoreTransaction;
    let mut transaction = store.begin(&Default::default()).await.unwrap();
    let settled = store.complete_in(&mut transaction, completed, at(0)).await;
    transaction.commit().await.unwrap();
    settled.unwrap() == Settled::Applied
}

#[tokio::test]
async fn a_requeue_by_id_costs_a_few_statements_per_page() {
    let fixture = Fixture::new().await;
    let store = std::sync::Arc::new(fixture.store.clone());
    let sent = || store.calls().reads + store.calls().writes;
    crate::requeue_costs::a_page_costs_at_most(&store, 5, sent).await;
}
