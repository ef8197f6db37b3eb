//! Builds the statement of a dispatch cycle and parses its result.
//!
//! There are three statements, because the server's overhead before execution grows with the size of a statement.
//! The first claims nothing. The second is the light claim of the module `light`, and the third is the *full* claim,
//! which handles every case. A claim from queues has its own statement: see `queues`.

use std::collections::HashSet;

use relaybus::store::{ClaimRequest, TurnRequest};
use relaybus::{Error, Result};
use sqlx::FromRow;
use sqlx::postgres::PgRow;

use super::light::Light;
use super::result::{Completions, Picked, Summary, TurnResult, unreadable_row};
use crate::postgres::dispatch::Sessions;
use crate::postgres::dispatch::lease::session::PostgresSession;
use crate::postgres::dispatch::scan::key_marks::Key;
use crate::postgres::dispatch::scan::plan::{Cursor, HandlerScan, ScanPlan, ScanRange};
use crate::postgres::encoding::args::{Binds, Tid, Time, bigint, int};
use crate::postgres::encoding::decode::each_row;
use crate::postgres::error::{TURN, store_error};
use crate::statements::Statement;

/// The lower bound of the *run budget*. That budget limits the total number of followers (deliveries behind a key's
/// head) in all runs of one claim, because the claim's own limit counts only runs.
const RUN_BUDGET: usize = 256;
/// The run budget grows with the configured run length, up to this many followers per claim. That is the most
/// deliveries that a session can have in flight.
const LONG_RUNS_BUDGET: usize = 900;
/// How many times a dispatch cycle's statement is sent at most. It must be sent again if an earlier statement, which
/// the worker stopped waiting for, updates the session's row at the same time.
const ATTEMPTS: usize = 3;

/// The `ctid` and id of a delivery whose event cannot be decoded.
type Unreadable = (Tid, i64);

impl Sessions {
    /// Sends a dispatch cycle that only completes deliveries and renews the lease, without claiming.
    pub(crate) async fn send_without_claim(
        &self,
        session: &mut PostgresSession,
        request: &TurnRequest<'_>,
        ended: &Completions,
    ) -> Result<TurnResult> {
        let text = &self.db.sql.settle_turn;
        let binds = |_: &PostgresSession, binds: Binds| binds.bind("late", ended.late.as_slice());
        let (summary, _) = self.send_turn(session, request, ended, text, binds).await?;
        Ok(TurnResult {
            summary,
            ..TurnResult::default()
        })
    }

    /// Sends a dispatch cycle's statement, and repeats it if it failed to update the session's row. Returns the summary
    /// row and the delivery rows that follow it.
    ///
    /// An earlier statement that the worker abandoned may still be running, and update the session's row after the
    /// current statement has taken its snapshot. The current statement then misses the row, because it looks for the
    /// `ctid` that its snapshot shows. It still deletes the completed deliveries, but records and claims nothing. So it
    /// is sent again, with a new snapshot.
    pub(super) async fn send_turn(
        &self,
        session: &mut PostgresSession,
        request: &TurnRequest<'_>,
        ended: &Completions,
        text: &Statement,
        claim: impl Fn(&PostgresSession, Binds) -> Binds,
    ) -> Result<(Summary, Vec<PgRow>)> {
        let failed = |error| store_error(TURN, error);
        let mut done = Vec::new();
        for _ in 0..ATTEMPTS {
            let (number, binds, record) = common_binds(session, request, ended);
            let binds = claim(session, binds).bind("row_at", session.row.location.hint());
            let mut rows = session.connection.rows(text, binds).await.map_err(failed)?;
            if rows.is_empty() {
                return Err(Error::SessionLost);
            }
            let mut summary = Summary::read(&rows.remove(0)).map_err(failed)?;
            let last = summary.statement_number.ok_or(Error::SessionLost)?;
            if last >= number {
                // Another worker found this session's liveness lock missing, and suspended the session by advancing its
                // statement number. The statement still deleted the completed deliveries, so the store reports them as
                // `Gone` when the dispatcher resends the completions.
                return Err(self.recover_from_rejection(session).await);
            }
            done.append(&mut summary.done);
            match summary.recorded {
                Some(tid) => session.row.location.moved(tid),
                None if record || summary.picks > 0 => continue,
                None => {}
            }
            session.in_flight.uncertain = false;
            summary.done = done;
            return Ok((summary, rows));
        }
        Err(Error::store_retryable(
            "could not claim, complete or renew deliveries, because earlier statements of this session are still running: try again",
            "another statement updated the session's row concurrently",
        ))
    }

