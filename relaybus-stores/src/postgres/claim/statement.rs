//! Builds the statement of a dispatch cycle and parses its result.
//!
//! There are three statements, because the server's overhead before execution grows with the size of a statement.
//! The first claims nothing. The second claims only deliveries without a key, and is used while no keyed deliveries
//! are active. The third claims both kinds. The second statement also reports whether any keyed delivery is due, so
//! that the next cycle can switch to the third. A session uses the third statement for its first cycle, and after
//! every cycle that found keyed deliveries. A claim from queues has its own statement: see `queues`.

use std::collections::{HashMap, HashSet};

use relaybus::store::{ClaimRequest, TurnRequest};
use relaybus::{Error, Result};
use sqlx::FromRow;
use sqlx::postgres::PgRow;

use super::result::{Answer, Ended, Picked, Summary, broken};
use crate::postgres::encoding::args::{Binds, Tid, Time};
use crate::postgres::encoding::decode::each_row;
use crate::postgres::error::TURN;
use crate::postgres::error::store_error;
use crate::postgres::inner::Inner;
use crate::postgres::lease::session::{Held, PostgresSession};
use crate::postgres::scan::key_marks::Key;
use crate::postgres::scan::plan::{Ask, Asks, Cursor, Look};
use crate::statements::Statement;

/// The default for how many followers the runs of one claim may have in total. The claim's limit counts only runs.
const RUN_BUDGET: usize = 256;
/// The cap on the followers of one claim when runs are long. It equals the most deliveries that a session can hold.
const LONG_RUNS_BUDGET: usize = 900;
/// How many times a cycle's statement is sent if an earlier statement keeps updating the session's row concurrently.
const ATTEMPTS: usize = 3;

/// The `ctid` and id of a delivery whose event cannot be decoded.
type Unreadable = (Tid, i64);

impl Inner {
    /// Sends a dispatch cycle that only completes deliveries and renews the lease, without claiming.
    pub(crate) async fn send_settled(
        &self,
        session: &mut PostgresSession,
        request: &TurnRequest<'_>,
        ended: &Ended,
    ) -> Result<Answer> {
        let (summary, _) = self
            .send_turn(
                session,
                request,
                ended,
                &self.sql.settle_turn,
                |_, binds| binds.bind("late", ended.late.as_slice()),
            )
            .await?;
        Ok(Answer {
            summary,
            ..Answer::default()
        })
    }

