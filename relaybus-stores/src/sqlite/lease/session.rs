//! A dispatcher's session as its process knows it.

use relaybus::store::{AfterCrash, PauseSet};
use relaybus::{Error, Result, clock::Timestamp, registry::HandlerId};
use sqlx::ConnectOptions;
use sqlx::sqlite::SqliteConnection;

use super::grace::Grace;
use super::overdue::Overdue;
use crate::sqlite::clock::Seen;
use crate::sqlite::connection::writer::Blocked;
use crate::sqlite::inner::Inner;

/// A worker's registration with a [`SqliteStore`](crate::SqliteStore), called a session. The store uses it to track
/// which deliveries the worker has claimed. The bus opens and closes sessions automatically.
#[derive(Debug)]
pub struct SqliteSession {
    pub(crate) id: i64,
    /// The session's own connection for reading candidates, opened at first use.
    pub(crate) connection: Option<SqliteConnection>,
    /// A write was sent and its answer has not come: marks may be in the file that nobody knows.
    pub(crate) unanswered: bool,
    /// A write about a lease has matched no row since the last sweep.
    pub(crate) has_missed: bool,
    /// SQLite's schema version at the last sweep. Migrations and restores raise it.
    pub(super) schema_version: i64,
    pub(super) grace: Grace,
    /// Which group of handlers was read first.
    pub(crate) turns: usize,
    /// The last candidates had keys: their followers are read along.
    pub(crate) keyed: bool,
    /// Runs that the last claim found.
    pub(crate) found: usize,
    /// What an event of the last claim took, on the average.
    pub(crate) usual_bytes: usize,
    /// What it has seen of the wall clock.
    pub(crate) clock: Seen,
    pub(super) overdue: Overdue,
    /// How long what it takes over waits.
    pub(crate) after_crash: AfterCrash,
    /// The handlers whose dead letters block their keys.
    pub(crate) parking: Vec<HandlerId>,
    /// The handlers that it claims from through queues only.
    pub(crate) scheduled: Vec<HandlerId>,
    /// What it does not claim; none before its first turn has looked.
    pub(crate) paused: Option<PauseSet>,
}

impl SqliteSession {
    /// Takes in how long the store's writes have been blocked.
    pub(crate) fn note_blocked(&mut self, total: Blocked, now: Timestamp) {
        if self.grace.note(total, now) {
            self.overdue.retain(|_| false);
        }
    }

    pub(crate) fn parks(&self, handler: &str) -> bool {
        self.parking.iter().any(|id| id.as_str() == handler)
    }
}

impl Inner {
    /// The connection of a session for reading.
    pub(crate) async fn session_connection<'s>(
        &self,
        session: &'s mut SqliteSession,
    ) -> Result<&'s mut SqliteConnection> {
        if session.connection.is_none() {
            let opened = self
                .reader_options
                .connect()
                .await
                .map_err(|error| self.error("open a connection", error))?;
            session.connection = Some(opened);
        }
        session
            .connection
            .as_mut()
            .ok_or_else(|| Error::store("the session has no connection: open a new session", None))
    }
}
