//! The stored state of a recurring event's schedule.

use serde::{Deserialize, Serialize};

use super::stored::{HOUR, MINUTE};
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::EventType;
use crate::store::{StateKind, StateStore};

/// The schedule of a recurring event, as recorded by the bus that checked it last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct RecurringSchedule {
    /// The schedule's name.
    pub name: String,
    /// The cron expression.
    pub expression: String,
    /// The IANA time zone of the expression.
    pub time_zone: String,
    /// The type of the events that the schedule publishes.
    pub event_type: EventType,
    /// The scheduled time of the newest published event.
    pub last_tick: Option<Timestamp>,
    /// The first scheduled time after `checked_at`.
    pub next_tick: Option<Timestamp>,
    /// The time up to which every tick has been published or skipped. A running bus updates it every minute.
    pub checked_at: Timestamp,
}

impl RecurringSchedule {
    /// Returns whether no bus has checked the schedule in the five minutes before `now`.
    #[must_use]
    pub fn is_stopped(&self, now: Timestamp) -> bool {
        now.since(self.checked_at) > 5 * MINUTE
    }

    /// Whether the last check is so old that the schedule is no longer listed.
    pub(crate) fn is_hidden(&self, now: Timestamp) -> bool {
        now.since(self.checked_at) > 30 * 24 * HOUR
    }

    pub(crate) async fn all(store: &dyn StateStore) -> Result<Vec<Self>> {
        let rows: Vec<(String, Self)> = store.load(StateKind::Recurring, "").await?;
        Ok(rows.into_iter().map(|(_, row)| row).collect())
    }
}
