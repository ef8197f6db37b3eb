//! The statements that read, acquire and release lanes. `lanes/sharing` decides which lanes a session should own.
//!
//! The lane owners of each handler are stored in one row, with one byte per lane. The byte is the number of the
//! owning session, or 0 if the lane is free. A statement about one handler's lanes therefore locks one row.
//!
//! # Rules
//!
//! - Every statement about lanes first locks the session's own row and advances its statement number. If the row no
//!   longer exists, the statement does nothing.
//! - Acquiring changes only free lanes, and releasing changes only the session's own lanes. The session computes the
//!   new bytes, and the statement writes them only if the locked row still has the bytes from which they were computed.
//!   Otherwise it returns the row, and the session computes them again.
//! - After a lost response, the session first advances its statement number, so that the unanswered statement can no
//!   longer take effect. It then rereads which lanes it owns. Lanes that it was releasing remain marked for release.
//! - The lock order is the session's own row, then handlers by number, then deliveries. A transaction that has
//!   locked a handler's row never waits for a session's row.

use std::time::Duration;

use relaybus::store::TurnRequest;
use relaybus::{Error, Result, clock::Timestamp};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::report::{self, Report};
use super::session::PostgresSession;
use crate::lanes::LaneSet;
use crate::lanes::expired_leases::PeerLease;
use crate::lanes::sharing::{Decision, LaneOwnership, Load};
use crate::postgres::background::lock;
use crate::postgres::dispatch::Sessions;
use crate::postgres::dispatch::scan::low_water_marks::{LowWaterMarks, NO_MARK};
use crate::postgres::encoding::args::{Time, clock_number};
use crate::postgres::encoding::decode::first_or_default;
use crate::postgres::error::store_error;

const SHARING: &str = "distribute lanes among the workers";
/// How many times a lane change is attempted when other workers change the handler's row concurrently. Any remaining
/// change waits for the next sweep.
const ATTEMPTS: usize = 5;

/// A handler's lane owners as read from its row, with one session number per lane.
struct LaneOwners {
    index: usize,
    owners: Vec<u8>,
    epoch: i64,
}

/// A planned change to one handler's lanes: release the lanes in `release`, and acquire up to `take` free ones.
struct Move {
    table: LaneOwners,
    release: LaneSet,
    take: usize,
}

impl Move {
    /// Returns the lane owners after session `no` has applied this change.
    fn after(&self, no: i16) -> Vec<u8> {
        let before: &[u8] = &self.table.owners;
        let released = self.release.and(LaneSet::owned(before, no));
        let mut owners: Vec<u8> = released.freed_in(before);
        let free = owners.iter_mut().zip(before).filter(|(_, was)| **was == 0);
        for (owner, _) in free.take(self.take) {
            *owner = u8::try_from(no).unwrap_or(0);
        }
        owners
    }
}

