//! Fires timers. Every started bus makes one *pass* over the due timers per poll interval. There is no leader.
//!
//! **Invariant:** each committed set is replaced, cancelled or published, exactly once. One transaction deletes a timer and appends
//! its event, and the store orders that transaction among the sets and cancels of the name: see `store::timers`.
//!
//! **Invariant:** a timer does not fire before an earlier one of its key that the pass has listed, unless that one is unreadable or
//! the store rejects it.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | A cancel or a set commits first | The take finds an empty timer, or one that is no longer due, or the new event. |
//! | The firing commits first | The cancel finds nothing, and a set begins a new timer. |
//! | Two buses fire, or a commit's response is lost | Only one transaction deletes the row. |
//! | The application holds the event's key and then cancels, while the firing holds the row | The firing waits for a key only briefly, so it gives way before the database would abort the application. |
//! | A page cannot fire | The pass fires it key by key, and a key that fails timer by timer, without waiting for locks. |
//! | A key is busy | The key is *blocked*: the pass skips its later timers, even if the key becomes free. |
//! | The application or another bus holds a timer | Its key is blocked too. A transaction that has taken a later timer of that key rolls back. |
//! | A key is always busy | At its end, the pass queues for a few busy keys. It takes the rows only when it has the key, and never waits for them. |
//! | Many keys stay busy | A wait that fails ends the pass, so that other timers are not delayed. The next pass queues for the keys behind it. |
//! | Sets never leave the row free | The set that finds `max_wait` exceeded publishes the event itself. |
//! | Another bus is firing the same page | This bus ends its pass. If a later pass finds that page still there, it continues behind it. |

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::Mutex;

use crate::clock::Timestamp;
use crate::engine::{Engine, TimerBody};
use crate::error::{Error, ErrorInfo, Result};
use crate::event::OrderingKey;
use crate::observe::Stage;
use crate::reports::MINUTE;
use crate::store::timers::{StoredTimer, TimerQuery, begin_for_timers};
use crate::store::{AnyTransaction, AppendBatch, EventStore, StoreTransaction};
use crate::text::Escaped;

const PAGE: usize = 100;
pub(crate) const PAGE_LOCK_TIMEOUT: Duration = Duration::from_millis(50);
pub(crate) const PART_LOCK_TIMEOUT: Duration = Duration::from_millis(1);
pub(crate) const QUEUE_LOCK_TIMEOUT: Duration = Duration::from_millis(500);
/// For how many busy keys one pass queues.
const MAX_QUEUES: usize = 4;
/// So many new rejections in one pass are rather a failure of the store.
const MAX_REJECTIONS: usize = 16;
const MAX_LOGGED: usize = 10_000;

/// A timer's place in the order of due times and names.
type Place = (Timestamp, String);

/// The passes of one bus. They run one at a time, so that `drain` does not return while the bus itself is firing.
#[derive(Default)]
pub(crate) struct Timers {
    memory: Mutex<Memory>,
    /// Whether the latest pass failed, or left a timer that cannot fire.
    fails: AtomicBool,
}

/// What earlier passes have found.
#[derive(Default)]
struct Memory {
    /// The end of the last page that other transactions held completely.
    held_until: Option<Place>,
    /// The timer for whose key the previous pass waited in vain, if other busy keys may follow it.
    queued_until: Option<Place>,
    /// The names of the timers whose failure was logged, and whether they have failed in the current pass.
    logged: HashMap<String, bool>,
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
            let fails = has_failed || self.check().await.is_err();
            self.fails.store(fails, Relaxed);
            engine
                .clock
                .sleep(engine.options.dispatcher.poll_interval)
                .await;
        }
    }

    pub(crate) fn are_failing(&self) -> bool {
        self.fails.load(Relaxed)
    }

    /// Fails if the latest pass has left a timer that cannot fire.
    pub(crate) async fn check(&self) -> Result {
        let memory = self.memory.lock().await;
        let Some(name) = memory.logged.keys().min().map(Escaped) else {
            return Ok(());
        };
        let message = format!("the timer `{name}` cannot fire: see the log for the cause");
        Err(Error::store(message, None))
    }

    /// Fires the due timers. A manual run leaves none to another bus, and passes the check that ends it at a shutdown.
    pub(crate) async fn pass(
        &self,
        engine: &Engine,
        manual: Option<&(dyn Fn() -> Result + Sync)>,
    ) -> Result {
        let memory: &mut Memory = &mut *self.memory.lock().await;
        let (now, mut may_leave) = (engine.time.asked_now().await?, manual.is_none());
        let mut pass = Pass {
            engine,
            now,
            memory,
            blocked: HashSet::new(),
            queues: Vec::new(),
            rejections: 0,
        };
        let (mut query, mut has_more) = (TimerQuery::new(now, PAGE), true);
        while has_more {
            manual.map_or(Ok(()), |check| check())?;
            let page: Vec<StoredTimer> = engine.store.outbox().list_timers(&query).await?;
            has_more = query.advance(&page);
            let is_new: bool = query.after > pass.memory.held_until;
            if pass
                .fire_page(page, has_more && may_leave && is_new)
                .await?
                && has_more
            {
                pass.memory.held_until = pass.memory.held_until.take().max(query.after.clone());
                if may_leave && is_new {
                    return pass.queue_for_keys().await;
                }
                // No firing lasts that long, so the application may hold the next pages too.
                may_leave = false;
            }
            // The in-memory store never yields by itself.
            tokio::task::coop::consume_budget().await;
        }
        pass.queue_for_keys().await?;
        memory
            .logged
            .retain(|_, has_failed| std::mem::take(has_failed));
        Ok(())
    }
}

