//! The operator's desk: short ways to ask a rig's store, and to make steps.

use relaybus::clock::Timestamp;
use relaybus::event::{EventId, OrderingKey};
use relaybus::observe::ErrorInfo;
use relaybus::store::operate::{
    AdminStore, Change, DeadRange, Delivery, ErrorId, Listing, Located, Pause, PauseTarget, Record,
    Step,
};
use relaybus::store::{DeliveryId, EventStore, Settled, Verdict};

use crate::store_suite::StoreFactory;
use crate::store_suite::kit::{Draft, Rig, at, event, handler};

impl<'f, F: StoreFactory> Rig<'f, F> {
    pub(super) fn admin(&self) -> &dyn AdminStore {
        &*self.store().parts().admin
    }

    /// Makes a change as an action of its own. Returns its hits.
    pub(super) async fn change(&self, change: Change, now: Timestamp) -> u64 {
        self.admin().step(&step(change, now)).await.unwrap().count
    }

    /// Repeats a change until it has no more to do.
    pub(super) async fn finish(&self, change: Change, now: Timestamp) -> Record {
        let mut step = step(change, now);
        for _ in 0..200 {
            let record = self.admin().step(&step).await.unwrap();
            if record.is_finished {
                return record;
            }
            step.steps_before = record.steps;
        }
        panic!("an action that never ends: {step:?}");
    }

    pub(super) async fn locate(&self, id: &str) -> Option<Located> {
        self.admin().locate(&event_id(id)).await.unwrap()
    }

    /// The delivery of an event for a handler, which must be there.
    pub(super) async fn seen(&self, name: &str, id: &str) -> Delivery {
        let all = self.locate(id).await.expect(id).deliveries;
        let found = all.into_iter().find(|own| own.id == delivery(name, id));
        found.unwrap_or_else(|| panic!("`{name}#{id}` is not located"))
    }

    /// All of a listing, in pages of two.
    pub(super) async fn list(&self, listing: Listing) -> Vec<Delivery> {
        self.list_behind(&listing, None).await
    }

    pub(super) async fn list_behind(
        &self,
        listing: &Listing,
        mut after: Option<String>,
    ) -> Vec<Delivery> {
        let mut all = Vec::new();
        for _ in 0..500 {
            let page = self
                .admin()
                .page(listing, after.as_deref(), 2)
                .await
                .unwrap();
            assert!(page.items.len() <= 2, "{:?}", names(&page.items));
            all.extend(page.items);
            after = page.next;
            if after.is_none() {
                return all;
            }
        }
        panic!("a list that never ends: {listing:?}");
    }

    /// Stores events for a handler that has nothing else due, and lets a worker of its own give each
    /// this verdict.
    pub(super) async fn settled(
        &self,
        name: &str,
        drafts: impl IntoIterator<Item = Draft>,
        verdict: Verdict,
        now: Timestamp,
    ) {
        let drafts = drafts.into_iter().map(|draft| draft.to(&[name]));
        let stored = self.append(drafts, now).await;
        let mut worker = self.worker(&[name], now).await;
        for _ in stored {
            let lease = worker.claim_all(1, now).await.remove(0).lease;
            let answer = worker.settle(&lease, verdict.clone(), now).await;
            assert_eq!(answer, Settled::Applied);
        }
        worker.close(now).await;
    }
}

/// The first and last step of a new action.
pub(super) fn step(change: Change, now: Timestamp) -> Step {
    Step {
        plan: format!("{:032x}", fastrand::u128(..)),
        steps_before: 0,
        body: "{}".to_owned(),
        changes: vec![(change, now)],
        is_last: true,
        now,
    }
}

pub(super) fn event_id(id: &str) -> EventId {
    EventId::new(id).unwrap()
}

pub(super) fn delivery(name: &str, id: &str) -> DeliveryId {
    DeliveryId::new(handler(name), event_id(id))
}

pub(super) fn key(text: &str) -> OrderingKey {
    OrderingKey::new(text).unwrap()
}

/// Events whose key is the first letter of their id.
pub(super) fn keyed<const N: usize>(ids: [&str; N]) -> [Draft; N] {
    ids.map(|id| event(id).key(&id[..1]))
}

/// The ids of the events.
pub(super) fn names(deliveries: &[Delivery]) -> Vec<&str> {
    deliveries
        .iter()
        .map(|own| own.id.event_id().as_str())
        .collect()
}

/// Those of the ids that begin so, in their order.
pub(super) fn only<'t>(beginning: &str, mut ids: Vec<&'t str>) -> Vec<&'t str> {
    ids.retain(|id| id.starts_with(beginning));
    ids
}

pub(super) fn sorted<T: Ord>(mut items: Vec<T>) -> Vec<T> {
    items.sort_unstable();
    items
}

/// An error as a verdict has it.
pub(super) fn error(message: &str) -> String {
    let (name, message) = ("Error".to_owned(), message.to_owned());
    ErrorInfo {
        name,
        message,
        code: None,
    }
    .to_json()
}

pub(super) fn kind(name: &str, message: &str) -> ErrorId {
    ErrorId::of(&handler(name), &error(message))
}

pub(super) fn dies_of(message: &str) -> Verdict {
    Verdict::DeadLetter {
        error: error(message),
        counted: true,
    }
}

pub(super) fn all_dead(name: &str) -> DeadRange {
    DeadRange {
        handler: handler(name),
        error_id: None,
        died: Timestamp::EPOCH..=Timestamp::MAX,
    }
}

pub(super) fn target(name: &str, text: Option<&str>) -> PauseTarget {
    PauseTarget {
        handler: handler(name),
        key: text.map(key),
    }
}

pub(super) fn pause(name: &str, text: Option<&str>) -> Pause {
    Pause {
        target: target(name, text),
        since: at(0),
        actor: "Zoë O'Neil".to_owned(),
        reason: "$set \"full\"\n\\ 😀".to_owned(),
    }
}

pub(super) fn run_now(seen: &Delivery) -> Change {
    Change::RunNow(Box::new(seen.clone()))
}

pub(super) fn give_up(seen: &Delivery) -> Change {
    Change::GiveUp(Box::new(seen.clone()), error("given up"), false)
}

pub(super) fn requeue(seen: &Delivery, due_at: Timestamp) -> Change {
    Change::Requeue(vec![(seen.clone(), due_at)])
}

pub(super) fn discard(seen: &Delivery) -> Change {
    Change::Discard(vec![seen.clone()])
}

pub(super) fn hand_over(from: &str, to: &str, limit: usize) -> Change {
    let (from, to) = (handler(from), handler(to));
    Change::HandOver { from, to, limit }
}
