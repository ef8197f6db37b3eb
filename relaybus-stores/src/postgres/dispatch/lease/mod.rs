//! Opens and closes sessions, and looks up the state of a lease after a commit with an unknown outcome.
//!
//! A session whose lease has expired continues to work until another worker takes it over (`takeover`).
//!
//! Other workers first *suspend* a session whose liveness lock is free, which frees only its idle lanes. They take it over
//! 1.5 seconds later, because the lock's connection can fail while its process is alive.

mod failover;
pub(super) mod lanes;
pub(crate) mod paused;
pub(crate) mod rename;
mod report;
mod row_location;
pub(crate) mod session;
pub(super) mod suspend;
pub(crate) mod takeover;

use std::time::Duration;

use relaybus::store::{Lease, LeaseState, SessionRequest, TurnRequest};
use relaybus::{Error, Result, clock::Timestamp};
use sqlx::Row;
use sqlx::postgres::PgRow;

use self::lanes::others_of;
use self::session::{PostgresSession, SessionHandler};
use self::takeover::{BEGIN, LockedSession, ReleaseReason};
use super::Sessions;
use crate::lanes::sharing::OwnedLanes;
use crate::postgres::connection::session_connection::SessionConnection;
use crate::postgres::encoding::args::{Binds, Time, claims_column, clock_number};
use crate::postgres::encoding::decode::{each_row, first_or_default};
use crate::postgres::error::store_error;
use crate::postgres::wakeups::start_listening;

/// A session's statements time out after a third of its lease, within these bounds.
const MIN_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_TIMEOUT: Duration = Duration::from_secs(30);
const OPENING: &str = "open a session";
const CLOSING: &str = "close a session";
const LOOKING: &str = "look up a delivery";
/// Each open session needs a unique number from 1 to 255. Opening a session tries this many times to get one, because
/// other workers may take the same free number first.
const NUMBER_ATTEMPTS: usize = 300;
impl Sessions {
    pub(crate) async fn open_session(&self, request: &SessionRequest) -> Result<PostgresSession> {
        self.db.schema.check_row_security().await?;
        self.db.schema.detect_once().await?;
        if self.db.options.scheduling && !self.db.sql.has_queues() {
            self.db.schema.detect_queues().await?;
            self.db.schema.require_queues()?;
        }
        self.db.schema.warn_about_slow_completion();
        self.db.schema.invalidate_numbers();
        let numbers = self
            .db
            .schema
            .handler_numbers(request.handlers.iter())
            .await?;
        let mut handlers: Vec<SessionHandler> = numbers
            .iter()
            .map(|(name, id)| SessionHandler {
                id: *id,
                name: name.clone(),
                lanes: OwnedLanes::default(),
            })
            .collect();
        handlers.sort_by_key(|own| own.id);
        let timeout = (request.lease / 3).clamp(MIN_TIMEOUT, MAX_TIMEOUT);
        let mut connection =
            SessionConnection::new(&self.db.connections, timeout).on_one_timeline();
        self.release_failed_over(&mut connection, request.now)
            .await?;
        let mut session = PostgresSession::new(request.owner.clone(), connection, handlers);
        session.listener = self.db.wakeups.listeners().add(request);
        session.takeover.after_crash = request.after_crash.clone();
        session.lanes.siblings = request.siblings;
        let parking = request.parking.iter().filter_map(|id| numbers.get(id));
        session.parking = parking.copied().collect();
        for handler in &request.scheduled {
            if let Some(index) = session.index_of(handler) {
                session.scanner.leave_to_queues(index);
            }
        }
        // Acquire the liveness lock first, so that the session's row can record the lock's key. Other workers use that
        // key to check whether this worker is alive.
        if self.db.connections.link().features().keeps_sessions {
            start_listening(&self.db.wakeups).await?;
        }
        self.db.wakeups.liveness_lock().add(request.alarm.clone());
        self.insert_session(&mut session, request).await?;
        self.db.wakeups.liveness_lock().opened();
        // Acquire free lanes immediately. If this fails, the first dispatch cycle tries again.
        let mut first_turn: TurnRequest<'_> = TurnRequest::new(request.now);
        first_turn.monotonic = request.monotonic;
        session.lanes.uncertain = self.share_lanes(&mut session, &first_turn).await.is_err();
        // Check whether the clock jumped back before this session opened. Ignore an error: returning it would drop the
        // session, which would keep its lanes until its lease expires.
        let newest = self.stored_later(&mut session, request.now).await;
        session.clock.last = Some(request.now);
        session.clock.newest = newest.unwrap_or_default();
        Ok(session)
    }

