//! Takeover: releases the lanes and deliveries of a dead session to all other workers.
//!
//! `lanes/expired_leases` decides which leases have expired, and `liveness_lock` detects dead processes.
//!
//! A takeover is one short READ COMMITTED transaction. It uses separate statements, so that each one sees
//! everything committed before it:
//!
//! 1. Lock the dead session's row, provided that its expiry has not changed since the session was judged dead. Skip
//!    the session if the row is already locked.
//! 2. Lock every handler row in which the session owns lanes.
//! 3. Lock the deliveries that the session may have been running. If one is already locked, its handler's
//!    transaction may still commit. In that case roll back, retry later, and continue with the next dead session.
//! 4. Increment `claims` on these deliveries, which invalidates their tokens. Count an attempt for every delivery
//!    without a key, and the first of each key, unless the crash policy (`AfterCrash`) exempts it. From its second
//!    attempt on, such a delivery backs off as it would after a failure.
//! 5. Free the session's lanes and delete its row, which frees its session number.
//!
//! The worker that performs the takeover does not receive the deliveries; they are claimed as usual afterwards. If
//! that worker stalls in the middle, it blocks other workers for half a second, after which the server ends its
//! transaction.
//!
//! The lock order is the session, then handlers by number, then deliveries without waiting. A transaction that has
//! locked a delivery never waits for a session's row.

use std::time::Duration;

use relaybus::__private::Escaped;
use relaybus::store::AfterCrash;
use relaybus::{clock::Timestamp, registry::HandlerId};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::session::PostgresSession;
use crate::lanes::LaneSet;
use crate::lanes::takeover::may_have_started;
use crate::postgres::background::{elapsed_since, instant};
use crate::postgres::connection::session_connection::SessionConnection;
use crate::postgres::dispatch::Sessions;
use crate::postgres::encoding::args::{Binds, Tid, Time};
use crate::postgres::error::store_error;
use crate::statements::Statement;

const TAKING_OVER: &str = "take over a session";
/// The most dead sessions that one sweep takes over.
const MAX_TAKEOVERS_PER_SWEEP: usize = 32;
/// Limits the time that a sweep spends on takeovers or suspensions: after this long, it starts no further one. Each takeover
/// or suspension may scan all due deliveries, so a long series could let the sweeping session's own lease expire.
pub(super) const TAKEOVER_TIMEOUT: Duration = Duration::from_millis(500);
/// After a failure, takeovers pause for this many times the duration of the failed round, to leave time for
/// dispatching.
const BACKOFF_FACTOR: u32 = 10;
/// A round also lasts long if this process was frozen.
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// Begins a transaction that changes lanes. The transaction locks rows of `handlers`, which every worker needs to
/// acquire lanes. A frozen process must not keep those locks, so the server ends the transaction after it has been idle
/// for 500 ms.
pub(crate) const BEGIN: &str =
    "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = '500ms'";

/// A row of `sessions` that the current transaction has locked.
pub(crate) struct LockedSession {
    pub(crate) owner: String,
    pub(crate) no: i16,
    pub(crate) in_flight: Vec<i64>,
    pub(crate) scan_to: Time,
}

impl LockedSession {
    pub(crate) fn read(row: &PgRow) -> sqlx::Result<Self> {
        Ok(Self {
            owner: row.try_get_unchecked(0)?,
            no: row.try_get_unchecked(1)?,
            in_flight: row.try_get_unchecked(2)?,
            scan_to: row.try_get_unchecked(3)?,
        })
    }
}

/// A row of the statement `held_rows`: a delivery that a session may be running.
pub(crate) struct HeldRow {
    id: i64,
    tid: Tid,
    pub(crate) handler: i16,
    key: Option<i64>,
    sequence: i64,
    pub(crate) lane: i16,
    attempts: i32,
    claims: i32,
    last_error: Option<String>,
}

impl HeldRow {
    pub(crate) fn read(row: &PgRow) -> sqlx::Result<Self> {
        Ok(Self {
            id: row.try_get_unchecked(0)?,
            tid: row.try_get_unchecked(1)?,
            handler: row.try_get_unchecked(2)?,
            key: row.try_get_unchecked(3)?,
            sequence: row.try_get_unchecked::<Option<i64>, _>(4)?.unwrap_or(0),
            lane: row.try_get_unchecked(5)?,
            attempts: row.try_get_unchecked(6)?,
            claims: row.try_get_unchecked(7)?,
            last_error: row.try_get_unchecked(8)?,
        })
    }

    /// Returns the input that `may_have_started` needs for this delivery: the pair of handler and ordering key (`None`
    /// without a key), and the sequence number.
    fn in_its_key(&self) -> (Option<(i16, i64)>, i64) {
        (self.key.map(|key| (self.handler, key)), self.sequence)
    }
}

