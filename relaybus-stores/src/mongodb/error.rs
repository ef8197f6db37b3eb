//! Converts the MongoDB driver's errors into relaybus errors, and back.
//!
//! A conflict between two transactions becomes a serialization failure. An unreachable server, or one that is not the
//! primary, becomes a retryable store error. Both keep the driver's error as their source, because its error labels
//! decide whether a transaction may be retried.

use std::io;

use mongodb::bson::{self, Bson, Document};
pub(super) use mongodb::error::Error as DriverError;
use mongodb::error::{ErrorKind, TRANSIENT_TRANSACTION_ERROR, WriteFailure};
use relaybus::Error;
use relaybus::store::StoreFault;
use serde::Deserialize;

use super::connection::{Collection, Connections};

/// Extracts the MongoDB driver's error, including its error labels, from a relaybus error.
///
/// Use it when you publish inside the closure of the driver's `and_run` or `and_run2` transaction helper: return the
/// extracted error from the closure, so that the driver retries the transaction after a write conflict.
///
/// An error that did not come from the driver is wrapped as a custom error. `get_custom::<relaybus::Error>()`
/// retrieves it.
#[must_use]
pub fn driver_error(error: Error) -> mongodb::error::Error {
    cause(&error)
        .cloned()
        .unwrap_or_else(|| DriverError::custom(error))
}

pub(super) fn cause(error: &Error) -> Option<&DriverError> {
    std::error::Error::source(error)?.downcast_ref()
}

/// The name of the append operation in error messages, as in "could not store events".
pub(super) const STORING: &str = "store events";

/// The server's error code `BadValue`. One cause is a query hint that names a missing or unfinished index.
pub(super) const BAD_VALUE: i32 = 2;
pub(super) const UNAUTHORIZED: i32 = 13;
pub(super) const NO_COLLECTION: i32 = 26;
pub(super) const MAX_TIME_EXPIRED: i32 = 50;
const WRITE_CONCERN_FAILED: i32 = 64;
pub(super) const HISTORY_LOST: i32 = 286;
/// `APIStrictError`: the command is not part of the Stable API, which the client insists on.
pub(super) const NOT_STABLE: i32 = 323;
pub(super) const DUPLICATE: i32 = 11_000;

/// The server error codes that count as a transaction conflict: `LockTimeout`, `WriteConflict`, `SnapshotTooOld`,
/// `SnapshotUnavailable`, `NoSuchTransaction`, `TransactionExceededLifetimeLimitSeconds`, and the codes for a chunk or
/// database that has moved to another shard (`StaleEpoch`, `StaleDbVersion`, `StaleChunkHistory`, `MigrationConflict`
/// and `StaleConfig`).
const CONFLICTS: [i32; 11] = [24, 112, 239, 246, 251, 290, 150, 249, 250, 272, 13_388];
/// The server error codes that mean an outage: the server is shutting down, is not the primary, or cannot reach enough
/// members of the replica set.
const OUTAGES: [i32; 15] = [
    6, 7, 64, 89, 91, 134, 189, 262, 9_001, 10_107, 11_600, 11_601, 11_602, 13_435, 13_436,
];

/// Returns the MongoDB error code of the driver error that caused a relaybus error, if there is one.
pub(super) fn code_in(error: &Error) -> Option<i32> {
    code(cause(error)?)
}

pub(super) fn code(error: &DriverError) -> Option<i32> {
    match &*error.kind {
        ErrorKind::Command(error) => Some(error.code),
        ErrorKind::Write(WriteFailure::WriteError(error)) => Some(error.code),
        ErrorKind::Write(WriteFailure::WriteConcernError(error)) => Some(error.code),
        ErrorKind::InsertMany(many) => {
            let first = many.write_errors.iter().flatten().next();
            let unconfirmed = many.write_concern_error.as_ref();
            unconfirmed
                .map(|error| error.code)
                .or(first.map(|error| error.code))
        }
        _ => None,
    }
}

/// Whether the transaction was rolled back, and may succeed if it is retried from the start.
pub(super) fn is_transient(error: &DriverError) -> bool {
    error.contains_label(TRANSIENT_TRANSACTION_ERROR)
}

/// Whether the server ended the transaction without a conflict: `NoSuchTransaction`, and
/// `TransactionExceededLifetimeLimitSeconds`.
pub(super) fn is_aborted(error: &DriverError) -> bool {
    matches!(code(error), Some(251 | 290))
}

/// Classifies an error by parsing its message in the MongoDB driver's format. This is the fallback for a driver error
/// that cannot be downcast, because a wrapper such as `anyhow::Error` hides its type.
pub(super) fn fault_from_message(error: &dyn std::error::Error) -> Option<StoreFault> {
    let message: String = error.to_string();
    let (kind, rest) = message.strip_prefix("Kind: ")?.split_once(", labels: {")?;
    let has_code = |code: &i32| kind.contains(&format!("Error code {code} "));
    let outages: [&str; 3] = [
        "I/O error",
        "Server selection timeout",
        "Connection pool for",
    ];
    if [251, 290].iter().any(has_code) {
        Some(StoreFault::Aborted)
    } else if rest
        .split_once('}')?
        .0
        .contains(TRANSIENT_TRANSACTION_ERROR)
    {
        Some(StoreFault::Conflict)
    } else {
        let is_outage: bool =
            OUTAGES.iter().any(has_code) || outages.iter().any(|start| kind.starts_with(start));
        is_outage.then_some(StoreFault::Broken)
    }
}

