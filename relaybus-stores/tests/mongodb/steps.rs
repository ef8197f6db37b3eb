//! Races between a step of an admin action and a competing operation, the *rival*. Each test runs the rival before each
//! of the step's commands in turn.

use std::sync::Arc;
use std::time::Duration;

use mongodb::bson::doc;
use relaybus::event::EventId;
use relaybus::store::operate::{Change, Delivery, Step};
use relaybus::store::{DeliveryId, EventStore, PurgeRequest, Settled};
use relaybus_stores::MongoStore;
use tokio::sync::oneshot;

use crate::kit::*;
use crate::proxy::{Fault, Proxy, is_in_transaction};

/// If the rival has not finished after this long, it is assumed to be waiting for the step, so the step continues.
/// Either order is valid.
const HEAD_START: Duration = Duration::from_millis(100);

struct Scene {
    /// The rival's store.
    store: Arc<MongoStore>,
    operator: Arc<MongoStore>,
    proxy: Proxy,
    /// The index of the command before which the rival runs, or `None` once it has run after the last command.
    nth: Option<usize>,
    _place: Place,
}

impl Scene {
    async fn new() -> Self {
        let place = Place::new();
        let (operator, proxy) = place.proxied().await;
        Self {
            store: place.store().await,
            operator,
            proxy,
            nth: Some(0),
            _place: place,
        }
    }

    /// Resets the store to these events. Returns `false` once the rival has run at every position.
    async fn next(&self, events: impl IntoIterator<Item = Draft>) -> bool {
        for name in ["relaybus_outbox", "relaybus_sessions", "relaybus_actions"] {
            collection(&self.store, name)
                .delete_many(doc! {})
                .await
                .unwrap();
        }
        append(&*self.store, events, at(0)).await;
        self.nth.is_some()
    }

    /// Races `step` against `rival`. Returns how many rows the step changed, and the rival's result.
    async fn race<T>(&mut self, step: &Step, rival: impl Future<Output = T>) -> (u64, T) {
        let ((go, may_go), (done, is_done)) =
            (oneshot::channel(), std::sync::mpsc::channel::<()>());
        let (nth, mut go, mut seen) = (self.nth.unwrap(), Some(go), 0);
        self.proxy.harm(move |_, command| {
            seen += usize::from(is_in_transaction(command));
            go.take_if(|_| seen > nth)?.send(()).unwrap();
            tokio::task::block_in_place(|| is_done.recv_timeout(HEAD_START).unwrap_err());
            None
        });
        let operator = async {
            let record = self.operator.parts().admin.step(step).await.unwrap();
            self.proxy.heal();
            record.count
        };
        let rival = async {
            let _done = done;
            self.nth = may_go.await.ok().map(|()| nth + 1);
            rival.await
        };
        tokio::join!(operator, rival)
    }

    /// Returns the remaining deliveries of the event `a`, or `None` if the event was deleted.
    async fn left(&self) -> Option<Vec<Delivery>> {
        let id = EventId::new("a").unwrap();
        let located = self.store.parts().admin.locate(&id).await.unwrap();
        Some(located?.deliveries)
    }

    async fn give_up(&self) -> Step {
        let delivery = self.left().await.unwrap().remove(0);
        step(Change::GiveUp(Box::new(delivery), "{}".to_owned(), false))
    }
}

