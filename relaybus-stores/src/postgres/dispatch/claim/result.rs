//! The parsed result of a dispatch cycle's statement.

use std::collections::HashSet;
use std::sync::Arc;

use relaybus::registry::HandlerId;
use relaybus::store::{Claimed, Lease, LeaseToken};
use sqlx::Row;
use sqlx::postgres::PgRow;

use crate::postgres::dispatch::lease::session::Held;
use crate::postgres::dispatch::scan::plan::{
    Cursor, HandlerResult, KeyedResult, ScanPlan, ScanResult,
};
use crate::postgres::encoding::args::{Tid, Time};
use crate::postgres::encoding::event_columns::envelope;

/// The completions that a dispatch cycle sends, and the runs that end with them. `tids`, `ids` and `claims` are
/// parallel arrays with one element per completed delivery.
#[derive(Default)]
pub(crate) struct Completions {
    pub(crate) tids: Vec<Tid>,
    pub(crate) ids: Vec<i64>,
    pub(crate) claims: Vec<i32>,
    /// The ids of the completed deliveries whose events are so old (see `late_before`) that the completion time must be
    /// stored. Without that time, a purge assumes that an event was completed within an hour of being stored, and could
    /// delete the event before its retention period has passed.
    pub(crate) late: Vec<i64>,
    /// The keys whose run ends in this cycle, as handler number, key and last completed sequence number.
    pub(crate) keys: Vec<(i16, i64, i64)>,
    /// The ids of the remaining deliveries of runs that ended early. The cycle removes them from the in-flight list.
    pub(crate) dropped: Vec<i64>,
    /// The indexes, in the request, of the completions whose lease the session does not hold.
    pub(crate) unheld: Vec<usize>,
}

/// The parsed result of a dispatch cycle's statement.
#[derive(Default)]
pub(crate) struct TurnResult {
    pub(crate) summary: Summary,
    pub(crate) picked: Vec<Picked>,
    /// The `ctid` and id of each claimed delivery whose event cannot be decoded.
    pub(crate) unreadable: Vec<(Tid, i64)>,
    /// The scan results, in the form that `Scanner::record` takes.
    pub(crate) result: ScanResult,
    /// The ordering keys, as handler index and key, that the claim looked up directly (see `continued_keys`) and from
    /// which it took everything it could. The next claim need not look them up again.
    pub(crate) exhausted: Vec<(usize, i64)>,
    /// See `Turn::caught_up`.
    pub(crate) caught_up: Vec<HandlerId>,
}

/// The first row of a dispatch cycle's result, which has everything except the claimed deliveries.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    /// The ids of the completed deliveries that the statement deleted.
    pub(crate) done: Vec<i64>,
    /// The statement number in the session's row before this statement. `None` if the row no longer exists.
    pub(crate) statement_number: Option<i64>,
    /// The new `ctid` of the session's row, if the statement updated it.
    pub(crate) recorded: Option<Tid>,
    /// The number of deliveries that the statement selected. It can exceed the number of returned rows, for example if
    /// a delivery's event is missing.
    pub(crate) picks: usize,
    /// The number of claimable unkeyed deliveries that the scan read, including those that were not claimed.
    pub(crate) unkeyed: usize,
    /// Whether deliveries were left unclaimed because the claim reached its byte limit.
    pub(crate) hit_byte_limit: bool,
    /// The results of the scans of keyed deliveries, by handler number.
    scans: Vec<(i16, KeyedResult)>,
    /// The column of that name in `turn_light`. `None` if that statement has declined, and for other statements.
    pub(crate) due_keys: Option<Vec<Option<bool>>>,
}

/// A delivery that a dispatch cycle claimed.
#[derive(Debug)]
pub(crate) struct Picked {
    pub(crate) run: i64,
    pub(crate) id: i64,
    pub(crate) held: Held,
    pub(crate) claimed: Claimed,
}

/// The number of columns in the result of a dispatch cycle that claims nothing.
const SETTLED: usize = 3;

fn count(number: i64) -> usize {
    usize::try_from(number).unwrap_or(0)
}

impl Summary {
    /// Parses the first row of a dispatch cycle's result. If the cycle claims nothing, the row has only the first
    /// `SETTLED` columns.
    pub(crate) fn read(row: &PgRow) -> sqlx::Result<Self> {
        let done: Option<Vec<i64>> = row.try_get_unchecked(0)?;
        let mut summary = Self {
            done: done.unwrap_or_default(),
            statement_number: row.try_get_unchecked(1)?,
            recorded: row.try_get_unchecked(2)?,
            ..Self::default()
        };
        if row.len() == SETTLED {
            return Ok(summary);
        }
        summary.picks = count(row.try_get_unchecked(3)?);
        summary.unkeyed = count(row.try_get_unchecked(4)?);
        summary.hit_byte_limit = row.try_get_unchecked(5)?;
        summary.scans = read_scans(row)?;
        summary.due_keys = row.try_get_unchecked(13)?;
        Ok(summary)
    }
}