    /// Sends a dispatch cycle that claims in due order, using the cheapest statement that can run the scan plan.
    pub(crate) async fn send_claim(
        &self,
        session: &mut PostgresSession,
        request: &TurnRequest<'_>,
        ended: &Completions,
        claim: &ClaimRequest<'_>,
        plan: &mut ScanPlan,
    ) -> Result<TurnResult> {
        let continued = self.continued_keys(session, request.now, ended, plan);
        plan.continued = continued.await?;
        let done = match self.try_light(session, request, ended, claim, plan).await? {
            Light::Claimed(result) => return Ok(*result),
            Light::Declined { done } => done,
        };
        plan.skip_needless_scans();
        let mut marks: Vec<String> = Vec::new();
        if session.vacuum.marks.is_some() {
            marks = self.key_marks(session, plan).await?;
        }
        let text: &Statement = match marks.is_empty() {
            true => &self.db.sql.turn,
            false => &self.db.sql.turn_marked,
        };
        let binds = |session: &PostgresSession, binds| {
            let binds = claim_binds(binds, session, ended, claim, plan);
            match marks.is_empty() {
                true => binds,
                false => binds.bind("key_marks", marks.as_slice()),
            }
        };
        let (mut summary, rows) = self.send_turn(session, request, ended, text, binds).await?;
        summary.done.extend(done);
        let (picked, unreadable) = read_picked(session, rows)?;
        let result = summary.scan_result(&picked, plan, &ids_of(session, &plan.handlers));
        Ok(TurnResult {
            exhausted: plan.exhausted(&result),
            result,
            summary,
            picked,
            unreadable,
            caught_up: Vec::new(),
        })
    }

    /// Queries in advance which ordering keys the claim will find, and returns their low-water marks as the bind
    /// `key_marks`. A key's mark is a sequence number after which the claim looks for the key's head, to skip the index
    /// entries of completed deliveries that vacuum cannot remove yet.
    async fn key_marks(
        &self,
        session: &mut PostgresSession,
        plan: &ScanPlan,
    ) -> Result<Vec<String>> {
        let mut keys: Vec<Key> = named_keys(session, plan).collect();
        if plan.handlers.iter().any(HandlerScan::scans_keyed) {
            let (rows, ats, ids) = range_binds(&plan.handlers, |scan| scan.keyed);
            let binds: Binds = Binds::default()
                .bind("now", Time::from(plan.now))
                .bind("handlers", ids_of(session, &plan.handlers))
                .bind("masks", masks_of(session, &plan.handlers))
                .bind("keyed_rows", rows)
                .bind("keyed_at", ats)
                .bind("keyed_id", ids)
                .bind("keyed_limit", int(plan.keyed_limit()));
            let rows: Vec<PgRow> = session.query(TURN, &self.db.sql.due_keys, binds).await?;
            let found: Vec<(i16, i64, i64)> = each_row(TURN, &rows, |row| FromRow::from_row(row))?;
            for (handler, key, sequence) in found {
                session.vacuum.key_marks.saw((handler, key), sequence);
                keys.push((handler, key));
            }
        }
        if session.connection.is_new {
            return Ok(Vec::new());
        }
        Ok(session.vacuum.key_marks.pairs(keys))
    }
}

/// Parses a claim's delivery rows. Returns the deliveries, and the `ctid` and id of those that cannot be decoded.
pub(super) fn read_picked(
    session: &PostgresSession,
    rows: Vec<PgRow>,
) -> Result<(Vec<Picked>, Vec<Unreadable>)> {
    let (mut picked, mut unreadable) = (Vec::with_capacity(rows.len()), Vec::new());
    let name = |id: i16| session.handler(id).map(|own| own.name.clone());
    // Drop each row as soon as it is parsed, so that large events are not held in memory twice.
    for row in rows {
        match Picked::read(&row, session.epoch, name) {
            Ok(one) => picked.extend(one),
            Err(error) => unreadable
                .push(unreadable_row(&row, error).map_err(|error| store_error(TURN, error))?),
        }
    }
    Ok((picked, unreadable))
}

/// Builds the array binds for the unkeyed or the keyed scan, with one element per handler: the row limits, the cursors'
/// due times and the cursors' ids.
fn range_binds(
    scans: &[HandlerScan],
    of: fn(&HandlerScan) -> Option<ScanRange>,
) -> (Vec<i32>, Vec<Time>, Vec<i64>) {
    let nothing = ScanRange {
        rows: 0,
        from: Cursor::END,
    };
    let ranges = || scans.iter().map(|scan| of(scan).unwrap_or(nothing));
    (
        ranges().map(|range| int(range.rows)).collect(),
        ranges().map(|range| Time::from(range.from.at)).collect(),
        ranges().map(|range| range.from.id).collect(),
    )
}

pub(super) fn ids_of(session: &PostgresSession, scans: &[HandlerScan]) -> Vec<i16> {
    let handlers = scans.iter().map(|scan| &session.handlers[scan.handler]);
    handlers.map(|own| own.id).collect()
}

fn masks_of<'s>(session: &'s PostgresSession, scans: &[HandlerScan]) -> Vec<&'s [u8]> {
    let handlers = scans.iter().map(|scan| &session.handlers[scan.handler]);
    handlers.map(|own| own.lanes.active().bytes()).collect()
}