/// Whether a relaybus error is a conflict or a transient transaction error, so that the whole transaction may be
/// retried.
pub(super) fn can_retry_transaction(error: &Error) -> bool {
    is_conflict(error) || cause(error).is_some_and(is_transient)
}

pub(super) fn is_conflict(error: &Error) -> bool {
    matches!(error, Error::SerializationFailure { .. })
}

/// Whether the error means that there is no responsive primary that can reach a majority of the replica set.
pub(super) fn is_outage(error: &DriverError) -> bool {
    matches!(
        *error.kind,
        ErrorKind::Io(_)
            | ErrorKind::ConnectionPoolCleared { .. }
            | ErrorKind::ServerSelection { .. }
    ) || code(error).is_some_and(|code| OUTAGES.contains(&code))
}

/// Whether a command was cut off by a lost connection or a change of primary, and did not merely run out of time.
pub(super) fn is_interrupted(error: &Error) -> bool {
    cause(error).is_some_and(|cause| match &*cause.kind {
        ErrorKind::Io(error) => error.kind() != io::ErrorKind::TimedOut,
        ErrorKind::ServerSelection { .. } => false,
        _ => is_outage(cause),
    })
}

fn is_unconfirmed(error: &DriverError) -> bool {
    match &*error.kind {
        ErrorKind::InsertMany(many) => many.write_concern_error.is_some(),
        kind => matches!(kind, ErrorKind::Write(WriteFailure::WriteConcernError(_))),
    }
}

pub(super) fn timed_out() -> DriverError {
    io::Error::new(io::ErrorKind::TimedOut, "no primary responded in time").into()
}

/// Turns a `writeConcernError` or the first of the `writeErrors` in a response into an `Err`. The server responds with
/// `ok: 1` even if a command's writes failed or were not acknowledged by a majority.
pub(super) fn check_write_errors(result: Document) -> Result<Document, DriverError> {
    let rejected = result
        .get("writeErrors")
        .and_then(|all| all.as_array()?.first());
    let read = |error: &Bson| bson::Deserializer::new(error.clone());
    let failure = match (result.get("writeConcernError"), rejected) {
        (Some(error), _) => WriteFailure::WriteConcernError(Deserialize::deserialize(read(error))?),
        (None, Some(error)) => WriteFailure::WriteError(Deserialize::deserialize(read(error))?),
        (None, None) => return Ok(result),
    };
    Err(ErrorKind::Write(failure).into())
}

/// Converts a driver error into a relaybus error. `what` names the failed operation, for the message "could not ...".
pub(super) fn store_error(what: &str, error: DriverError) -> Error {
    let (retryable, reason) = match (code(&error), &*error.kind) {
        (Some(code), _) if CONFLICTS.contains(&code) => {
            return Error::SerializationFailure {
                source: Some(error.into()),
            };
        }
        (Some(MAX_TIME_EXPIRED | WRITE_CONCERN_FAILED), _) if is_unconfirmed(&error) => (
            true,
            "because no majority of the replica set confirmed the write in time: check that the secondaries are running and replicating",
        ),
        (Some(MAX_TIME_EXPIRED), _) => (
            true,
            "because the command timed out: check for long-running transactions, and try again",
        ),
        _ if is_outage(&error) || is_transient(&error) => (
            true,
            "because the replica set has no reachable primary with a majority: try again, and check the hosts in the URL if the error persists",
        ),
        (Some(14_031), _) => (true, "because the server's disk is full: free some space"),
        (Some(13), _) => (
            false,
            "because the user lacks a privilege: grant it the role `readWrite` on the database",
        ),
        (_, ErrorKind::Authentication { .. }) => (
            false,
            "because authentication failed: check the username, the password and `authSource`",
        ),
        (_, ErrorKind::InvalidArgument { .. }) => (
            false,
            "because the driver rejected the call (see the cause): check that the session comes from the store's own client",
        ),
        _ => (false, "see the cause"),
    };
    Error::Store {
        message: format!("could not {what}, {reason}"),
        retryable,
        source: Some(error.into()),
    }
}

/// Returns the error for a document that cannot be decoded from BSON or encoded as BSON.
pub(super) fn malformed(error: impl Into<relaybus::BoxError>) -> Error {
    let message = "could not encode or decode a document, see the cause";
    Error::store(message, Some(error.into()))
}

/// Explains a read of the collection `meta` that the user may not make. Returns other errors unchanged.
pub(super) fn meta_error(connections: &Connections, error: Error) -> Error {
    if code_in(&error) != Some(UNAUTHORIZED) {
        return error;
    }
    Error::configuration(format!(
        "the MongoDB user cannot read `{}`, so handlers in other processes would miss its events: grant it `find` on that collection",
        connections.name_of(Collection::META)
    ))
}
