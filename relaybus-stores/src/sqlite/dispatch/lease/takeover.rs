//! Finds dead sessions during a sweep and takes over their deliveries. `lease/mod.rs` describes the steps and their
//! races.

use std::time::{Duration, Instant};

use relaybus::store::{AfterCrash, Turn, TurnRequest};
use relaybus::{Result, clock::Timestamp};
use sqlx::sqlite::SqliteRow;
use sqlx::{FromRow, Row};

use super::paused;
use super::release::{ReleaseReason, RowToRelease};
use super::session::{SqliteSession, TakeoverDelays};
use crate::machine::IS_LINUX;
use crate::sqlite::connection::call::rows;
use crate::sqlite::dispatch::Sessions;
use crate::sqlite::dispatch::settle::rate_limits::rate_limit;
use crate::sqlite::encoding::args::Binds;

/// How long a lease must have been expired before a takeover. All processes on one file share a monotonic clock, so the
/// margin only has to cover the time between reading that clock and writing.
const TAKEOVER_MARGIN: Duration = Duration::from_millis(100);
/// The maximum number of sessions that one sweep takes over.
const MAX_TAKEOVERS_PER_SWEEP: usize = 32;

/// A session that is to be taken over.
struct DeadSession {
    id: i64,
    owner: String,
    /// The takeover fences the session (marks it as ended) only if its lease expiry is still below this value, so a
    /// renewal can prevent the takeover.
    limit: i64,
    /// Whether the session was already fenced (marked as ended): by another worker, by an operator, or because it is
    /// closing.
    is_fenced: bool,
}

/// The result of trying to take over a session.
enum TakeoverOutcome {
    /// Another worker finished the takeover first, or the session renewed its lease in time.
    ByOthers,
    /// The session was already marked as ended and held no deliveries, as when its own process is closing it.
    Closed,
    TakenOver,
}

impl Sessions {
    /// Runs the sweep of a dispatch cycle: takes over sessions whose lease has expired or whose process is dead. It
    /// also reloads the pauses and rate limits, and checks for schema changes and clock jumps.
    pub(crate) async fn sweep(
        &self,
        session: &mut SqliteSession,
        request: &TurnRequest<'_>,
        began: Instant,
        turn: &mut Turn,
    ) -> Result<()> {
        for round in 0..MAX_TAKEOVERS_PER_SWEEP {
            let binds = Binds::default().with("session", session.id);
            let state = self
                .db
                .connections
                .read(&self.db.sql.fixed.look_around, binds)
                .await?;
            if round == 0 {
                session.paused = Some(self.db.connections.column(paused::read(&state))?);
                if let Some(limits) = state.get(3).filter(|_| self.db.options.scheduling) {
                    turn.rate_limits = Some(
                        self.db
                            .connections
                            .column(limits.rows.iter().map(rate_limit).collect())?,
                    );
                }
                let version = state.get(2).and_then(|outcome| outcome.rows.first());
                let version = self
                    .db
                    .connections
                    .column(version.map(|row| row.try_get(0)).transpose())?;
                self.handle_schema_change(session, request, version.unwrap_or(0))
                    .await?;
                let newest = state.get(1).and_then(|outcome| outcome.rows.first());
                let newest = newest.map(FromRow::from_row);
                let newest: Option<(i64, i64)> = self.db.connections.column(newest.transpose())?;
                let newest = newest.map(|(stored, seq)| (Timestamp::from_micros(stored), seq));
                self.handle_clock_jump(&mut session.clock, request, newest, began)
                    .await?;
            }
            let others = rows(&state);
            let is_alive = |owner| self.liveness_locks.is_alive(owner);
            turn.has_unverified_peers =
                !others.iter().all(|row| row.try_get(1).is_ok_and(is_alive));
            let dead = self.first_dead(others, turn.has_unverified_peers, request, session);
            let Some(dead) = self.db.connections.column(dead)? else {
                break;
            };
            match self
                .take_over(&dead, &session.request.after_crash, request.now)
                .await?
            {
                TakeoverOutcome::ByOthers => break,
                TakeoverOutcome::Closed => {}
                TakeoverOutcome::TakenOver => turn.taken_over += 1,
            }
        }
        Ok(())
    }

    /// Recovers from a restored backup, which brings back old lease expiries and old claims. A restore shows as a
    /// change of SQLite's schema version. After such a change, the session does two things:
    /// - It delays takeovers, so that live workers can renew their leases.
    /// - It releases the deliveries that the file marks as claimed by this session, but that it is not running.
    ///
    /// The session also releases those deliveries if the write of an attempt's result has matched no row, which is
    /// another sign of a restore.
    async fn handle_schema_change(
        &self,
        session: &mut SqliteSession,
        request: &TurnRequest<'_>,
        version: i64,
    ) -> Result<()> {
        let has_changed: bool = version != session.schema_version;
        if has_changed {
            session.takeover.grace.start(request.monotonic);
        }
        if has_changed || session.had_unmatched_write {
            self.release_untracked(session, request.now).await?;
        }
        (session.schema_version, session.had_unmatched_write) = (version, false);
        Ok(())
    }

