//! Opens and closes sessions, and takes over the deliveries of dead sessions.
//!
//! # Ownership of a delivery
//!
//! The table `ready` holds the deliveries that are claimed or can be claimed. A claimed row has its owner's id in
//! `session`. The owner's row in `sessions` shows whether the session is still alive, which means `expires_at >= 0`.
//! The fencing token of a delivery is its `session` together with `claims`, and every write by the owner compares both.
//!
//! # Parts of the lease protocol that SQLite's single writer makes unnecessary
//!
//! - *Statement sequence numbers.* A session's writes run in order on one connection in the same process, so an
//!   abandoned statement cannot execute after a later one.
//! - *Lanes.* Sessions do not divide the deliveries among themselves. A session marks each row that it claims.
//! - *Lock ordering and snapshot rules.* There is only one lock, and nothing else writes while a session holds it.
//! - *Scan cursors.* A claim scans from the start, so it cannot overlook a delivery. The scan filters out claimed rows,
//!   and followers are in another table. Only the high-priority queue resumes at the dispatcher's cursor: see
//!   `claim/queues.rs`.
//! - *Rules for a handler's open transaction during a takeover.* That transaction holds the write lock, so the
//!   takeover's writes run entirely before or after it.
//!
//! The other rules still apply. Each session has a new id, and every write checks the fencing token. A crash counts an
//! attempt only for deliveries that may have started. A takeover waits for a safety margin after the expiry. Claims
//! whose result was lost are released, and a commit with an unknown outcome is looked up, never guessed.
//!
//! # Takeover
//!
//! 1. A small transaction fences the expired session by setting `expires_at = -1`. The session can then neither claim
//!    nor renew, and completing a delivery no longer makes it the owner of the key's next delivery.
//! 2. The session's rows are read without the write lock, because this scans all of `ready`. The fenced session cannot
//!    gain rows meanwhile.
//! 3. One transaction releases the rows and deletes the session's row. It matches each row by primary key, `claims` and
//!    session, and raises `claims`. The handler may have started on any of these rows, so each normally counts an
//!    attempt (`AfterCrash::added_attempts` has the exceptions). From the second attempt on, the retry is delayed as after a
//!    failure.
//!
//! Races:
//! - *The session resumes between the steps.* Its completions still apply until step 3 releases their rows, but it
//!   claims nothing.
//! - *Two workers take over the same session.* The second finds `claims` changed, and changes nothing.
//! - *The worker that takes over dies between the steps.* The fenced row remains, so the next sweep starts again.
//!
//! A takeover also releases rows whose session has no row in `sessions`, because an operator has deleted it. The next
//! session to open notices that, and inserts a fenced session in the same transaction (`open_session` in `lease.sql`).
//! A takeover therefore follows even if that process dies, and it never releases the rows of a live session.
//!
//! A session whose lease has expired continues normally until it is taken over, because a renewal only requires that
//! its row exists and is not fenced.
//!
//! No worker can renew while another transaction holds the write lock, and restoring a backup brings back old expiry
//! times. After a long wait for the lock or a schema change, a session therefore gives live processes time to renew
//! before it takes them over (`grace`).
//!
//! # Restores
//!
//! Restoring a backup can bring back rows that are marked as claimed by a live session, although that session has
//! finished those deliveries since the backup. A restore also raises SQLite's schema version, so the session's next
//! sweep notices the restore, and releases the rows that the session is not running.
//!
//! The session may also be running a restored delivery, but under a newer fencing token than the restored row has. The
//! write of that attempt's result then matches no row, which makes the session's next sweep release the row.
//!
//! # Dead processes
//!
//! If a session's liveness lock shows that its process is dead (`liveness_lock`), any worker's next sweep takes the
//! session over without waiting for the lease to expire.

pub(super) mod clock;
mod grace;
pub(super) mod held;
pub(crate) mod liveness_lock;
mod locate;
mod overdue;
pub(crate) mod paused;
pub(super) mod release;
pub(crate) mod session;
mod takeover;

use std::collections::hash_map::Entry;
use std::sync::MutexGuard;

use relaybus::store::{Lease, SessionRequest};
use relaybus::{Error, Result, clock::Timestamp};
use sqlx::Row;

use self::clock::ClockWatch;
use super::Sessions;
use crate::background::lock;
use crate::sqlite::encoding::args::{Binds, json_list};
use grace::Grace;
use held::{HeldLeases, held_key};
use overdue::Overdue;
use release::ReleaseReason;
use session::{LastClaim, SqliteSession, TakeoverDelays};

