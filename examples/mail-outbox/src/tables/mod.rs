//! Storage for the two tables that this example owns: audit entries and idempotency keys.

#[cfg(feature = "mongodb")]
pub(crate) mod mongodb;
pub(crate) mod sqlite;

use std::pin::Pin;

use relaybus::clock::Timestamp;
use relaybus::{AnyTransaction, RelayBus};

use crate::Result;
use crate::audit::Entry;
use crate::job::JobRef;
use crate::keys::Key;

/// The maximum number of keys that [`Tables::keys_with_deadline`] returns.
const KEYS_PER_PAGE: i64 = 500;

/// The future of one database operation.
pub type Query<'a, T = ()> = Pin<Box<dyn Future<Output = Result<T>> + Send + 'a>>;

/// The example's tables, in the same database as the queue. Every write uses the transaction that it is given.
pub trait Tables: Send + Sync + 'static {
    /// Creates the tables and indexes that are missing.
    fn create<'a>(&'a self, bus: &'a RelayBus) -> Query<'a>;

    /// Writes an audit entry, unless an entry with its id exists.
    fn append<'a>(&'a self, tx: &'a mut AnyTransaction, entry: &'a Entry) -> Query<'a>;

    /// Returns the audit entries of all jobs that have had this id, in any order.
    fn entries_of_job<'a>(&'a self, job_id: &'a str) -> Query<'a, Vec<Entry>>;

    /// Returns the audit entries with this correlation id, in any order.
    fn entries_of_correlation<'a>(&'a self, correlation_id: &'a str) -> Query<'a, Vec<Entry>>;

    /// Atomically stores `key` and returns `None`, or returns the key that its job already has.
    fn reserve<'a>(&'a self, tx: &'a mut AnyTransaction, key: &'a Key) -> Query<'a, Option<Key>>;

    /// Stores `key`, which has a receipt, in place of any key that its job has.
    fn record_sent<'a>(&'a self, tx: &'a mut AnyTransaction, key: &'a Key) -> Query<'a>;

    /// Deletes a reservation, unless another attempt has replaced it or the mail has been sent.
    fn release<'a>(&'a self, tx: &'a mut AnyTransaction, key: &'a Key) -> Query<'a>;

    /// Returns a job's key.
    fn key<'a>(&'a self, job: &'a JobRef) -> Query<'a, Option<Key>>;

    /// Returns the first page of keys whose deadline is between `after` and `before`, earliest first.
    fn keys_with_deadline(&self, after: Timestamp, before: Timestamp) -> Query<'_, Vec<Key>>;

    /// Deletes these keys, whatever their state.
    fn delete_keys<'a>(&'a self, tx: &'a mut AnyTransaction, keys: &'a [Key]) -> Query<'a>;
}
