//! Publishes the ticks of one schedule.
//!
//! There is no leader. Every bus publishes every tick under the same id, and the store keeps the first. A report row
//! records how far the schedule has been checked, so that a restart neither loses ticks nor repeats purged ones. The row is
//! written after the events. A crash in between, or a lost or late write, only makes a bus publish known ids again.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;

use super::rows::Rows;
use super::schedule::Recurring;
use crate::clock::Timestamp;
use crate::engine::Engine;
use crate::error::{Error, ErrorInfo, Result};
use crate::observe::Stage;
use crate::panics::{guarded_sync, lock};
use crate::publish::{Draft, Publish, Target};
use crate::reports::{MINUTE, RecurringSchedule};
use crate::store::StateKind;
use crate::store::operate::Existing;
use crate::text::Escaped;

/// A running bus checks every minute, so a longer gap than this means an outage or a jump of the clock.
const GAP: Duration = Duration::from_secs(120);
/// After a correction of the clock, older ticks are not published, because their first events may have been purged.
const MAX_REWIND: Duration = Duration::from_secs(86_400);
const NO_RESPONSE: &str = "the store has not responded for a minute: \
    look for a transaction that holds a lock, or restart the process";

pub(crate) struct Ticker {
    engine: Arc<Engine>,
    schedule: Recurring,
    /// When the bus was built, by its own clock.
    built_at: Timestamp,
    progress: Mutex<Progress>,
    rows: Arc<Mutex<Rows>>,
}

#[derive(Default)]
struct Progress {
    /// Every tick up to this time has been published or skipped.
    checked_at: Option<Timestamp>,
    last_tick: Option<Timestamp>,
    /// When the row was written, unless it is out of date.
    saved_at: Option<Timestamp>,
    /// The checks before and after the latest gap, which may have been a jump of the clock.
    gap: Option<(Timestamp, Timestamp)>,
}

impl Ticker {
    pub(crate) fn for_schedules(engine: &Arc<Engine>, schedules: Vec<Recurring>) -> Vec<Arc<Self>> {
        let rows = Arc::default();
        let ticker = |schedule| Self {
            engine: engine.clone(),
            schedule,
            built_at: engine.clock.now(),
            progress: Mutex::default(),
            rows: Arc::clone(&rows),
        };
        schedules.into_iter().map(ticker).map(Arc::new).collect()
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let engine: &Engine = &self.engine;
        loop {
            let wait: Duration = match self.check().await {
                Ok(next) => next.since(engine.time.now()).min(MINUTE),
                Err(_) => engine.options.dispatcher.poll_interval,
            };
            engine.clock.sleep(wait).await;
        }
    }

    /// Publishes the due ticks, and returns the time of the next check. A failure marks the worker as impaired.
    pub(crate) async fn check(&self) -> Result<Timestamp> {
        let mut progress = self.progress.lock().await;
        let result: Result<Timestamp> = Box::pin(self.advance(&mut progress)).await;
        if let Err(error) = &result {
            self.report_problem(error);
        } else {
            lock(&self.engine.schedule_problems).remove(&self.schedule.name);
        }
        result
    }

    /// Marks the worker as impaired until a check succeeds.
    fn report_problem(&self, error: &Error) {
        let (engine, name): (&Engine, &String) = (&self.engine, &self.schedule.name);
        let cause: String = ErrorInfo::of(error).message;
        let problem: String = format!("It cannot publish the recurring event `{name}`: {cause}.");
        let is_new: bool = lock(&engine.schedule_problems)
            .insert(name.clone(), problem)
            .is_none();
        if is_new {
            tracing::warn_span!("recurring", schedule = name)
                .in_scope(|| engine.observers.failure(Stage::Recurring, error));
        }
    }

    async fn advance(&self, progress: &mut Progress) -> Result<Timestamp> {
        let now: Timestamp = self.watched(self.engine.time.asked_now()).await?;
        let from: Timestamp = match progress.checked_at {
            Some(at) if (now.before(GAP)..=now.after(GAP)).contains(&at) => at,
            _ => self.watched(self.resume(progress, now)).await?,
        };
        for tick in self.schedule.due(from, now) {
            self.watched(self.publish(tick)).await?;
            *progress = Progress {
                checked_at: Some(tick),
                last_tick: Some(tick),
                saved_at: None,
                ..*progress
            };
        }
        let checked_at: Timestamp = from.max(now);
        progress.checked_at = Some(checked_at);
        if progress.saved_at.is_none_or(|at| now.since(at) >= MINUTE) {
            self.watched(self.save(checked_at, progress.last_tick, Existing::Replace))
                .await?;
            progress.saved_at = Some(now);
        }
        let next_save: Timestamp = progress.saved_at.unwrap_or(now).after(MINUTE);
        let next_tick: Option<Timestamp> = self.schedule.cron.next_after(checked_at);
        Ok(next_tick.map_or(next_save, |tick| tick.min(next_save)))
    }

