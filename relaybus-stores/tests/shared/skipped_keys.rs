//! Beside many blocked keys, an idle worker does a fixed amount of work, and still finds every key that becomes free.

use std::sync::Arc;

use relaybus::event::EventId;
use relaybus::store::operate::{Change, Step};
use relaybus::store::{
    ClaimRequest, Completed, EventStore, HandlerSlots, RunPart, Settlement, TurnRequest,
};
use relaybus_testing::store_suite::kit::{
    Worker, again, append, at, dead_lettered, event, handler,
};

/// A worker that polls once per simulated second.
pub(crate) struct Poller<S: EventStore> {
    worker: Worker<S>,
    second: i64,
    pub(crate) is_thorough: bool,
    /// The dispatch cycles of the last poll, and how many of them preceded its first claimed delivery.
    pub(crate) cycles: usize,
    waited: usize,
}

impl<S: EventStore> Poller<S> {
    /// Blocks `count` keys by heads that are not due, and the keys `parked` and `retried` by failures. Each has a waiting
    /// event, and these two are the last in due order.
    pub(crate) async fn block(store: &Arc<S>, count: usize) {
        let heads = ["parked", "retried"].map(|key| event(key).key(key));
        append(&**store, heads, at(0)).await;
        let mut worker = Worker::open_parking(store, &["h"], at(1)).await;
        for head in worker.claim_all(2, at(1)).await {
            let parks = head.lease.event_id.as_str() == "parked";
            let verdict = if parks {
                dead_lettered()
            } else {
                again(at(200))
            };
            worker
                .settle_many(&[Settlement::new(head.lease, verdict)], at(1))
                .await;
        }
        worker.close(at(1)).await;
        let draft = |name: &str, n| event(&format!("{name}{n}")).key(&format!("k{n}")).fresh();
        append(
            &**store,
            (0..count).map(|n| draft("head", n).due(at(90_000))),
            at(2),
        )
        .await;
        append(&**store, (0..count).map(|n| draft("waiting", n)), at(2)).await;
        let waiting = ["parked", "retried"].map(|key| event(&format!("after-{key}")).key(key));
        append(&**store, waiting, at(3)).await;
    }

    /// Starts a worker, which must claim a new event before it has read the blocked keys.
    pub(crate) async fn start(store: &Arc<S>) -> Self {
        append(&**store, [event("new").key("new")], at(100)).await;
        let mut poller = Self {
            worker: Worker::open_parking(store, &["h"], at(100)).await,
            second: 99,
            is_thorough: false,
            cycles: 0,
            waited: 0,
        };
        assert_eq!(poller.poll().await, ["new"]);
        assert!(poller.waited <= 6, "it waited for {} cycles", poller.waited);
        poller.stays_idle().await;
        poller
    }

    pub(crate) async fn stays_idle(&mut self) {
        for _ in 0..5 {
            assert_eq!(self.poll().await, [""; 0]);
        }
    }

    /// Sweeps and claims until nothing is left. Returns the ids of the handled events.
    pub(crate) async fn poll(&mut self) -> Vec<String> {
        (self.second, self.cycles, self.waited) = (self.second + 1, 0, 0);
        let slots = [HandlerSlots::new(handler("h"), 100)];
        let (mut done, mut handled, mut more) = (Vec::new(), Vec::new(), true);
        while more || !done.is_empty() {
            let claim = ClaimRequest::new(&slots, 100, 1);
            let mut request = TurnRequest::new(at(self.second))
                .completing(&done)
                .claiming(claim);
            (request.sweep, request.is_thorough) = (self.cycles == 0, self.is_thorough);
            let turn = self.worker.send(&request).await.unwrap();
            let leases = turn.runs.iter().map(|run| run.deliveries[0].lease.clone());
            done = leases
                .map(|lease| Completed::new(lease, RunPart::Last))
                .collect();
            handled.extend(done.iter().map(|one| one.lease.event_id.to_string()));
            (more, self.cycles) = (turn.more, self.cycles + 1);
            self.waited += usize::from(handled.is_empty());
            assert!(self.cycles < 1_000, "the worker never rests");
        }
        handled
    }

    /// Frees keys through `other`, the store of another process. `notified` awaits the wake-up for a change.
    pub(crate) async fn finds_freed_keys(&mut self, other: &S, notified: impl AsyncFn()) {
        let admin = &*other.parts().admin;
        let parked = admin.locate(&EventId::new("parked").unwrap()).await;
        let discard = Step {
            plan: "0".repeat(32),
            steps_before: 0,
            body: "{}".to_owned(),
            changes: vec![(
                Change::Discard(parked.unwrap().unwrap().deliveries),
                at(self.second),
            )],
            is_last: true,
            now: at(self.second),
        };
        assert_eq!(admin.step(&discard).await.unwrap().count, 1);
        notified().await;
        assert_eq!(self.poll().await, ["after-parked"]);
        self.stays_idle().await;

        append(other, [event("late").key("late")], at(4)).await;
        notified().await;
        assert_eq!(self.poll().await, ["late"]);

        self.second = 190;
        self.stays_idle().await;
        self.second = 199;
        assert_eq!(self.poll().await, ["retried", "after-retried"]);
        self.stays_idle().await;
    }

    /// Polls until the budget has paid for reading all keys again, and returns what that finds.
    pub(crate) async fn rereads(&mut self) -> Vec<String> {
        for _ in 0..200 {
            let handled: Vec<String> = self.poll().await;
            if !handled.is_empty() {
                return handled;
            }
        }
        Vec::new()
    }
}
