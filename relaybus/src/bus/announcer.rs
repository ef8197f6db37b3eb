//! Publishes a [`DeadLettered`] event for each dead letter in the store.
//!
//! A delivery can die in a worker, in a store's claim, by an operator's action, or in a process of an older release. So no
//! write publishes the announcement. The dead letter is its own outbox row, and every bus that takes the type lists them.
//!
//! **Invariant:** each death that is still a dead letter when it is listed gets exactly one event.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | Two buses list the same death, or one crashes after its publish | The event's id derives from the death, so the store keeps the first. |
//! | A requeued delivery dies again | Its claim counter has changed, so it gets another id. |
//! | A death commits late, or has the time of a slow clock | Further cursors follow at a distance, and list the same period again. |
//! | All buses are down | The last cursor is stored, after the events. All cursors continue from it. |

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, try_join_all};
use tokio::sync::Mutex;

use super::RelayBus;
use crate::clock::Timestamp;
use crate::dead_lettered::DeadLettered;
use crate::engine::Engine;
use crate::envelope::Envelope;
use crate::error::{Error, ErrorInfo, Result};
use crate::event::{Event, EventId, OrderingKey};
use crate::observe::Stage;
use crate::publish::{Draft, Publish};
use crate::reports::MINUTE;
use crate::store::StateKind;
use crate::store::operate::bodies::{EVENTS_AT_ONCE, read_one};
use crate::store::operate::{
    AdminStore, DeadGroup, DeadRange, Delivery, EventSearch, Existing, Listing,
};
use crate::store::{EventStore, is_erased, stable_hash};

/// How often the store is checked for deaths in other processes.
const INTERVAL: Duration = Duration::from_secs(5);
/// The least time between two checks, however many deliveries die in this process.
const MIN_PAUSE: Duration = Duration::from_millis(100);
/// How far each cursor stays behind the present. The first one also lists everything after it.
const LAGS: [Duration; 3] = [
    Duration::from_secs(1),
    Duration::from_secs(20),
    Duration::from_secs(600),
];
/// How many keys' announcements are published at once, so that they share commits. It is below the size of a usual pool.
const CONCURRENT_PUBLISHES: usize = 8;
/// More than any store has.
const MAX_ROWS: usize = 1_000_000;

pub(super) struct Announcer {
    engine: Arc<Engine>,
    cursors: Mutex<Option<Cursors>>,
}

struct Cursors {
    /// For each of [`LAGS`], the time before which it has listed every death.
    listed_to: [Timestamp; 3],
    saved: Timestamp,
}

/// A dead letter that has not been announced yet.
struct Death<'a> {
    dead: &'a Delivery,
    /// The id of its announcement.
    id: &'a EventId,
    original: Option<&'a Envelope>,
}

impl<'a> Death<'a> {
    fn key(&self) -> Option<&'a OrderingKey> {
        // A delayed delivery has no key until it is due.
        let key = self.original.map_or(&self.dead.key, |event| &event.key);
        key.as_ref()
    }
}

impl Announcer {
    /// Returns `None` for a bus that has no handler or route for the announcements.
    pub(super) fn of(engine: &Arc<Engine>) -> Option<Arc<Self>> {
        let is_wanted: bool = !engine.handlers.of(&DeadLettered::TYPE).is_empty();
        is_wanted.then(|| {
            Arc::new(Self {
                engine: engine.clone(),
                cursors: Mutex::default(),
            })
        })
    }

    pub(super) async fn run(self: Arc<Self>) {
        let engine: &Engine = &self.engine;
        loop {
            engine.clock.sleep(MIN_PAUSE).await;
            tokio::select! {
                biased;
                () = engine.dead_letters.notified() => {}
                () = engine.clock.sleep(INTERVAL) => {}
            }
            if let Err(error) = self.check().await {
                engine.observers.failure(Stage::Announce, &error);
            }
        }
    }

    /// Fixes the time from which deaths are announced, before the bus can cause one.
    pub(super) async fn begin(&self) -> Result {
        self.loaded(&mut *self.cursors.lock().await).await.map(drop)
    }

