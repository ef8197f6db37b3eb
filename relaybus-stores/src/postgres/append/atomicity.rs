//! Keeps an event from committing outside the transaction that holds its data.
//!
//! A database client can wrongly assume that its transaction is still open: it does not see a `COMMIT` or `ROLLBACK`
//! sent as SQL, and sqlx rolls back the outer transaction when a nested `begin` is cancelled or fails. So the statement
//! that stores events checks for itself (`in_transaction` in `sql/append.sql`), and fails before it writes an event.
//!
//! Behind a connection pooler such as PgBouncer, that check is not enough, for two reasons:
//!
//! - Some clients parse a statement in one round trip and execute it in a second. Outside a transaction, the pooler can
//!   route the second round trip to another server connection. That connection may then execute the unnamed statement
//!   that another client has parsed there, instead of the statement with the check.
//! - A pooler that prepares statements itself begins a transaction to do so. The check would mistake that transaction
//!   for the caller's.
//!
//! So a publish through a pooler first checks for an open transaction in a single round trip. If there is one, the
//! pooler keeps the same server connection for the statements that follow. Neither reason applies to a named statement
//! that checks the store's marker, so the store's own sqlx transactions skip that round trip if they prepare statements.

use relaybus::store::NewEvent;
use relaybus::{Error, Result};
use sqlx::Connection;

use super::Publisher;
use crate::lent::is_store_transaction;
use crate::postgres::connection::handle::{Kind, PgHandle};
use crate::postgres::connection::pooler::ServerLink;
use crate::postgres::connection::read_only::is_read_only_error;
use crate::postgres::error::{STORING, cause};
use crate::postgres::transaction::SET_MARKER;
use crate::postgres::transaction::commit::CHECK_MARKER;
use crate::rejections::without_transaction;

/// Checks that a transaction is open: `SAVEPOINT` fails outside one.
const PROBE: &str = "SAVEPOINT relaybus_probe; RELEASE relaybus_probe";

/// The check with which the statement that stores events makes sure that the caller's transaction is still open. A
/// transaction can end without the client's knowledge, and without a check the events would commit separately from the
/// caller's data. The numbers are the values of the parameter `required` in `sql/append.sql`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Required {
    /// No check: the statement may run in autocommit mode.
    Nothing = 0,
    /// The statement must run in an explicit transaction, not in autocommit mode.
    Transaction = 1,
    /// The statement must run in the very transaction in which the store has set its transaction-local marker setting
    /// ([`SET_MARKER`]), not in a later one on the same connection.
    Marker = 2,
}

impl Publisher {
    /// Makes sure that a publish cannot commit outside the caller's transaction. Returns the check that the inserting
    /// statement must make for that. If the client does not know of an open transaction, or a connection pooler may be
    /// in use, this first sends a probe statement that fails if no transaction is open. `is_prepared` says whether the
    /// inserting statement will be prepared.
    pub(crate) async fn require_open(
        &self,
        handle: &mut PgHandle<'_>,
        first: Option<&NewEvent>,
        is_prepared: bool,
    ) -> Result<Required> {
        // Whether a connection pooler in transaction mode can be ruled out. `keeps_sessions` shows that the store's own
        // connections use no such pooler. The application's connections might still use one, and the store takes
        // disabled prepared statements as a sign that they do.
        let is_direct =
            self.db.connections.link().features().keeps_sessions && self.db.connections.prepared();
        let (required, probe): (Required, &str) = match &mut handle.0 {
            Kind::Detached(_) => return Ok(Required::Nothing),
            Kind::AppSqlx(connection) if !is_store_transaction(&**connection) => {
                if is_direct && connection.is_in_transaction() {
                    return Ok(Required::Transaction);
                }
                (Required::Transaction, PROBE)
            }
            Kind::AppClient(client) if !is_store_transaction(&**client) => {
                if client.send_ahead(SET_MARKER, self.db.connections.prepared()) {
                    return Ok(Required::Marker);
                }
                if is_direct && client.knows_transaction_is_open() {
                    return Ok(Required::Transaction);
                }
                (
                    Required::Transaction,
                    self.db.sql.require_transaction.text(),
                )
            }
            Kind::StoreSqlx(connection, _) | Kind::AppSqlx(connection)
                if !connection.is_in_transaction() =>
            {
                return Err(Error::transaction_ended(None));
            }
            // sqlx names a prepared statement only if the connection has a cache.
            Kind::StoreSqlx(connection, _) | Kind::AppSqlx(connection)
                if is_prepared && connection.cached_statements_size() > 0 =>
            {
                return Ok(Required::Marker);
            }
            _ if is_direct => return Ok(Required::Marker),
            _ => (Required::Marker, CHECK_MARKER),
        };
        match handle
            .run_in_one_exchange(probe, self.db.connections.link())
            .await
        {
            Ok(()) => Ok(required),
            Err(error) if error.code().as_deref() == Some("25P01") => {
                Err(first.map_or_else(cancel_without_transaction, without_transaction))
            }
            Err(error) => Err(error.into_error(STORING)),
        }
    }
}

fn cancel_without_transaction() -> Error {
    Error::TransactionRequired {
        message: "cannot cancel a timer, because the connection has no open transaction: begin one on it; if you began one, it has ended, for example because a nested transaction was cancelled or failed".to_owned(),
    }
}

/// Replaces a misleading "read-only" error with `TransactionEnded`, if that is the real cause.
///
/// The store makes the connections of its own pool read-only outside its transactions (see
/// `transaction/pooled_transaction`). If the application has ended such a transaction, the server rejects a publish as
/// read-only before the statement can check for an open transaction. This function makes that check separately.
pub(crate) async fn explain_rejection(
    handle: &mut PgHandle<'_>,
    link: &ServerLink,
    error: Error,
) -> Error {
    if cause(&error).is_some_and(is_read_only_error)
        && matches!(handle.0, Kind::StoreSqlx(..) | Kind::AppSqlx(_))
        && let Err(checked) = handle.run_in_one_exchange(CHECK_MARKER, link).await
        && let ended @ Error::TransactionEnded { .. } = checked.into_error(STORING)
    {
        return ended;
    }
    error
}
