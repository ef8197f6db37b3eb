//! Converts PostgreSQL errors into relaybus errors, whose message names the failed operation, the cause and the
//! fix.
//!
//! Errors are classified by SQLSTATE. Only `40001` counts as a serialization failure, after which the bus retries
//! the transaction.

use std::io::ErrorKind;
use std::time::Duration;

use relaybus::store::StoreFault;
use relaybus::{BoxError, Error};
use sqlx::postgres::{PgConnectOptions, PgDatabaseError};

use super::background::timed_out;
use super::connection::handle::PgClientError;

/// Returns whether a sqlx error is a serialization failure (SQLSTATE `40001`), after which the whole transaction
/// can be retried.
///
/// Use this function in your own retry loop, or when `bus.transaction_at(..)` cannot find the failure in your error
/// type. `bus.transaction_at(..)` finds it automatically in a `BoxError`, and in any error type whose `as_error` method
/// exposes the underlying error.
#[must_use]
pub fn is_serialization_failure(error: &sqlx::Error) -> bool {
    sqlstate(error).is_some_and(|code| code == "40001")
}

/// The error of a statement that ran through a `PgHandle`, from sqlx or from another client.
#[derive(Debug)]
pub(crate) enum RunError {
    Sqlx(sqlx::Error),
    Foreign(PgClientError),
}

impl RunError {
    /// The result of a call whose connection has gone silent.
    pub(crate) fn silent<T>() -> Result<T, Self> {
        timed_out().map_err(Self::Sqlx)
    }

    pub(crate) fn code(&self) -> Option<String> {
        match self {
            Self::Sqlx(error) => sqlstate(error),
            Self::Foreign(error) => error.sqlstate.clone(),
        }
    }

    pub(crate) fn is_duplicate(&self) -> bool {
        self.code().is_some_and(|code| code == "23505")
    }

    pub(crate) fn is_connection_lost(&self) -> bool {
        match self {
            Self::Sqlx(error) => is_connection_lost(error),
            Self::Foreign(error) => error.sqlstate.as_deref().is_some_and(ends_connection),
        }
    }

    pub(crate) fn is_conflict(&self) -> bool {
        matches!(self, Self::Sqlx(error) if is_conflict_code(error))
    }

    pub(crate) fn is_lock_timeout(&self) -> bool {
        self.code().is_some_and(|code| code == "55P03")
    }

    pub(crate) fn is_stale_plan(&self) -> bool {
        matches!(self, Self::Sqlx(error) if is_stale_plan(error))
    }

    pub(crate) fn needs_new_connection(&self) -> bool {
        matches!(self, Self::Sqlx(error) if needs_new_connection(error))
    }

    pub(crate) fn source(&self) -> &(dyn std::error::Error + 'static) {
        match self {
            Self::Sqlx(error) => error,
            Self::Foreign(error) => &*error.source,
        }
    }

    pub(crate) fn into_source(self) -> BoxError {
        match self {
            Self::Sqlx(error) => Box::new(error),
            Self::Foreign(error) => error.source,
        }
    }

    /// Converts this to a relaybus error about the operation `what`. If the transaction has a timeout (`budget`), the
    /// server's timeout errors become `TransactionTimeout`.
    pub(crate) fn into_error_within(self, what: &str, budget: Option<Duration>) -> Error {
        match (budget, self.code().as_deref()) {
            (Some(budget), Some("57014" | "25P03" | "25P04")) => Error::TransactionTimeout {
                budget,
                source: Some(self.into_source()),
            },
            _ => self.into_error(what),
        }
    }

    pub(crate) fn into_error(self, what: &str) -> Error {
        match self {
            Self::Sqlx(error) => store_error(what, error),
            Self::Foreign(PgClientError {
                sqlstate: Some(code),
                source,
            }) => coded_error(what, &code, source),
            Self::Foreign(PgClientError { source, .. }) => Error::store(
                format!("could not {what} through the application's client, see the cause"),
                Some(source),
            ),
        }
    }
}

