//! Suspends sessions whose liveness lock is missing, and lets a suspended session recover.
//!
//! `liveness_lock` documents the rules. A suspension frees the session's lanes that have no deliveries in flight. The
//! other lanes are taken over later.

use relaybus::{Error, Result};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::session::PostgresSession;
use super::takeover::{BEGIN, HeldRow, LockedSession, TAKEOVER_TIMEOUT};
use crate::lanes::LaneSet;
use crate::postgres::background::{elapsed_since, instant};
use crate::postgres::dispatch::Sessions;
use crate::postgres::encoding::args::Binds;
use crate::postgres::error::store_error;

/// How many times `write_status` tries to update the session's row. An attempt is rejected if another worker has suspended
/// the session in the meantime, because a suspension advances the row's statement number.
const ATTEMPTS: usize = 5;

impl Sessions {
    /// Publishes the session's status to other workers, by writing it to the session's row. The status is the key of
    /// its liveness lock, whether it asks for more lanes (`wants`), and which of its handlers have no slot to spare.
    ///
    /// The write advances the row's statement number, so an earlier statement that arrives late has no effect. Another
    /// worker also advances that number when it suspends this session. The write then fails, and is repeated with a number
    /// that follows the row's.
    pub(crate) async fn write_status(
        &self,
        session: &mut PostgresSession,
        wants: bool,
    ) -> Result<()> {
        const WRITING: &str = "update the session's liveness lock";
        let failed = |error| store_error(WRITING, error);
        for _ in 0..ATTEMPTS {
            let lock = self.db.wakeups.liveness_lock().identity();
            let number = session.row.next_statement_number();
            session.row.status_uncertain = true;
            let binds = session
                .binds()
                .bind("renamed", session.row.renamed.as_deref())
                .bind("turn", number)
                .bind("wants", wants)
                .bind("handlers", super::report::list(session))
                .bind("life", lock.map(|lock| lock.key));
            let rows = session
                .query(WRITING, &self.db.sql.write_status, binds)
                .await?;
            let row = rows.first().ok_or(Error::SessionLost)?;
            if let Some(owner) = row.try_get_unchecked(1).map_err(failed)? {
                (session.owner, session.no) = (owner, row.try_get_unchecked(2).map_err(failed)?);
                session.row.lock = lock;
                session.lanes.wants = wants;
                session.row.status_uncertain = false;
                session.row.renamed = None;
                return Ok(());
            }
            session.suspended(row.try_get_unchecked(0).map_err(failed)?);
        }
        Err(Error::store_retryable(
            "could not update the session's liveness lock: try again",
            "other workers repeatedly suspended the session",
        ))
    }

    /// Whether the session's row needs `write_status`: the liveness lock has been lost or replaced since the row was
    /// written, or the outcome of the last write is unknown.
    pub(crate) fn status_is_stale(&self, session: &PostgresSession) -> bool {
        session.row.status_uncertain
            || session.row.lock != self.db.wakeups.liveness_lock().identity()
    }

    /// Handles a statement that was rejected because the session's row is missing or has a higher statement number.
    /// Returns `SessionLost` if the session was taken over. If it was only suspended, resumes it and returns a retryable
    /// error.
    pub(crate) async fn recover_from_rejection(&self, session: &mut PostgresSession) -> Error {
        match self.write_status(session, session.lanes.wants).await {
            Ok(()) => Error::store_retryable(
                "the store rejected the call, because this worker lost the connection that held its liveness lock (which shows other workers that it is alive): try again",
                "the session was suspended by another worker and has resumed",
            ),
            Err(error) => error,
        }
    }

