//! Shares one read of the stored schedules among the tickers of a bus.
//!
//! A store can only list all rows, and all tickers need theirs at the same time: at startup and after an outage.

use std::collections::{HashMap, HashSet};

use crate::clock::Timestamp;
use crate::error::Result;
use crate::reports::{MINUTE, RecurringSchedule};

#[derive(Default)]
pub(super) struct Rows {
    read_at: Option<Timestamp>,
    by_name: HashMap<String, RecurringSchedule>,
    /// The schedules that have taken their row, and may have written it since.
    taken: HashSet<String>,
}

impl Rows {
    /// Returns a schedule's row as it was at most a minute ago. Awaits `read` only if necessary.
    pub(super) async fn take(
        &mut self,
        name: &str,
        now: Timestamp,
        read: impl Future<Output = Result<Vec<RecurringSchedule>>>,
    ) -> Result<Option<RecurringSchedule>> {
        let is_recent = self
            .read_at
            .is_some_and(|at| (now.before(MINUTE)..=now.after(MINUTE)).contains(&at));
        if !is_recent || self.taken.contains(name) {
            let rows = read.await?.into_iter();
            *self = Self {
                read_at: Some(now),
                by_name: rows.map(|row| (row.name.clone(), row)).collect(),
                taken: HashSet::new(),
            };
        }
        self.taken.insert(name.to_owned());
        Ok(self.by_name.remove(name))
    }
}
