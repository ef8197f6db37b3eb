//! How a session reports in its row which of its handlers have free slots. Other workers use this to balance lanes.
//!
//! The column `handlers` lists the session's handlers, then [`SEPARATOR`], and then repeats those that have no spare
//! slot. All other code that reads the column, in every release, only checks whether it contains a handler, so the
//! repeats do not affect it.

use sqlx::Row;
use sqlx::postgres::PgRow;

use super::session::PostgresSession;
use crate::lanes::sharing::Peer;

/// The column `handlers` of a session's row lists all its handlers, then this value, then the handlers that have no
/// slot to spare. No handler has this number.
const SEPARATOR: i16 = -1;

/// Another session's row, reduced to the handlers, free slots and request for lanes that lane balancing needs.
#[derive(Debug)]
pub(super) struct Report {
    no: u8,
    wants: bool,
    /// The numbers of the session's handlers, sorted.
    handlers: Vec<i16>,
    /// The handlers without a spare slot, sorted.
    full: Vec<i16>,
}

impl Report {
    /// Describes this session as a competitor for the lanes of `handler`, or returns `None` if it does not run that
    /// handler. `lanes` counts the handler's lanes by the number of the owning session.
    pub(super) fn peer(&self, handler: i16, lanes: &[usize; 256]) -> Option<Peer> {
        let is_in = |list: &Vec<i16>| list.binary_search(&handler).is_ok();
        is_in(&self.handlers).then(|| Peer {
            lanes: lanes[usize::from(self.no)],
            wants: self.wants,
            is_full: is_in(&self.full),
        })
    }
}

/// Builds the value of the column `handlers` in the session's row: the numbers of all its handlers, a separator, and
/// the numbers of those that have no slot to spare. Other workers read it to balance lanes.
pub(super) fn list(session: &PostgresSession) -> Vec<i16> {
    let handlers = session.handlers.iter().map(|own| own.id);
    let full = session.lanes.full.iter().copied();
    handlers.chain([SEPARATOR]).chain(full).collect()
}

/// Parses what the other sessions report for lane balancing (see `Report`) from a row of the SQL statement `shares`,
/// starting at the column `first`.
pub(super) fn read(row: &PgRow, first: usize) -> sqlx::Result<Vec<Report>> {
    let Some(numbers) = row.try_get_unchecked::<Option<Vec<i16>>, _>(first)? else {
        return Ok(Vec::new());
    };
    let wants: Vec<bool> = row.try_get_unchecked(first + 1)?;
    let lists: Vec<String> = row.try_get_unchecked(first + 2)?;
    let all = numbers.into_iter().zip(wants).zip(lists);
    let reports = all.map(|((no, wants), list)| {
        let ids: Vec<i16> = list.split(' ').filter_map(|id| id.parse().ok()).collect();
        let mut parts = ids.split(|&id| id == SEPARATOR).map(|part| {
            let mut part: Vec<i16> = part.to_vec();
            part.sort_unstable();
            part
        });
        Report {
            no: u8::try_from(no).unwrap_or(0),
            wants,
            handlers: parts.next().unwrap_or_default(),
            full: parts.next().unwrap_or_default(),
        }
    });
    Ok(reports.collect())
}