/// The error's five-character SQLSTATE, if the error came from the server.
pub(super) fn sqlstate(error: &sqlx::Error) -> Option<String> {
    Some(error.as_database_error()?.code()?.into_owned())
}

/// The sqlx error that caused a relaybus error, if there is one.
pub(super) fn cause(error: &Error) -> Option<&sqlx::Error> {
    std::error::Error::source(error)?.downcast_ref()
}

/// Whether the connection must be replaced, because it is lost or read-only.
pub(super) fn needs_new_connection(error: &sqlx::Error) -> bool {
    // A read-only server may be the former primary after a failover, and a new connection can reach the new primary.
    is_connection_lost(error) || sqlstate(error).is_some_and(|code| code == "25006")
}

/// Whether the connection is gone.
pub(super) fn is_connection_lost(error: &sqlx::Error) -> bool {
    match error {
        sqlx::Error::Io(_)
        | sqlx::Error::Protocol(_)
        | sqlx::Error::WorkerCrashed
        | sqlx::Error::Tls(_) => true,
        sqlx::Error::Database(_) => sqlstate(error).is_some_and(|code| ends_connection(&code)),
        _ => false,
    }
}

/// Whether the error shows that a prepared statement is missing, already exists, or belongs to another client.
pub(super) fn loses_statements(error: &sqlx::Error) -> bool {
    let error = error
        .as_database_error()
        .and_then(|one| one.try_downcast_ref());
    // PgBouncer gives all its own errors the code `08P01`. Only the server's errors name a source line.
    error.is_some_and(|one: &PgDatabaseError| {
        matches!(
            (one.code(), one.line()),
            ("26000" | "42P05", _) | ("08P01", Some(_))
        )
    })
}

/// Whether an error with this SQLSTATE means that the connection is gone.
pub(super) fn ends_connection(code: &str) -> bool {
    (code.starts_with("57") && code != "57014") || code.starts_with("08")
}

/// Returns the SQLSTATE of `cause`, which is one error in the `source` chain of a handler's error, or `08006` if the
/// connection failed or was not available.
///
/// A wrapper such as `anyhow::Error` prevents a downcast to sqlx's error type. Connection errors have no SQLSTATE, so
/// they are also recognized by their message, which is the same in sqlx 0.8 and 0.9.
pub(super) fn sqlstate_of_cause(cause: &(dyn std::error::Error + 'static)) -> Option<String> {
    if let Some(error) = crate::sqlx_errors::database_error(cause) {
        return error.code().map(Into::into);
    }
    let message: String = cause.to_string();
    let is_lost: bool = cause.downcast_ref().is_some_and(is_connection_lost)
        || message.starts_with("error communicating with database: ")
        || message == sqlx::Error::PoolTimedOut.to_string();
    is_lost.then(|| "08006".to_owned())
}

/// Classifies the SQLSTATE of a handler's error, from any client, as a fault of the database, or returns `None` if the
/// handler is responsible. `is_read_only` is whether the server is known to reject all writes (`25006`).
pub(super) fn fault_of_code(code: &str, is_read_only: bool) -> Option<StoreFault> {
    match code {
        code if ends_connection(code) => Some(StoreFault::Broken),
        "40001" | "40P01" => Some(StoreFault::Conflict),
        "25006" if is_read_only => Some(StoreFault::Unavailable),
        "25006" => Some(StoreFault::Broken),
        // The server lacks memory, disk space or connections (class 53), or had a system error such as an I/O failure
        // (class 58).
        code if code.starts_with("53") || code.starts_with("58") => Some(StoreFault::Broken),
        _ => None,
    }
}

/// Whether the store's transaction was rolled back because of a deadlock or a serialization failure.
pub(super) fn is_conflict(error: &Error) -> bool {
    cause(error).is_some_and(is_conflict_code)
}

/// Whether the server reported a serialization failure or a deadlock.
fn is_conflict_code(error: &sqlx::Error) -> bool {
    sqlstate(error).is_some_and(|code| matches!(&*code, "40001" | "40P01"))
}

/// Whether the error suggests that a schema change has invalidated a prepared statement. Preparing the statement again,
/// for example on another connection, fixes that.
pub(super) fn is_stale_plan(error: &sqlx::Error) -> bool {
    // `0A000` is "cached plan must not change result type". `XX000` occurs when a relation in the plan was dropped and
    // recreated.
    sqlstate(error).is_some_and(|code| matches!(&*code, "0A000" | "XX000"))
}

pub(super) fn is_built_without_tls(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::Tls(cause) if cause.to_string().contains("without TLS support"))
}

