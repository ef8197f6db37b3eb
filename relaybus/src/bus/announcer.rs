//! Publishes a [`DeadLettered`] event for each dead letter in the store.
//!
//! A delivery can die in a worker, in a store's claim, or by an operator's action. So no
//! write publishes the announcement. The dead letter is its own outbox row, and every bus that takes the type makes *passes*
//! over those that are not marked as announced. `store::announced` says how far back a pass begins.
//!
//! **Invariant:** a death gets at most one event, and gets one unless its dead letter is removed first. One transaction
//! appends the events of a page and marks its dead letters, and commits only if all of them are unchanged.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | Another bus, a requeue, a hand-over or a deletion comes first | The mark fails, so the transaction rolls back. The pass lists the page again. |
//! | An erasure deletes a dead letter that is being marked | The deletion waits for the commit, so the erasure then finds the event. |
//! | A requeued delivery dies again | The requeue has ended the mark. The claim counter has changed, so the event gets another id. |
//! | A delivery that an operator has repeated dies | Its claim counter began anew. If an earlier death has its id, the id gains the time. |
//! | A death has its event but no mark, as release 0.12.0 leaves it | The event's id derives from the death, so the pass only marks it. |
//! | A key is busy, or its event cannot be sealed or stored | The pass announces the page key by key. It skips that key's later deaths too, which keeps their order. |
//! | A key is always busy | At its end, the pass queues for the busy keys until one wait fails. Each pass begins with another key. |
//! | The clock has moved back behind the floor | The pass also announces the deaths of the last seconds. |

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::{Mutex, Notify};

use super::RelayBus;
use crate::clock::Timestamp;
use crate::dead_lettered::DeadLettered;
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::event::{Envelope, Event, EventId, OrderingKey};
use crate::observe::Stage;
use crate::publish::firing::{
    PAGE_LOCK_TIMEOUT, PART_LOCK_TIMEOUT, QUEUE_LOCK_TIMEOUT, is_contention,
};
use crate::publish::{announcement, announcement_id};
use crate::reports::MINUTE;
use crate::store::announced;
use crate::store::operate::bodies::{EVENTS_AT_ONCE as PAGE, read_one};
use crate::store::operate::{Delivery, EventSearch, Existing, Listing};
use crate::store::timers::begin_for_timers;
use crate::store::{AppendBatch, EventStore, NewEvent, StateKind, StoreTransaction, is_erased};

/// How often the store is checked for deaths in other processes.
const INTERVAL: Duration = Duration::from_secs(5);
/// The least time between two passes, however many deliveries die in this process.
const MIN_PAUSE: Duration = Duration::from_millis(100);
/// A pass queues for a busy key as long as its death is old, up to this time. It delays the next pass by as much.
const MAX_QUEUE_WAIT: Duration = Duration::from_secs(3);

pub(super) struct Announcer {
    /// Publishes the announcements.
    engine: Arc<Engine>,
    /// Asks for a pass before the next regular one.
    wake: Arc<Notify>,
    /// The floor once it is read, and the number of passes. The lock lets one pass run at a time.
    memory: Mutex<(Option<Timestamp>, usize)>,
}

impl Announcer {
    /// Returns `None` for a bus that has no handler or route for the announcements.
    pub(super) fn of(engine: &Arc<Engine>, wake: Arc<Notify>) -> Option<Arc<Self>> {
        let is_wanted: bool = !engine.handlers.of(&DeadLettered::TYPE).is_empty();
        is_wanted.then(|| {
            Arc::new(Self {
                engine: engine.clone(),
                wake,
                memory: Mutex::default(),
            })
        })
    }

    pub(super) async fn run(self: Arc<Self>) {
        let engine: &Engine = &self.engine;
        loop {
            engine.clock.sleep(MIN_PAUSE).await;
            engine.clock.timeout(INTERVAL, self.wake.notified()).await;
            if let Some(error) = self.pass().await.map_or_else(Some, |pass| pass.error) {
                engine.observers.failure(Stage::Announce, &error);
            }
        }
    }

    /// Fixes the time from which deaths are announced, before the bus can cause one.
    pub(super) async fn begin(&self) -> Result {
        self.floor(&mut self.memory.lock().await.0).await.map(drop)
    }