    /// Returns the storage time of the newest event if it is later than `now`, which shows that the clock has jumped
    /// back.
    async fn stored_later(
        &self,
        session: &mut PostgresSession,
        now: Timestamp,
    ) -> Result<Option<Timestamp>> {
        const CHECKING: &str = "check the events for a clock jump";
        let connection = &mut session.connection;
        let newest = Binds::default().bind("now", Time::from(now));
        // The BRIN index on `created_at` supports only bitmap scans, which are disabled on this connection.
        let result = async {
            connection
                .run("BEGIN; SET LOCAL enable_bitmapscan = on; SET LOCAL idle_in_transaction_session_timeout = '30s'")
                .await?;
            let rows = connection.rows(&self.db.sql.newest, newest).await?;
            connection.run("COMMIT").await.map(|()| rows)
        };
        let result = result.await;
        if result.is_err() {
            // Closing the connection rolls back the open transaction.
            session.connection.disconnect();
        }
        let rows = result.map_err(|error| store_error(CHECKING, error))?;
        let newest: Option<Time> = first_or_default(CHECKING, &rows, 0)?;
        Ok(newest.map(Timestamp::from))
    }

    async fn insert_session(
        &self,
        session: &mut PostgresSession,
        request: &SessionRequest,
    ) -> Result<()> {
        let failed = |error| store_error(OPENING, error);
        let ids: Vec<i16> = report::list(session);
        let (now, monotonic) = (request.now, request.monotonic);
        // Leases are measured in monotonic time. This offset keeps the stored expiry close to the server's wall-clock
        // time, for operators.
        session.row.clock_offset = now.as_micros().saturating_sub(monotonic.as_micros());
        let lease_millis = i32::try_from(request.lease.as_millis()).unwrap_or(i32::MAX);
        for _ in 0..NUMBER_ATTEMPTS {
            session.row.lock = self.db.wakeups.liveness_lock().identity();
            let binds = session
                .binds()
                .bind("expiry", session.row.expiry(monotonic.after(request.lease)))
                .bind("handlers", ids.as_slice())
                .bind("life", session.row.lock.map(|lock| lock.key))
                .bind("clock", clock_number())
                .bind("ahead", session.row.clock_offset)
                .bind("lease", lease_millis);
            let rows = session
                .query(OPENING, &self.db.sql.insert_session, binds)
                .await?;
            if let Some(row) = rows.first() {
                session.no = row.try_get_unchecked(0).map_err(failed)?;
                session.epoch = session
                    .connection
                    .epoch(row.try_get_unchecked(1).map_err(failed)?);
                return Ok(());
            }
            let rows = session
                .query(OPENING, &self.db.sql.free_numbers, Binds::default())
                .await?;
            let free: i64 = first_or_default(OPENING, &rows, 0)?;
            if free == 0 {
                let binds = session.binds();
                let rows = session.query(OPENING, &self.db.sql.others, binds).await?;
                let others = rows
                    .first()
                    .map_or(Ok(Vec::new()), |row| others_of(row, 0))
                    .map_err(failed)?;
                session.takeover.expired = self.expired_of(&others, request.monotonic);
            }
            if free == 0 && self.take_over_dead(session, request.now).await == 0 {
                return Err(Error::store_retryable(
                    "could not open a session, because the maximum of 255 sessions are open: wait until one closes, or run fewer dispatchers",
                    "all session numbers are in use",
                ));
            }
        }
        Err(Error::store_retryable(
            "could not open a session, because other workers are opening sessions at the same time: try again",
            "could not allocate a session number",
        ))
    }