impl Sessions {
    /// Reads the lane owners and the other sessions, then releases and acquires lanes. Returns the keys of other
    /// sessions' liveness locks that are missing.
    pub(crate) async fn share_lanes(
        &self,
        session: &mut PostgresSession,
        request: &TurnRequest<'_>,
    ) -> Result<Vec<i64>> {
        if session.lanes.uncertain || self.status_is_stale(session) {
            self.write_status(session, session.lanes.wants).await?;
        }
        let (tables, reports, missing) = self
            .read_lanes(session, request.now, request.monotonic)
            .await?;
        session.lanes.uncertain = false;
        let (mut moves, mut full, mut wants) = (Vec::new(), Vec::new(), false);
        for table in tables {
            let (own, in_flight) = (&mut session.handlers[table.index], &session.in_flight);
            let mut counts: [usize; 256] = [0; 256];
            for &no in &table.owners {
                counts[usize::from(no)] += 1;
            }
            let peers = reports.iter().filter_map(|one| one.peer(own.id, &counts));
            let ownership: LaneOwnership = LaneOwnership {
                mine: LaneSet::owned(&table.owners, session.no),
                free: counts[0],
                epoch: table.epoch,
                peers: peers.collect(),
                siblings: session.lanes.siblings,
            };
            let (id, load) = (own.id, Load::of(request, &own.name, |lane| lane));
            let busy = || in_flight.busy_lanes(id);
            let decision: Decision = own.lanes.rebalance(&ownership, &load, busy);
            // Release no lanes while the session's row may list claimed deliveries that this process does not track, as
            // after a lost response. Their lanes would wrongly look idle.
            let release: LaneSet = if session.in_flight.uncertain {
                LaneSet::default()
            } else {
                own.lanes.releasable(busy)
            };
            if decision.has_new {
                session.scanner.restart_scans(table.index);
            }
            // The deliveries that wait in newly gained lanes must be found soon. Only a sweep scans every handler, so
            // request one immediately.
            let is_unscanned: bool =
                (decision.has_new || decision.take > 0) && session.has_turned && !request.sweep;
            let waits = [
                session.lanes.recheck_in,
                decision.recheck_in,
                is_unscanned.then_some(Duration::ZERO),
            ];
            session.lanes.recheck_in = waits.into_iter().flatten().min();
            wants |= decision.wants;
            full.extend(decision.is_full.then_some(id));
            if decision.take > 0 || !release.is_empty() {
                moves.push(Move {
                    table,
                    release,
                    take: decision.take,
                });
            }
        }
        self.move_lanes(session, moves).await?;
        full.sort_unstable();
        // Do not ask other workers for lanes before the session's first dispatch cycle. A session that was opened might
        // never start dispatching, and no worker would then claim the deliveries in the lanes that it was given.
        if (wants != session.lanes.wants || full != session.lanes.full) && session.has_turned {
            session.lanes.full = full;
            self.write_status(session, wants).await?;
            if session.lanes.uncertain {
                // Another worker suspended the session after it read its lanes, so they may have new owners.
                return Err(self.recover_from_rejection(session).await);
            }
        }
        Ok(missing)
    }

    /// Reads everything that lane balancing needs in one query. Returns the lane owners of each handler, the other
    /// sessions' reports on their free slots, and the keys of missing liveness locks. The same query updates what the
    /// session knows about pauses, expired leases, the oldest open transaction and whether vacuum is held back.
    async fn read_lanes(
        &self,
        session: &mut PostgresSession,
        now: Timestamp,
        monotonic: Timestamp,
    ) -> Result<(Vec<LaneOwners>, Vec<Report>, Vec<i64>)> {
        let failed = |error| store_error(SHARING, error);
        let expired = &session.takeover.expired;
        let expired: Vec<&str> = expired.iter().map(|other| other.owner.as_str()).collect();
        let marks = session.vacuum.marks.as_ref();
        let mark: Timestamp = marks.map_or(NO_MARK, LowWaterMarks::sessions);
        let binds = session
            .binds()
            .bind("ended", expired)
            .bind("sessions_mark", Time::from(mark))
            .bind("earlier_xid", session.vacuum.horizon.due_check());
        let rows = session.query(SHARING, &self.db.sql.shares, binds).await?;
        let first = rows.first().ok_or(Error::SessionLost)?;
        let horizon: Option<[i64; 2]> = first.try_get("horizon").map_err(failed)?;
        if let Some([next_id, held_back]) = horizon {
            session.vacuum.horizon.record(next_id, held_back == 1);
        }
        let by_id: bool = first.try_get("can_complete_by_id").map_err(failed)?;
        self.db.schema.set_can_complete_by_id(by_id);
        self.reload_pauses(session, first).await.map_err(failed)?;
        let (mut tables, mut reports, mut others) = (Vec::new(), Vec::new(), Vec::new());
        for row in &rows {
            session.server_time = Some(row.try_get_unchecked::<Time, _>(4).map_err(failed)?.into());
            others.extend(others_of(row, 8).map_err(failed)?);
            reports.extend(report::read(row, 12).map_err(failed)?);
            tables.extend(table_of(row, session).map_err(failed)?);
        }
        if tables.len() < session.handlers.len() {
            // The tables were emptied or restored, so the cached handler numbers are no longer valid.
            self.db.schema.invalidate_numbers();
            return Err(Error::SessionLost);
        }
        let hidden: bool = first.try_get("open_hidden").map_err(failed)?;
        let age: Option<f64> = first.try_get("open_age").map_err(failed)?;
        let open_for = Duration::try_from_secs_f64(age.unwrap_or(0.0)).unwrap_or_default();
        session.takeover.expired = self.expired_of(&others, monotonic);
        session.scanner.look_back_to(now, open_for, hidden);
        Ok((tables, reports, first.try_get("silent").map_err(failed)?))
    }

