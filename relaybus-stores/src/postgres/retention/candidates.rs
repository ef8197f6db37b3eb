//! The expired events that a purge has found in one search, and then deletes in several batches.

use std::collections::VecDeque;

use relaybus::clock::Timestamp;
use sqlx::Row;
use sqlx::postgres::PgRow;

use crate::postgres::encoding::args::Binds;

/// The maximum number of events that one search returns. Their ids take about 4 MB of memory.
pub(crate) const MAX_CANDIDATES: usize = 50_000;

#[derive(Debug)]
pub(crate) struct Candidates {
    /// The retention cutoff that the search used: it found events that were completed before this time.
    pub(crate) before: Timestamp,
    /// The id and the row version (`xmin`) of each event.
    events: VecDeque<(Vec<u8>, i64)>,
    /// Whether another search could find more expired events, because this search reached its limit, or because its
    /// result was left over from an earlier purge call.
    pub(crate) is_partial: bool,
    has_deleted: bool,
}

impl Candidates {
    /// Reads the rows of the statement `purge_candidates`.
    pub(crate) fn read(before: Timestamp, rows: &[PgRow]) -> sqlx::Result<Self> {
        let events = rows
            .iter()
            .map(|row| Ok((row.try_get(0)?, row.try_get(1)?)));
        Ok(Self {
            before,
            events: events.collect::<sqlx::Result<_>>()?,
            is_partial: rows.len() == MAX_CANDIDATES,
            has_deleted: false,
        })
    }

    /// Removes up to `rows` events, and returns them as the binds of `purge_delete`.
    pub(crate) fn next_batch(&mut self, rows: usize) -> Binds {
        let rows: usize = rows.min(self.events.len());
        let (ids, versions): (Vec<Vec<u8>>, Vec<i64>) = self.events.drain(..rows).unzip();
        Binds::default().bind("ids", ids).bind("versions", versions)
    }

    /// Reads the result of `purge_delete`: the numbers of deleted events and completion records.
    pub(crate) fn deleted(&mut self, rows: &[PgRow]) -> sqlx::Result<(usize, usize)> {
        let row: &PgRow = rows.first().ok_or(sqlx::Error::RowNotFound)?;
        let (events, records): (i64, i64) = (row.try_get(0)?, row.try_get(1)?);
        self.has_deleted |= events > 0;
        Ok((
            usize::try_from(events).unwrap_or(0),
            usize::try_from(records).unwrap_or(0),
        ))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Whether the purge should continue: candidates are left, or another search could find more. The purge does not
    /// search again if it could delete none of the candidates, because the search would find the same locked rows.
    pub(crate) fn has_more(&self) -> bool {
        !self.is_empty() || (self.is_partial && self.has_deleted)
    }
}
