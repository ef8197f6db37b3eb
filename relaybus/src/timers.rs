//! Fires timers. Every started bus makes one *pass* over the due timers per poll interval. There is no leader.
//!
//! **Invariant:** each committed set is replaced, cancelled or published, exactly once. One transaction deletes a timer and appends
//! its event, and the store orders that transaction among the sets and cancels of the name: see `store::timers`.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | A cancel or a set commits first | The take finds an empty timer, or one that is no longer due, or the new event. |
//! | The firing commits first | The cancel finds nothing, and a set begins a new timer. |
//! | Two buses fire, or a commit's response is lost | Only one transaction deletes the row. |
//! | The application holds the event's key and then cancels, while the firing holds the row | The firing's lock timeout is far below the database's deadlock timeout, so the firing gives way, and not the application. |
//! | A key is always busy | A single timer first queues for the key, and only then takes its row, for which it never waits. |
//! | One timer cannot fire | Its page is halved until it stands alone. It waits for the next pass, and the others fire. |
//! | Sets never leave the row free | The set that finds `max_wait` exceeded publishes the event itself. |
//! | Another bus is firing the same page | This bus ends its pass. If its next pass finds that page still there, it continues regardless. |

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;

use crate::clock::Timestamp;
use crate::engine::{Appending, Engine, TimerBody};
use crate::error::{Error, ErrorInfo, Result};
use crate::escaped::Escaped;
use crate::event::{EventType, OrderingKey};
use crate::observe::{Interest, PublishFinished, Stage};
use crate::reports::MINUTE;
use crate::store::timers::{StoredTimer, TimerQuery};
use crate::store::{AnyTransaction, AppendBatch, EventStore, StoreTransaction};

const PAGE: usize = 100;
const PAGE_LOCK_TIMEOUT: Duration = Duration::from_millis(50);
const KEY_LOCK_TIMEOUT: Duration = Duration::from_millis(500);
/// After this many keys have stayed busy, a pass no longer queues for keys, so that it reaches the later timers.
const MAX_BUSY_KEYS: usize = 4;
/// The most timers whose failures are remembered, and therefore logged.
const MAX_LOGGED: usize = 100;

/// The passes of one bus. They run one at a time, so that `drain` does not return while the bus itself is firing.
#[derive(Default)]
pub(crate) struct Timers(Mutex<LastPass>);

#[derive(Default)]
struct LastPass {
    /// The last timer of the page that the pass left to another bus.
    left: Option<(Timestamp, String)>,
    /// The timers whose failure has been logged.
    logged: HashSet<String>,
}

impl Timers {
    pub(crate) async fn run(self: Arc<Self>, engine: Arc<Engine>) {
        let mut has_failed: bool = false;
        loop {
            let result: Result = self.pass(&engine, true).await;
            if let (Err(error), false) = (&result, has_failed) {
                engine.observers.failure(Stage::Timers, error);
            }
            has_failed = result.is_err();
            engine
                .clock
                .sleep(engine.options.dispatcher.poll_interval)
                .await;
        }
    }

    /// Fires every due timer that can fire. With `may_leave`, it can leave them to another bus that is firing already.
    pub(crate) async fn pass(&self, engine: &Engine, may_leave: bool) -> Result {
        let mut last = self.0.lock().await;
        let now: Timestamp = engine.asked_now().await?;
        let mut pass = Pass {
            engine,
            now,
            may_leave,
            busy_keys: HashSet::new(),
            logged_before: &last.logged,
            logged: HashSet::new(),
        };
        let left = pass.run(last.left.as_ref()).await?;
        let mut logged: HashSet<String> = pass.logged;
        if left.is_some() {
            logged.extend(last.logged.drain().take(MAX_LOGGED - logged.len()));
        }
        *last = LastPass { left, logged };
        Ok(())
    }
}