    /// Releases the session's deliveries and lanes and deletes its row, in one transaction.
    pub(crate) async fn end_session(
        &self,
        session: &mut PostgresSession,
        now: Timestamp,
    ) -> Result<()> {
        let ended = self.end_on_own_timeline(session, now).await;
        match self.unless_lost(session, ended) {
            Err(Error::SessionLost) => {
                let mut connection = SessionConnection::new(&self.db.connections, MIN_TIMEOUT);
                self.release_failed_over(&mut connection, now).await
            }
            ended => ended,
        }
    }

    async fn end_on_own_timeline(
        &self,
        session: &mut PostgresSession,
        now: Timestamp,
    ) -> Result<()> {
        let failed = |error| store_error(CLOSING, error);
        if self.status_is_stale(session) {
            // Another worker may have suspended the session, which advances the statement number in the session's row.
            // Writing the status catches up with that number, so that the closing statement is not rejected as
            // outdated.
            self.write_status(session, false).await?;
        }
        let number = session.row.next_statement_number();
        session.connection.run(BEGIN).await.map_err(failed)?;
        let binds = session.binds().bind("turn", number);
        let rows = session.query(CLOSING, &self.db.sql.lock_own, binds).await?;
        if let Some(row) = rows.first() {
            let mut own = LockedSession::read(row).map_err(failed)?;
            if !session.in_flight.uncertain {
                // Release only the deliveries that are still in flight. The session's row may also list deliveries that
                // have finished since it was written. Searching for those is needless, and scans all due deliveries if
                // the deliveries table has no primary key.
                let held = &session.in_flight.held;
                own.in_flight.retain(|id| held.contains_key(id));
            }
            self.free(&mut session.connection, &own, &ReleaseReason::closed(now))
                .await
                .map_err(failed)?;
        }
        session.connection.run("COMMIT").await.map_err(failed)?;
        self.db.wakeups.liveness_lock().closed();
        // Wake the other dispatchers, which can now claim the released deliveries.
        self.db.wakeups.wake_all();
        Ok(())
    }

    pub(crate) async fn inspect(&self, lease: &Lease) -> Result<LeaseState> {
        let failed = |error| store_error(LOOKING, error);
        let Some(handler) = self.db.schema.known_handler(&lease.handler).await? else {
            return Ok(LeaseState::Gone);
        };
        let claims: i32 = claims_column(lease.token.claims);
        let found = self.row_of(LOOKING, handler, lease).await?;
        if let Some(row) = found.first() {
            let now: i32 = row.try_get_unchecked(0).map_err(failed)?;
            return Ok(if now == claims {
                LeaseState::Held
            } else {
                LeaseState::Lost
            });
        }
        let existing = self.locate(&[lease.position], &[handler]).await?;
        Ok(if existing.is_empty() {
            LeaseState::Gone
        } else {
            LeaseState::Lost
        })
    }

    /// Reads the fencing counter (`claims`) and the `ctid` of a lease's delivery, which it finds by the lease's due
    /// time. If a transaction has locked the row and may be completing the delivery, this waits up to 500 ms for the
    /// outcome.
    pub(crate) async fn row_of(
        &self,
        what: &str,
        handler: i16,
        lease: &Lease,
    ) -> Result<Vec<PgRow>> {
        let text = if lease.key.is_some() {
            &self.db.sql.place_keyed
        } else {
            &self.db.sql.place_unkeyed
        };
        let binds = Binds::default()
            .bind("handler", handler)
            .bind("due_at", Time::from(lease.due_at))
            .bind("id", lease.position);
        self.db.connections.fetch(what, text, binds).await
    }

    /// Returns those of `ids` whose delivery still exists. Unlike `row_of`, this also finds a delivery whose due time
    /// has changed since the claim, or that has become a dead letter.
    pub(crate) async fn locate(&self, ids: &[i64], handlers: &[i16]) -> Result<Vec<i64>> {
        let binds = Binds::default().bind("ids", ids).bind("handlers", handlers);
        let rows = self
            .db
            .connections
            .fetch(LOOKING, &self.db.sql.locate, binds)
            .await?;
        each_row(LOOKING, &rows, |row| row.try_get_unchecked(0))
    }
}