struct Pass<'a> {
    engine: &'a Engine,
    now: Timestamp,
    memory: &'a mut Memory,
    blocked: HashSet<OrderingKey>,
    /// The earliest timers of each busy key for which the pass will queue. No list is empty.
    queues: Vec<Vec<Due>>,
    rejections: usize,
}

/// A listed timer with the key of its event.
struct Due {
    timer: StoredTimer,
    key: Option<OrderingKey>,
}

impl Due {
    fn place(&self) -> Option<Place> {
        Some((self.timer.due_at, self.timer.name.clone()))
    }
}

/// The result of one transaction. A failure of the store as a whole is an error instead, and ends the pass.
enum Firing {
    /// Has the keys of the timers that could not be taken.
    Committed(Vec<OrderingKey>),
    /// Other transactions hold, have moved or have fired all the timers.
    NoneTaken,
    /// Another transaction holds a timer that cannot be skipped.
    Conflict(Error),
    Failed(Error),
}

impl Pass<'_> {
    /// Returns whether other transactions seem to hold the whole page. With `may_leave`, one conflict is evidence enough.
    async fn fire_page(&mut self, page: Vec<StoredTimer>, may_leave: bool) -> Result<bool> {
        let page = page.into_iter().filter_map(|timer| self.readable(timer));
        let (mut parts, mut is_whole) = (vec![Vec::from_iter(page)], true);
        while let Some(part) = parts.pop() {
            let mut part = Vec::from_iter(part.into_iter().filter_map(|due| self.unblocked(due)));
            if part.is_empty() {
                continue;
            }
            let lock_timeout = if is_whole {
                PAGE_LOCK_TIMEOUT
            } else {
                PART_LOCK_TIMEOUT
            };
            match self.fire(&part, lock_timeout).await? {
                Firing::Committed(skipped) => self.blocked.extend(skipped),
                Firing::NoneTaken => {
                    self.blocked
                        .extend(part.into_iter().filter_map(|due| due.key));
                    if is_whole {
                        return Ok(true);
                    }
                }
                Firing::Conflict(_) if is_whole && may_leave => return Ok(true),
                _ if part.len() > 1 => parts.extend(split(part).into_iter().rev()),
                Firing::Conflict(error) | Firing::Failed(error) => {
                    self.note_failure(part.remove(0), error)?
                }
            }
            is_whole = false;
        }
        Ok(false)
    }

    fn readable(&mut self, timer: StoredTimer) -> Option<Due> {
        let body = timer.body.as_deref().map(TimerBody::decode).transpose();
        let body = body.inspect_err(|error| self.log_once(&timer, error));
        let key = body.ok()?.and_then(|body| body.key);
        Some(Due { timer, key })
    }

    /// Returns the timer unless its key is blocked. In that case, it joins the key's queue if there is one.
    fn unblocked(&mut self, due: Due) -> Option<Due> {
        if due
            .key
            .as_ref()
            .is_none_or(|key| !self.blocked.contains(key))
        {
            return Some(due);
        }
        let queue = self.queues.iter_mut().find(|queue| queue[0].key == due.key);
        queue.filter(|queue| queue.len() < PAGE)?.push(due);
        None
    }

    fn note_failure(&mut self, due: Due, error: Error) -> Result {
        let is_new = !self.memory.logged.contains_key(&due.timer.name);
        self.log_once(&due.timer, &error);
        if !is_contention(&error) {
            self.rejections += usize::from(is_new);
        } else if let Some(key) = &due.key {
            self.blocked.insert(key.clone());
            if self.queues.len() < MAX_QUEUES && due.place() > self.memory.queued_until {
                self.queues.push(vec![due]);
            }
        }
        (self.rejections < MAX_REJECTIONS).ok_or(error)
    }

    async fn queue_for_keys(&mut self) -> Result {
        self.memory.queued_until = None;
        for queue in &self.queues {
            let firing = self.fire(queue, QUEUE_LOCK_TIMEOUT).await?;
            if let Firing::Committed(_) = firing {
                self.memory.logged.remove(&queue[0].timer.name);
                continue;
            }
            self.memory.queued_until = queue[0].place().filter(|_| self.queues.len() > 1);
            if matches!(&firing, Firing::Failed(error) if is_contention(error)) {
                break;
            }
            if queue.len() > 1 {
                // A later timer that is held or rejected must not hold up the first.
                self.fire(&queue[..1], QUEUE_LOCK_TIMEOUT).await?;
            }
        }
        Ok(())
    }

    /// Fires the timers in one transaction. For a longer wait than a page's, it locks their keys before it takes their rows.
    async fn fire(&self, timers: &[Due], lock_timeout: Duration) -> Result<Firing> {
        let (engine, began) = (self.engine, self.engine.clock.monotonic());
        let queues = lock_timeout > PAGE_LOCK_TIMEOUT;
        let mut transaction = begin_for_timers(&engine.store, Some(lock_timeout)).await?;
        let firing: Result<Firing> =
            match self.take_and_append(&mut transaction, timers, queues).await {
                Ok((batch, skipped)) => {
                    let committed = transaction
                        .commit()
                        .await
                        .map(|()| engine.report_committed(&batch, began));
                    return Ok(committed.map_or_else(
                        |error| Firing::Failed(error.into()),
                        |()| Firing::Committed(skipped),
                    ));
                }
                Err(firing) => firing,
            };
        // A failed rollback leaves nothing behind either: the store drops the connection.
        drop(transaction.rollback().await);
        firing
    }

    /// Returns the batch to commit and the keys of the skipped timers, or else the result of [`Self::fire`].
    async fn take_and_append(
        &self,
        transaction: &mut AnyTransaction,
        timers: &[Due],
        queues: bool,
    ) -> Result<(AppendBatch, Vec<OrderingKey>), Result<Firing>> {
        let failed = |error: Error| Ok(Firing::Failed(error));
        let mut queued = None;
        if queues {
            let listed = Vec::from_iter(timers.iter().map(|due| due.timer.clone()));
            let batch = self.append(transaction, &listed, false).await;
            queued = Some((batch.map_err(failed)?, listed));
        }
        let names: Vec<&str> = timers.iter().map(|due| due.timer.name.as_str()).collect();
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
        let mut skipped = Vec::new();
        for Due { timer, key } in timers {
            if !taken.iter().any(|one| one.name == timer.name) {
                skipped.extend(key.clone());
            } else if key.as_ref().is_some_and(|key| skipped.contains(key)) {
                let error = Error::SerializationFailure { source: None };
                return Err(Ok(Firing::Conflict(error)));
            }
        }
        match queued {
            Some((batch, listed)) if taken == listed => Ok((batch, skipped)),
            None if !taken.is_empty() => {
                let batch = self.append(transaction, &taken, true).await;
                Ok((batch.map_err(failed)?, skipped))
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
        let now: Timestamp = self.engine.time.now();
        let bodies = timers.iter().filter_map(|timer| timer.body.as_deref());
        let bodies: Vec<TimerBody> = bodies.map(TimerBody::decode).collect::<Result<_>>()?;
        let mut batch = AppendBatch::new(
            bodies
                .iter()
                .map(|body| body.event(now))
                .collect::<Result<_>>()?,
            now,
        );
        for event in &mut batch.events {
            // Until the timer is taken, another bus may have published its event.
            event.fresh_id &= is_taken;
        }
        (self.engine.append_in(transaction, &mut batch, &bodies)).await?;
        Ok(batch)
    }

    /// Logs why a timer cannot fire. A short wait for a lock is normal, and is not logged.
    fn log_once(&mut self, timer: &StoredTimer, error: &Error) {
        let logged = &mut self.memory.logged;
        if (!is_contention(error) || self.now.since(timer.due_at) > MINUTE)
            && (logged.len() < MAX_LOGGED || logged.contains_key(&timer.name))
            && logged.insert(timer.name.clone(), true).is_none()
        {
            let body = timer.body.as_deref().map(TimerBody::decode);
            let event = body.and_then(|body| body.ok()?.event(self.now).ok());
            let trace_id = event.and_then(|event| crate::trace::logged_id(&event.envelope));
            tracing::warn!(timer = %Escaped(&timer.name), trace_id, error = %Escaped(&ErrorInfo::of(error).message), "a timer cannot fire, and stays in the store");
        }
    }
}

/// Splits timers by key, or into single timers if they all have the same key. Each part keeps their order.
fn split(timers: Vec<Due>) -> Vec<Vec<Due>> {
    let has_one_key = timers.iter().all(|due| due.key == timers[0].key);
    let mut parts: Vec<Vec<Due>> = Vec::new();
    for due in timers {
        match parts.iter_mut().find(|part| part[0].key == due.key) {
            Some(part) if !has_one_key => part.push(due),
            _ => parts.push(vec![due]),
        }
    }
    parts
}

/// Whether the error can be that of a lock timeout or a write conflict.
pub(crate) fn is_contention(error: &Error) -> bool {
    error.is_transient()
        || matches!(
            error,
            Error::SerializationFailure { .. } | Error::TransactionTimeout { .. }
        )
}