    /// The first bus in a store begins at the present, so that earlier deaths are not announced.
    async fn floor(&self, known: &mut Option<Timestamp>) -> Result<Timestamp> {
        if let Some(floor) = *known {
            return Ok(floor);
        }
        let store = self.engine.store.state();
        let initial: Timestamp =
            (self.engine.time.asked_now().await?).before(Duration::from_secs(1));
        (store.save(StateKind::Announced, "", &initial, Existing::Keep)).await?;
        Ok(*known.insert(announced::floor(store, initial).await?))
    }

    /// Announces the new deaths, and returns whether there were any. It returns the error of a skipped death only if
    /// there were no others, so that a manual run handles those first.
    pub(super) async fn check(&self) -> Result<bool> {
        let pass: Pass<'_> = self.pass().await?;
        let error: Option<Error> = pass.error.filter(|_| !pass.has_progressed);
        error.map_or(Ok(pass.has_progressed), Err)
    }

    async fn pass(&self) -> Result<Pass<'_>> {
        let (engine, (known, passes)) = (&*self.engine, &mut *self.memory.lock().await);
        let (floor, now) = (self.floor(known).await?, engine.time.asked_now().await?);
        let mut pass = Pass {
            engine,
            now,
            skipped_keys: HashSet::new(),
            busy: Vec::new(),
            error: None,
            has_progressed: false,
        };
        pass.announce_from(floor).await?;
        *passes = passes.wrapping_add(1);
        pass.queue_for_keys(*passes, &self.wake).await?;
        Ok(pass)
    }
}

struct Pass<'a> {
    engine: &'a Engine,
    now: Timestamp,
    skipped_keys: HashSet<OrderingKey>,
    /// The earliest deaths of each busy key.
    busy: Vec<Vec<Death>>,
    /// Why the first death was skipped. A short wait for a key is normal, and is no error.
    error: Option<Error>,
    has_progressed: bool,
}

/// A dead letter that is not marked as announced.
struct Death {
    dead: Delivery,
    key: Option<OrderingKey>,
    /// `None` if the dead letter needs only its mark.
    event: Option<NewEvent>,
}

/// The result of one transaction. If none can begin, the pass ends with an error instead.
enum Outcome {
    Committed,
    /// A dead letter has changed since it was listed.
    Outdated,
    Failed(Error),
}

