//! Chooses the ordering keys that a claim looks up directly. A claim otherwise discovers keys by scanning deliveries in
//! due order, which can miss a key or reach it late.
//!
//! These are the keys whose run has ended, in this dispatch cycle or earlier, because more of their deliveries may be
//! waiting. If blocked keys fill the scan, further keys are read one by one from the index on keys.

use std::collections::HashSet;

use relaybus::{Result, clock::Timestamp};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::result::Completions;
use crate::postgres::dispatch::Sessions;
use crate::postgres::dispatch::lease::session::PostgresSession;
use crate::postgres::dispatch::scan::plan::{ContinuedKey, HandlerScan, Pass, ScanPlan};
use crate::postgres::encoding::args::{Binds, Time};
use crate::postgres::error::{TURN, store_error};

impl Sessions {
    /// Returns the ordering keys that the claim looks up directly, instead of discovering them in its scan by due time.
    /// These are keys whose run ends in this cycle, keys that `look_up_keys` finds, and keys whose run ended earlier.
    pub(super) async fn continued_keys(
        &self,
        session: &mut PostgresSession,
        now: Timestamp,
        ended: &Completions,
        plan: &mut ScanPlan,
    ) -> Result<Vec<ContinuedKey>> {
        if plan.pass == Pass::Sweep {
            let in_flight = &mut session.in_flight;
            in_flight.unswept.extend(in_flight.runs.keys());
        }
        let mut keys = ended_keys(session, ended, plan);
        for scan in &mut plan.handlers {
            self.look_up_keys(session, now, ended, scan, &mut keys)
                .await?;
        }
        let room = plan.limit.saturating_sub(keys.len());
        let handlers = &session.handlers;
        let is_owned = |handler: usize, lane| handlers[handler].lanes.active().has(lane);
        keys.extend(session.scanner.freed_keys(plan, room, is_owned));
        Ok(keys)
    }

    /// If `scan` asks for it, reads the heads of the handler's next few ordering keys from the index on keys, and adds
    /// the keys whose head can be claimed to `keys`. A scan by due time can fail to reach these keys: the deliveries
    /// that wait behind blocked heads are due too, and can fill the whole scan.
    async fn look_up_keys(
        &self,
        session: &mut PostgresSession,
        now: Timestamp,
        ended: &Completions,
        scan: &mut HandlerScan,
        keys: &mut Vec<ContinuedKey>,
    ) -> Result<()> {
        let Some(lookup) = scan.keys else {
            return Ok(());
        };
        let failed = |error| store_error(TURN, error);
        let own = &session.handlers[scan.handler];
        let binds = Binds::default()
            .bind("handler", own.id)
            .bind("behind", lookup.after)
            .bind("keys", i32::try_from(lookup.keys).unwrap_or(i32::MAX));
        let rows = session.connection.rows(&self.db.sql.loose, binds);
        let rows = rows.await.map_err(failed)?;
        let paused: HashSet<(i16, i64)> = session.paused_keys().collect();
        let (mut last, before) = (None, keys.len());
        for row in &rows {
            let (key, at, lane) = first_of_key(row).map_err(failed)?;
            last = Some(key);
            let is_owned = u8::try_from(lane).is_ok_and(|lane| own.lanes.active().has(lane));
            let is_paused = paused.contains(&(own.id, key));
            // Exclude a key whose run is in flight and does not end in this cycle, because the key cannot be claimed
            // yet. Counting it as found would make the dispatcher claim in a busy loop.
            let run = (own.id, key);
            let stays = session.in_flight.runs.contains_key(&run)
                && !ended.keys.iter().any(|ends| (ends.0, ends.1) == run);
            if is_owned && !is_paused && !stays && at <= Time::from(now) {
                keys.push(ContinuedKey {
                    handler: scan.handler,
                    key,
                    after: -1,
                });
            }
        }
        scan.record_lookup(rows.len(), last, keys.len() - before);
        Ok(())
    }
}

/// Parses a row of the key lookup: the key, the due time of its head, and its lane.
fn first_of_key(row: &PgRow) -> sqlx::Result<(i64, Time, i16)> {
    Ok((
        row.try_get_unchecked(0)?,
        row.try_get_unchecked(1)?,
        row.try_get_unchecked(2)?,
    ))
}

/// Returns the ordering keys whose run ends in this cycle, in lanes that the session still claims from. The next run of
/// such a key normally starts after the last completed sequence number.
///
/// The result is empty for a sweep. A requeued delivery can precede the last completed one, so a sweep reads each key
/// from its first delivery instead. The sweep has to skip the keys that are in flight, and notes them in `unswept`.
/// When the run of an unswept key ends, this function starts the key's next run at its first delivery too.
fn ended_keys(
    session: &PostgresSession,
    ended: &Completions,
    plan: &ScanPlan,
) -> Vec<ContinuedKey> {
    let continued = |&(number, key, after): &(i16, i64, i64)| {
        let handler = session.index_of_number(number)?;
        let run = session.in_flight.runs.get(&(number, key))?;
        let lane = session.in_flight.held.get(run.front()?)?.lane;
        let is_planned = plan.handlers.iter().any(|scan| scan.handler == handler);
        let is_owned = session.handlers[handler].lanes.active().has(lane);
        let is_unswept = session.in_flight.unswept.contains(&(number, key));
        (is_planned && is_owned).then_some(ContinuedKey {
            handler,
            key,
            after: if is_unswept { -1 } else { after },
        })
    };
    match plan.pass {
        Pass::Normal => ended.keys.iter().filter_map(continued).collect(),
        Pass::Sweep => Vec::new(),
    }
}
