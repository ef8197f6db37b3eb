//! Releases claimed deliveries, so that they become pending again. Used by a takeover, by closing a session, and for
//! claims that a session will not run.

use relaybus::store::AfterCrash;
use relaybus::{Result, clock::Timestamp, registry::HandlerId};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use super::session::SqliteSession;
use crate::sqlite::connection::call::{Call, rows};
use crate::sqlite::dispatch::Sessions;
use crate::sqlite::encoding::args::Binds;
use crate::statements::Statement;

/// The maximum number of deliveries that one call releases. It is also the maximum number of keys for which one call
/// makes the earliest pending delivery the head.
const ROWS_PER_CALL: usize = 64;
/// The number of bind parameters per released delivery.
const BINDS_PER_ROW: usize = 7;

/// A claimed delivery that is about to be released, as read from its row in the table `ready`.
#[derive(Debug, Default)]
pub(crate) struct RowToRelease {
    pub(crate) handler: String,
    pub(crate) due_at: i64,
    pub(crate) position: i64,
    pub(crate) claims: i64,
    pub(crate) session: i64,
    pub(crate) key: Option<String>,
    pub(crate) attempts: i64,
    pub(crate) last_error: Option<String>,
    /// The delivery's due time after its release. With `None`, it is due immediately.
    pub(crate) free_at: Option<i64>,
    /// The number of attempts to add.
    pub(crate) added_attempts: u32,
    /// If this delivery is the head of a crashed session's run: how many of its followers may have started too. Each of
    /// those then runs alone, which isolates a poison message.
    pub(crate) followers: i64,
}

impl RowToRelease {
    /// Decides for each delivery of a dead session whether the crash counts as an attempt, when the delivery is due
    /// again, and how many of its followers may have started. `now` is the time of the takeover.
    pub(super) fn crashed(rows: &mut [Self], after_crash: &AfterCrash, now: Timestamp) {
        rows.sort_by_key(|row| row.session);
        for of_session in rows.chunk_by_mut(|one, next| one.session == next.session) {
            let held: usize = of_session.len();
            for row in of_session {
                let handler: HandlerId = HandlerId::stored(row.handler.clone());
                let attempts: u32 = u32::try_from(row.attempts).unwrap_or(u32::MAX);
                let error = row.last_error.as_deref();
                row.added_attempts =
                    after_crash.added_attempts(&handler, attempts, row.claims, error, held);
                let due_at = after_crash.due_at(&handler, attempts.saturating_add(1), now);
                row.free_at = due_at
                    .filter(|_| row.added_attempts > 0)
                    .map(Timestamp::as_micros);
                // Only a head on its first claim (`claims == 0`) can have followers that started. A head that was
                // claimed before runs alone.
                if row.claims == 0 && row.key.is_some() {
                    row.followers =
                        i64::try_from(after_crash.followers(&handler, held)).unwrap_or(i64::MAX);
                }
            }
        }
    }
}

/// The reason why claimed deliveries are released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReleaseReason {
    /// Their session is alive, and releases deliveries that it is not running.
    Unstarted,
    /// The session with this id was closed or has died. Its row is deleted in the same transaction.
    Ended(i64),
}

impl Sessions {
    /// Releases the deliveries that the database shows as claimed by this session, but that its dispatcher does not
    /// have in flight. Such rows remain after a claim's result was lost, or after a backup was restored.
    pub(crate) async fn release_untracked(
        &self,
        session: &mut SqliteSession,
        now: Timestamp,
    ) -> Result<()> {
        // A claim whose future was dropped may still be running. Take the write lock once to wait for it, so that the
        // read below sees the rows that it claimed.
        let what: &str = "record the outcome of deliveries";
        self.db.connections.await_writes(what).await?;
        let mut rows = self.rows_of(session.id).await?;
        {
            let held = self.held();
            rows.retain(|row| {
                let handler = HandlerId::stored(row.handler.clone());
                !held.contains_key(&(session.id, row.position, handler))
            });
        }
        if !rows.is_empty() {
            self.release(&rows, ReleaseReason::Unstarted, now).await?;
        }
        session.in_flight_uncertain = false;
        Ok(())
    }

