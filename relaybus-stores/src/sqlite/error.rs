//! Classifies SQLite's errors, and converts them into relaybus errors whose message names the file and the fix.
//!
//! Errors are classified by their extended result codes. [`ends_transaction`] identifies the errors after which SQLite
//! may have rolled back without the client's knowledge. The store runs no further work in such a transaction, because
//! the next statement would commit on its own.

use std::path::Path;

use relaybus::Error;
use relaybus::store::{Database, StoreFault};

use super::connection::log_sync::SyncFailed;

const PLAIN: u32 = 1;
const BUSY: u32 = 5;
const LOCKED: u32 = 6;
const NOMEM: u32 = 7;
const READONLY: u32 = 8;
const INTERRUPT: u32 = 9;
const IOERR: u32 = 10;
const CORRUPT: u32 = 11;
const FULL: u32 = 13;
const CANTOPEN: u32 = 14;
const TOOBIG: u32 = 18;
const NOTADB: u32 = 26;
/// The store's commit hook rejected a commit that the store had not asked for, such as a `COMMIT` in application code.
const CONSTRAINT_COMMITHOOK: u32 = 531;
/// A trigger raised an error.
const CONSTRAINT_TRIGGER: u32 = 1811;
/// A transaction that began with a read tried to write, but another connection had written in the meantime.
const BUSY_SNAPSHOT: u32 = 517;

/// The error for a write that would deadlock, because its caller is inside a transaction that holds the write lock.
#[derive(Debug)]
struct WaitsForItself;

impl std::fmt::Display for WaitsForItself {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the write lock is held by the transaction that encloses this call")
    }
}

impl std::error::Error for WaitsForItself {}

/// Rejects a new write transaction if the caller is already inside a transaction on the same file, because it would
/// deadlock. Call this before waiting for any lock.
pub(super) fn reject_nested_write(database: &Database) -> Result<(), sqlx::Error> {
    if database.is_around() {
        Err(sqlx::Error::Configuration(Box::new(WaitsForItself)))
    } else {
        Ok(())
    }
}

/// The extended result code, when the error is one of SQLite's.
pub(super) fn extended_code(error: &sqlx::Error) -> Option<u32> {
    error.as_database_error()?.code()?.parse().ok()
}

fn primary_code(error: &sqlx::Error) -> Option<u32> {
    extended_code(error).map(|code| code & 0xFF)
}

/// Whether SQLite may have rolled the transaction back automatically after this error, or the connection is broken.
pub(super) fn ends_transaction(error: &sqlx::Error) -> bool {
    match error {
        sqlx::Error::Database(_) => {
            matches!(
                primary_code(error),
                Some(4 | NOMEM | INTERRUPT | IOERR | CORRUPT | FULL | NOTADB)
            )
        }
        sqlx::Error::WorkerCrashed | sqlx::Error::Io(_) | sqlx::Error::Protocol(_) => true,
        _ => false,
    }
}

/// Whether this error from a commit leaves it unknown if the transaction was committed.
pub(super) fn in_doubt(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::WorkerCrashed | sqlx::Error::Io(_))
        || primary_code(error) == Some(IOERR)
}