/// Parses the results of the keyed scans, which arrive as parallel arrays with one element per handler.
fn read_scans(row: &PgRow) -> sqlx::Result<Vec<(i16, KeyedResult)>> {
    let Some(handlers) = row.try_get_unchecked::<Option<Vec<i16>>, _>(6)? else {
        return Ok(Vec::new());
    };
    let (rows, owned): (Vec<i64>, Vec<i64>) =
        (row.try_get_unchecked(7)?, row.try_get_unchecked(8)?);
    let (ats, ids): (Vec<Time>, Vec<i64>) = (row.try_get_unchecked(9)?, row.try_get_unchecked(10)?);
    let heads: Vec<i64> = row.try_get_unchecked(11)?;
    let blocked_keys: Vec<Option<i64>> = row.try_get_unchecked(12)?;
    let counts = rows.into_iter().zip(owned).zip(heads).zip(blocked_keys);
    let scans = counts.zip(ats.into_iter().zip(ids));
    let scans = scans.map(
        |((((rows, owned), heads), blocked_keys), (at, id))| KeyedResult {
            rows: count(rows),
            owned: count(owned),
            last: Cursor { at: at.into(), id },
            heads: count(heads),
            blocked_keys: blocked_keys.map_or(0, count),
        },
    );
    Ok(handlers.into_iter().zip(scans).collect())
}

impl Summary {
    /// Converts the cycle's result into per-handler counts and positions, from which `Scanner::record` advances the
    /// scan cursors. `handlers` has the numbers of the scanned handlers, in the order of `plan.handlers`.
    pub(crate) fn scan_result(
        &self,
        picked: &[Picked],
        plan: &ScanPlan,
        handlers: &[i16],
    ) -> ScanResult {
        let index_of = |handler: i16| handlers.iter().position(|&number| number == handler);
        let continued = plan.continued.iter().map(|key| (key.handler, key.key));
        let continued: HashSet<(usize, i64)> = continued.collect();
        let mut found = vec![HandlerResult::default(); handlers.len()];
        let mut last_run = None;
        for one in picked {
            let Some(index) = index_of(one.held.handler) else {
                continue;
            };
            let found = &mut found[index];
            if let Some(key) = one.held.key {
                found.keys += usize::from(last_run != Some(one.run));
                found.has_followers |= last_run == Some(one.run);
                found.has_new_key |= !continued.contains(&(plan.handlers[index].handler, key));
            } else {
                found.unkeyed += 1;
                let cursor = Cursor::new(one.held.due_at.into(), one.id);
                found.last = found.last.max(Some(cursor));
            }
            last_run = Some(one.run);
        }
        for (handler, scan) in &self.scans {
            if let Some(index) = index_of(*handler) {
                found[index].scan = Some(*scan);
            }
        }
        ScanResult {
            found,
            unkeyed: self.unkeyed,
            is_light: self.due_keys.is_some(),
            hit_byte_limit: self.hit_byte_limit,
        }
    }
}

/// The index of the first column that describes a delivery in a dispatch cycle's result.
const DELIVERY: usize = 14;

/// Returns the `ctid` and id of the delivery in `row` if `error` is a decoding error, which means that another program
/// wrote an unreadable event. Any other error is passed on.
pub(crate) fn unreadable_row(row: &PgRow, error: sqlx::Error) -> sqlx::Result<(Tid, i64)> {
    if !matches!(error, sqlx::Error::ColumnDecode { .. }) {
        return Err(error);
    }
    let tid: Tid = row.try_get_unchecked(DELIVERY + 2)?;
    Ok((tid, row.try_get_unchecked(DELIVERY + 1)?))
}

impl Picked {
    /// Parses a delivery row, which is any row of the result but the first. `name` maps a handler's number to its id.
    /// Returns `None` if the handler does not belong to the session.
    pub(crate) fn read(
        row: &PgRow,
        epoch: i64,
        name: impl Fn(i16) -> Option<HandlerId>,
    ) -> sqlx::Result<Option<Self>> {
        let at = |column: usize| DELIVERY + column;
        let (run, id): (i64, i64) = (row.try_get_unchecked(at(0))?, row.try_get_unchecked(at(1))?);
        let tid: Tid = row.try_get_unchecked(at(2))?;
        let number: i16 = row.try_get_unchecked(at(3))?;
        let key: Option<i64> = row.try_get_unchecked(at(4))?;
        let sequence: Option<i64> = row.try_get_unchecked(at(5))?;
        let lane = u8::try_from(row.try_get_unchecked::<i16, _>(at(6))?).unwrap_or(0);
        let attempts = u32::try_from(row.try_get_unchecked::<i32, _>(at(7))?).unwrap_or(0);
        let claims = i64::from(row.try_get_unchecked::<i32, _>(at(8))?);
        let available_at: Time = row.try_get_unchecked(at(9))?;
        let Some(handler) = name(number) else {
            return Ok(None);
        };
        let (event, stored_at) = envelope(row, at(10))?;
        let event = Arc::new(event);
        let token = LeaseToken {
            lane,
            epoch,
            claims,
        };
        // An event can have a key but be published as unordered. Its delivery rows then have no key (`key` is `None`),
        // so the lease must not have one either.
        let order_key = event.key.clone().filter(|_| key.is_some());
        let due_at = available_at.into();
        let lease = Lease::new(event.id.clone(), handler, order_key, id, due_at, token);
        let held = Held {
            tid,
            handler: number,
            key,
            sequence: sequence.unwrap_or(0),
            claims,
            lane,
            due_at: available_at,
            stored_at,
        };
        Ok(Some(Self {
            run,
            id,
            held,
            claimed: Claimed::new(lease, event, attempts, stored_at),
        }))
    }
}
