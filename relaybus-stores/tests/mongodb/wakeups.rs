//! Wake-ups through the change stream, and what happens when the stream is unavailable.

use std::sync::Arc;

use relaybus::store::operate::{Change, Pause, PauseTarget};
use relaybus::store::{ClaimRequest, EventStore, HandlerSlots, TurnRequest, WatchGuard};
use relaybus_stores::MongoStore;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::kit::*;
use crate::proxy::Fault;

const HISTORY_LOST: i32 = 286;

pub async fn watch(store: &MongoStore) -> (Option<WatchGuard>, UnboundedReceiver<()>) {
    let (wake, woken) = unbounded_channel();
    (
        store
            .parts()
            .outbox
            .watch(Arc::new(move || _ = wake.send(())))
            .await
            .unwrap(),
        woken,
    )
}

pub async fn next(woken: &mut UnboundedReceiver<()>) {
    tokio::time::timeout(WAIT_TIMEOUT, woken.recv())
        .await
        .expect("a wake-up");
}

#[tokio::test]
async fn a_late_commit_is_claimed_without_a_sweep() {
    let place = Place::new();
    let store = place.store().await;
    let (_guard, mut woken) = watch(&store).await;
    let mut worker = Worker::open(&store, &["h"], at(50)).await;
    worker.expect_nothing(at(50)).await;
    append(
        &*place.store().await,
        [event("a"), event("b").key("k")],
        at(0),
    )
    .await;
    next(&mut woken).await;
    let slots = [HandlerSlots::new(handler("h"), 10)];
    let request = TurnRequest::new(at(50)).claiming(ClaimRequest::new(&slots, 10, 1));
    assert_eq!(worker.send(&request).await.unwrap().runs.len(), 2);
}

/// The stream uses a long poll of ten seconds.
#[tokio::test]
async fn all_watchers_of_a_store_share_one_change_stream() {
    let place = Place::new();
    let (store, proxy) = place.proxied().await;
    let (tell, mut waits) = unbounded_channel();
    proxy.harm(move |name, command| {
        if name == "getMore" {
            _ = tell.send(command.get_i32("maxTimeMS").ok());
        }
        None
    });
    let _watches = (watch(&store).await, watch(&store).await);
    assert_eq!(waits.recv().await, Some(Some(10_000)));
    assert_eq!(proxy.names(), ["aggregate", "getMore"]);
}

/// Local commits wake the worker directly. Reopening the stream wakes it too, in case it missed a commit.
#[tokio::test]
async fn a_change_stream_failure_loses_no_wake_up() {
    let place = Place::new();
    let ((store, proxy), other) = (place.proxied().await, place.store().await);
    proxy.harm(|name, _| (name == "aggregate").then_some(Fault::Held(HISTORY_LOST)));
    let (_guard, mut woken) = watch(&store).await;
    for events in [1, 2] {
        append(&*store, fresh(events), at(0)).await;
        woken.try_recv().expect("its own commit");
    }
    // The next change stream fails after it opens. Its replacement stays open.
    proxy.harm_next("getMore", Fault::Held(HISTORY_LOST));
    next(&mut woken).await;
    next(&mut woken).await;
    append(&*other, fresh(1), at(0)).await;
    next(&mut woken).await;
}

#[tokio::test]
async fn a_store_that_only_polls_opens_no_stream() {
    let place = Place::new();
    let (client, proxy) = proxied_client(url()).await;
    let store = place
        .options()
        .change_streams(false)
        .with_client(client)
        .unwrap();
    let (_guard, mut woken) = watch(&store).await;
    append(&store, fresh(1), at(0)).await;
    woken.try_recv().unwrap();
    assert_eq!(proxy.names(), ["insert"]);
}

/// The action leaves no extra document in the outbox.
#[tokio::test]
async fn an_admin_action_from_another_process_takes_effect_without_a_sweep() {
    let place = Place::new();
    let (store, operator) = (place.store().await, place.store().await);
    append(&*store, [event("a"), event("b").key("k")], at(0)).await;
    let (_guard, mut woken) = watch(&store).await;
    let mut worker = Worker::open(&store, &["h"], at(50)).await;
    let slots = [HandlerSlots::new(handler("h"), 10)];
    let request = TurnRequest::new(at(50)).claiming(ClaimRequest::new(&slots, 10, 1));
    let target = PauseTarget {
        handler: handler("h"),
        key: None,
    };
    let (actor, reason) = Default::default();
    let pause = Pause {
        target: target.clone(),
        since: at(0),
        actor,
        reason,
    };
    for (change, paused, runs) in [(Change::Pause(pause), 1, 0), (Change::Resume(target), 0, 2)] {
        operator.parts().admin.step(&step(change)).await.unwrap();
        next(&mut woken).await;
        let turn = worker.send(&request).await.unwrap();
        assert_eq!(
            (turn.paused.unwrap().len(), turn.runs.len()),
            (paused, runs)
        );
    }
    assert_eq!(count(&store, "relaybus_outbox").await, 2);
}