impl Sessions {
    pub(crate) async fn open_session(&self, request: &SessionRequest) -> Result<SqliteSession> {
        let expires_at = request.monotonic.after(request.lease).as_micros().max(0);
        let clock = crate::machine::clock_name().unwrap_or_default();
        let ended = self.sessions_of_previous_clock(clock).await?;
        let lock = self.liveness_locks.acquire(&request.owner);
        // Other workers find a session's lock file by the random hexadecimal digits at the end of its name. If the
        // liveness lock could not be taken, append a space, so that they look for no file and rely on the lease alone.
        let owner = if lock.is_some() {
            request.owner.clone()
        } else {
            format!("{} ", request.owner)
        };
        let binds = Binds::default()
            .with("clock", clock)
            .with("ended", ended)
            .with("owner", owner.as_str())
            .with("revision", crate::revision::REVISION)
            .with("millis", request.now.as_micros() / 1_000)
            .with("expires_at", expires_at)
            .with(
                "handlers",
                json_list(request.handlers.iter().map(|id| id.as_str())),
            );
        let opened = self.insert_session(binds).await;
        match (&opened, lock) {
            (Ok((id, _)), Some(lock)) => self.liveness_locks.keep(*id, lock),
            (Err(_), Some(lock)) => lock.release(),
            (_, None) => {}
        }
        let (id, schema_version) = opened?;
        Ok(SqliteSession {
            id,
            connection: None,
            in_flight_uncertain: false,
            had_unmatched_write: false,
            schema_version,
            first_group: 0,
            last_claim: LastClaim {
                has_keys: true,
                ..LastClaim::default()
            },
            takeover: TakeoverDelays {
                grace: Grace::new(request.lease, self.db.connections.counters().noted()),
                overdue: Overdue::new(request.lease),
            },
            clock: ClockWatch::new(request.now),
            request: request.clone(),
            paused: None,
        })
    }

    /// Returns the names of the sessions to expire, as a JSON list. If the file records a monotonic clock other than
    /// `clock`, as after a reboot, the stored lease expiries are meaningless. The list then has every session whose
    /// liveness lock is not held.
    async fn sessions_of_previous_clock(&self, clock: &str) -> Result<String> {
        let binds = Binds::default().with("clock", clock);
        let text = &self.db.sql.fixed.sessions_of_another_clock;
        let mut owners: Vec<String> = self
            .db
            .connections
            .read_all(text, binds, |row| row.try_get(0))
            .await?;
        owners.retain(|owner| !self.liveness_locks.is_alive(owner));
        Ok(json_list(owners.iter().map(String::as_str)))
    }

    /// Inserts the session's row. Returns the session's id and SQLite's schema version, whose later changes show that a
    /// backup may have been restored.
    async fn insert_session(&self, binds: Binds) -> Result<(i64, i64)> {
        let operation = "open a session";
        let outcomes = self
            .db
            .connections
            .write_one(operation, &self.db.sql.fixed.open_session, binds)
            .await?;
        let mut rows = outcomes.iter().flat_map(|outcome| &outcome.rows);
        let mut number = || rows.next().ok_or(sqlx::Error::RowNotFound)?.try_get(0);
        let numbers = number().and_then(|id| Ok((id, number()?)));
        numbers.map_err(|error| self.db.connections.error(operation, error))
    }

    pub(crate) async fn close_session(&self, session: SqliteSession, now: Timestamp) -> Result<()> {
        // Release the deliveries before fencing the session, which marks it as ended. Any worker may take over a fenced
        // session as if it had crashed, and would count an attempt for each delivery that it still has.
        let held = self.rows_of(session.id).await?;
        if !held.is_empty() {
            self.release(&held, ReleaseReason::Unstarted, now).await?;
        }
        self.fence(session.id, i64::MAX).await?;
        // Reading a session's claimed rows scans a whole table, so repeat it only if the session can have gained a row
        // since the first read: through a claim whose result never arrived, or through a completion that passed the
        // next delivery of its key to the session.
        let rows = match held.is_empty() && !session.in_flight_uncertain {
            true => Vec::new(),
            false => self.rows_of(session.id).await?,
        };
        self.release(&rows, ReleaseReason::Ended(session.id), now)
            .await?;
        self.liveness_locks.release(session.id);
        self.held().retain(|(id, _, _), _| *id != session.id);
        if !held.is_empty() || !rows.is_empty() {
            self.db.wakeups.watchers().wake();
        }
        Ok(())
    }

    /// Drops the in-memory leases and the liveness lock of a session that was taken over, and returns `SessionLost`.
    pub(crate) fn lost(&self, session: &SqliteSession) -> Error {
        self.held().retain(|(id, _, _), _| *id != session.id);
        self.liveness_locks.release(session.id);
        Error::SessionLost
    }

    /// Locks the in-memory record of the deliveries that this store's sessions have claimed.
    pub(crate) fn held(&self) -> MutexGuard<'_, HeldLeases> {
        lock(&self.held)
    }

    /// Removes ended leases from the in-memory record. A newer lease of the same delivery is kept.
    pub(crate) fn untrack<'a>(&self, leases: impl IntoIterator<Item = &'a Lease>) {
        let mut held = self.held();
        for lease in leases {
            if let Entry::Occupied(known) = held.entry(held_key(lease))
                && known.get().claim == (lease.due_at, lease.token.claims)
            {
                known.remove();
            }
        }
    }
}