    /// Sends a dispatch cycle's statement, and repeats it if it failed to update the session's row. Returns the summary
    /// row and the delivery rows that follow it.
    ///
    /// The statement finds the session's row by the `ctid` in its snapshot. An earlier statement that the worker
    /// abandoned may still be running and update that row. The current statement then deletes the completed deliveries
    /// but does nothing else, so it is sent again with a new snapshot.
    pub(super) async fn send_turn(
        &self,
        session: &mut PostgresSession,
        request: &TurnRequest<'_>,
        ended: &Ended,
        text: &Statement,
        claim: impl Fn(&PostgresSession, Binds) -> Binds,
    ) -> Result<(Summary, Vec<PgRow>)> {
        let failed = |error| store_error(TURN, error);
        let mut done = Vec::new();
        for _ in 0..ATTEMPTS {
            let (turn, binds, record) = settle_binds(session, request, ended);
            let binds = claim(session, binds).bind("row_at", session.place.hint());
            let mut rows = session.connection.rows(text, binds).await.map_err(failed)?;
            if rows.is_empty() {
                return Err(Error::SessionLost);
            }
            let mut summary = Summary::read(&rows.remove(0)).map_err(failed)?;
            let last = summary.turn.ok_or(Error::SessionLost)?;
            if last >= turn {
                // Another worker has suspended the session by advancing its statement number. The completed deliveries
                // were still deleted, and are reported as `Gone` when the caller resends them.
                return Err(self.refused(session).await);
            }
            done.append(&mut summary.done);
            match summary.recorded {
                Some(place) => session.place.moved(place),
                None if record || summary.picks > 0 => continue,
                None => {}
            }
            session.dirty = false;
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
        ended: &Ended,
        claim: &ClaimRequest<'_>,
        asks: &mut Asks,
    ) -> Result<Answer> {
        let goes_on = self.keys_that_go_on(session, request.now, ended, asks);
        let goes_on = goes_on.await?;
        asks.go_on_with(goes_on);
        let unkeyed = asks.want_only_unkeyed() && ended.is_plain() && session.runs.is_empty();
        let mut marks: Vec<String> = Vec::new();
        if !unkeyed && session.marks.is_some() {
            marks = self.key_marks(session, asks).await?;
        }
        let text: &Statement = match (unkeyed, marks.is_empty()) {
            (true, _) => &self.sql.turn_unkeyed,
            (false, true) => &self.sql.turn,
            (false, false) => &self.sql.turn_marked,
        };
        let binds = |session: &PostgresSession, binds| match (unkeyed, marks.is_empty()) {
            (true, _) => unkeyed_binds(binds, session, claim, asks),
            (false, true) => claim_binds(binds, session, ended, claim, asks),
            (false, false) => {
                claim_binds(binds, session, ended, claim, asks).bind("key_marks", marks.as_slice())
            }
        };
        let (summary, rows) = self.send_turn(session, request, ended, text, binds).await?;
        let (picked, unread) = read_picked(session, rows)?;
        let read = summary.learn(&picked, asks, &ids_of(session, &asks.handlers));
        Ok(Answer {
            exhausted: asks.exhausted(&read),
            read,
            summary,
            picked,
            broken: unread,
        })
    }

    /// Queries in advance which keys the claim will find, and returns their low-water marks as the bind `key_marks`.
    async fn key_marks(&self, session: &mut PostgresSession, asks: &Asks) -> Result<Vec<String>> {
        let named = asks.goes_on.iter();
        let mut keys: Vec<Key> = named
            .map(|one| (session.handlers[one.handler].id, one.key))
            .collect();
        if asks.handlers.iter().any(Ask::looks_at_keyed) {
            let (rows, ats, ids) = part(&asks.handlers, |ask| ask.keyed);
            let binds: Binds = Binds::default()
                .bind("now", Time::from(asks.now))
                .bind("handlers", ids_of(session, &asks.handlers))
                .bind("masks", masks_of(session, &asks.handlers))
                .bind("keyed_rows", rows)
                .bind("keyed_at", ats)
                .bind("keyed_id", ids)
                .bind("keyed_limit", int(asks.keyed_limit()));
            let rows: Vec<PgRow> = session.ask(TURN, &self.sql.due_keys, binds).await?;
            let found: Vec<(i16, i64, i64)> = each_row(TURN, &rows, |row| FromRow::from_row(row))?;
            for (handler, key, sequence) in found {
                session.key_marks.saw((handler, key), sequence);
                keys.push((handler, key));
            }
        }
        if session.connection.is_new {
            return Ok(Vec::new());
        }
        Ok(session.key_marks.pairs(keys))
    }
}

/// Parses a claim's delivery rows. Returns the deliveries, and the `ctid` and id of those that cannot be decoded.
pub(super) fn read_picked(
    session: &PostgresSession,
    rows: Vec<PgRow>,
) -> Result<(Vec<Picked>, Vec<Unreadable>)> {
    let (mut picked, mut unread) = (Vec::with_capacity(rows.len()), Vec::new());
    let name = |id: i16| session.handler(id).map(|own| own.name.clone());
    // Drop each row as soon as it is parsed, so that large events are not held in memory twice.
    for row in rows {
        match Picked::read(&row, session.epoch, name) {
            Ok(one) => picked.extend(one),
            Err(error) => {
                unread.push(broken(&row, error).map_err(|error| store_error(TURN, error))?)
            }
        }
    }
    Ok((picked, unread))
}

/// Returns the ids of the held deliveries that lie after their handler's unkeyed cursor, including those that this
/// cycle completes. The scan would find them again, so it must exclude them.
fn found_again(session: &PostgresSession, asks: &[Ask]) -> Vec<i64> {
    let from: HashMap<i16, Cursor> = asks
        .iter()
        .filter_map(|ask| Some((session.handlers[ask.handler].id, ask.unkeyed?.from)))
        .collect();
    let is_behind = |id: i64, held: &Held| {
        let cursor = Cursor {
            at: held.due_at.into(),
            id,
        };
        from.get(&held.handler).is_some_and(|from| cursor > *from)
    };
    session
        .held
        .iter()
        .filter(|(id, held)| is_behind(**id, held))
        .map(|(id, _)| *id)
        .collect()
}

/// Builds the array binds for the unkeyed or the keyed scan, with one element per handler: the row limits, the cursors'
/// due times and the cursors' ids.
fn part(asks: &[Ask], of: fn(&Ask) -> Option<Look>) -> (Vec<i32>, Vec<Time>, Vec<i64>) {
    let nothing = Look {
        rows: 0,
        from: Cursor::END,
    };
    let looks = || asks.iter().map(|ask| of(ask).unwrap_or(nothing));
    (
        looks().map(|look| int(look.rows)).collect(),
        looks().map(|look| Time::from(look.from.at)).collect(),
        looks().map(|look| look.from.id).collect(),
    )
}

fn ids_of(session: &PostgresSession, asks: &[Ask]) -> Vec<i16> {
    asks.iter()
        .map(|ask| session.handlers[ask.handler].id)
        .collect()
}

fn masks_of<'s>(session: &'s PostgresSession, asks: &[Ask]) -> Vec<&'s [u8]> {
    asks.iter()
        .map(|ask| session.handlers[ask.handler].lanes.claimed().bytes())
        .collect()
}