/// The advice in messages about a store that was compiled without TLS. The store connects with sqlx 0.9, so the TLS
/// features of other clients and other sqlx versions do not apply to it.
pub(super) const ENABLE_TLS: &str = r#"enable a TLS feature of sqlx 0.9, or, if you use another client or version, add the dependency `sqlx-tls = { package = "sqlx", version = "0.9", default-features = false, features = ["tls-rustls"] }`"#;

const LOGIN_REJECTED: &str = "because the server rejected the login (see the cause): check the user, password and database in the URL";
const POOLER_FAILED: &str = "because a connection pooler or the server rejected the request (see the cause): check that the pooler can reach the server and has free connections";

/// Names an append in error messages, as in "could not store events".
pub(super) const STORING: &str = "store events";
/// Names the completion of a transactional handler's delivery in error messages.
pub(super) const COMPLETING: &str = "complete a delivery";
/// The custom SQLSTATE that the SQL function for completing deliveries (`sql/complete_function.sql`) raises if the
/// handler's transaction has already ended, for example through the handler's own `COMMIT`.
const ENDED_EARLY: &str = "RB001";
/// The nonexistent setting that the store's SQL checks read to fail if their transaction has ended.
const HAS_ENDED: &str = "relaybus.transaction_has_ended";
/// Names a dispatch cycle in error messages.
pub(super) const TURN: &str = "claim, complete or renew deliveries";

/// Converts a sqlx error into a relaybus error. `what` names the failed operation, such as [`STORING`].
pub(super) fn store_error(what: &str, error: sqlx::Error) -> Error {
    let Some(code) = sqlstate(&error) else {
        return without_code(what, error);
    };
    coded_error(what, &code, Box::new(error))
}

/// Converts any client's error with the SQLSTATE `code` into a relaybus error, whose message gives the cause and the
/// fix. `what` names the failed operation, as in "could not {what}".
fn coded_error(what: &str, code: &str, error: BoxError) -> Error {
    match code {
        "40001" => Error::SerializationFailure {
            source: Some(error),
        },
        // The transaction ended before the store committed it. Either none is open (25P01), or something that lasts
        // only as long as the transaction is gone: a nested transaction's savepoint (3B001), the cursor that the store
        // declares to make a handler's own `COMMIT` fail (34000), or the setting that marks the store's own
        // transactions (`ENDED_EARLY`).
        "25P01" | "3B001" | "34000" | ENDED_EARLY => Error::transaction_ended(Some(error)),
        // Plain SQL cannot raise an error, so the store's checks that a transaction is still open fail by reading a
        // setting that does not exist. The server's message contains that setting's name in every language.
        "42704" if mentions(&*error, HAS_ENDED) => Error::transaction_ended(Some(error)),
        _ if let Some(reason) = transient_reason(code, &error) => {
            Error::store_retryable(format!("could not {what}, {reason}"), error)
        }
        _ => {
            let reason: &str = permanent_reason(what, code, &error.to_string());
            Error::store(format!("could not {what}, {reason}"), Some(error))
        }
    }
}