fn hand_over() -> Step {
    let (from, to) = (handler("h"), handler("i"));
    step(Change::HandOver { from, to, limit: 1 })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delivery_is_never_both_dead_lettered_by_an_operator_and_completed_by_a_worker() {
    let mut scene = Scene::new().await;
    while scene.next([event("a").key("k")]).await {
        let mut worker = Worker::open(&scene.store, &["h"], at(1)).await;
        let (hits, claimed) = scene
            .race(&scene.give_up().await, worker.claim(1, at(1)))
            .await;
        let completed =
            !claimed.is_empty() && worker.complete(&claimed[0], at(2)).await == Settled::Applied;
        assert_eq!(hits + u64::from(completed), 1);
        assert_eq!(scene.left().await.unwrap().len() as u64, hits);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delivery_is_never_both_reassigned_to_a_new_handler_and_claimed_for_the_old_handler() {
    let mut scene = Scene::new().await;
    let store = Arc::clone(&scene.store);
    for handlers in [&["h"][..], &["first", "h"]] {
        scene.nth = Some(0);
        while scene.next([event("a").to(handlers)]).await {
            let worker = async {
                Worker::open(&store, &["h"], at(1))
                    .await
                    .claim(1, at(1))
                    .await
            };
            let (hits, claimed) = scene.race(&hand_over(), worker).await;
            assert_eq!(hits + claimed.len() as u64, 1);
            let mut heir = Worker::open(&scene.store, &["i"], at(3)).await;
            assert_eq!(heir.claim(5, at(3)).await.len() as u64, hits);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_one_attempt_is_counted_when_ending_a_session_races_with_a_failure_or_takeover() {
    let mut scene = Scene::new().await;
    for is_takeover in [false, true] {
        scene.nth = Some(0);
        while scene.next([event("a")]).await {
            let mut worker = Worker::open(&scene.store, &["h"], at(1)).await;
            let mut stranger = Worker::open(&scene.store, &[], after_the_lease()).await;
            let lease = worker.claim_event("a", at(1)).await.lease;
            let owner = scene.left().await.unwrap().remove(0).session.unwrap();
            let rival = async {
                if is_takeover {
                    stranger.turn(&[], 1, 1, after_the_lease()).await.unwrap();
                } else {
                    worker.settle(&lease, again(at(900)), at(2)).await;
                }
            };
            let (hits, ()) = scene.race(&step(Change::EndSession(owner)), rival).await;
            assert_eq!(hits + stranger.taken_over() as u64, 1);
            assert_eq!(scene.left().await.unwrap()[0].attempts, 1);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_deletes_nothing_that_an_admin_action_has_made_pending() {
    let mut scene = Scene::new().await;
    let (store, mut purge) = (Arc::clone(&scene.store), PurgeRequest::new(10));
    (purge.dead_before, purge.completed_before) = (Some(at(86_400)), Some(at(86_400)));
    for is_requeue in [false, true] {
        scene.nth = Some(0);
        while scene.next([event("a")]).await {
            store
                .parts()
                .admin
                .step(&scene.give_up().await)
                .await
                .unwrap();
            let dead = scene.left().await.unwrap().remove(0);
            let change = if is_requeue {
                Change::Requeue(vec![(dead, at(10))])
            } else {
                Change::deliver(DeliveryId::new(handler("i"), dead.id.event_id().clone()))
            };
            let (hits, purged) = scene
                .race(&step(change), store.parts().retention.purge(&purge))
                .await;
            assert_eq!(hits + purged.unwrap().events, 1);
            assert_eq!(scene.left().await.unwrap_or_default().len() as u64, hits);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purge_deletes_no_event_that_is_delivered_again() {
    let mut scene = Scene::new().await;
    let (store, mut purge) = (Arc::clone(&scene.store), PurgeRequest::new(10));
    purge.completed_before = Some(at(86_400));
    while scene.next([event("a")]).await {
        Worker::open(&store, &["h"], at(1)).await.drain(at(1)).await;
        let again = Change::DeliverAgain(handler("h"), vec![EventId::new("a").unwrap()]);
        let (hits, purged) = scene
            .race(&step(again), store.parts().retention.purge(&purge))
            .await;
        assert_eq!(hits + purged.unwrap().events, 1);
        assert_eq!(scene.left().await.unwrap_or_default().len() as u64, hits);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delivery_reassigned_during_a_duplicate_publish_runs_once_and_before_later_events() {
    let mut scene = Scene::new().await;
    let store = Arc::clone(&scene.store);
    while scene.next([event("a").key("k")]).await {
        let both = ["b", "a"].map(|id| event(id).key("k").to(&["i"]));
        assert_eq!(
            scene
                .race(&hand_over(), append(&*store, both, at(1)))
                .await
                .0,
            1
        );
        let mut worker = Worker::open(&store, &["h", "i"], at(10)).await;
        assert_eq!(ids(&worker.drain(at(10)).await), ["a", "b"]);
    }
}

/// A different action that runs at the same time gets a separate action number.
#[tokio::test(flavor = "multi_thread")]
async fn an_admin_change_that_is_sent_twice_concurrently_applies_once() {
    let mut scene = Scene::new().await;
    let store = Arc::clone(&scene.store);
    let admin = &*store.parts().admin;
    while scene.next(fresh(3)).await {
        let (same, other) = (hand_over(), step(Change::Discard(Vec::new())));
        let rivals = async { tokio::try_join!(admin.step(&same), admin.step(&other)).unwrap() };
        let (hits, (same, other)) = scene.race(&same, rivals).await;
        assert_eq!((hits, same.count, same.number + other.number), (1, 1, 3));
        let backlog = store.parts().admin.backlog().await.unwrap();
        assert_eq!((backlog[0].unfinished, backlog[1].unfinished), (2, 1));
    }
}

/// The event ends up with as many handlers as before, so their number does not reveal the change.
#[tokio::test]
async fn a_delayed_purge_keeps_an_event_that_got_a_new_delivery_meanwhile() {
    const TOOK_TOO_LONG: i32 = 50;
    let scene = Scene::new().await;
    scene.next([event("a").to(&["i"])]).await;
    Worker::open(&scene.store, &["i"], at(1))
        .await
        .drain(at(1))
        .await;
    let mut purge = PurgeRequest::new(10);
    purge.completed_before = Some(at(86_400));
    scene.proxy.harm_next("delete", Fault::Held(TOOK_TOO_LONG));
    scene
        .operator
        .parts()
        .retention
        .purge(&purge)
        .await
        .unwrap_err();

    append(&*scene.store, [event("a")], at(2)).await;
    scene.store.parts().admin.step(&hand_over()).await.unwrap();
    scene.proxy.deliver().await;
    assert!(scene.left().await.is_some());
}

/// A retry that becomes due during the step is claimed, so the step must end before the next one does.
#[tokio::test(flavor = "multi_thread")]
async fn a_step_sends_no_more_commands_for_many_retries_than_for_few() {
    let scene = Scene::new().await;
    let mut commands: Vec<usize> = Vec::new();
    // The first step also checks the setup.
    for count in [2, 10, 100] {
        let ids = Vec::from_iter((0..count).map(|number| format!("e{number}")));
        scene
            .next(ids.iter().map(|id| event(id).due(at(100))))
            .await;
        let delivery = |id: &String| DeliveryId::new(handler("h"), EventId::new(id).unwrap());
        let ids = Vec::from_iter(ids.iter().map(delivery));
        let admin = &scene.operator.parts().admin;
        let found: Vec<Delivery> = admin.locate_deliveries(&ids).await.unwrap();
        let change = |(index, one): (usize, Delivery)| match index % 2 {
            0 => (Change::RunNow(Box::new(one)), at(10)),
            _ => (Change::GiveUp(Box::new(one), "{}".into(), false), at(10)),
        };
        let step = Step {
            changes: found.into_iter().enumerate().map(change).collect(),
            ..step(Change::Discard(Vec::new()))
        };
        scene.proxy.take();
        assert_eq!(admin.step(&step).await.unwrap().count, count);
        commands.push(scene.proxy.take().len());
    }
    assert_eq!(commands[1], commands[2]);
}
