//! The transactions that a dead worker leaves open, and the reused driver sessions that let a takeover abort them.

use std::process::Command;
use std::sync::Arc;

use futures_util::future::join_all;
use mongodb::bson::doc;
use relaybus::RelayBus;
use relaybus::store::operate::Change;
use relaybus::store::{EventStore, StoreTransaction, TransactionOptions};
use relaybus_stores::MongoStore;

use crate::kit::*;
use crate::log::Warnings;
use crate::proxy::{Fault, WRITE_CONFLICT};
use crate::silence::Sweeper;
use crate::timer_rules::{TrialEnded, bus};
use crate::timers::open;

const CHILD: &str = "RELAYBUS_TEST_DYING_WORKER";

#[derive(Clone, Copy, Debug)]
enum Work {
    Receive,
    Publish,
    SetTimer,
    FireTimer,
    Complete,
    AdminStep,
    EndSession,
}

impl Work {
    const ALL: [Self; 7] = [
        Self::Receive,
        Self::Publish,
        Self::SetTimer,
        Self::FireTimer,
        Self::Complete,
        Self::AdminStep,
        Self::EndSession,
    ];

    /// Prepares the store, calls `doom` to arm the crash, and then runs this kind of transaction.
    async fn run(self, store: &Arc<MongoStore>, doom: impl Fn()) {
        let bus = RelayBus::builder(MongoStore::clone(store)).build().unwrap();
        let publish = || bus.publish_detached(TrialEnded {}).key("k");
        let mut worker = Sweeper::open_plain(store).await;
        let events = ["a", "b"].map(|id| event(id).key("run").to(&["plain"]));
        append(&**store, events, at(0)).await;
        let completed = completions(&worker.turn(0, 2).await.unwrap());
        publish().timer("t").await.unwrap();
        doom();
        match self {
            Self::Receive => drop(
                store
                    .parts()
                    .outbox
                    .append_alone(&batch([event("received")], at(0)))
                    .await,
            ),
            Self::Publish => drop(publish().await),
            Self::SetTimer => drop(publish().timer("t").await),
            Self::FireTimer => bus.start().await.unwrap(),
            Self::Complete => {
                let request = relaybus::store::TurnRequest::new(at(0)).completing(&completed);
                drop(worker.session.turn(&request).await);
            }
            Self::AdminStep => drop(
                store
                    .parts()
                    .admin
                    .step(&step(Change::Requeue(Vec::new())))
                    .await,
            ),
            Self::EndSession => drop(worker.session.close(at(0)).await),
        }
        std::future::pending().await
    }
}

async fn open_transactions(observer: &MongoStore, app_name: &str) -> usize {
    let pipeline = [
        doc! { "$currentOp": {} },
        doc! { "$match": { "appName": app_name, "transaction": { "$exists": true } } },
    ];
    let found = observer
        .client()
        .database("admin")
        .aggregate(pipeline)
        .await
        .unwrap();
    futures_util::StreamExt::count(found).await
}

/// The child process of the next test. It ends without any cleanup just before its commit would reach the server.
#[tokio::test]
async fn a_worker() {
    let Ok(task) = std::env::var(CHILD) else {
        return;
    };
    let [number, name, url] = Vec::from_iter(task.split(' ').map(str::to_owned))
        .try_into()
        .unwrap();
    let place = Place { url, name };
    let (store, proxy) = open(&place).await;
    eprint!("{}", proxy.address);
    let doom = || {
        proxy.harm(|name, _| match name {
            "commitTransaction" => std::process::exit(9),
            _ => None,
        })
    };
    let (work, store) = (Work::ALL[number.parse::<usize>().unwrap()], Arc::new(store));
    tokio::time::timeout(WAIT_TIMEOUT, work.run(&store, doom))
        .await
        .unwrap();
}

#[tokio::test]
async fn a_takeover_aborts_each_transaction_that_the_store_opens() {
    for (number, work) in Work::ALL.iter().enumerate() {
        let place = Place::new();
        let other = place.store().await;
        let child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "open_transactions::a_worker", "--nocapture"])
            .env(CHILD, format!("{number} {} {}", place.name, place.url))
            .output()
            .unwrap();
        assert_eq!(child.status.code(), Some(9), "{work:?}: {child:?}");
        let app_name = String::from_utf8(child.stderr).unwrap();
        assert_eq!(open_transactions(&other, &app_name).await, 1, "{work:?}");
        let seen = Sweeper::open_plain(&other).await.sweep_all(1..=4).await;
        assert_eq!(open_transactions(&other, &app_name).await, 0, "{work:?}");
        assert_eq!(seen[0], (4, "takeover".to_owned()), "{work:?}");
        other
            .parts()
            .outbox
            .append_alone(&batch([event("received").key("k")], at(0)))
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn recording_the_driver_sessions_of_many_concurrent_publishes_costs_at_most_two_updates() {
    let place = Place::new();
    let (store, proxy) = place.proxied().await;
    let _worker = Sweeper::open_plain(&store).await;
    proxy.take();
    for _ in 0..2 {
        let publish = async |event: Draft| {
            store
                .parts()
                .outbox
                .append_alone(&batch([event.key("k")], at(0)))
                .await
                .unwrap()
        };
        join_all(fresh(60).map(publish)).await;
    }
    let updates = proxy
        .names()
        .iter()
        .filter(|name| *name == "update")
        .count();
    assert!((1..=2).contains(&updates), "{updates}");
}

/// The publishes run on reused driver sessions.
#[tokio::test]
async fn publish_detached_warns_while_waiting_for_a_locked_key_or_timer() {
    let (place, warnings) = (Place::new(), Warnings::collect());
    let (store, other) = (open(&place).await.0, bus(open(&place).await.0));
    let _worker = Sweeper::open_plain(&Arc::new(store.clone())).await;
    let bus = bus(store);
    let write = async || {
        let publish = || bus.publish_detached(TrialEnded {}).key("k");
        tokio::try_join!(publish(), publish().timer("t")).unwrap();
    };
    write().await;
    let mut holder = begin(other.store()).await;
    other
        .publish(&mut holder, TrialEnded {})
        .key("k")
        .await
        .unwrap();
    other.cancel_timer(&mut holder, "t").await.unwrap();
    tokio::join!(write(), async {
        until("both warn", async || {
            warnings.count("a write is blocked") == 2
        })
        .await;
        holder.commit().await.unwrap();
    });
}

#[tokio::test]
async fn a_publish_conflict_never_restarts_a_handler_transaction_on_a_reused_driver_session() {
    let place = Place::new();
    let (store, proxy) = place.proxied().await;
    let options = TransactionOptions::of_handler();
    let handle = async |event: Draft| {
        let mut tx = store.begin(&options).await.unwrap();
        append_in(&*store, &mut tx, [event.key("k")], at(0)).await;
        tx.commit().await.unwrap();
    };
    for _ in 0..3 {
        join_all(fresh(8).map(&handle)).await;
    }
    // After a conflict, the store must not restart the transaction, which would lose the first write. The driver
    // session's operation time does not always reveal that write.
    let mut tx = store.begin(&options).await.unwrap();
    append_in(&*store, &mut tx, fresh(1), at(0)).await;
    proxy.harm_next("insert", Fault::Held(WRITE_CONFLICT));
    store
        .append(&mut tx, &batch(fresh(1), at(0)))
        .await
        .unwrap_err();
    tx.rollback().await.unwrap();
}