fn unkeyed_binds(
    binds: Binds,
    session: &PostgresSession,
    claim: &ClaimRequest<'_>,
    asks: &Asks,
) -> Binds {
    let asks = &asks.handlers;
    let (rows, ats, ids) = part(asks, |ask| ask.unkeyed);
    let looks: Vec<Ask> = asks
        .iter()
        .filter(|ask| ask.looks_at_keyed())
        .copied()
        .collect();
    let (_, keyed_ats, keyed_ids) = part(&looks, |ask| ask.keyed);
    binds
        .bind("own", found_again(session, asks))
        .bind("limit", int(claim.limit))
        .bind("handlers", ids_of(session, asks))
        .bind("masks", masks_of(session, asks))
        .bind("unkeyed_rows", rows)
        .bind("unkeyed_at", ats)
        .bind("unkeyed_id", ids)
        .bind("keyed_handlers", ids_of(session, &looks))
        .bind("keyed_masks", masks_of(session, &looks))
        .bind("keyed_at", keyed_ats)
        .bind("keyed_id", keyed_ids)
        .bind("bytes", long(claim.bytes))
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
    ended: &Ended,
    claim: &ClaimRequest<'_>,
    asks: &Asks,
) -> Binds {
    let free: HashSet<(i16, i64)> = ended
        .keys
        .iter()
        .map(|(handler, key, _)| (*handler, *key))
        .collect();
    let busy: Vec<(i16, i64)> = session
        .runs
        .keys()
        .copied()
        .filter(|run| !free.contains(run))
        .chain(session.paused_keys())
        .collect();
    let (goes_on, keyed_limit, asks) = (&asks.goes_on, asks.keyed_limit(), &asks.handlers);
    let (unkeyed_rows, unkeyed_ats, unkeyed_ids) = part(asks, |ask| ask.unkeyed);
    let (keyed_rows, keyed_ats, keyed_ids) = part(asks, |ask| ask.keyed);
    binds
        .bind("late", ended.late.as_slice())
        .bind("run_length", int(claim.run_length.max(1)))
        .bind("run_budget", int(run_budget(claim)))
        .bind(
            "busy_handlers",
            busy.iter()
                .map(|(handler, _)| *handler)
                .collect::<Vec<i16>>(),
        )
        .bind(
            "busy_keys",
            busy.iter().map(|(_, key)| *key).collect::<Vec<i64>>(),
        )
        .bind(
            "on_handlers",
            goes_on
                .iter()
                .map(|key| session.handlers[key.handler].id)
                .collect::<Vec<i16>>(),
        )
        .bind(
            "on_keys",
            goes_on.iter().map(|key| key.key).collect::<Vec<i64>>(),
        )
        .bind(
            "on_after",
            goes_on.iter().map(|key| key.after).collect::<Vec<i64>>(),
        )
        .bind("limit", int(claim.limit))
        .bind("handlers", ids_of(session, asks))
        .bind(
            "slots",
            asks.iter().map(|ask| int(ask.slots)).collect::<Vec<i32>>(),
        )
        .bind("masks", masks_of(session, asks))
        .bind("unkeyed_rows", unkeyed_rows)
        .bind("unkeyed_at", unkeyed_ats)
        .bind("unkeyed_id", unkeyed_ids)
        .bind("keyed_rows", keyed_rows)
        .bind("keyed_at", keyed_ats)
        .bind("keyed_id", keyed_ids)
        .bind("keyed_limit", int(keyed_limit))
        .bind("bytes", long(claim.bytes))
}

/// Returns the next statement number, the binds that all dispatch cycle statements share, and whether the statement
/// must update the session's row even if it claims nothing.
fn settle_binds(
    session: &mut PostgresSession,
    request: &TurnRequest<'_>,
    ended: &Ended,
) -> (i64, Binds, bool) {
    let ending: HashSet<i64> = ended.ids.iter().chain(&ended.dropped).copied().collect();
    let record = request.renew.is_some() || session.dirty || !ended.dropped.is_empty();
    // Until the response arrives, the row's in-flight list may differ from `session.held`.
    session.dirty = true;
    let turn = session.next_turn();
    let binds = Binds::default()
        .bind("owner", session.owner.as_str())
        .bind("now", Time::from(request.now))
        .bind("turn", turn)
        .bind("running", session.running(&ending))
        .bind("done_at", ended.tids.as_slice())
        .bind("done_ids", ended.ids.as_slice())
        .bind("done_claims", ended.claims.as_slice())
        .bind("expiry", request.renew.map(|at| session.expiry(at)))
        .bind("always", record);
    (turn, binds, record)
}

pub(super) fn int(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

pub(super) fn long(number: usize) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