    /// Finishes the takeover of the sessions that are already fenced (marked as ended). Admin actions cannot change their
    /// deliveries until then, and no worker may be left to sweep.
    pub(crate) async fn take_over_ended(&self, now: Timestamp) -> Result<()> {
        let (statement, binds) = (&self.db.sql.operate.ended_sessions, Binds::default());
        for (id, owner) in self.db.connections.read_as(statement, binds).await? {
            let dead = DeadSession {
                id,
                owner,
                limit: 0,
                is_fenced: true,
            };
            self.take_over(&dead, &AfterCrash::default(), now).await?;
        }
        Ok(())
    }

    async fn take_over(
        &self,
        dead: &DeadSession,
        after_crash: &AfterCrash,
        now: Timestamp,
    ) -> Result<TakeoverOutcome> {
        if !self.fence(dead.id, dead.limit).await? {
            return Ok(TakeoverOutcome::ByOthers);
        }
        // The session's row now shows every worker that it has ended, so its liveness lock file is not needed.
        self.liveness_locks.remove(&dead.owner);
        let mut rows: Vec<RowToRelease> = self
            .read_rows(&self.db.sql.fixed.orphans, Binds::default())
            .await?;
        RowToRelease::crashed(&mut rows, after_crash, now);
        let has_ended = self
            .release(&rows, ReleaseReason::Ended(dead.id), now)
            .await?;
        self.held().retain(|(id, _, _), _| *id != dead.id);
        self.db.wakeups.watchers().wake();
        let held = rows.iter().any(|row| row.session == dead.id);
        Ok(match has_ended {
            false => TakeoverOutcome::ByOthers,
            true if dead.is_fenced && !held => TakeoverOutcome::Closed,
            true => TakeoverOutcome::TakenOver,
        })
    }

    /// Returns the first session in `others` that must be taken over: it is already fenced (marked as ended), its lease
    /// has expired, or its process is dead. `has_unverified` is false if all of them hold their liveness locks.
    fn first_dead(
        &self,
        others: &[SqliteRow],
        has_unverified: bool,
        request: &TurnRequest<'_>,
        session: &mut SqliteSession,
    ) -> Result<Option<DeadSession>, sqlx::Error> {
        let TakeoverDelays { overdue, grace } = &mut session.takeover;
        let limit = request.monotonic.before(TAKEOVER_MARGIN).as_micros();
        overdue.retain(|id| others.iter().any(|row| row.try_get(0).ok() == Some(id)));
        for row in others {
            let (id, owner, expires_at): (i64, String, i64) = FromRow::from_row(row)?;
            let is_fenced = expires_at < 0;
            let may_be_late = || {
                (grace.covers(request.monotonic) && self.liveness_locks.may_be_alive(&owner))
                    || (!IS_LINUX && self.liveness_locks.is_alive_elsewhere(&owner))
            };
            let has_expired = expires_at < limit
                && (!may_be_late() || overdue.is_frozen(id, expires_at, request.monotonic));
            // `request.living` names the dispatchers that the caller knows to be alive, so their sessions are spared. A
            // fenced session (marked as ended) is taken over even then, because an operator can end the session of a
            // running dispatcher.
            if is_fenced
                || !request.living.contains(&owner)
                    && (has_expired || has_unverified && self.liveness_locks.is_dead(&owner))
            {
                return Ok(Some(DeadSession {
                    id,
                    owner,
                    // The takeover proceeds only if the stored expiry is still below this limit. If the reason is an
                    // expired lease, a renewal since the read therefore prevents the takeover. If the lease is not the
                    // reason, any expiry passes.
                    limit: if has_expired {
                        expires_at + 1
                    } else {
                        i64::MAX
                    },
                    is_fenced,
                }));
            }
        }
        Ok(None)
    }

    /// Fences a session if its lease expiry is below `limit`: marks it as ended, so that it can neither claim nor
    /// renew. Returns whether the row matched.
    pub(super) async fn fence(&self, session: i64, limit: i64) -> Result<bool> {
        let binds = Binds::default()
            .with("session", session)
            .with("limit", limit);
        let outcomes = self
            .db
            .connections
            .write_one("end a session", &self.db.sql.fixed.fence_session, binds)
            .await?;
        Ok(outcomes.get(1).is_some_and(|outcome| outcome.changes > 0))
    }
}
