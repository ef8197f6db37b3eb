//! What a session's row tells other workers about its free slots.
//!
//! The column `handlers` lists the session's handlers, then [`SEPARATOR`], and then again those for which it has no slot to
//! spare. Every other reader, in every release, asks only whether the list contains a handler, so it gets the same answer.
//! The list of release 0.4.0 has no separator.

use sqlx::Row;
use sqlx::postgres::PgRow;

use super::session::PostgresSession;
use crate::lanes::sharing::{Rival, Slots};

/// No handler has this number.
const SEPARATOR: i16 = -1;

/// The report of another session.
#[derive(Debug)]
pub(super) struct Report {
    no: u8,
    wants: bool,
    holds_deliveries: bool,
    /// Both are sorted.
    handlers: Vec<i16>,
    full: Option<Vec<i16>>,
}

impl Report {
    /// The session as a worker of `handler`, if it is one. `lanes` has the number of that handler's lanes per owner.
    pub(super) fn rival(&self, handler: i16, lanes: &[usize; 256]) -> Option<Rival> {
        let is_in = |list: &Vec<i16>| list.binary_search(&handler).is_ok();
        is_in(&self.handlers).then(|| Rival {
            lanes: lanes[usize::from(self.no)],
            wants: self.wants,
            slots: Slots::reported(self.full.as_ref().map(is_in), self.holds_deliveries),
        })
    }
}

/// The value of a session's column `handlers`.
pub(super) fn list(session: &PostgresSession) -> Vec<i16> {
    let handlers = session.handlers.iter().map(|own| own.id);
    handlers
        .chain([SEPARATOR])
        .chain(session.full.iter().copied())
        .collect()
}

/// The reports in a row of `shares`, from the column `first` on.
pub(super) fn read(row: &PgRow, first: usize) -> sqlx::Result<Vec<Report>> {
    let Some(numbers) = row.try_get_unchecked::<Option<Vec<i16>>, _>(first)? else {
        return Ok(Vec::new());
    };
    let wants: Vec<bool> = row.try_get_unchecked(first + 1)?;
    let holds: Vec<bool> = row.try_get_unchecked(first + 2)?;
    let lists: Vec<String> = row.try_get_unchecked(first + 3)?;
    let all = numbers.into_iter().zip(wants).zip(holds).zip(lists);
    let reports = all.map(|(((no, wants), holds_deliveries), list)| {
        let ids: Vec<i16> = list.split(' ').filter_map(|id| id.parse().ok()).collect();
        let mut parts = ids.split(|&id| id == SEPARATOR).map(|part| {
            let mut part: Vec<i16> = part.to_vec();
            part.sort_unstable();
            part
        });
        Report {
            no: u8::try_from(no).unwrap_or(0),
            wants,
            holds_deliveries,
            handlers: parts.next().unwrap_or_default(),
            full: parts.next(),
        }
    });
    Ok(reports.collect())
}
