//! The database-specific parts of the crash test: opening the store, the transactional handler, and the application's
//! tables.

use std::path::Path;
use std::time::Duration;

use relaybus::store::HandleOf;
use relaybus::{BoxError, bus::RelayBusBuilder, store::EventStore};

use super::Settings;

#[cfg(feature = "postgres")]
mod dead_sessions;
#[cfg(feature = "mongodb")]
mod mongodb;
#[cfg(feature = "postgres")]
mod postgres;
mod sqlite;

/// A connection to the database.
pub(super) type Connection<B> = <B as Base>::Connection;

/// The file with the address of the server.
#[cfg(any(feature = "mongodb", feature = "postgres"))]
const ADDRESS: &str = "address";

#[cfg(any(feature = "mongodb", feature = "postgres"))]
fn address(folder: &Path) -> Result<String, BoxError> {
    Ok(std::fs::read_to_string(folder.join(ADDRESS))?)
}

/// The contents of the tables at the end of a test run.
#[derive(Debug, Default)]
pub struct Tables {
    /// The event name and key of each row in the application's table, in commit order per key.
    pub(super) rows: Vec<(String, Option<String>)>,
    /// The event name and key of each effect of the transactional handler, in commit order per key.
    pub(super) effects: Vec<(String, Option<String>)>,
    /// The number of leftover rows in each table that should be empty.
    pub(super) left: Vec<(String, i64)>,
    /// `ok`, or what is wrong with the database.
    pub(super) integrity: String,
}

/// A store that the crash test can run on, with access to its database.
pub trait Base: EventStore + Sized {
    /// The store's name on the command line of child processes.
    const NAME: &'static str;
    /// The connection type that the application writes through.
    type Connection: HandleOf<Self::Family>;
    /// The database server of one test run, if the store needs one.
    type Server: Send;
    /// The time limit from a worker's death until its deliveries start elsewhere, if no other fault intervenes. It also
    /// limits [`Self::longest_dead_session`]. `None` disables both checks.
    const MAX_TAKEOVER: Option<Duration>;
    /// Length of a worker's lease.
    const LEASE: Duration = super::LEASE;
    /// Poll interval of a worker.
    const POLL: Duration = super::POLL;
    /// Whether conflicting transactions fail and are retried, instead of waiting for a lock.
    const CONFLICTS: bool = false;

    /// Makes the database of a test run, with the tables of the application.
    fn create(
        folder: &Path,
        settings: &Settings,
    ) -> impl Future<Output = Result<Self::Server, BoxError>>;

    /// Injects a server outage, such as a restart or a failover. Returns `false` if the store has no server.
    ///
    /// # Errors
    /// When the server does not recover.
    fn restart(server: &mut Self::Server, rng: &mut fastrand::Rng) -> Result<bool, BoxError>;

    /// The longest time for which a session has existed without renewing its lease, if the test measures it.
    fn longest_dead_session(_server: &Self::Server) -> Option<Duration> {
        None
    }

    /// Opens the store of a test run.
    fn open(folder: &Path, seed: u64) -> impl Future<Output = Result<Self, BoxError>> + Send;

    /// Adds the transactional handler.
    fn ledger(builder: RelayBusBuilder<Self>) -> RelayBusBuilder<Self>;

    /// The connection of a transaction.
    fn connection(tx: &mut Self::Transaction) -> &mut Connection<Self>;

    /// Runs a savepoint statement. Returns `false` if the database has no savepoints.
    fn savepoint(
        tx: &mut Connection<Self>,
        statement: &'static str,
    ) -> impl Future<Output = Result<bool, BoxError>> + Send;

    /// Inserts a row into the application's table `business`, unless it already exists.
    fn business<'a>(
        tx: &'a mut Connection<Self>,
        name: &'a str,
        key: Option<&'a str>,
    ) -> impl Future<Output = Result<(), BoxError>> + Send + 'a;

    /// Adds a row to the application's `effects`.
    fn effect<'a>(
        tx: &'a mut Connection<Self>,
        name: &'a str,
        key: Option<&'a str>,
        process: u32,
    ) -> impl Future<Output = Result<(), BoxError>> + Send + 'a;

    /// Counts the open worker sessions.
    fn sessions(&self, folder: &Path) -> impl Future<Output = Result<u64, BoxError>>;

    /// Reads the contents of the tables.
    fn tables(folder: &Path) -> impl Future<Output = Result<Tables, BoxError>>;
}