/// Returns the cause and the fix for an error that a retry can overcome, or `None` for any other.
fn transient_reason(code: &str, error: &BoxError) -> Option<&'static str> {
    let is_of = |classes: [&str; 2]| classes.iter().any(|class| code.starts_with(class));
    Some(match code {
        "40P01" => {
            "because of a deadlock between two transactions: retry the transaction, and publish events with different keys in a single call so that the keys are locked in a consistent order"
        }
        "25006" => {
            "because the connection is read-only: the server is a standby or is failing over, the transaction began as `READ ONLY` or follows one of the bus that ended early, or `default_transaction_read_only` is on for the server, the database or the role"
        }
        "57014" => {
            "because the statement timed out: check for transactions that hold locks for a long time, and try again"
        }
        "55P03" => {
            "because another transaction holds a required lock: keep transactions short, and try again"
        }
        "53300" => {
            "because the server has reached its connection limit: reduce the pool size, or raise the server's `max_connections` or the role's `CONNECTION LIMIT`"
        }
        "08P01" if error.to_string().contains("unsupported startup parameter") => return None,
        "08P01" if !names_statement(error) => POOLER_FAILED,
        "26000" | "42P05" | "08P01" => {
            "because a connection pooler does not support prepared statements: configure the store with `prepared_statements(false)`"
        }
        "08001" => {
            "because the client's pool provided no connection and could not open a new one: check that the server is reachable; if it or the role is at its connection limit, use smaller pools; otherwise check that the pool is large enough"
        }
        _ if is_of(["57P", "08"]) => "because the server closed the connection: try again",
        "53100" => {
            "because the server's disk is full and the transaction was rolled back: free some space"
        }
        "53200" => {
            "because the server is out of memory: if its lock table is full, raise `max_locks_per_transaction`"
        }
        _ if is_of(["53", "58"]) => "because the server has insufficient resources: see the cause",
        _ => return None,
    })
}

/// Returns the cause and the fix for an error that has no [`transient_reason`]. `message` is the server's.
fn permanent_reason(what: &str, code: &str, message: &str) -> &'static str {
    match code {
        "42P01" | "3F000" | "42703" => {
            "because the store's tables are missing or have a different schema version: call `setup` first, or let `start` do it; if `setup` fails too, as on a copy that lacks some tables, run the SQL that `relaybus setup --print` prints"
        }
        "42501" if what == COMPLETING => {
            "because the database role lacks a privilege: if the handler runs `SET ROLE`, run `RESET ROLE` before it returns; otherwise grant the role SELECT, INSERT, UPDATE and DELETE on the store's tables"
        }
        "42501" => missing_privilege(message),
        "28000" if message.contains("no encryption") => {
            "because no rule of the server admits this login without TLS: add `sslmode=require` to the URL, or check `pg_hba.conf`"
        }
        "28000" | "28P01" => LOGIN_REJECTED,
        "3D000" => "because the database does not exist: create it, or correct its name in the URL",
        "25P02" => {
            "because an earlier statement of the transaction failed: return that error, and retry the whole transaction"
        }
        "08P01" => {
            "because a connection pooler rejects the startup parameters: add `extra_float_digits` and `options` to its `ignore_startup_parameters`"
        }
        "22P02" | "22P05" | "22021" => {
            "because PostgreSQL rejects a payload or string as invalid JSON or UTF-8: remove or encode the invalid characters"
        }
        _ => "see the cause",
    }
}

/// Whether any client's `08P01` is about a prepared statement. Other clients do not reveal who sent the error.
fn names_statement(error: &BoxError) -> bool {
    error.downcast_ref().is_some_and(loses_statements)
        || format!("{error:?}").contains("prepared statement")
}

