//! The fixture of the admin tests: a store, an `Admin`, and workers whose handlers behave as each
//! event's payload specifies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use relaybus::admin::{
    Action, ActionRecord, Actor, Admin, DeadLetters, Deliveries, DeliveryId, DeliveryStatus,
    Explanation, HandlerId, Need, PauseTarget, Plan,
};
use relaybus::bus::RelayBusBuilder;
use relaybus::clock::{Clock, VirtualClock};
use relaybus::event::{EventType, OrderingKey, RawPayload};
use relaybus::store::{AppendBatch, EventStore, NewEvent};
use relaybus::{BoxError, Envelope, Error, Handler, MemoryStore, RelayBus, RetryPolicy};

use crate::kit::{Seen, pass, secs, start_time};

/// An event whose `does` field controls the handler: `dies <message>` fails permanently, `fails
/// <message>` causes a retry, and `takes <seconds>` sleeps. Any other text succeeds.
#[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
#[event("job.v1")]
struct Job {
    does: String,
}

pub(super) struct Shop {
    pub(super) store: MemoryStore,
    pub(super) clock: VirtualClock,
    pub(super) admin: Admin,
    /// The ids of the events that were handled.
    pub(super) handled: Seen,
    is_mended: Arc<AtomicBool>,
    buses: AtomicU64,
}

impl Shop {
    pub(super) fn new() -> Self {
        let (store, clock) = (MemoryStore::new(), VirtualClock::starting_at(start_time()));
        Self {
            admin: Admin::over(store.clone()).clock(clock),
            store,
            clock,
            handled: Seen::default(),
            is_mended: Arc::default(),
            buses: AtomicU64::new(1),
        }
    }

    /// From now on every event succeeds.
    pub(super) fn mend(&self) {
        self.is_mended.store(true, Relaxed);
    }

    pub(super) fn handler(&self, name: &str) -> Handler {
        let (handled, is_mended) = (self.handled.clone(), self.is_mended.clone());
        Handler::new(name, move |event: Envelope<Job>, _| {
            let (handled, is_mended) = (handled.clone(), is_mended.load(Relaxed));
            async move {
                match event.payload.does.split_once(' ').filter(|_| !is_mended) {
                    Some(("dies", message)) => {
                        return Err(Error::non_retryable(message.to_owned()).into());
                    }
                    Some(("fails", message)) => return Err(BoxError::from(message)),
                    Some(("takes", seconds)) => pass(secs(seconds.parse().unwrap())).await,
                    _ => {}
                }
                handled.push(event.id.as_str());
                Ok(())
            }
        })
        .on_dead(relaybus::OnDead::Release)
    }

    /// A bus builder with retry delays so long that no retry becomes due during a test.
    pub(super) fn bus(&self) -> RelayBusBuilder<MemoryStore> {
        let year = secs(365 * 86_400);
        RelayBus::builder(self.store.clone())
            .clock(self.clock)
            .seed(self.buses.fetch_add(1, Relaxed))
            .retry(RetryPolicy {
                attempts: Some(5),
                initial_delay: year,
                max_delay: year,
                ..RetryPolicy::default()
            })
    }

    /// Starts a worker and lets it run for one second.
    pub(super) async fn worker(&self, name: &str) -> RelayBus<MemoryStore> {
        started(self.bus().handler(self.handler(name))).await
    }

    /// Runs the handler's due deliveries on a temporary worker.
    pub(super) async fn drain(&self, name: &str) {
        let bus = self.bus().handler(self.handler(name)).build().unwrap();
        bus.drain().await.unwrap();
        bus.stop().await.unwrap();
    }

    /// Stores an event for `delivery`, written as `<handler>#<event id>`. An event id of the form
    /// `<key>:<rest>` also sets the ordering key.
    pub(super) async fn publish(&self, delivery: &str, does: &str) {
        let payload = serde_json::json!({ "does": does }).to_string();
        self.publish_with(delivery, &payload, |_| {}).await;
    }

