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
//! | The application holds the event's key and then cancels, while the firing holds the row | The firing waits for a key only briefly, so it gives way before the database would abort the application. |
//! | One timer cannot fire | Its page is halved until it stands alone. It is then *stuck*: later passes keep it out of their pages, and retry it singly. |
//! | A key is always busy | A stuck timer first queues for the key, and only then takes its row, for which it never waits. |
//! | Many timers are stuck | A pass limits its failures, and the next one continues the retries behind the last failure. |
//! | Sets never leave the row free | The set that finds `max_wait` exceeded publishes the event itself. |
//! | Another bus is firing the same page | This bus ends its pass. If a later pass finds that page still there, it continues behind it. |

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;

use crate::clock::Timestamp;
use crate::engine::{Appending, Engine, TimerBody};
use crate::error::{Error, ErrorInfo, Result};
use crate::escaped::Escaped;
use crate::event::EventType;
use crate::observe::{Interest, PublishFinished, Stage};
use crate::reports::MINUTE;
use crate::store::timers::{StoredTimer, TimerQuery};
use crate::store::{AnyTransaction, AppendBatch, EventStore, StoreTransaction};

const PAGE: usize = 100;
const PAGE_LOCK_TIMEOUT: Duration = Duration::from_millis(50);
const KEY_LOCK_TIMEOUT: Duration = Duration::from_millis(500);
/// How many transactions may fail for one page. That isolates at least two timers.
const MAX_PAGE_FAILURES: usize = 16;
/// How many retries of stuck timers may fail in one pass.
const MAX_FAILED_RETRIES: usize = 4;
const MAX_STUCK: usize = 10_000;

/// A timer's place in the order of due times and names.
type Place = (Timestamp, String);

/// The passes of one bus. They run one at a time, so that `drain` does not return while the bus itself is firing.
#[derive(Default)]
pub(crate) struct Timers(Mutex<Memory>);

/// What earlier passes have found.
#[derive(Default)]
struct Memory {
    /// The end of the last page that other transactions held completely.
    held_until: Option<Place>,
    /// The stuck timers by name.
    stuck: HashMap<String, Stuck>,
    /// The last retry that failed in a pass which then had to skip the other retries.
    retried_until: Option<Place>,
}

#[derive(Default)]
struct Stuck {
    is_logged: bool,
    /// Whether the current pass has seen the timer.
    is_listed: bool,
}

impl Timers {
    pub(crate) async fn run(self: Arc<Self>, engine: Arc<Engine>) {
        let mut has_failed: bool = false;
        loop {
            let result: Result = self.pass(&engine, None).await;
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

    /// Fires the due timers. A manual run leaves none to another bus, and passes the check that ends it at a shutdown.
    pub(crate) async fn pass(
        &self,
        engine: &Engine,
        manual: Option<&(dyn Fn() -> Result + Sync)>,
    ) -> Result {
        let memory: &mut Memory = &mut *self.0.lock().await;
        let (now, mut may_leave) = (engine.asked_now().await?, manual.is_none());
        let retries_after: Option<Place> = memory.retried_until.take();
        let mut pass = Pass {
            engine,
            now,
            memory,
            retries_after,
            failed_retries: 0,
        };
        let (mut query, mut has_more) = (TimerQuery::new(now, PAGE), true);
        while has_more {
            manual.map_or(Ok(()), |check| check())?;
            let page: Vec<StoredTimer> = engine.store.list_timers(&query).await?;
            has_more = query.advance(&page);
            let page: Vec<StoredTimer> = pass.retry_stuck(page).await?;
            let is_new: bool = query.after > pass.memory.held_until;
            if pass
                .fire_page(&page, has_more && may_leave && is_new)
                .await?
                && has_more
            {
                pass.memory.held_until = pass.memory.held_until.take().max(query.after.clone());
                if may_leave && is_new {
                    return Ok(());
                }
                // No firing lasts that long, so the application may hold the next pages too.
                may_leave = false;
            }
            // The in-memory store never yields by itself.
            tokio::task::coop::consume_budget().await;
        }
        memory
            .stuck
            .retain(|_, stuck| std::mem::take(&mut stuck.is_listed));
        Ok(())
    }
}

struct Pass<'a> {
    engine: &'a Engine,
    now: Timestamp,
    memory: &'a mut Memory,
    retries_after: Option<Place>,
    failed_retries: usize,
}

/// The result of one transaction. A failure of the store as a whole is an error instead, and ends the pass.
enum Firing {
    Committed,
    /// Other transactions hold, have moved or have fired all the timers.
    NoneTaken,
    /// Another transaction holds at least one of the timers, on a store that cannot skip it.
    Conflict(Error),
    Failed(Error),
}

impl Pass<'_> {
    /// Retries the page's stuck timers, and returns the others.
    async fn retry_stuck(&mut self, page: Vec<StoredTimer>) -> Result<Vec<StoredTimer>> {
        let mut others: Vec<StoredTimer> = Vec::with_capacity(page.len());
        for timer in page {
            let Some(stuck) = self.memory.stuck.get_mut(&timer.name) else {
                others.push(timer);
                continue;
            };
            stuck.is_listed = true;
            let place: Option<Place> = Some((timer.due_at, timer.name.clone()));
            if self.failed_retries == MAX_FAILED_RETRIES || place <= self.retries_after {
                continue;
            }
            match self.fire(std::slice::from_ref(&timer), true).await? {
                Firing::Committed | Firing::NoneTaken => {
                    self.memory.stuck.remove(&timer.name);
                }
                Firing::Conflict(error) | Firing::Failed(error) => {
                    self.note_stuck(&timer, &error);
                    self.failed_retries += 1;
                    self.memory.retried_until =
                        place.filter(|_| self.failed_retries == MAX_FAILED_RETRIES);
                }
            }
        }
        Ok(others)
    }

