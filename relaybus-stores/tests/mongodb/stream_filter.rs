//! A worker's change stream filters out the buckets (groups of lanes) of other workers, and loses no wake-up when a
//! bucket changes its owner. No worker here polls.

use std::sync::atomic::Ordering::SeqCst;

use futures_util::TryStreamExt;
use mongodb::bson::{Document, doc};
use relaybus::store::EventStore;
use relaybus::store::operate::{Change, Pause, PauseTarget};
use relaybus_servers::mongodb::Mongodb;
use relaybus_stores::MongoStore;

use crate::kit::*;
use crate::wakeups::{next, watch};
use crate::woken_fleet::{Fleet, due_now, is_full, next_event};

/// A store whose connections carry the name of its database.
async fn store(place: &Place) -> MongoStore {
    let mut options = mongodb::options::ClientOptions::parse(&place.url)
        .await
        .unwrap();
    options.app_name = Some(place.name.clone());
    let client = mongodb::Client::with_options(options).unwrap();
    place.options().with_client(client).unwrap()
}

async fn operations(observer: &MongoStore, filter: Document) -> Vec<Document> {
    let all = doc! { "$currentOp": { "idleCursors": true, "idleConnections": true, "idleSessions": false } };
    let admin = observer.client().database("admin");
    let found = admin.aggregate([all, doc! { "$match": filter }]).await;
    found.unwrap().try_collect().await.unwrap()
}

/// Waits until the server has exactly these change streams on the outbox.
async fn expect_streams(observer: &MongoStore, filtered: usize, unfiltered: usize) {
    let outbox = format!("{}.relaybus_outbox", observer.db().name());
    until("the expected streams are open", async || {
        let all = operations(observer, doc! { "ns": &outbox, "cursor.tailable": true }).await;
        let narrow = all.iter().filter(|one| one.to_string().contains("$nin"));
        (narrow.count(), all.len()) == (filtered, filtered + unfiltered)
    })
    .await;
}

async fn rebalance(fleet: &Fleet<MongoStore>) {
    for round in 0..4 * fleet.buses.len() {
        fleet.sweep(round % fleet.buses.len()).await;
    }
}

#[tokio::test]
async fn an_admin_action_wakes_every_worker() {
    let place = Place::new();
    let operator = place.store().await;
    let fleet = Fleet::start(vec![store(&place).await, store(&place).await], 1).await;
    expect_streams(&operator, 2, 0).await;
    fleet.trickle(&operator, 5).await;
    let claims = || fleet.buses.iter().map(|bus| &bus.store().claims);
    claims().for_each(|count| count.store(0, SeqCst));
    let (actor, reason, key) = Default::default();
    let handler = handler("other");
    let pause = Pause {
        target: PauseTarget { handler, key },
        since: at(0),
        actor,
        reason,
    };
    let pause = step(Change::Pause(pause));
    operator.parts().admin.step(&pause).await.unwrap();
    until("all claim", async || {
        claims().all(|count| count.load(SeqCst) > 0)
    })
    .await;
    fleet.stop().await;
}

#[tokio::test]
async fn a_shared_change_stream_is_unfiltered_only_while_the_application_watches_the_store() {
    let place = Place::new();
    let (publisher, shared) = (place.store().await, store(&place).await);
    let stores = vec![shared.clone(), shared.clone(), store(&place).await];
    let fleet = Fleet::start(stores, 1).await;
    expect_streams(&publisher, 2, 0).await;
    fleet.trickle(&publisher, 20).await;

    let (guard, mut woken) = watch(&shared).await;
    next(&mut woken).await;
    for _ in 0..20 {
        fleet.trickle(&publisher, 1).await;
        next(&mut woken).await;
    }
    drop(guard);
    fleet.sweep(0).await;
    expect_streams(&publisher, 2, 0).await;
    fleet.stop().await;
}

#[tokio::test]
async fn a_worker_is_woken_for_events_in_lanes_acquired_from_another_worker() {
    for yields in [true, false] {
        let place = Place::new();
        let other = place.store().await;
        let far = at(86_400 * 36_500);
        let mut peer = Worker::open(&other, &["h0"], far).await;
        let fleet = Fleet::start(vec![store(&place).await], 1).await;
        expect_streams(&other, 1, 0).await;
        if yields {
            let mut request = relaybus::store::TurnRequest::new(at(0));
            (request.sweep, request.draining) = (true, true);
            peer.send(&request).await.unwrap();
        } else {
            let sessions = collection(&other, "relaybus_sessions");
            let filter = doc! { "x": { "$gte": far.as_micros() } };
            let expire = doc! { "$set": { "x": 0_i64 } };
            sessions.update_one(filter, expire).await.unwrap();
        }
        rebalance(&fleet).await;
        fleet.trickle(&other, 10).await;
        expect_streams(&other, 0, 1).await;
        fleet.stop().await;
    }
}

mod fleet {
    use super::*;

    /// No cursor or connection is leaked either.
    #[tokio::test]
    async fn no_wake_up_is_lost_while_workers_start_and_stop() {
        let place = Place::new();
        let publisher = place.store().await;
        let mut fleet = Fleet::start(vec![store(&place).await], 2).await;
        for round in 0..if is_full() { 40 } else { 12 } {
            let joining = place.options().connect(&place.url).await.unwrap();
            fleet.join(joining).await;
            tokio::join!(rebalance(&fleet), fleet.trickle(&publisher, 4));
            match round {
                0..3 => expect_streams(&publisher, 2, 0).await,
                // The first worker's lanes have changed so often that it stops reopening its change stream with a new
                // filter.
                11.. => expect_streams(&publisher, 1, 1).await,
                _ => {}
            }
            fleet.buses.pop().unwrap().stop().await.unwrap();
            tokio::join!(rebalance(&fleet), fleet.trickle(&publisher, 4));
        }
        expect_streams(&publisher, 0, 1).await;
        until("the replaced connections are closed", async || {
            operations(&publisher, doc! { "appName": &place.name })
                .await
                .len()
                <= 10
        })
        .await;
        fleet.stop().await;
    }

    #[tokio::test]
    async fn a_new_change_stream_reports_an_earlier_write_once_a_majority_confirms_it() {
        let server = Mongodb::replica_set(1).unwrap();
        let place = Place::at(&server.url());
        let (publisher, first) = (place.store().await, store(&place).await);
        let fleet = Fleet::start(vec![first.clone(), store(&place).await], 1).await;
        expect_streams(&publisher, 2, 0).await;
        let admin = publisher.client().database("admin");
        let hold_majority = async |mode: &str| {
            let point = doc! { "configureFailPoint": "disableSnapshotting", "mode": mode };
            admin.run_command(point).await.unwrap();
        };
        hold_majority("alwaysOn").await;
        let batch = due_now([next_event().fresh()]);
        let (published, ()) = tokio::join!(publisher.parts().outbox.append_alone(&batch), async {
            until("the insert", async || {
                count(&publisher, "relaybus_outbox").await == 1
            })
            .await;
            let (_guard, mut woken) = watch(&first).await;
            next(&mut woken).await;
            while woken.try_recv().is_ok() {}
            hold_majority("off").await;
            // Write something unrelated, so that the earlier write becomes visible to majority reads.
            collection(&publisher, "other")
                .insert_one(doc! {})
                .await
                .unwrap();
            next(&mut woken).await;
        });
        published.unwrap();
        fleet.stop().await;
    }
}