/// Whether a session's deliveries are released because it crashed or because it closed, and at what time.
#[derive(Clone, Copy)]
pub(crate) struct ReleaseReason<'a> {
    /// After a crash, the rules for counting an attempt and delaying the deliveries that may have started. `None` if
    /// the session is closing and releases its own deliveries.
    crash: Option<&'a AfterCrash>,
    now: Timestamp,
}

impl<'a> ReleaseReason<'a> {
    pub(crate) fn closed(now: Timestamp) -> Self {
        Self { crash: None, now }
    }

    pub(crate) fn crashed(waits: &'a AfterCrash, now: Timestamp) -> Self {
        let crash = Some(waits);
        Self { crash, now }
    }

    /// For a delivery that may have started before its worker crashed, returns the number of attempts to add and its
    /// new due time, if any. Returns `None` if no attempt is counted. `held` is the number of deliveries that the
    /// crashed session had in flight.
    fn added_attempts(
        &self,
        handler: &HandlerId,
        row: &HeldRow,
        held: usize,
    ) -> Option<(i32, Option<Time>)> {
        let attempts: u32 = u32::try_from(row.attempts).unwrap_or(0);
        let (rules, error) = (self.crash?, row.last_error.as_deref());
        let added = rules.added_attempts(handler, attempts, row.claims.into(), error, held);
        let due_at = rules.due_at(handler, attempts.saturating_add(1), self.now);
        // The column holds no limit above `i32::MAX`.
        (added > 0).then(|| {
            (
                row.attempts
                    .checked_add_unsigned(added)
                    .map_or(1, |sum| sum - row.attempts),
                due_at.map(Time::from),
            )
        })
    }
}

/// The locked row of a handler in which the session being ended owns lanes.
struct HandlerLanes {
    handler: i16,
    name: HandlerId,
    /// The lanes that the session owns.
    lanes: LaneSet,
    /// The new value of the handler's column `owners` (one session number per lane), with the session's lanes freed.
    others: Vec<u8>,
}

impl HandlerLanes {
    fn read(row: &PgRow, no: i16) -> sqlx::Result<Self> {
        let owners: &[u8] = row.try_get_unchecked(1)?;
        let lanes = LaneSet::owned(owners, no);
        Ok(Self {
            handler: row.try_get_unchecked(0)?,
            name: HandlerId::stored(row.try_get_unchecked(2)?),
            lanes,
            others: lanes.freed_in(owners),
        })
    }
}

impl Sessions {
    /// Takes over the sessions whose lease has expired or whose liveness lock has been missing for 1.5 seconds, and
    /// returns how many. A session with a locked delivery, which its handler may be completing, is skipped until the
    /// next sweep. An error is logged and postpones further takeovers, but does not fail the dispatch cycle.
    pub(crate) async fn take_over_dead(
        &self,
        session: &mut PostgresSession,
        now: Timestamp,
    ) -> usize {
        let began = instant();
        let missing = session.takeover.missing_locks.past_grace();
        let missing = missing.iter().map(|key| {
            (
                &self.db.sql.lock_lockless,
                Binds::default().bind("life", *key),
            )
        });
        let expired = session.takeover.expired.iter().map(|dead| {
            let binds = Binds::default()
                .bind("owner", dead.owner.as_str())
                .bind("ends", dead.expires_at);
            (&self.db.sql.lock_expired, binds)
        });
        let mut taken = 0;
        let reason = ReleaseReason::crashed(&session.takeover.after_crash, now);
        let mut dead: Vec<_> = missing.chain(expired).collect();
        // Each round starts where the previous one stopped, so that a takeover that is slow or never succeeds cannot
        // starve the others.
        let first = session.takeover.next_dead % dead.len().max(1);
        dead.rotate_left(first);
        for (lock, binds) in dead.into_iter().take(MAX_TAKEOVERS_PER_SWEEP) {
            if elapsed_since(began) > TAKEOVER_TIMEOUT {
                break;
            }
            session.takeover.next_dead = session.takeover.next_dead.wrapping_add(1);
            match self
                .take_over_one(&mut session.connection, lock, binds, &reason)
                .await
            {
                Ok(freed) => taken += usize::from(freed),
                Err(error) => {
                    // Closing the connection rolls back the open transaction.
                    session.connection.disconnect();
                    let pause = (elapsed_since(began) * BACKOFF_FACTOR).min(MAX_BACKOFF);
                    session.takeover.backoff = Some((instant(), pause));
                    let error = store_error(TAKING_OVER, error);
                    tracing::warn!(error = %Escaped(&error), ?pause, "could not take over the deliveries of a dead worker: will try again");
                    break;
                }
            }
        }
        taken
    }

