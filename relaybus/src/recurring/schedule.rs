//! The definition of a recurring event, and which of its ticks are due.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use super::expression::Cron;
use crate::clock::Timestamp;
use crate::event::{Event, EventType};
use crate::publish::Draft;
use crate::reports::MINUTE;
use crate::text::Escaped;

/// The most ticks that [`CatchUp::All`] publishes after an outage.
const MAX_CATCH_UP: usize = 1_000;

/// An event that the bus publishes on a schedule. Pass it to
/// [`RelayBusBuilder::recurring`](crate::bus::RelayBusBuilder::recurring).
#[doc(alias("periodic", "cron job"))]
#[derive(Clone)]
#[must_use = "a schedule does nothing until it is passed to the bus builder's `recurring`"]
pub struct Recurring {
    pub(super) name: String,
    pub(super) cron: Cron,
    pub(super) event_type: EventType,
    pub(super) draft: Arc<dyn Fn(Timestamp) -> Draft + Send + Sync>,
    catch_up: CatchUp,
}

/// Which ticks a schedule publishes when it is late, for example after an outage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum CatchUp {
    /// Publishes the newest tick.
    #[default]
    Latest,
    /// Publishes the newest 1,000 ticks, oldest first, and logs a warning if there are more.
    All,
    /// Publishes the newest tick if it is at most a minute old.
    Skip,
}

impl Recurring {
    /// Creates a schedule. `name` follows the rules for event types, and must be unique in the store.
    ///
    /// `event` creates the event for a tick. Every process calls it, and only one result is stored, so it should have no
    /// side effects. An event without a key, priority or tenant gets the ordering key `recurring:<name>`.
    ///
    /// A tick's id has the form `recurring:nightly-report:2027-01-01T01:30:00Z`. The bus warns if another event type
    /// has taken it.
    ///
    /// A new schedule begins when its bus is built. A changed one continues from the last check under its name, unless
    /// the expression differs and that check is over 30 days old. If a daily 03:00 changes to 04:00, a deployment at
    /// 05:00 publishes only 03:00 that day, and an outage from 02:00 to 05:00 only 04:00.
    ///
    /// After a forward jump of the store's clock has been corrected, the bus logs a warning, and does not repeat the
    /// early ticks while their events are retained. A schedule that has waited a minute for the store is reported as a
    /// problem, and keeps waiting. `run_once` and `drain` return a schedule's error after they have run the due
    /// deliveries.
    pub fn new<E: Event>(
        name: impl Into<String>,
        cron: Cron,
        event: impl Fn(Timestamp) -> E + Send + Sync + 'static,
    ) -> Self {
        Self {
            name: name.into(),
            cron,
            event_type: E::TYPE,
            draft: Arc::new(move |tick| Draft::of(&event(tick))),
            catch_up: CatchUp::default(),
        }
    }

    /// Sets which missed ticks are published. The default is [`CatchUp::Latest`].
    pub fn catch_up(mut self, catch_up: CatchUp) -> Self {
        self.catch_up = catch_up;
        self
    }

    /// The ticks to publish if the schedule has been checked up to `from`, oldest first.
    pub(super) fn due(&self, from: Timestamp, now: Timestamp) -> Vec<Timestamp> {
        let limit: usize = if self.catch_up == CatchUp::All {
            MAX_CATCH_UP
        } else {
            1
        };
        let mut ticks: Vec<Timestamp> = self.cron.newest(from, now, limit);
        if self.catch_up == CatchUp::Skip {
            ticks.retain(|tick| now.since(*tick) <= MINUTE);
        }
        if ticks.len() == MAX_CATCH_UP && self.cron.next_after(from).as_ref() != ticks.first() {
            tracing::warn!(schedule = self.name, since = %Escaped(&from), "a schedule missed more than {MAX_CATCH_UP} ticks, so the oldest are skipped");
        }
        ticks
    }
}

impl fmt::Debug for Recurring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recurring")
            .field("name", &self.name)
            .field("cron", &self.cron)
            .field("catch_up", &self.catch_up)
            .finish_non_exhaustive()
    }
}

/// Everything that is wrong with the schedules of one bus.
pub(crate) fn faults(schedules: &[Recurring]) -> Vec<String> {
    let mut names: HashSet<&str> = HashSet::new();
    let mut faults: Vec<String> = Vec::new();
    for schedule in schedules {
        let name: String = schedule.name.escape_debug().take(64).collect();
        if EventType::new(&schedule.name).is_err() {
            faults.push(format!(
                "`{name}` is not a schedule name: use 1 to 255 characters of `A-Za-z0-9 . _ : / -`"
            ));
        }
        if !names.insert(&schedule.name) {
            faults.push(format!("two schedules are named `{name}`: rename one"));
        }
        faults.extend(
            schedule
                .cron
                .fault()
                .map(|fault| format!("schedule `{name}`: {fault}")),
        );
    }
    faults
}
