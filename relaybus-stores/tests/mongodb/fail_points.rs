//! Injects each fault into each command of each operation. The commands are not listed anywhere: the first one gets the
//! fault, then the second, and so on until the operation ends without reaching the fault.
//!
//! An operation's first `EXHAUSTIVE` commands get every fault. Each later command gets one of the faults, or all of
//! them when `RELAYBUS_EVERY_FAULT` is set.
//!
//! The test retries a failed call, as the bus does. The remaining deliveries must then be the same as without the
//! fault.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::join_all;
use mongodb::bson::doc;
use relaybus::Result;
use relaybus::store::{
    CommitError, Completed, DeliveryQuery, EventQuery, EventStore, LeaseState, PurgeRequest,
    SessionRequest, Settled, Settlement, StoreTransaction, Turn, TurnRequest,
};
use relaybus_servers::mongodb::Mongodb;
use relaybus_stores::MongoStore;

use crate::kit::*;
use crate::proxy::{Fault, Proxy, unconfirmed};

const NOT_PRIMARY: i32 = 10_107;
/// How many commands of an operation always get every fault.
const EXHAUSTIVE: usize = 3;
const BOTH: &[&str] = &["h", "i"];
/// The deliveries that each scenario starts with, each as its event, handler and attempt count.
const ALL: &str = "k1 h 0, k2 h 0, u h 0, u i 0";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operation_has_the_same_result_whichever_command_fails() {
    let server = Mongodb::replica_set(1).unwrap();
    let faults = [
        Fault::Point(doc! { "closeConnection": true }),
        Fault::Point(doc! { "errorCode": NOT_PRIMARY }),
        Fault::Point(unconfirmed()),
        Fault::LostAnswer,
        Fault::Held(NOT_PRIMARY),
    ];
    let scenes = [
        "publish",
        "publish one",
        "open",
        "claim",
        "complete",
        "settle",
        "handler",
        "hand back",
        "take over",
        "close",
        "operate",
        "purge",
    ];
    let mut harmed = 0;
    let is_exhaustive: bool = std::env::var_os("RELAYBUS_EVERY_FAULT").is_some();
    for (number, fault) in faults.iter().enumerate() {
        let is_due =
            |nth: &usize| is_exhaustive || *nth < EXHAUSTIVE || nth % faults.len() == number;
        let places = scenes.map(|_| Place::at(&server.url()));
        let all = scenes.iter().zip(&places).map(|(scene, place)| {
            Box::pin(at_each_command(place, scene, fault, (0..).filter(is_due)))
        });
        harmed += join_all(all).await.iter().sum::<usize>();
    }
    println!("{harmed} commands were harmed");
}

async fn at_each_command(
    place: &Place,
    name: &str,
    fault: &Fault,
    commands: impl Iterator<Item = usize>,
) -> usize {
    let (store, proxy) = place.proxied().await;
    let mut scene = Scene {
        store,
        proxy,
        fault: fault.clone(),
        nth: 0,
        seen: Arc::default(),
    };
    for (harmed, nth) in commands.enumerate() {
        scene.nth = nth;
        for name in ["relaybus_outbox", "relaybus_sessions"] {
            collection(&scene.store, name)
                .delete_many(doc! {})
                .await
                .unwrap();
        }
        append(
            &*scene.store,
            [
                event("k1").key("k"),
                event("k2").key("k"),
                event("u").to(BOTH),
            ],
            at(0),
        )
        .await;
        let (worker, expected) = scene.play(name).await;
        scene.proxy.heal();
        scene.proxy.deliver().await;
        assert_eq!(
            left(worker).await,
            expected,
            "{name}: {fault:?} at command {}",
            scene.nth
        );
        if scene.seen.swap(0, Ordering::SeqCst) <= scene.nth {
            assert!(scene.nth > 0, "{name} sends nothing");
            return harmed;
        }
    }
    unreachable!("the command numbers have no end")
}

/// Completes all remaining deliveries, and describes them in the format of `ALL`.
async fn left(mut worker: Worker<MongoStore>) -> String {
    let (mut seen, mut done) = (Vec::new(), Vec::new());
    until("all is handled", async || {
        let turn = repeated(async || worker.turn(&done, 10, 1, after_the_lease()).await).await;
        done = completions(&turn);
        seen.extend(turn.runs.into_iter().flat_map(|run| run.deliveries));
        done.is_empty()
            && repeated(async || worker.store().parts().admin.backlog().await)
                .await
                .is_empty()
    })
    .await;
    assert!(
        ids(&seen)
            .iter()
            .filter(|id| id.starts_with('k'))
            .is_sorted()
    );
    let mut seen: Vec<_> = seen
        .iter()
        .map(|one| format!("{} {} {}", one.event.id, one.lease.handler, one.attempts))
        .collect();
    seen.sort();
    seen.join(", ")
}

