//! Lists the schedules of recurring events.

use super::handle::Admin;
use crate::clock::Timestamp;
use crate::error::Result;
use crate::reports::RecurringSchedule;

impl Admin {
    /// Returns the schedules of recurring events that a bus has checked in the last 30 days, sorted by name.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    #[doc(alias("cron", "schedules"))]
    pub async fn recurring(&self) -> Result<Vec<RecurringSchedule>> {
        self.recurring_at(self.now().await?).await
    }

    pub(super) async fn recurring_at(&self, now: Timestamp) -> Result<Vec<RecurringSchedule>> {
        let mut schedules: Vec<RecurringSchedule> =
            RecurringSchedule::all(self.store.state()).await?;
        schedules.retain(|schedule| !schedule.is_hidden(now));
        schedules.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(schedules)
    }
}