    /// Returns the sessions among `others` whose lease has expired.
    pub(crate) fn expired_of(&self, others: &[PeerLease], monotonic: Timestamp) -> Vec<PeerLease> {
        let (clock, margin) = (clock_number().into(), self.db.options.margin);
        lock(&self.lease_observations).observe(others, clock, monotonic.as_micros(), margin)
    }

    async fn move_lanes(&self, session: &mut PostgresSession, mut moves: Vec<Move>) -> Result<()> {
        let failed = |error| store_error(SHARING, error);
        for _ in 0..ATTEMPTS {
            moves.retain(|one| one.after(session.no) != one.table.owners);
            if moves.is_empty() {
                break;
            }
            let handler_of = |one: &Move| session.handlers[one.table.index].id;
            let ids: Vec<i16> = moves.iter().map(handler_of).collect();
            let before: Vec<&[u8]> = moves.iter().map(|one| &one.table.owners[..]).collect();
            let after: Vec<Vec<u8>> = moves.iter().map(|one| one.after(session.no)).collect();
            let number: i64 = session.row.next_statement_number();
            let binds = session
                .binds()
                .bind("turn", number)
                .bind("handlers", ids.as_slice())
                .bind("before", before)
                .bind("after", after);
            session.lanes.uncertain = true;
            let rows = session
                .query(SHARING, &self.db.sql.move_lanes, binds)
                .await?;
            session.lanes.uncertain = false;
            if !passed_fencing(&rows)? {
                return Err(self.recover_from_rejection(session).await);
            }
            for row in &rows {
                let id: Option<i16> = row.try_get_unchecked(1).map_err(failed)?;
                let Some(at) = ids.iter().position(|&one| Some(one) == id) else {
                    continue;
                };
                let one = &mut moves[at];
                let table = &mut one.table;
                table.owners = row.try_get_unchecked(2).map_err(failed)?;
                if row.try_get_unchecked(3).map_err(failed)? {
                    let lanes = &mut session.handlers[table.index].lanes;
                    lanes.record_released(std::mem::take(&mut one.release));
                    if std::mem::take(&mut one.take) > 0 {
                        lanes.record_taken(LaneSet::owned(&table.owners, session.no));
                        session.scanner.restart_scans(table.index);
                    }
                }
            }
        }
        Ok(())
    }
}

/// Parses one handler's lane owners from a row of the SQL statement `shares`. Returns `None` unless the row's handler
/// has the number and name that the session knows, which can change when the tables are emptied or restored.
fn table_of(row: &PgRow, session: &PostgresSession) -> sqlx::Result<Option<LaneOwners>> {
    let id: Option<i16> = row.try_get_unchecked(0)?;
    let Some(index) = id.and_then(|id| session.index_of_number(id)) else {
        return Ok(None);
    };
    let name: &str = row.try_get_unchecked(3)?;
    let table: LaneOwners = LaneOwners {
        index,
        owners: row.try_get_unchecked(1)?,
        epoch: row.try_get_unchecked(2)?,
    };
    Ok((session.handlers[index].name.as_str() == name).then_some(table))
}

/// Parses the other sessions' owners and leases from four parallel array columns, starting at the column `first`.
pub(crate) fn others_of(row: &PgRow, first: usize) -> sqlx::Result<Vec<PeerLease>> {
    let owners: Option<Vec<String>> = row.try_get_unchecked(first)?;
    let Some(owners) = owners else {
        return Ok(Vec::new());
    };
    let ends: Vec<i64> = row.try_get_unchecked(first + 1)?;
    let leases: Vec<i64> = row.try_get_unchecked(first + 2)?;
    let clocks: Vec<i64> = row.try_get_unchecked(first + 3)?;
    let all = owners.into_iter().zip(ends).zip(leases).zip(clocks);
    let peers = all.map(|(((owner, expires_at), lease), clock)| PeerLease {
        owner,
        expires_at,
        lease,
        clock,
    });
    Ok(peers.collect())
}

/// Whether `move_lanes` passed its fencing check: the session's row existed and had a lower statement number.
fn passed_fencing(rows: &[PgRow]) -> Result<bool> {
    Ok(first_or_default::<Option<i16>>(SHARING, rows, 0)?.is_some())
}