    /// Suspends the other sessions that have lost their liveness lock since the previous check, which frees their idle
    /// lanes. `missing` has the keys of all locks that are missing now. Returns whether any lanes were freed. The
    /// function stops after `TAKEOVER_TIMEOUT`, so that this session can renew its own lease in time. A session that it
    /// skips keeps its lanes until its takeover.
    pub(crate) async fn suspend_lockless(
        &self,
        session: &mut PostgresSession,
        missing: &[i64],
    ) -> Result<bool> {
        const SUSPENDING: &str = "suspend a session that lost its liveness lock";
        let (mut freed, began) = (false, instant());
        for key in session.takeover.missing_locks.update(missing) {
            if elapsed_since(began) > TAKEOVER_TIMEOUT {
                break;
            }
            match self.suspend(session, key).await {
                Ok(some) => freed |= some,
                Err(error) => {
                    // Closing the connection rolls back the open transaction.
                    session.connection.disconnect();
                    return Err(store_error(SUSPENDING, error));
                }
            }
        }
        Ok(freed)
    }

    /// Suspends the sessions that use the liveness lock `key`, if that lock is still free: releases their lanes that have
    /// no delivery in flight. Returns whether any lanes were freed.
    async fn suspend(&self, session: &mut PostgresSession, key: i64) -> sqlx::Result<bool> {
        let connection = &mut session.connection;
        connection.run(BEGIN).await?;
        let binds = Binds::default().bind("life", key);
        let rows = connection.rows(&self.db.sql.lock_lockless, binds).await?;
        let mut freed = false;
        // There may be several rows, because all sessions of a process share one lock key. The handlers of them all are
        // locked in one statement, because locking them session by session would break the lock order.
        let sessions = rows.iter().map(LockedSession::read);
        let sessions = sessions.collect::<sqlx::Result<Vec<_>>>()?;
        let numbers = Vec::from_iter(sessions.iter().map(|dead| dead.no));
        for dead in &sessions {
            // Read the owners again, because the previous iteration may have changed them.
            let binds = Binds::default().bind("numbers", numbers.as_slice());
            let owned = connection
                .rows(&self.db.sql.lock_owned_lanes, binds)
                .await?;
            let ids: sqlx::Result<Vec<i16>> =
                owned.iter().map(|row| row.try_get_unchecked(0)).collect();
            let binds = Binds::default()
                .bind("handlers", ids?)
                .bind("scan_to", dead.scan_to)
                .bind("in_flight", dead.in_flight.as_slice());
            let held = connection.rows(&self.db.sql.count_held, binds).await?;
            let held: sqlx::Result<Vec<HeldRow>> = held.iter().map(HeldRow::read).collect();
            let (ids, lanes) = idle_lanes(&owned, &held?, dead.no)?;
            if !ids.is_empty() {
                freed = true;
                let binds = Binds::default().bind("handlers", ids).bind("owners", lanes);
                connection.rows(&self.db.sql.free_lanes, binds).await?;
                let binds = Binds::default().bind("owner", dead.owner.as_str());
                connection.rows(&self.db.sql.suspend, binds).await?;
            }
        }
        let end = if freed { "COMMIT" } else { "ROLLBACK" };
        connection.run(end).await?;
        Ok(freed)
    }
}

/// Finds the lanes of the session with the number `no` that have no delivery in flight. Returns the handlers that have
/// such lanes and, for each, the new value of its column `owners` (one session number per lane) with those lanes freed.
fn idle_lanes(
    owned: &[PgRow],
    held: &[HeldRow],
    no: i16,
) -> sqlx::Result<(Vec<i16>, Vec<Vec<u8>>)> {
    let (mut ids, mut lanes) = (Vec::new(), Vec::new());
    for row in owned {
        let id: i16 = row.try_get_unchecked(0)?;
        let owners: &[u8] = row.try_get_unchecked(1)?;
        let in_flight = held.iter().filter(|row| row.handler == id);
        let busy: LaneSet = in_flight
            .filter_map(|row| u8::try_from(row.lane).ok())
            .collect();
        let idle = LaneSet::owned(owners, no).without(busy);
        if !idle.is_empty() {
            ids.push(id);
            lanes.push(idle.freed_in(owners));
        }
    }
    Ok((ids, lanes))
}