struct Scene {
    store: Arc<MongoStore>,
    proxy: Proxy,
    fault: Fault,
    nth: usize,
    seen: Arc<AtomicUsize>,
}

/// A scenario's result: the surviving worker, and the deliveries that should remain, in the format of `ALL`.
type Played = (Worker<MongoStore>, &'static str);

impl Scene {
    fn arm(&self) {
        let (fault, nth, seen) = (self.fault.clone(), self.nth, Arc::clone(&self.seen));
        self.proxy
            .harm(move |_, _| (seen.fetch_add(1, Ordering::SeqCst) == nth).then(|| fault.clone()));
    }

    async fn worker(&self) -> Worker<MongoStore> {
        self.proxy.heal();
        Worker::open(&self.store, BOTH, at(1)).await
    }

    async fn holding(&self) -> (Worker<MongoStore>, Turn) {
        let mut worker = self.worker().await;
        let turn = worker.turn(&[], 10, 10, at(1)).await.unwrap();
        (worker, turn)
    }

    async fn play(&self, name: &str) -> Played {
        match name {
            "publish" => {
                let events = vec![
                    event("k3").key("k"),
                    event("l1").key("l"),
                    event("k1").to(BOTH),
                ];
                let worker = self.publish(events).await;
                (
                    worker,
                    "k1 h 0, k1 i 0, k2 h 0, k3 h 0, l1 h 0, u h 0, u i 0",
                )
            }
            "publish one" => (
                self.publish(vec![event("v").fresh()]).await,
                "k1 h 0, k2 h 0, u h 0, u i 0, v h 0",
            ),
            "open" => self.open().await,
            "claim" => self.claim().await,
            "complete" => self.complete().await,
            "settle" => self.settle().await,
            "handler" => self.handler().await,
            "hand back" => self.hand_back().await,
            "take over" => self.take_over().await,
            "close" => self.close().await,
            "operate" => self.operate().await,
            _ => self.purge().await,
        }
    }

    async fn publish(&self, events: Vec<Draft>) -> Worker<MongoStore> {
        let (worker, batch) = (self.worker().await, batch(events, at(0)));
        self.arm();
        repeated(async || self.store.parts().outbox.append_alone(&batch).await).await;
        worker
    }

    async fn open(&self) -> Played {
        self.arm();
        repeated(async || self.store.setup().await).await;
        let request = || {
            SessionRequest::new(
                fastrand::u64(..).to_string(),
                vec![handler("h")],
                LEASE,
                at(0),
            )
        };
        let mut session =
            repeated(async || self.store.parts().outbox.open_session(&request()).await).await;
        repeated(async || session.turn(&TurnRequest::new(at(0))).await).await;
        (self.worker().await, ALL)
    }

    /// The worker dies after its claim, so its session document must list exactly the deliveries that the claim
    /// returned.
    async fn claim(&self) -> Played {
        let mut worker = self.worker().await;
        self.arm();
        let turn = repeated(async || worker.turn(&[], 10, 10, at(1)).await).await;
        assert_eq!(completions(&turn).len(), 4);
        (self.worker().await, "k1 h 1, k2 h 0, u h 1, u i 1")
    }

    async fn complete(&self) -> Played {
        let (mut worker, turn) = self.holding().await;
        self.arm();
        // Complete the two keyed deliveries first, then the two without a key.
        for done in completions(&turn).chunks(2) {
            let request = TurnRequest::new(at(2)).completing(done);
            let answers = repeated(async || worker.send(&request).await)
                .await
                .completed;
            assert!(!answers.contains(&Settled::Lost), "{answers:?}");
        }
        (worker, "")
    }

    async fn settle(&self) -> Played {
        let (mut worker, turn) = self.holding().await;
        let [k1, k2, h, i] = [0, 1, 2, 3].map(|place| completions(&turn).remove(place).lease);
        let mut settlements = [k1, h, i].map(|lease| Settlement::new(lease, again(at(5))));
        settlements[0].rest.push(k2);
        self.arm();
        repeated(async || worker.session().settle(&settlements, at(2)).await).await;
        (worker, "k1 h 1, k2 h 0, u h 1, u i 1")
    }

    async fn handler(&self) -> Played {
        let (worker, turn) = self.holding().await;
        let done = &completions(&turn)[0];
        self.arm();
        repeated(async || self.attempt(done).await).await;
        let effects = repeated(async || self.store.parts().outbox.inspect(&done.lease).await).await;
        assert_eq!(effects, LeaseState::Gone);
        self.proxy.heal();
        worker.close(at(2)).await;
        (self.worker().await, "effect h 0, k2 h 0, u h 0, u i 0")
    }

    async fn attempt(&self, done: &Completed) -> Result<()> {
        let mut tx = begin(&*self.store).await;
        let appended = self
            .store
            .append(&mut tx, &batch([event("effect").key("e")], at(1)))
            .await?;
        assert_eq!(
            appended.outcomes[0].deliveries(),
            1,
            "it runs again after its commit"
        );
        assert_eq!(
            self.store.complete_in(&mut tx, done, at(1)).await?,
            Settled::Applied
        );
        match tx.commit().await {
            Err(CommitError::InDoubt(_))
                if repeated(async || self.store.parts().outbox.inspect(&done.lease).await)
                    .await
                    == LeaseState::Gone =>
            {
                Ok(())
            }
            ended => Ok(ended?),
        }
    }

    async fn hand_back(&self) -> Played {
        let mut workers = [self.worker().await, self.worker().await];
        workers[1].turn(&[], 0, 1, at(1)).await.unwrap();
        self.arm();
        for worker in &mut workers {
            repeated(async || worker.turn(&[], 0, 1, at(1)).await).await;
        }
        self.proxy.heal();
        self.proxy.deliver().await;
        let halves = doc! { "own": { "$size": 1 + 2 * 16 } };
        assert_eq!(
            collection(&self.store, "relaybus_sessions")
                .count_documents(halves)
                .await
                .unwrap(),
            2
        );
        let [first, second] = workers;
        first.close(at(1)).await;
        (second, ALL)
    }

    async fn take_over(&self) -> Played {
        self.holding().await;
        let mut heir = Worker::open(&self.store, BOTH, after_the_lease()).await;
        self.arm();
        repeated(async || heir.turn(&[], 0, 1, after_the_lease()).await).await;
        (heir, "k1 h 1, k2 h 0, u h 1, u i 1")
    }

    /// A failed close is not retried: another worker takes over the session.
    async fn close(&self) -> Played {
        let request = SessionRequest::new(
            fastrand::u64(..).to_string(),
            vec![handler("h")],
            LEASE,
            at(0),
        );
        let session = self
            .store
            .parts()
            .outbox
            .open_session(&request)
            .await
            .unwrap();
        self.arm();
        drop(session.close(at(1)).await.inspect_err(expect_passing));
        (self.worker().await, ALL)
    }

    /// Completes the keyed deliveries, and dead-letters the others.
    async fn with_dead_letters(&self) -> (Worker<MongoStore>, Vec<Completed>) {
        let (mut worker, turn) = self.holding().await;
        let mut done = completions(&turn);
        let dead = done.split_off(2);
        worker.complete_many(&done, at(1)).await;
        for one in &dead {
            worker.settle(&one.lease, dead_lettered(), at(1)).await;
        }
        (worker, dead)
    }

    async fn operate(&self) -> Played {
        let (worker, dead) = self.with_dead_letters().await;
        let dead: Vec<_> = dead.iter().map(|one| one.lease.delivery_id()).collect();
        let store = &self.store;
        self.arm();
        repeated(async || store.parts().requeue(&dead, at(2)).await).await;
        assert_eq!(
            repeated(async || store.parts().statistics(at(2)).await)
                .await
                .pending,
            2
        );
        assert_eq!(
            repeated(async || store
                .parts()
                .admin
                .list_deliveries(&DeliveryQuery::all(), at(2))
                .await)
            .await
            .deliveries
            .len(),
            2
        );
        assert_eq!(
            repeated(async || store.parts().admin.list_events(&EventQuery::all()).await)
                .await
                .events
                .len(),
            3
        );
        (worker, "u h 0, u i 0")
    }

    async fn purge(&self) -> Played {
        let (worker, _) = self.with_dead_letters().await;
        append(&*self.store, [event("k2").to(BOTH)], at(1)).await;
        let mut request = PurgeRequest::new(100);
        (request.completed_before, request.dead_before) = (Some(at(86_400)), Some(at(86_400)));
        self.arm();
        repeated(async || self.store.parts().retention.purge(&request).await).await;
        self.proxy.heal();
        assert_eq!(count(&self.store, "relaybus_outbox").await, 2);
        (worker, "k2 i 0")
    }
}