/// Whether the message of the error or of one of its causes contains `text`.
pub(super) fn mentions(error: &(dyn std::error::Error + 'static), text: &str) -> bool {
    std::iter::successors(Some(error), |error| error.source())
        .any(|error| error.to_string().contains(text))
}

/// Returns the cause and the fix for the server's `message` about a missing privilege. A message that is not in English
/// gets general advice.
fn missing_privilege(message: &str) -> &'static str {
    let known: [(&str, &str); 6] = [
        (
            "row-level security",
            "because row-level security applies to the store's tables: disable it on them, or give the role a policy `USING (true)` on each",
        ),
        (
            "for database",
            "because the database role lacks a privilege on the database: grant it CONNECT, and either grant it CREATE or create the schema beforehand",
        ),
        (
            "for schema",
            "because the database role lacks a privilege on the schema: grant it USAGE, and CREATE if it sets the store up",
        ),
        (
            "for sequence",
            "because the database role lacks a privilege: grant it USAGE on the store's sequences",
        ),
        (
            "for function",
            "because the database role lacks a privilege: grant it EXECUTE on the store's functions",
        ),
        (
            "must be owner",
            "because the database role lacks a privilege that only the owner of the tables has: run `relaybus setup` as their owner",
        ),
    ];
    let found = known.into_iter().find(|(words, _)| message.contains(words));
    found.map_or(
        "because the database role lacks a privilege: grant it USAGE on the schema, and SELECT, INSERT, UPDATE and DELETE on the tables",
        |(_, reason)| reason,
    )
}

/// Appends the server's address to the message of an error that concerns connecting to the server.
pub(super) fn with_address(mut error: Error, address: &str) -> Error {
    if cause(&error).is_some_and(is_connect_error)
        && let Error::Store { message, .. } = &mut error
        && !message.contains(address)
    {
        *message = format!("{message} ({address})");
    }
    error
}

fn is_connect_error(error: &sqlx::Error) -> bool {
    let refuses =
        |code: String| code.starts_with("28") || matches!(&*code, "3D000" | "53300" | "25006");
    is_connection_lost(error)
        || matches!(error, sqlx::Error::PoolTimedOut)
        || sqlstate(error).is_some_and(refuses)
}

/// Describes the database and its server for error messages, without the password.
pub(super) fn address_of(options: &PgConnectOptions) -> String {
    let database = options
        .get_database()
        .unwrap_or_else(|| options.get_username());
    // In `postgres://user:12/34@host`, the port and the database's name are parts of the password.
    if database.contains('@') {
        return "database with `@` in its name".to_owned();
    }
    let port: u16 = options.get_port();
    match options.get_socket() {
        Some(socket) => format!(
            "database `{database}` at `{}`, port {port}",
            socket.display()
        ),
        None => format!("database `{database}` at `{}:{port}`", options.get_host()),
    }
}

fn without_code(what: &str, error: sqlx::Error) -> Error {
    let unreachable = [ErrorKind::ConnectionRefused, ErrorKind::NotFound];
    let reason: &str = match &error {
        sqlx::Error::Io(io) if unreachable.contains(&io.kind()) => {
            "because the server is unreachable: start it, or check the host and port in the URL"
        }
        _ if is_built_without_tls(&error) => {
            return Error::configuration(format!(
                "the PostgreSQL URL requires TLS, but the store's client was built without it: {ENABLE_TLS}"
            ));
        }
        _ if matches!(error, sqlx::Error::Tls(_)) || error.to_string().contains("certificate") => {
            "because TLS could not be established (see the cause): check `sslmode`, `sslrootcert` and the host name in the URL"
        }
        sqlx::Error::Io(_) | sqlx::Error::Protocol(_) | sqlx::Error::WorkerCrashed => {
            "because the connection was lost: try again"
        }
        sqlx::Error::PoolTimedOut => {
            "because no pooled connection became available in time and no new one could be opened: check that the server is reachable; if it or the role is at its connection limit, use smaller pools; otherwise increase the pool size or shorten transactions"
        }
        _ => {
            let message = format!("could not {what}, see the cause");
            return Error::store(message, Some(Box::new(error)));
        }
    };
    Error::store_retryable(format!("could not {what}, {reason}"), error)
}
