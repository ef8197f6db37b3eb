//! The *light* claim, for a worker that keeps up with its keyed deliveries (`turn_light` in `sql/turn.sql`).
//!
//! Invariant: a light claim takes exactly what the full claim would. Otherwise it *declines*, and the same dispatch cycle
//! sends the full claim, so that no run or batch gets shorter. Rule 8 of `scanner` keeps that rare. The statement does
//! not check freed keys, so the full claim may have to overwrite what the light one has recorded.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | A key's run is in flight, but its head is completed or an earlier delivery was requeued | The session's own list of keys excludes it, whatever the table shows |
//! | A follower lies before the cursor, or is not due yet | The statement looks up each key that it claims, holds or has just freed |
//! | A follower commits after the statement's snapshot | Its wake-up causes another claim, which looks the key up again |
//! | The cycle fails between its two statements | As after a lost response, the next cycle repeats the completions and rewrites the session's row |

use std::collections::HashMap;
use std::iter::zip;

use relaybus::Result;
use relaybus::store::{ClaimRequest, TurnRequest};

use super::result::{Completions, TurnResult};
use super::statement::{ids_of, key_binds, named_keys, read_picked, running_keys, scan_binds};
use crate::postgres::dispatch::Sessions;
use crate::postgres::dispatch::lease::session::{Held, PostgresSession};
use crate::postgres::dispatch::scan::key_marks::Key;
use crate::postgres::dispatch::scan::plan::{Cursor, HandlerScan, ScanPlan};
use crate::postgres::encoding::args::{Binds, int};

pub(super) enum Light {
    Claimed(Box<TurnResult>),
    /// `done` has the completed deliveries that are deleted already.
    Declined {
        done: Vec<i64>,
    },
}

impl Sessions {
    pub(super) async fn try_light(
        &self,
        session: &mut PostgresSession,
        request: &TurnRequest<'_>,
        ended: &Completions,
        claim: &ClaimRequest<'_>,
        plan: &ScanPlan,
    ) -> Result<Light> {
        if !(plan.may_be_light && ended.late.is_empty() && ended.dropped.is_empty()) {
            return Ok(Light::Declined { done: Vec::new() });
        }
        let (scans, handlers) = (&plan.handlers, ids_of(session, &plan.handlers));
        let running: Vec<Key> = running_keys(session, ended)
            .filter(|(handler, _)| handlers.contains(handler))
            .collect();
        let continued = named_keys(session, plan);
        let named: Vec<Key> = running.iter().copied().chain(continued).collect();
        // While vacuum is held back, only the full claim can skip a key's dead index entries.
        let reads_keys =
            (plan.has_claimed_keys || !plan.only_unkeyed) && session.vacuum.marks.is_none();
        let suits_keys = match reads_keys {
            true => running.len() < plan.light_keyed_limit(),
            false => plan.only_unkeyed && named.is_empty(),
        };
        if !suits_keys {
            return Ok(Light::Declined { done: Vec::new() });
        }
        let text = match reads_keys {
            true => &self.db.sql.turn_light_keyed,
            false => &self.db.sql.turn_light,
        };
        let binds = |session: &PostgresSession, binds: Binds| {
            let mut binds = binds.bind("own", held_after_cursors(session, scans));
            if reads_keys {
                let slots = Vec::from_iter(scans.iter().map(|scan| int(scan.slots)));
                let (running, named) = (running.iter().copied(), named.iter().copied());
                binds = key_binds(binds, session, running, named).bind("slots", slots);
            }
            scan_binds(binds, session, claim, scans, plan.light_keyed_limit())
        };
        let (mut summary, rows) = self.send_turn(session, request, ended, text, binds).await?;
        let (picked, unreadable) = read_picked(session, rows)?;
        let taken: Vec<Key> = picked
            .iter()
            .filter_map(|one| Some((one.held.handler, one.held.key?)))
            .collect();
        // This statement returns the blocked rows in the column of `unkeyed`.
        session
            .scanner
            .blocked
            .found_by_light_claim(summary.unkeyed);
        summary.unkeyed = summary.picks.saturating_sub(taken.len());
        let result = summary.scan_result(&picked, plan, &handlers);
        let due_keys = zip(&named, summary.due_keys.iter().flatten());
        let misses_a_key = (due_keys.clone().skip(running.len()))
            .any(|(key, is_due)| *is_due == Some(true) && !taken.contains(key));
        if !result.is_light || misses_a_key {
            // The full claim must overwrite what this one has recorded.
            session.in_flight.uncertain = summary.picks > 0;
            return Ok(Light::Declined { done: summary.done });
        }
        let followed = due_keys
            .take(running.len())
            .filter(|(_, is_due)| is_due.is_some());
        let followed: Vec<i16> = followed.map(|((handler, _), _)| *handler).collect();
        let caught_up = scans
            .iter()
            .filter(|scan| scan.scans_keyed() && scan.unkeyed.is_some())
            .map(|scan| &session.handlers[scan.handler])
            .filter(|own| !followed.contains(&own.id));
        Ok(Light::Claimed(Box::new(TurnResult {
            caught_up: caught_up.map(|own| own.name.clone()).collect(),
            exhausted: plan
                .continued
                .iter()
                .map(|one| (one.handler, one.key))
                .collect(),
            result,
            summary,
            picked,
            unreadable,
        })))
    }
}

/// Returns the ids that the scan of unkeyed deliveries must exclude. A claim does not change a delivery's row, so the
/// scan would otherwise find the in-flight deliveries again, including those that this cycle completes. Only deliveries
/// after their handler's cursor are listed, because the scan starts there.
fn held_after_cursors(session: &PostgresSession, scans: &[HandlerScan]) -> Vec<i64> {
    let from: HashMap<i16, Cursor> = scans
        .iter()
        .filter_map(|scan| Some((session.handlers[scan.handler].id, scan.unkeyed?.from)))
        .collect();
    let is_after_cursor = |id: i64, held: &Held| {
        let cursor = Cursor::new(held.due_at.into(), id);
        held.key.is_none() && from.get(&held.handler).is_some_and(|from| cursor > *from)
    };
    let held = session.in_flight.held.iter();
    let after = held.filter(|(id, held)| is_after_cursor(**id, held));
    after.map(|(id, _)| *id).collect()
}