impl Pass<'_> {
    async fn announce_from(&mut self, floor: Timestamp) -> Result {
        let (now, is_set_back) = (self.now, self.now < floor);
        let recent: Option<Timestamp> = is_set_back.then(|| now.before(2 * INTERVAL));
        let listing = Listing::Unannounced(recent.unwrap_or(floor));
        let (mut after, mut outdated): (Option<String>, Vec<Delivery>) = (None, Vec::new());
        loop {
            let store = self.engine.store.admin();
            let mut page = store.page(&listing, after.as_deref(), PAGE).await?;
            (page.items).retain(|dead| dead.died_at >= Some(floor) || dead.died_at <= Some(now));
            let deaths: Vec<Death> = self.deaths(&page.items).await?;
            // If listing the page again has changed nothing, repeating that would never end.
            if !self.announce(deaths, page.items != outdated).await? {
                outdated = page.items;
            } else if page.next.is_none() {
                return Ok(());
            } else {
                after = page.next;
            }
            // The in-memory store never yields by itself.
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Prepares the events of those dead letters whose keys are not skipped.
    async fn deaths(&mut self, letters: &[Delivery]) -> Result<Vec<Death>> {
        let open = letters.iter().filter(|dead| !self.skips(dead.key.as_ref()));
        let ids = open.flat_map(|dead| [announcement_id(dead), dead.id.event_id().clone()]);
        let (ids, mut deaths): (Vec<EventId>, Vec<Death>) = (ids.collect(), Vec::new());
        if ids.is_empty() {
            return Ok(deaths);
        }
        let store = self.engine.store.admin();
        let stored = store.events(EventSearch::Ids(&ids), 2 * PAGE).await?.items;
        let stored: HashMap<&EventId, &Envelope> =
            (stored.iter().map(|one| (&one.envelope.id, &one.envelope))).collect();
        for dead in letters {
            let original: Option<&Envelope> = stored.get(dead.id.event_id()).copied();
            // A delayed delivery has no key until it is due.
            let key: Option<OrderingKey> = original.map_or(&dead.key, |event| &event.key).clone();
            let earlier: Option<&Envelope> = stored.get(&announcement_id(dead)).copied();
            let event = match () {
                () if self.skips(key.as_ref()) => continue,
                // The failure of an announcement is not announced, so that no loop can arise.
                () if dead.event_type == DeadLettered::TYPE => Ok(None),
                () if earlier.is_some_and(|one| Some(one.occurred_at) >= dead.died_at) => Ok(None),
                () => announcement(self.engine, dead, key.clone(), original, earlier.is_some()),
            };
            let dead: Delivery = dead.clone();
            match event {
                Ok(event) => deaths.push(Death { dead, key, event }),
                Err(error) => self.skip(&dead, key, error),
            }
        }
        Ok(deaths)
    }

    /// Announces a page. With `may_list_again`, it returns `false` as soon as the page proves outdated.
    async fn announce(&mut self, page: Vec<Death>, may_list_again: bool) -> Result<bool> {
        if page.is_empty() {
            return Ok(true);
        }
        match self.commit(&page, PAGE_LOCK_TIMEOUT).await? {
            Outcome::Committed => return Ok(true),
            Outcome::Outdated if may_list_again => return Ok(false),
            _ => {}
        }
        let mut parts: BTreeMap<Result<OrderingKey, usize>, Vec<Death>> = BTreeMap::new();
        for (index, death) in page.into_iter().enumerate() {
            let part = parts.entry(death.key.clone().ok_or(index));
            part.or_default().push(death);
        }
        for part in parts.into_values() {
            let error: Error = match self.commit(&part, PART_LOCK_TIMEOUT).await? {
                Outcome::Committed => continue,
                Outcome::Outdated if may_list_again => return Ok(false),
                Outcome::Outdated => Error::store("a listed dead letter cannot be marked", None),
                Outcome::Failed(error) => error,
            };
            let is_busy: bool = is_contention(&error) && self.busy.len() < PAGE;
            self.skip(&part[0].dead, part[0].key.clone(), error);
            self.busy.extend(is_busy.then_some(part));
        }
        Ok(true)
    }

    fn skips(&self, key: Option<&OrderingKey>) -> bool {
        key.is_some_and(|key| self.skipped_keys.contains(key))
    }

    fn skip(&mut self, dead: &Delivery, key: Option<OrderingKey>, error: Error) {
        let died_at: Timestamp = dead.died_at.unwrap_or(dead.due_at);
        self.skipped_keys.extend(key);
        if !is_contention(&error) || self.now.since(died_at) > MINUTE {
            self.error.get_or_insert(error);
        }
    }

    async fn queue_for_keys(&mut self, first: usize, wake: &Notify) -> Result {
        let mut busy: Vec<Vec<Death>> = std::mem::take(&mut self.busy);
        let first: usize = first.checked_rem(busy.len()).unwrap_or(0);
        busy.rotate_left(first);
        for part in busy {
            let age: Duration = self.now.since(part[0].dead.died_at.unwrap_or(self.now));
            let wait: Duration = age.clamp(QUEUE_LOCK_TIMEOUT, MAX_QUEUE_WAIT);
            if let Outcome::Failed(_) = self.commit(&part, wait).await? {
                break;
            }
            // The key's later deaths were skipped too, and need another pass.
            self.has_progressed = true;
            wake.notify_one();
        }
        Ok(())
    }

    /// Announces the deaths in one transaction. It waits for their keys before it locks their dead letters.
    async fn commit(&mut self, deaths: &[Death], lock_timeout: Duration) -> Result<Outcome> {
        let (engine, store) = (self.engine, &self.engine.store);
        let (now, began) = (engine.time.now(), engine.clock.monotonic());
        let events = deaths.iter().filter_map(|death| death.event.clone());
        let events = events.map(|event| NewEvent {
            due_at: now,
            ..event
        });
        let mut batch = AppendBatch::new(events.collect(), now);
        let letters: Vec<&Delivery> = deaths.iter().map(|death| &death.dead).collect();
        let mut transaction = begin_for_timers(store, Some(lock_timeout)).await?;
        let marked: Result<bool> = match engine.append_in(&mut transaction, &mut batch, &[]).await {
            Ok(()) => store.mark_announced(&mut transaction, &letters).await,
            Err(error) => Err(error),
        };
        if !matches!(marked, Ok(true)) {
            // A failed rollback leaves nothing behind either: the store drops the connection.
            drop(transaction.rollback().await);
            return Ok(marked.map_or_else(Outcome::Failed, |_| Outcome::Outdated));
        }
        if let Err(error) = transaction.commit().await {
            return Ok(Outcome::Failed(error.into()));
        }
        self.has_progressed |= !batch.events.is_empty();
        engine.report_committed(&batch, began);
        Ok(Outcome::Committed)
    }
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