    /// Releases `rows` in one transaction, and makes the earliest delivery of each affected key its head. With
    /// [`ReleaseReason::Ended`], it also deletes the session's row, and returns whether that row still existed.
    pub(crate) async fn release(
        &self,
        rows: &[RowToRelease],
        reason: ReleaseReason,
        now: Timestamp,
    ) -> Result<bool> {
        let sql = &self.db.sql.fixed;
        let mut calls = vec![Call::new(&sql.begin, Binds::default())];
        for row in rows.iter().filter(|row| row.followers > 0) {
            let binds = Binds::default()
                .with("handler", row.handler.as_str())
                .with("key", row.key.as_deref())
                .with("followers", row.followers);
            calls.push(Call::new(&sql.mark_followers, binds));
        }
        for rows in rows.chunks(ROWS_PER_CALL) {
            calls.push(self.release_call(rows, reason, now));
        }
        let keyed: Vec<(&str, &str)> = rows
            .iter()
            .filter_map(|row| Some((row.handler.as_str(), row.key.as_deref()?)))
            .collect();
        calls.extend(self.reorder_calls(&keyed));
        calls.push(match reason {
            ReleaseReason::Unstarted => Call::new(&sql.commit, Binds::default()),
            ReleaseReason::Ended(session) => {
                let binds = Binds::default().with("session", session);
                Call::new(&sql.delete_session, binds)
            }
        });
        let results = self
            .db
            .connections
            .write("release deliveries", calls)
            .await?;
        let last = results.last().and_then(|last| last.get(1));
        Ok(last.is_some_and(|delete| delete.changes > 0))
    }

    fn release_call(&self, rows: &[RowToRelease], reason: ReleaseReason, now: Timestamp) -> Call {
        let padded = rows.len().next_power_of_two();
        let mut binds =
            Binds::with_capacity(1 + padded * BINDS_PER_ROW).with("now", now.as_micros());
        for row in rows {
            binds.push("rows.free_at", row.free_at);
            binds.push("rows.added_attempts", i64::from(row.added_attempts));
            binds.push("rows.handler", row.handler.as_str());
            binds.push("rows.due_at", row.due_at);
            binds.push("rows.seq", row.position);
            binds.push("rows.claims", row.claims);
            binds.push("rows.session", row.session);
        }
        binds.fill((padded - rows.len()) * BINDS_PER_ROW);
        let own = ("own", usize::from(reason == ReleaseReason::Unstarted));
        Call::new(
            &self.db.sql.variant("free", &[own, ("rows", padded)]),
            binds,
        )
    }

    /// Builds the SQL scripts that make the earliest pending delivery of each `(handler, key)` pair the key's head.
    pub(crate) fn reorder_calls(&self, keys: &[(&str, &str)]) -> Vec<Call> {
        keys.chunks(ROWS_PER_CALL)
            .map(|keys| self.reorder_call(keys))
            .collect()
    }

    fn reorder_call(&self, keys: &[(&str, &str)]) -> Call {
        let padded = keys.len().next_power_of_two();
        let mut binds = Binds::with_capacity(padded * 2);
        for (handler, key) in keys {
            binds.push("keys.handler", *handler);
            binds.push("keys.key", *key);
        }
        binds.fill((padded - keys.len()) * 2);
        Call::new(&self.db.sql.variant("reorder", &[("keys", padded)]), binds)
    }

    /// The rows that a session holds.
    pub(super) async fn rows_of(&self, session: i64) -> Result<Vec<RowToRelease>> {
        let binds = Binds::default().with("session", session);
        self.read_rows(&self.db.sql.fixed.rows_of_session, binds)
            .await
    }

    pub(super) async fn read_rows(
        &self,
        statement: &Statement,
        binds: Binds,
    ) -> Result<Vec<RowToRelease>> {
        let outcomes = self.db.connections.read(statement, binds).await?;
        let held: Result<_, _> = rows(&outcomes).iter().map(row_to_release).collect();
        held.map_err(|error| self.db.connections.error("read deliveries", error))
    }
}

fn row_to_release(row: &SqliteRow) -> Result<RowToRelease, sqlx::Error> {
    Ok(RowToRelease {
        handler: row.try_get_unchecked(0)?,
        due_at: row.try_get_unchecked(1)?,
        position: row.try_get_unchecked(2)?,
        claims: row.try_get_unchecked(3)?,
        session: row.try_get_unchecked(4)?,
        key: row.try_get_unchecked(5)?,
        attempts: row.try_get_unchecked(6)?,
        last_error: row.try_get_unchecked(7)?,
        ..Default::default()
    })
}