/// Adds the binds that the light and the full claim share.
pub(super) fn scan_binds(
    binds: Binds,
    session: &PostgresSession,
    claim: &ClaimRequest<'_>,
    scans: &[HandlerScan],
    keyed_limit: usize,
) -> Binds {
    let (unkeyed_rows, unkeyed_ats, unkeyed_ids) = range_binds(scans, |scan| scan.unkeyed);
    let (keyed_rows, keyed_ats, keyed_ids) = range_binds(scans, |scan| scan.keyed);
    binds
        .bind("limit", int(claim.limit))
        .bind("handlers", ids_of(session, scans))
        .bind("masks", masks_of(session, scans))
        .bind("unkeyed_rows", unkeyed_rows)
        .bind("unkeyed_at", unkeyed_ats)
        .bind("unkeyed_id", unkeyed_ids)
        .bind("keyed_rows", keyed_rows)
        .bind("keyed_at", keyed_ats)
        .bind("keyed_id", keyed_ids)
        .bind("keyed_limit", int(keyed_limit))
        .bind("bytes", bigint(claim.bytes))
}

/// Adds the binds for the keys that a claim must skip, which are `running` or paused, and for those that it looks up.
pub(super) fn key_binds(
    binds: Binds,
    session: &PostgresSession,
    running: impl Iterator<Item = Key>,
    named: impl Iterator<Item = Key>,
) -> Binds {
    let busy = running.chain(session.paused_keys());
    let (busy_handlers, busy_keys): (Vec<i16>, Vec<i64>) = busy.unzip();
    let (on_handlers, on_keys): (Vec<i16>, Vec<i64>) = named.unzip();
    binds
        .bind("busy_handlers", busy_handlers)
        .bind("busy_keys", busy_keys)
        .bind("on_handlers", on_handlers)
        .bind("on_keys", on_keys)
}

/// The keys that the claim continues, with the numbers of their handlers.
pub(super) fn named_keys(session: &PostgresSession, plan: &ScanPlan) -> impl Iterator<Item = Key> {
    let keys = plan.continued.iter();
    keys.map(|one| (session.handlers[one.handler].id, one.key))
}

/// The keys whose runs stay in flight after this cycle.
pub(super) fn running_keys(
    session: &PostgresSession,
    ended: &Completions,
) -> impl Iterator<Item = Key> {
    let free: HashSet<Key> = ended
        .keys
        .iter()
        .map(|&(handler, key, _)| (handler, key))
        .collect();
    let runs = session.in_flight.runs.keys().copied();
    runs.filter(move |run| !free.contains(run))
}

/// How many followers the runs of a claim may have in total: enough for ten full runs, within fixed bounds, and at
/// least the claim's limit.
fn run_budget(claim: &ClaimRequest<'_>) -> usize {
    let ten_runs = claim.run_length.saturating_mul(10);
    ten_runs
        .clamp(RUN_BUDGET, LONG_RUNS_BUDGET)
        .max(claim.limit)
}

fn claim_binds(
    binds: Binds,
    session: &PostgresSession,
    ended: &Completions,
    claim: &ClaimRequest<'_>,
    plan: &ScanPlan,
) -> Binds {
    let running = running_keys(session, ended);
    let on_after: Vec<i64> = plan.continued.iter().map(|key| key.after).collect();
    let slots = plan.handlers.iter().map(|scan| int(scan.slots));
    let binds = binds
        .bind("late", ended.late.as_slice())
        .bind("run_length", int(claim.run_length.max(1)))
        .bind("run_budget", int(run_budget(claim)));
    let binds = key_binds(binds, session, running, named_keys(session, plan))
        .bind("on_after", on_after)
        .bind("slots", Vec::from_iter(slots));
    scan_binds(binds, session, claim, &plan.handlers, plan.keyed_limit())
}

/// Returns the next statement number, the binds that all dispatch cycle statements share, and whether the statement
/// must update the session's row even if it claims nothing.
fn common_binds(
    session: &mut PostgresSession,
    request: &TurnRequest<'_>,
    ended: &Completions,
) -> (i64, Binds, bool) {
    let ending: HashSet<i64> = ended.ids.iter().chain(&ended.dropped).copied().collect();
    let record =
        request.renew.is_some() || session.in_flight.uncertain || !ended.dropped.is_empty();
    // Until the response arrives, it is unknown which deliveries the session's row lists as in flight. If the response
    // is lost, the flag stays set and makes the next dispatch cycle rewrite that list.
    session.in_flight.uncertain = true;
    let number = session.row.next_statement_number();
    let binds = session
        .binds()
        .bind("now", Time::from(request.now))
        .bind("turn", number)
        .bind("running", session.in_flight.running(&ending))
        .bind("done_at", ended.tids.as_slice())
        .bind("done_ids", ended.ids.as_slice())
        .bind("done_claims", ended.claims.as_slice())
        .bind("expiry", request.renew.map(|at| session.row.expiry(at)))
        .bind("always", record);
    (number, binds, record)
}