    /// Awaits one step of a check, and reports a problem once it has taken a minute. The step continues, because a slow
    /// store may still complete it. Each step is timed separately, so that a long catch-up is not reported.
    async fn watched<T>(&self, step: impl Future<Output = T>) -> T {
        let mut step = Box::pin(step);
        // Several sleeps, so that a test that advances its clock during a step causes no report.
        let minute = async {
            for _ in 0..12 {
                self.engine.clock.sleep(MINUTE / 12).await;
            }
        };
        tokio::select! {
            biased;
            result = &mut step => return result,
            () = minute => {}
        }
        self.report_problem(&Error::store(NO_RESPONSE, None));
        step.await
    }

    /// Returns the time to continue from at startup or after a gap, during which other buses may have published.
    async fn resume(&self, progress: &mut Progress, now: Timestamp) -> Result<Timestamp> {
        let built_at: Timestamp = now.before(self.engine.clock.now().since(self.built_at));
        let Recurring { name, cron, .. } = &self.schedule;
        let read = async { RecurringSchedule::all(self.engine.store.state()).await };
        let stored = self.rows.lock().await.take(name, now, read).await?;
        // A hidden row with another expression belongs to a removed schedule whose name is being reused.
        let row = stored
            .as_ref()
            .filter(|row| !row.is_hidden(now) || row.expression == cron.expression);
        // A time in the future comes from a clock that has been corrected since.
        let latest = |times: [Option<Timestamp>; 2]| {
            times
                .into_iter()
                .flatten()
                .filter(|at| *at <= now.after(GAP))
                .max()
        };
        // If the clock has returned into the gap, the ticks since the gap's start have not been checked in real time.
        let unchecked_since: Option<Timestamp> = progress
            .gap
            .filter(|(start, end)| (start.before(GAP)..*end).contains(&now))
            .map(|(start, _)| start.max(now.before(MAX_REWIND)));
        if let Some(row) = row.filter(|row| row.checked_at > now.after(GAP)) {
            tracing::warn!(
                schedule = row.name,
                checked_at = %Escaped(&row.checked_at),
                "the clock has moved back since this schedule was checked: ticks that were published early are not published again while their events are retained"
            );
        }
        let from: Timestamp = match [progress.checked_at, row.map(|row| row.checked_at)] {
            [None, None] => {
                let existing = if stored.is_some() {
                    Existing::Replace
                } else {
                    Existing::Keep
                };
                // Without this row, a crash during the first check would lose its remaining ticks.
                self.save(built_at, None, existing).await?;
                built_at
            }
            times => latest(times)
                .or(unchecked_since)
                .unwrap_or(built_at.max(now.before(GAP))),
        };
        *progress = Progress {
            checked_at: Some(from),
            last_tick: latest([progress.last_tick, row.and_then(|row| row.last_tick)]),
            gap: progress.checked_at.map(|start| (start, now)),
            saved_at: None,
        };
        Ok(from)
    }

    async fn publish(&self, tick: Timestamp) -> Result {
        let draft: Draft = guarded_sync(|| Ok((self.schedule.draft)(tick)))?;
        let needs_key: bool = draft.has_no_key_or_scheduling();
        let key: String = format!("recurring:{}", self.schedule.name);
        let target = Target::<_, crate::AnyTransaction>::Alone(&self.engine.store);
        let mut publish = Publish::to(&self.engine, target, draft)
            .global_id(format!("{key}:{}", tick.to_string().replace(".000000", "")))
            .occurred_at(tick);
        if needs_key {
            publish = publish.key(key);
        }
        match publish.await {
            Err(Error::EventIdConflict {
                stored, refused, ..
            }) => {
                tracing::warn!(
                    schedule = self.schedule.name,
                    tick = %Escaped(&tick),
                    published = %Escaped(&stored),
                    skipped = %Escaped(&refused),
                    "a schedule of the same name has published this tick with another event type: rename one of them, unless a deployment is changing the type"
                );
                Ok(())
            }
            result => result.map(drop),
        }
    }

    async fn save(
        &self,
        checked_at: Timestamp,
        last_tick: Option<Timestamp>,
        existing: Existing,
    ) -> Result {
        let Recurring {
            name,
            cron,
            event_type,
            ..
        } = &self.schedule;
        let row = RecurringSchedule {
            name: name.clone(),
            expression: cron.expression.clone(),
            time_zone: cron.time_zone.clone(),
            event_type: event_type.clone(),
            last_tick,
            next_tick: cron.next_after(checked_at),
            checked_at,
        };
        let store = self.engine.store.state();
        store.save(StateKind::Recurring, name, &row, existing).await
    }
}
