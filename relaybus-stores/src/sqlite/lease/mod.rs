//! Sessions: opening, ending, and taking over what a dead one held.
//!
//! # Who is authoritative
//!
//! A row of `ready` names its session in `session`; the row in `sessions` says whether that session
//! still lives. A living session has `expires_at >= 0`. The lease of a delivery is its row's
//! `session` together with `claims`, and every write about it compares both.
//!
//! # Which rules of the lease protocol the single writer makes trivial
//!
//! - *Numbered statements, late statements*: one task sends a session's writes one after another
//!   over one connection in the same process; a statement that was sent has run or never will, so
//!   no late one exists.
//! - *Groups of deliveries, taking and handing them back*: there are none; a session marks
//!   the rows it claims.
//! - *Lock order and deadlock*: there is one lock. *Snapshots inside a statement*: nothing else
//!   writes meanwhile.
//! - *Cursors*: nothing is skipped, because held rows are left out by the same range that finds
//!   free ones, and followers are in another table.
//! - *A handler's open transaction during a takeover*: it has the write lock; the takeover comes
//!   before or after it.
//!
//! What stays: a fresh id for each session; the fence in every write; charging exactly what may
//! have started; a margin for the clock; freeing marks whose answer was lost; an open commit is
//! looked up, not guessed.
//!
//! # Takeover
//!
//! 1. The expired session is fenced (`expires_at = -1`), in one small transaction. From now
//!    on it neither claims nor renews, and completing a delivery no longer makes the next of
//!    its key its own.
//! 2. Its rows are read, outside any lock: this walks over all of `ready`, and nothing can be added
//!    to them any more.
//! 3. Each is freed by its whole key, `claims` and session: `claims + 1`, and an attempt charged,
//!    because only what may have started is in `ready`; from the second one on it is due later, as
//!    after a failure. The session's row is deleted in the same transaction.
//!
//! Interleavings: the dead session wakes up between the steps: its completions still count until
//! step 3 reaches their row, its claims mark nothing. Two that take over the same session: the
//! second finds `claims` changed. One that dies between the steps: the fenced row stays, and the
//! next sweep begins again. Rows whose session has no row at all, which these rules never leave,
//! are freed with them.
//!
//! A session that expired but was not taken over goes on: renewal asks only whether
//! its row is there.
//!
//! No worker can renew while another transaction holds the write lock, and a restore brings back old expiries. After a
//! long wait for the lock or a change of the schema, a session therefore gives living processes time to renew (`grace`).
//!
//! # Restores
//!
//! A restore can bring back rows that name a living session, which has finished them since. It also raises SQLite's schema
//! version, so the session's next sweep frees the rows that it does not know. A row that it is still running under another
//! token stays until the write about it misses, and the sweep after that frees it.
//!
//! A session whose process is dead for certain (`liveness_lock`) has no lease to wait for: the same steps
//! begin at the next sweep of anybody.

pub(super) mod free;
mod grace;
pub(super) mod held;
pub(super) mod liveness_lock;
mod locate;
mod overdue;
pub(super) mod session;
mod takeover;

use std::collections::hash_map::Entry;
use std::sync::{MutexGuard, PoisonError};

use relaybus::store::{Lease, SessionRequest};
use relaybus::{Error, Result, clock::Timestamp};
use sqlx::Row;

use super::args::{Binds, json_list};
use super::clock::Seen;
use super::inner::Inner;
use free::Freeing;
use grace::Grace;
use held::{HeldLeases, held_key};
use overdue::Overdue;
use session::SqliteSession;

impl Inner {
    pub(crate) async fn open_session(&self, request: &SessionRequest) -> Result<SqliteSession> {
        let expires_at = request.steady.after(request.lease).as_micros().max(0);
        let clock = crate::machine::clock_name().unwrap_or_default();
        let ended = self.ended_with_their_clock(clock).await?;
        let sign = self.signs.begin(&request.owner);
        // Without a file, the name has no random part at its end either: so nobody looks for one.
        let owner = if sign.is_some() {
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
        let (id, schema_version) = match (self.insert_session(binds).await, sign) {
            (Ok(opened), Some(sign)) => {
                self.signs.keep(opened.0, sign);
                opened
            }
            (Ok(opened), None) => opened,
            (Err(error), sign) => {
                if let Some(sign) = sign {
                    sign.end();
                }
                return Err(error);
            }
        };
        let after_crash = request.after_crash.clone();
        Ok(SqliteSession {
            id,
            connection: None,
            unanswered: false,
            has_missed: false,
            schema_version,
            grace: Grace::new(request.lease, self.counters.noted()),
            turns: 0,
            keyed: true,
            found: 0,
            usual_bytes: 0,
            clock: Seen::new(request.now),
            overdue: Overdue::new(request.lease),
            after_crash,
            parking: request.parking.clone(),
            scheduled: request.scheduled.clone(),
            paused: None,
        })
    }

    /// The sessions that are measured by another clock than this, without those that live all the
    /// same, as JSON.
    async fn ended_with_their_clock(&self, clock: &str) -> Result<String> {
        let binds = Binds::default().with("clock", clock);
        let text = &self.sql.fixed.sessions_of_another_clock;
        let mut owners: Vec<String> = self.read_all(text, binds, |row| row.try_get(0)).await?;
        owners.retain(|owner| !self.signs.is_alive(owner));
        Ok(json_list(owners.iter().map(String::as_str)))
    }

    /// Returns the session's id and SQLite's schema version.
    async fn insert_session(&self, binds: Binds) -> Result<(i64, i64)> {
        let doing = "open a session";
        let outcomes = self
            .write_one(doing, &self.sql.fixed.open_session, binds)
            .await?;
        let mut rows = outcomes.iter().flat_map(|outcome| &outcome.rows);
        let mut number = || rows.next().ok_or(sqlx::Error::RowNotFound)?.try_get(0);
        let numbers = number().and_then(|id| Ok((id, number()?)));
        numbers.map_err(|error| self.error(doing, error))
    }

    pub(crate) async fn close_session(&self, session: SqliteSession, now: Timestamp) -> Result<()> {
        // First, because a fenced session is anybody's to take over, and a takeover
        // charges an attempt.
        let held = self.rows_of(session.id).await?;
        if !held.is_empty() {
            self.free(&held, Freeing::Unstarted, now).await?;
        }
        self.fence(session.id, i64::MAX).await?;
        // Only an unanswered claim, or the completion of a held row, can have given the session another row.
        let rows = match held.is_empty() && !session.unanswered {
            true => Vec::new(),
            false => self.rows_of(session.id).await?,
        };
        self.free(&rows, Freeing::Ended(session.id), now).await?;
        self.signs.end(session.id);
        self.held().retain(|(id, _, _), _| *id != session.id);
        if !held.is_empty() || !rows.is_empty() {
            self.watchers.wake();
        }
        Ok(())
    }

    /// Forgets a session that was taken over.
    pub(crate) fn lost(&self, session: &SqliteSession) -> Error {
        self.held().retain(|(id, _, _), _| *id != session.id);
        self.signs.end(session.id);
        Error::SessionLost
    }

    /// The leases that this process handed out.
    pub(crate) fn held(&self) -> MutexGuard<'_, HeldLeases> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets leases that have ended, but not a later lease of the same delivery.
    pub(crate) fn forget<'a>(&self, leases: impl IntoIterator<Item = &'a Lease>) {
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