/// Classifies a SQLite error that a handler returned. Returns `None` unless it is a write conflict, a lock timeout or a
/// disk failure.
pub(super) fn fault_in(error: &(dyn sqlx::error::DatabaseError + 'static)) -> Option<StoreFault> {
    error.try_downcast_ref::<sqlx::sqlite::SqliteError>()?;
    match error.code()?.parse::<u32>().ok()? {
        BUSY_SNAPSHOT => Some(StoreFault::Conflict),
        // `BUSY` is not a `Conflict`, because a conflict is retried immediately. `BUSY` can mean that the handler wrote
        // through a second connection, and timed out waiting for the write lock that its own transaction held. A retry
        // would fail in the same way.
        code if matches!(code & 0xFF, BUSY | LOCKED | FULL | IOERR) => Some(StoreFault::Broken),
        _ => None,
    }
}

/// Whether completing a delivery failed because no row matched its fencing token, as after a takeover. Completions run
/// in a trigger (see the view `completions` in `schema.sql`), which raises this error.
pub(super) fn is_unmatched(error: &sqlx::Error) -> bool {
    extended_code(error) == Some(CONSTRAINT_TRIGGER)
}

/// Whether another connection holds a lock that the statement needs.
pub(super) fn is_busy(error: &sqlx::Error) -> bool {
    extended_code(error).is_some_and(|code| code & 0xFF == BUSY)
}

/// Whether the error is the generic `SQLITE_ERROR`, which SQLite uses when no more specific code applies.
pub(super) fn is_generic_error(error: &sqlx::Error) -> bool {
    extended_code(error) == Some(PLAIN)
}

/// Whether a commit, rollback or savepoint statement failed because the transaction had already ended. SQLite has no
/// specific code for that, so the message is checked.
fn is_transaction_ended(error: &sqlx::Error) -> bool {
    let over = |text: &str| {
        text.contains("no such savepoint") || text.contains("no transaction is active")
    };
    is_generic_error(error)
        && error
            .as_database_error()
            .is_some_and(|error| over(error.message()))
}

/// Whether a column value could not be decoded, such as text that is not UTF-8.
pub(super) fn is_decode(error: &sqlx::Error) -> bool {
    matches!(
        error,
        sqlx::Error::ColumnDecode { .. } | sqlx::Error::Decode(_)
    )
}

/// Converts a sqlx error on the file `path` into a relaybus error. `what` names the failed operation, such as
/// `store events`.
pub(super) fn store_error(path: &Path, what: &str, error: sqlx::Error) -> Error {
    if extended_code(&error) == Some(CONSTRAINT_COMMITHOOK) || is_transaction_ended(&error) {
        return Error::transaction_ended(Some(Box::new(error)));
    }
    let failed: String = format!("could not {what} in `{}`", path.display());
    match error {
        sqlx::Error::Configuration(inner) if inner.is::<WaitsForItself>() => {
            Error::TransactionRequired {
                message: format!(
                    "{failed}, because the call runs inside a transaction that holds the file's only write lock: use that transaction, as in `bus.publish(tx, ..)`, or make the call after it has ended"
                ),
            }
        }
        _ if let Some(failure) = SyncFailed::of(&error) => {
            let fix: &str = match failure.is_lasting {
                true => {
                    "stop all processes that use the file, check the disk, and restart the machine before you start them again"
                }
                false => "see the cause, and repeat a publish only with the same event id",
            };
            Error::store(
                format!(
                    "{failed}, because its write-ahead log could not be synced, so the latest commits may or may not be stored: {fix}"
                ),
                Some(Box::new(failure.clone())),
            )
        }
        sqlx::Error::PoolClosed => Error::lifecycle(format!(
            "{failed}, because the store is closed (stopping a bus closes its store): open a new store and build a new bus"
        )),
        _ if let Some(reason) = transient_reason(&error) => {
            Error::store_retryable(format!("{failed}, {reason}"), error)
        }
        _ => Error::store(permanent_message(path, &failed, &error), Some(error.into())),
    }
}

/// Returns the cause and the fix for an error that a retry can overcome, or `None` for any other.
fn transient_reason(error: &sqlx::Error) -> Option<&'static str> {
    Some(match (primary_code(error), error) {
        _ if extended_code(error) == Some(BUSY_SNAPSHOT) => {
            "because another transaction wrote after this one had started reading: open the transaction with `BEGIN IMMEDIATE`, or retry it"
        }
        (Some(BUSY | LOCKED), _) => {
            "because another transaction held the write lock for too long: keep transactions short, do not nest them, open your own with `BEGIN IMMEDIATE`, and try again"
        }
        (Some(FULL), _) => {
            "because the disk is full and the transaction was rolled back: free some space"
        }
        (Some(IOERR), _) => "because of a disk I/O error: check the disk",
        (_, sqlx::Error::PoolTimedOut) => {
            "because all connections are in use: end transactions and drop `reader()` connections sooner"
        }
        (_, sqlx::Error::WorkerCrashed | sqlx::Error::Io(_)) => {
            "because the connection was closed: try again"
        }
        _ => return None,
    })
}

/// Returns the message of an error that has no [`transient_reason`]. `failed` names the operation and the file.
fn permanent_message(path: &Path, failed: &str, error: &sqlx::Error) -> String {
    let (file, text) = (path.display(), error.to_string());
    let missing: [&str; 3] = ["no such table", "no such view", "no such column"];
    match primary_code(error) {
        Some(READONLY) => format!(
            "{failed}, because the file is read-only for this process: grant write permission for the file and its directory"
        ),
        Some(CANTOPEN) => format!(
            "could not open `{file}`: check that its directory exists, and that this process can read and write both the file and the directory; if the file is new, call `setup` or `start` first"
        ),
        Some(NOTADB) => {
            format!("`{file}` is not a SQLite file: use a different path, or move this file away")
        }
        Some(CORRUPT) => format!(
            "`{file}` is damaged: stop all processes that use it, then restore it from a backup or recover it with `sqlite3 .recover`"
        ),
        Some(TOOBIG) => format!(
            "{failed}, because a value is too large for SQLite: store large data elsewhere and publish a reference to it"
        ),
        Some(_) if missing.iter().any(|words| text.contains(words)) => format!(
            "the store's tables in `{file}` are missing or have a different schema version: call `setup` first, or let `start` do it (if an upgrade fails, first run `setup` with the release that created the tables)"
        ),
        _ if is_decode(error) => format!(
            "{failed}, because a row contains an unexpected value that another program wrote: see the cause"
        ),
        _ => format!("{failed}: see the cause"),
    }
}