    /// Stores `count` events whose delivery ids are `stem` followed by a sequence number.
    pub(super) async fn publish_many(&self, stem: &str, count: usize, does: &str) {
        for n in 0..count {
            self.publish(&format!("{stem}{n:04}"), does).await;
        }
    }

    pub(super) async fn publish_with(
        &self,
        delivery: &str,
        payload: &str,
        change: impl FnOnce(&mut NewEvent),
    ) {
        let (id, now) = (id(delivery), self.clock.now());
        let (event_type, payload) = (
            EventType::from_static("job.v1"),
            RawPayload::new(payload).unwrap(),
        );
        let mut envelope = Envelope::new(id.event_id().clone(), event_type, "shop", payload, now);
        envelope.key = envelope
            .id
            .as_str()
            .split_once(':')
            .map(|(text, _)| key(text));
        let mut event = NewEvent::new(envelope, [id.handler().clone()].into(), now);
        change(&mut event);
        self.store
            .parts()
            .outbox
            .append_alone(&AppendBatch::new(vec![event], now))
            .await
            .unwrap();
    }

    pub(super) async fn explain(&self, delivery: &str) -> Explanation {
        self.admin.explain(&id(delivery)).await.unwrap()
    }

    pub(super) async fn plan(&self, action: Action) -> Plan {
        self.admin.plan(action).await.unwrap()
    }

    /// Executes a plan after a JSON round trip, as the dashboard would.
    pub(super) async fn confirm(&self, plan: &Plan) -> ActionRecord {
        let plan = serde_json::from_str(&json(plan)).unwrap();
        self.admin.act(plan, &maria(), "on call").await.unwrap()
    }

    pub(super) async fn act(&self, action: Action) -> ActionRecord {
        self.confirm(&self.plan(action).await).await
    }

    pub(super) async fn needs(&self) -> Vec<Need> {
        self.admin.needs().await.unwrap()
    }

    /// Lists the matching deliveries across all pages, and returns their event ids.
    pub(super) async fn list(&self, narrow: impl FnOnce(&mut Deliveries)) -> Vec<String> {
        let (mut query, mut all) = (Deliveries::default(), Vec::new());
        narrow(&mut query);
        loop {
            let page = self.admin.deliveries(&query, 3).await.unwrap();
            all.extend(page.items.iter().map(|one| one.id.event_id().to_string()));
            query.after = page.next;
            if query.after.is_none() {
                return all;
            }
        }
    }

    pub(super) async fn dead(&self) -> Vec<String> {
        let mut dead = self
            .list(|query| query.status = Some(DeliveryStatus::Dead))
            .await;
        dead.sort();
        dead
    }
}

pub(super) async fn started(bus: RelayBusBuilder<MemoryStore>) -> RelayBus<MemoryStore> {
    let bus = bus.build().unwrap();
    bus.start().await.unwrap();
    pass(secs(1)).await;
    bus
}

pub(super) fn id(text: &str) -> DeliveryId {
    text.parse().unwrap()
}

pub(super) fn handler(name: &str) -> HandlerId {
    HandlerId::new(name).unwrap()
}

pub(super) fn key(text: &str) -> OrderingKey {
    OrderingKey::new(text).unwrap()
}

pub(super) fn target(name: &str, text: Option<&str>) -> PauseTarget {
    PauseTarget {
        handler: handler(name),
        key: text.map(key),
    }
}

pub(super) fn dead_of(name: &str) -> DeadLetters {
    DeadLetters::of(handler(name))
}

pub(super) fn hand_over(from: &str, to: &str) -> Action {
    Action::HandOver {
        from: handler(from),
        to: handler(to),
    }
}

pub(super) fn maria() -> Actor {
    Actor::new("maria")
}

pub(super) fn json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).unwrap()
}

#[track_caller]
pub(super) fn says(value: &impl serde::Serialize, words: &str) {
    assert!(
        json(value).contains(words),
        "no `{words}` in {}",
        json(value)
    );
}