    /// Takes over one session. The statement `lock` finds and locks its row, and checks again that it is dead. Returns
    /// `false` if no such row could be locked, or if one of the session's deliveries is locked.
    async fn take_over_one(
        &self,
        connection: &mut SessionConnection,
        lock: &Statement,
        binds: Binds,
        reason: &ReleaseReason<'_>,
    ) -> sqlx::Result<bool> {
        connection.run(BEGIN).await?;
        let rows = connection.rows(lock, binds).await?;
        // A search by liveness lock can return several sessions, because all sessions of a process share one lock. Pick
        // one pseudo-randomly, using the current time. If the first were always picked, a locked delivery of that
        // session would block the takeover of the other sessions.
        let any = usize::from(reason.now.as_micros().to_le_bytes()[0]) % rows.len().max(1);
        let freed = match rows.get(any) {
            Some(row) => {
                self.free(connection, &LockedSession::read(row)?, reason)
                    .await?
            }
            None => false,
        };
        let end = if freed { "COMMIT" } else { "ROLLBACK" };
        connection.run(end).await?;
        Ok(freed)
    }

    /// Releases the deliveries and lanes of a session whose row is locked, and deletes the row. After a crash, returns
    /// `false` without changing anything if another transaction has locked one of the deliveries.
    pub(crate) async fn free(
        &self,
        connection: &mut SessionConnection,
        dead: &LockedSession,
        reason: &ReleaseReason<'_>,
    ) -> sqlx::Result<bool> {
        let binds = Binds::default().bind("numbers", vec![dead.no]);
        let rows = connection
            .rows(&self.db.sql.lock_owned_lanes, binds)
            .await?;
        let owned = rows.iter().map(|row| HandlerLanes::read(row, dead.no));
        let owned = owned.collect::<std::result::Result<Vec<_>, _>>()?;
        if !owned.is_empty() {
            if !dead.in_flight.is_empty()
                && !self
                    .free_deliveries(connection, dead, &owned, reason)
                    .await?
            {
                return Ok(false);
            }
            let freed = owned.into_iter().map(|owned| (owned.handler, owned.others));
            let (ids, owners): (Vec<i16>, Vec<Vec<u8>>) = freed.unzip();
            let binds = Binds::default()
                .bind("handlers", ids)
                .bind("owners", owners);
            connection.rows(&self.db.sql.free_lanes, binds).await?;
        }
        let binds = Binds::default().bind("owner", dead.owner.as_str());
        connection.rows(&self.db.sql.delete_session, binds).await?;
        Ok(true)
    }

    /// Increments `claims` on each delivery that the session may have been running, which invalidates its fencing
    /// token. If one of them is locked, a takeover returns `false`, whereas a closing session waits for the lock.
    async fn free_deliveries(
        &self,
        connection: &mut SessionConnection,
        dead: &LockedSession,
        owned: &[HandlerLanes],
        reason: &ReleaseReason<'_>,
    ) -> sqlx::Result<bool> {
        let ids: Vec<i16> = owned.iter().map(|owned| owned.handler).collect();
        let binds = || {
            Binds::default()
                .bind("handlers", ids.as_slice())
                .bind("scan_to", dead.scan_to)
                .bind("in_flight", dead.in_flight.as_slice())
        };
        let held = if reason.crash.is_some() {
            let held = read_held(
                &connection.rows(&self.db.sql.lock_held, binds()).await?,
                owned,
            )?;
            let existing = connection.rows(&self.db.sql.count_held, binds()).await?;
            if read_held(&existing, owned)?.len() != held.len() {
                return Ok(false);
            }
            held
        } else {
            let rows = connection.rows(&self.db.sql.lock_held_waiting, binds());
            read_held(&rows.await?, owned)?
        };
        let started = may_have_started(&held.iter().map(HeldRow::in_its_key).collect::<Vec<_>>());
        let count = |(row, started): (&HeldRow, bool)| {
            let owned = owned
                .iter()
                .find(|owned| started && owned.handler == row.handler)?;
            reason.added_attempts(&owned.name, row, held.len())
        };
        let counted = held.iter().zip(started).map(count);
        let (added_attempts, dues): (Vec<i32>, Vec<Option<Time>>) =
            counted.map(Option::unwrap_or_default).unzip();
        let binds = Binds::default()
            .bind("at", held.iter().map(|row| row.tid).collect::<Vec<Tid>>())
            .bind("ids", held.iter().map(|row| row.id).collect::<Vec<i64>>())
            .bind("added_attempts", added_attempts)
            .bind("due", dues)
            .bind("now", Time::from(reason.now));
        connection.rows(&self.db.sql.free_held, binds).await?;
        Ok(true)
    }
}

/// Parses the deliveries that an ending session lists as in flight, and keeps those in lanes that it still owns. The
/// others may already belong to another session.
fn read_held(rows: &[PgRow], owned: &[HandlerLanes]) -> sqlx::Result<Vec<HeldRow>> {
    let all: std::result::Result<Vec<HeldRow>, _> = rows.iter().map(HeldRow::read).collect();
    let is_owned = |row: &HeldRow| {
        let owned = owned.iter().find(|owned| owned.handler == row.handler);
        owned.is_some_and(|owned| u8::try_from(row.lane).is_ok_and(|lane| owned.lanes.has(lane)))
    };
    Ok(all?.into_iter().filter(is_owned).collect())
}