    /// The first bus in a store begins at the present, so that earlier deaths are not announced.
    async fn loaded<'c>(&self, cursors: &'c mut Option<Cursors>) -> Result<&'c mut Cursors> {
        if let Some(cursors) = cursors {
            return Ok(cursors);
        }
        let initial: Timestamp = self.engine.asked_now().await?.before(LAGS[0]);
        self.save_cursor(initial, Existing::Keep).await?;
        let stored = self
            .engine
            .store
            .state()
            .read_state(StateKind::Announced)
            .await?;
        let saved = (stored.first()).and_then(|(_, body)| serde_json::from_str(body).ok());
        let saved: Timestamp = saved.unwrap_or(initial);
        Ok(cursors.insert(Cursors {
            listed_to: [saved; 3],
            saved,
        }))
    }

    async fn save_cursor(&self, at: Timestamp, existing: Existing) -> Result {
        let store = self.engine.store.state();
        store.save(StateKind::Announced, "", &at, existing).await
    }

    /// Announces the new deaths, and returns whether there were any.
    pub(super) async fn check(&self) -> Result<bool> {
        let (store, mut cursors) = (self.engine.store.admin(), self.cursors.lock().await);
        let cursors: &mut Cursors = self.loaded(&mut cursors).await?;
        let now: Timestamp = self.engine.asked_now().await?;
        let groups: Vec<DeadGroup> = store.dead_groups(None, 1, MAX_ROWS).await?;
        let mut has_announced = false;
        for (lag, cursor) in LAGS.into_iter().zip(&mut cursors.listed_to) {
            let next: Timestamp = now.before(lag);
            // The minimum takes a cursor back after the clock has moved back.
            let from: Timestamp = (*cursor).min(now);
            let until: Timestamp = if lag == LAGS[0] { Timestamp::MAX } else { next };
            let is_within =
                |group: &&DeadGroup| from <= until.min(group.last_at) && group.first_at <= until;
            for group in groups.iter().filter(is_within) {
                let range = DeadRange {
                    handler: group.handler.clone(),
                    error_id: Some(group.error_id),
                    died: from..=until,
                };
                has_announced |= self.announce_all(store, &Listing::Dead(range)).await?;
            }
            *cursor = from.max(next);
        }
        let last: Timestamp = cursors.listed_to[2];
        if last < cursors.saved || last.since(cursors.saved) >= MINUTE {
            self.save_cursor(last, Existing::Replace).await?;
            cursors.saved = last;
        }
        Ok(has_announced)
    }

    async fn announce_all(&self, store: &dyn AdminStore, listing: &Listing) -> Result<bool> {
        let (mut after, mut has_announced): (Option<String>, bool) = (None, false);
        loop {
            let mut page = store
                .page(listing, after.as_deref(), EVENTS_AT_ONCE)
                .await?;
            // The failure of an announcement is not announced, so that no loop can arise.
            page.items
                .retain(|dead| dead.event_type != DeadLettered::TYPE);
            let mut ids: Vec<EventId> = page.items.iter().map(id_of_death).collect();
            ids.extend(page.items.iter().map(|dead| dead.id.event_id().clone()));
            let stored = store
                .events(EventSearch::Ids(&ids), 2 * EVENTS_AT_ONCE)
                .await?
                .items;
            let stored: HashMap<&EventId, &Envelope> = stored
                .iter()
                .map(|one| (&one.envelope.id, &one.envelope))
                .collect();
            let mut by_key: BTreeMap<Option<&OrderingKey>, Vec<Death<'_>>> = BTreeMap::new();
            for (dead, id) in page.items.iter().zip(&ids).rev() {
                if !stored.contains_key(id) {
                    let original = stored.get(dead.id.event_id()).copied();
                    let death = Death { dead, id, original };
                    by_key.entry(death.key()).or_default().push(death);
                }
            }
            has_announced |= !by_key.is_empty();
            let unkeyed: Vec<Death<'_>> = by_key.remove(&None).unwrap_or_default();
            let series = unkeyed.chunks(1).chain(by_key.values().map(Vec::as_slice));
            for series in Vec::from_iter(series).chunks(CONCURRENT_PUBLISHES) {
                try_join_all(series.iter().map(|deaths| self.announce_in_order(deaths))).await?;
            }
            after = page.next;
            if after.is_none() {
                return Ok(has_announced);
            }
        }
    }

    async fn announce_in_order(&self, deaths: &[Death<'_>]) -> Result {
        for death in deaths {
            self.announce(death).await?;
        }
        Ok(())
    }

    async fn announce(&self, death: &Death<'_>) -> Result {
        let Death { dead, id, original } = *death;
        let unknown = || ErrorInfo::of(&Error::non_retryable("the error was not recorded"));
        let letter = DeadLettered {
            handler: dead.id.handler().clone(),
            event_id: dead.id.event_id().clone(),
            event_type: dead.event_type.clone(),
            key: death.key().cloned(),
            attempts: dead.attempts,
            error: dead.error.clone().unwrap_or_else(unknown),
            died_at: dead.died_at.unwrap_or(dead.due_at),
            is_parked: dead.is_parked,
        };
        let publish = Publish::alone(&self.engine, &self.engine.store, Draft::of(&letter));
        let publish = publish
            .global_id(id.to_string())
            .occurred_at(letter.died_at);
        match original {
            Some(event) => publish.caused_by(event),
            None => publish,
        }
        .await
        .map(drop)
    }
}

/// Ids are stored, so this format never changes.
fn id_of_death(dead: &Delivery) -> EventId {
    let handler: u64 = stable_hash(dead.id.handler().as_str());
    // An id can be used again after its event was purged.
    let event: u64 = stable_hash(&format!(
        "{} {}",
        dead.id.event_id(),
        dead.stored_at.as_micros()
    ));
    EventId::stored(format!(
        "dead-lettered:{handler:016x}{event:016x}:{}",
        dead.claims
    ))
}

impl DeadLettered {
    /// Loads the original event. Returns `None` if it is not of type `E`, or has been purged or erased.
    ///
    /// # Errors
    /// Returns the store's error, `RELAYBUS_SEAL` if the payload cannot be decrypted, and `RELAYBUS_EVENT_VALIDATION` if it
    /// cannot be decoded, which may be why it was dead-lettered.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn event<E: Event>(
        &self,
        bus: &RelayBus<impl EventStore>,
    ) -> Result<Option<Envelope<E>>> {
        if self.event_type != E::TYPE && !E::FORMERLY.contains(&self.event_type) {
            return Ok(None);
        }
        let original: Option<Envelope> = original(&bus.engine, &self.event_id).await?;
        original.map(|event| event.decode()).transpose()
    }
}

fn original<'a>(engine: &'a Engine, id: &'a EventId) -> BoxFuture<'a, Result<Option<Envelope>>> {
    Box::pin(async move {
        let stored = read_one(engine.store.admin(), id).await?;
        let Some(event) = stored
            .map(|one| one.envelope)
            .filter(|event| !is_erased(event))
        else {
            return Ok(None);
        };
        Ok(Some(engine.opened(&event)?.unwrap_or(event)))
    })
}