struct Pass<'a> {
    engine: &'a Engine,
    now: Timestamp,
    may_leave: bool,
    /// The keys that a single timer has waited for in vain. Their other timers wait for the next pass too.
    busy_keys: HashSet<OrderingKey>,
    logged_before: &'a HashSet<String>,
    logged: HashSet<String>,
}

/// A due timer as it was listed, with its event's key.
type Due = (StoredTimer, Option<OrderingKey>);

/// Why a transaction fired nothing.
enum Unfired {
    /// Other transactions hold, have moved or have fired the timers.
    Taken(Option<Error>),
    Failed(Error),
}

impl Pass<'_> {
    /// Returns the last timer of the page that it has left to another bus, if any.
    async fn run(
        &mut self,
        left_before: Option<&(Timestamp, String)>,
    ) -> Result<Option<(Timestamp, String)>> {
        let mut query: TimerQuery = TimerQuery::new(self.now, PAGE);
        loop {
            let page: Vec<StoredTimer> = self.engine.store.list_timers(&query).await?;
            let has_more: bool = query.advance(&page);
            let page: Vec<Due> = page
                .into_iter()
                .filter_map(|timer| self.readable(timer))
                .collect();
            let was_left = |(first, _): &Due| {
                left_before.is_some_and(|(at, name)| (first.due_at, &first.name) <= (*at, name))
            };
            self.may_leave &= !page.first().is_some_and(was_left);
            if !self.fire_page(&page).await? {
                return Ok(query.after);
            }
            if !has_more {
                return Ok(None);
            }
        }
    }

    fn readable(&mut self, timer: StoredTimer) -> Option<Due> {
        match timer.body.as_deref().map(TimerBody::decode).transpose() {
            Ok(body) => Some((timer, body.and_then(|body| body.key))),
            Err(error) => {
                self.log(&timer, &error);
                None
            }
        }
    }

    /// Returns `false` if it has left the page to another bus. Fails only if no transaction can be opened.
    async fn fire_page(&mut self, page: &[Due]) -> Result<bool> {
        let mut parts: Vec<Vec<&Due>> = vec![page.iter().collect()];
        while let Some(mut part) = parts.pop() {
            part.retain(|(_, key)| key.as_ref().is_none_or(|key| !self.busy_keys.contains(key)));
            if part.is_empty() {
                continue;
            }
            let error: Error = match self.fire(&part).await? {
                Err(Unfired::Taken(_)) if self.may_leave && part.len() == PAGE => return Ok(false),
                Ok(()) | Err(Unfired::Taken(None)) => continue,
                Err(Unfired::Taken(Some(error)) | Unfired::Failed(error)) => error,
            };
            if let [(timer, key)] = part[..] {
                self.busy_keys
                    .extend(key.clone().filter(|_| error.is_retryable()));
                // A short wait for a lock is normal.
                if !error.is_retryable() || self.now.since(timer.due_at) > MINUTE {
                    self.log(timer, &error);
                }
            } else {
                let later: Vec<&Due> = part.split_off(part.len() / 2);
                parts.extend([later, part]);
            }
        }
        Ok(true)
    }

    /// Fires the timers in one transaction.
    async fn fire(&self, timers: &[&Due]) -> Result<std::result::Result<(), Unfired>> {
        let (engine, began) = (self.engine, self.engine.clock.monotonic());
        let queues: bool = matches!(timers, [(_, Some(_))]) && self.busy_keys.len() < MAX_BUSY_KEYS;
        let options = engine.timer_transaction(Some(if queues {
            KEY_LOCK_TIMEOUT
        } else {
            PAGE_LOCK_TIMEOUT
        }));
        let mut transaction: AnyTransaction = engine.store.begin(&options).await?;
        let appended = async {
            if let (true, [(timer, _)]) = (queues, timers) {
                let listed: &[StoredTimer] = std::slice::from_ref(timer);
                let batch: AppendBatch = self
                    .append(&mut transaction, listed)
                    .await
                    .map_err(Unfired::Failed)?;
                let is_unchanged: bool = self.take(&mut transaction, timers).await? == listed;
                return is_unchanged.then_some(batch).ok_or(Unfired::Taken(None));
            }
            let taken: Vec<StoredTimer> = self.take(&mut transaction, timers).await?;
            self.append(&mut transaction, &taken)
                .await
                .map_err(Unfired::Failed)
        };
        Ok(match appended.await {
            Ok(batch) => transaction
                .commit()
                .await
                .map(|()| self.announce(&batch, began))
                .map_err(|error| Unfired::Failed(error.into())),
            Err(unfired) => {
                // A failed rollback leaves nothing behind either: the store drops the connection.
                drop(transaction.rollback().await);
                Err(unfired)
            }
        })
    }

    /// Deletes the timers that are still due, and returns them in the order of their due times.
    async fn take(
        &self,
        transaction: &mut AnyTransaction,
        timers: &[&Due],
    ) -> std::result::Result<Vec<StoredTimer>, Unfired> {
        let names: Vec<&str> = timers
            .iter()
            .map(|(timer, _)| timer.name.as_str())
            .collect();
        let taken = self
            .engine
            .store
            .take_timers(transaction, &names, self.now)
            .await;
        let mut taken: Vec<StoredTimer> = taken.map_err(|error| Unfired::Taken(Some(error)))?;
        taken.sort_by(|one, other| (one.due_at, &one.name).cmp(&(other.due_at, &other.name)));
        (!taken.is_empty())
            .then_some(taken)
            .ok_or(Unfired::Taken(None))
    }

    async fn append(
        &self,
        transaction: &mut AnyTransaction,
        timers: &[StoredTimer],
    ) -> Result<AppendBatch> {
        let (store, now) = (&self.engine.store, self.engine.now());
        let bodies = timers.iter().filter_map(|timer| timer.body.as_deref());
        let bodies: Vec<TimerBody> = bodies.map(TimerBody::decode).collect::<Result<_>>()?;
        let mut batch = AppendBatch::new(
            bodies
                .iter()
                .map(|body| body.event(now))
                .collect::<Result<_>>()?,
            now,
        );
        batch.by_store_clock = true;
        let mut appending = Appending::fired(self.engine, &bodies);
        appending.address(&mut batch);
        while !batch.events.is_empty()
            && let Err(error) = store.append(transaction, &batch).await
        {
            let read = match error {
                Error::SubscriptionsChanged { .. } => {
                    store.subscriptions_in(transaction, &batch).await?
                }
                _ => None,
            };
            appending.correct(&mut batch, error, read).await?;
        }
        Ok(batch)
    }

    /// Reports the events of a firing that has committed.
    fn announce(&self, batch: &AppendBatch, began: Duration) {
        let engine: &Engine = self.engine;
        if batch.events.is_empty() {
            return;
        }
        engine.committed();
        for event in batch
            .events
            .iter()
            .filter(|event| event.handlers.is_empty())
        {
            engine.warn_unrouted(&event.envelope.event_type);
        }
        if engine.observers.want(Interest::PUBLISH) {
            let event_types: Vec<EventType> = batch
                .events
                .iter()
                .map(|event| event.envelope.event_type.clone())
                .collect();
            let duration: Duration = engine.clock.monotonic().saturating_sub(began);
            let report = PublishFinished {
                event_types: &event_types,
                duration,
                error: None,
            };
            engine.observers.call(Interest::PUBLISH, |observer| {
                observer.publish_finished(&report)
            });
        }
    }

    /// Logs why a timer cannot fire, unless the previous pass has done so.
    fn log(&mut self, timer: &StoredTimer, error: &Error) {
        if self.logged.len() < MAX_LOGGED
            && self.logged.insert(timer.name.clone())
            && !self.logged_before.contains(&timer.name)
        {
            tracing::warn!(timer = %Escaped(&timer.name), error = %Escaped(&ErrorInfo::of(error).message), "a timer cannot fire, and stays in the store");
        }
    }
}