    /// Returns whether other transactions seem to hold the whole page. With `may_leave`, one conflict is evidence enough.
    async fn fire_page(&mut self, page: &[StoredTimer], may_leave: bool) -> Result<bool> {
        let (mut parts, mut failures): (Vec<&[StoredTimer]>, usize) = (vec![page], 0);
        while let Some(part) = parts.pop().filter(|part| !part.is_empty()) {
            let error: Error = match self.fire(part, false).await? {
                Firing::NoneTaken if failures == 0 => return Ok(true),
                Firing::Conflict(_) if failures == 0 && may_leave => return Ok(true),
                Firing::Committed | Firing::NoneTaken => continue,
                Firing::Conflict(error) | Firing::Failed(error) => error,
            };
            match part.split_at(part.len() / 2) {
                ([], [timer]) => self.note_stuck(timer, &error),
                (earlier, later) => parts.extend([later, earlier]),
            }
            failures += 1;
            if failures == MAX_PAGE_FAILURES {
                // So many failures of another kind than a lock are rather those of the store.
                return is_contention(&error).then_some(false).ok_or(error);
            }
        }
        Ok(false)
    }

    /// Fires the timers in one transaction. If it `queues`, it waits for their keys before it takes their rows.
    async fn fire(&self, timers: &[StoredTimer], queues: bool) -> Result<Firing> {
        let (engine, began) = (self.engine, self.engine.clock.monotonic());
        let lock_timeout: Duration = if queues {
            KEY_LOCK_TIMEOUT
        } else {
            PAGE_LOCK_TIMEOUT
        };
        let options = engine
            .store
            .capabilities()
            .timer_transaction(Some(lock_timeout));
        let mut transaction: AnyTransaction = engine.store.begin(&options).await?;
        let firing: Result<Firing> = match self
            .take_and_append(&mut transaction, timers, queues)
            .await
        {
            Ok(batch) => {
                let committed = transaction
                    .commit()
                    .await
                    .map(|()| self.announce(&batch, began));
                return Ok(committed
                    .map_or_else(|error| Firing::Failed(error.into()), |()| Firing::Committed));
            }
            Err(firing) => firing,
        };
        // A failed rollback leaves nothing behind either: the store drops the connection.
        drop(transaction.rollback().await);
        firing
    }

    /// Returns the batch to commit, or else the result of [`Self::fire`].
    async fn take_and_append(
        &self,
        transaction: &mut AnyTransaction,
        timers: &[StoredTimer],
        queues: bool,
    ) -> Result<AppendBatch, Result<Firing>> {
        let failed = |error: Error| Ok(Firing::Failed(error));
        let queued: Option<AppendBatch> = match queues {
            true => Some(
                self.append(transaction, timers, false)
                    .await
                    .map_err(failed)?,
            ),
            false => None,
        };
        let names: Vec<&str> = timers.iter().map(|timer| timer.name.as_str()).collect();
        let mut taken: Vec<StoredTimer> = match self
            .engine
            .store
            .take_timers(transaction, &names, self.now)
            .await
        {
            Err(error) if matches!(error, Error::SerializationFailure { .. }) => {
                return Err(Ok(Firing::Conflict(error)));
            }
            taken => taken.map_err(Err)?,
        };
        taken.sort_by(|one, other| (one.due_at, &one.name).cmp(&(other.due_at, &other.name)));
        match queued {
            Some(batch) if taken == timers => Ok(batch),
            None if !taken.is_empty() => {
                self.append(transaction, &taken, true).await.map_err(failed)
            }
            _ => Err(Ok(Firing::NoneTaken)),
        }
    }

    async fn append(
        &self,
        transaction: &mut AnyTransaction,
        timers: &[StoredTimer],
        is_taken: bool,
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
        for event in &mut batch.events {
            // Until the timer is taken, another bus may have published its event.
            event.fresh_id &= is_taken;
        }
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

    /// Remembers that a timer cannot fire, and logs the cause once. A short wait for a lock is normal, and is not logged.
    fn note_stuck(&mut self, timer: &StoredTimer, error: &Error) {
        if self.memory.stuck.len() == MAX_STUCK {
            return;
        }
        let stuck: &mut Stuck = self.memory.stuck.entry(timer.name.clone()).or_default();
        stuck.is_listed = true;
        if !stuck.is_logged && (!is_contention(error) || self.now.since(timer.due_at) > MINUTE) {
            stuck.is_logged = true;
            tracing::warn!(timer = %Escaped(&timer.name), error = %Escaped(&ErrorInfo::of(error).message), "a timer cannot fire, and stays in the store");
        }
    }
}

/// Whether the error can be that of a lock timeout or a write conflict.
fn is_contention(error: &Error) -> bool {
    matches!(
        error,
        Error::Store {
            retryable: true,
            ..
        } | Error::SerializationFailure { .. }
            | Error::TransactionTimeout { .. }
    )
}
