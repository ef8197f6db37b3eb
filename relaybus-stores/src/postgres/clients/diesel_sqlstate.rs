//! Finds the SQLSTATE of a Diesel error.
//!
//! Diesel 2.3 discards the code, so it is inferred from the error's kind or its English message. An error that is not
//! recognized has no code: it counts as a failed attempt, and leaves the outcome of a commit in doubt.

use diesel::result::{DatabaseErrorInformation, DatabaseErrorKind, Error};

use crate::postgres::PgClientError;

/// Known server messages, each as its prefix, its suffix and its SQLSTATE. The first match applies.
#[rustfmt::skip]
const MESSAGES: &[(&str, &str, &str)] = &[
    ("the transaction that relaybus began has already ended", "", "RB001"),
    ("the worker no longer holds the lease", "", "RB002"),
    ("deadlock detected", "", "40P01"),
    ("canceling statement due to lock timeout", "", "55P03"),
    ("canceling statement due to", "", "57014"),
    ("current transaction is aborted", "", "25P02"),
    ("terminating connection due to idle-in-transaction", "", "25P03"),
    ("terminating connection due to transaction timeout", "", "25P04"),
    ("terminating connection", "", "57P01"),
    ("server closed the connection", "", "08006"),
    ("the database system is", "", "57P03"),
    ("sorry, too many clients", "", "53300"),
    ("remaining connection slots", "", "53300"),
    ("too many connections", "", "53300"),
    ("could not extend file", "", "53100"),
    ("out of memory", "", "53200"),
    ("out of shared memory", "", "53200"),
    ("permission denied", "", "42501"),
    ("password authentication failed", "", "28P01"),
    ("unrecognized configuration parameter", "", "42704"),
    ("", "can only be used in transaction blocks", "25P01"),
    ("savepoint ", "does not exist", "3B001"),
    ("cursor ", "does not exist", "34000"),
    ("relation ", "does not exist", "42P01"),
    ("function ", "does not exist", "42883"),
    ("database ", "does not exist", "3D000"),
    ("prepared statement ", "does not exist", "26000"),
    ("prepared statement ", "already exists", "42P05"),
];

pub(super) fn sqlstate(error: &Error) -> Option<String> {
    let Error::DatabaseError(kind, details) = error else {
        return None;
    };
    let code: Option<String> = details.sqlstate().map(|code| code.to_string());
    code.or_else(|| of_kind(kind).map(str::to_owned))
}

fn of_kind(kind: &DatabaseErrorKind) -> Option<&'static str> {
    Some(match kind {
        DatabaseErrorKind::ClosedConnection | DatabaseErrorKind::UnableToSendCommand => {
            PgClientError::LOST
        }
        DatabaseErrorKind::SerializationFailure => "40001",
        DatabaseErrorKind::ReadOnlyTransaction => "25006",
        DatabaseErrorKind::RestrictViolation => "23001",
        DatabaseErrorKind::NotNullViolation => "23502",
        DatabaseErrorKind::ForeignKeyViolation => "23503",
        DatabaseErrorKind::UniqueViolation => "23505",
        DatabaseErrorKind::CheckViolation => "23514",
        DatabaseErrorKind::ExclusionViolation => "23P01",
        _ => return None,
    })
}

#[allow(
    dead_code,
    reason = "since Diesel 2.4, the trait object's own method takes precedence"
)]
trait InferredSqlstate: DatabaseErrorInformation {
    fn sqlstate(&self) -> Option<&'static str> {
        let message: &str = self.message();
        let found = MESSAGES
            .iter()
            .find(|(start, end, _)| message.starts_with(start) && message.ends_with(end));
        found.map(|(_, _, code)| *code)
    }
}

impl InferredSqlstate for dyn DatabaseErrorInformation + Send + Sync {}