mod fleet {
    use relaybus::store::{HandleOf, StoreTransaction};

    use super::*;
    use crate::woken_fleet::{self, Fleet, is_full};

    async fn store(place: &Place) -> MongoStore {
        place.options().connect(&place.url).await.unwrap()
    }

    #[tokio::test]
    async fn every_way_to_publish_wakes_only_the_owner_of_the_lane() {
        let place = Place::new();
        let stores = vec![
            store(&place).await,
            store(&place).await,
            store(&place).await,
        ];
        let (publisher, fleet) = (store(&place).await, Fleet::start(stores, 3).await);
        let detached =
            async |batch| drop(publisher.parts().outbox.append_alone(&batch).await.unwrap());
        fleet.wakes_only_the_owner("detached", detached).await;
        let in_ours = async |batch| {
            let mut transaction = begin(&publisher).await;
            publisher
                .append(transaction.handle(), &batch)
                .await
                .unwrap();
            transaction.commit().await.unwrap();
        };
        fleet
            .wakes_only_the_owner("the store's transaction", in_ours)
            .await;
        let in_theirs = async |batch| {
            let mut session = publisher.db().client().start_session().await.unwrap();
            session.start_transaction().await.unwrap();
            publisher.append(session.handle(), &batch).await.unwrap();
            session.commit_transaction().await.unwrap();
        };
        fleet
            .wakes_only_the_owner("the application's transaction", in_theirs)
            .await;
        fleet.stop().await;
    }

    #[tokio::test]
    async fn a_worker_claims_from_newly_acquired_lanes_without_a_poll() {
        let place = Place::new();
        let stores = [
            store(&place).await,
            store(&place).await,
            store(&place).await,
        ];
        woken_fleet::a_worker_claims_from_newly_acquired_lanes_without_a_poll(stores).await;
    }

    #[tokio::test]
    async fn an_event_costs_the_same_with_more_workers() {
        let cost = async |workers: usize| {
            let place = Place::new();
            let (mut stores, mut proxies) = (Vec::new(), Vec::new());
            for _ in 0..=workers {
                let (client, proxy) = proxied_client(url()).await;
                stores.push(place.options().with_client(client).unwrap());
                proxies.push(proxy);
            }
            let (publisher, fleet) = (stores.pop().unwrap(), Fleet::start(stores, 3).await);
            fleet.trickle(&publisher, 3).await;
            let sent =
                || -> Vec<String> { proxies.iter().flat_map(|proxy| proxy.names()).collect() };
            sent();
            let events = if is_full() { 100 } else { 20 };
            let began = std::time::Instant::now();
            fleet.trickle(&publisher, events).await;
            let all = sent();
            fleet.stop().await;
            let streams = all.iter().filter(|name| *name == "getMore").count();
            println!(
                "{workers} workers, {events} events: {} commands, and {streams} of change streams",
                all.len() - streams
            );
            // An idle stream also sends a `getMore` every ten seconds.
            let idle = workers * (began.elapsed().as_secs() / 10) as usize;
            assert!(streams <= 2 * events + idle, "{streams}");
            all.len() - streams
        };
        let (few, many) = (cost(3).await, cost(if is_full() { 30 } else { 6 }).await);
        assert!(2 * many <= 3 * few);
    }
}

#[tokio::test]
async fn one_stall_after_the_stream_has_opened_does_not_disable_it() {
    let place = Place::new();
    let (publisher, address) = (place.store().await, place.url.split('/').nth(2).unwrap());
    let proxy = relaybus_servers::Proxy::start(address).unwrap();
    let url = format!(
        "mongodb://127.0.0.1:{}/?directConnection=true",
        proxy.port()
    );
    let store = place.options().connect(url).await.unwrap();
    let (_guard, mut woken) = watch(&store).await;
    proxy.stall_answers();
    // sleep: the stall just outlasts the store's test for an exhausted connection pool.
    tokio::time::sleep(std::time::Duration::from_millis(2_250)).await;
    proxy.resume();
    while woken.try_recv().is_ok() {}
    append(&*publisher, [event("a")], at(0)).await;
    next(&mut woken).await;
}
