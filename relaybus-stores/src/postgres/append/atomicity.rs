//! Keeps an event from committing outside the transaction that holds its data.
//!
//! A client can believe in a transaction that has ended: it does not see a `COMMIT` or `ROLLBACK` sent as SQL, and sqlx
//! rolls back the outer transaction when a nested `begin` is cancelled or fails. So the statement that stores events checks
//! for itself (`in_transaction` in `sql/append.sql`), and fails before it writes an event.
//!
//! Through a pooler, that check comes too late. Some clients parse and run a statement in two round trips, and outside
//! a transaction the second can reach a server session that holds another client's unnamed statement. A pooler that
//! prepares statements also begins a transaction in the preceding message, which hides that the real transaction has
//! ended. So a publish through a pooler first sends a probe in one round trip. If the probe finds an open transaction,
//! the server session stays the same for the statements that follow.

use relaybus::store::NewEvent;
use relaybus::{Error, Result};
use sqlx::{AssertSqlSafe, Connection, Executor};

use crate::lent::is_store_transaction;
use crate::postgres::connection::commit::CHECK_MARKER;
use crate::postgres::connection::handle::{Kind, PgHandle, RunError};
use crate::postgres::connection::read_only::is_read_only_error;
use crate::postgres::connection::transaction::MARK;
use crate::postgres::error::{STORING, store_error};
use crate::postgres::inner::Inner;
use crate::rejections::without_transaction;

/// Checks that a transaction is open: `SAVEPOINT` fails outside one.
const PROBE: &str = "SAVEPOINT relaybus_probe; RELEASE relaybus_probe";

/// What the statement that stores events checks about its transaction. The numbers are the values of the parameter
/// `required` in `sql/append.sql`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Required {
    /// No check: the statement may run in autocommit mode.
    Nothing = 0,
    /// The statement must run in a transaction that began before it.
    Transaction = 1,
    /// The statement must run in a transaction that the store has marked with the setting in [`MARK`].
    Mark = 2,
}

impl Inner {
    /// Decides which transaction check the statements of a publish must make. If the client does not know of an open
    /// transaction, or a pooler may be in use, this first sends a probe that fails if no transaction is open.
    pub(crate) async fn require_open(
        &self,
        handle: &mut PgHandle<'_>,
        first: Option<&NewEvent>,
    ) -> Result<Required> {
        // Without prepared statements, the application's pool may go through a pooler although the store does not.
        let is_direct = self.link.features().listens && self.prepared();
        let (required, probe): (Required, &str) = match &mut handle.0 {
            Kind::Detached(_) => return Ok(Required::Nothing),
            Kind::AppSqlx(connection) if !is_store_transaction(&**connection) => {
                if is_direct && connection.is_in_transaction() {
                    return Ok(Required::Transaction);
                }
                (Required::Transaction, PROBE)
            }
            Kind::AppClient(client) if !is_store_transaction(&**client) => {
                if client.send_ahead(MARK, self.prepared()) {
                    return Ok(Required::Mark);
                }
                if is_direct && client.knows_transaction_is_open() {
                    return Ok(Required::Transaction);
                }
                (Required::Transaction, self.sql.require_transaction.text())
            }
            Kind::StoreSqlx(connection, _) | Kind::AppSqlx(connection)
                if !connection.is_in_transaction() =>
            {
                return Err(Error::transaction_ended(None));
            }
            _ if is_direct => return Ok(Required::Mark),
            _ => (Required::Mark, CHECK_MARKER),
        };
        match run_in_one_exchange(handle, probe).await {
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

async fn run_in_one_exchange(handle: &mut PgHandle<'_>, text: &str) -> Result<(), RunError> {
    match &mut handle.0 {
        Kind::AppSqlx(connection) | Kind::Detached(connection) | Kind::StoreSqlx(connection, _) => {
            let done = connection.execute(AssertSqlSafe(text)).await;
            done.map(drop).map_err(RunError::Sqlx)
        }
        Kind::AppClient(client) | Kind::StoreClient(client, _) => {
            let done = client.query_unprepared(text, &[], &[]).await;
            done.map(drop).map_err(RunError::Foreign)
        }
    }
}

/// Replaces a misleading "read-only" error with `TransactionEnded`, if that is the real cause.
///
/// A guarded server session is read-only outside the store's transaction (see `connection/pooled_transaction`). If that
/// transaction has ended early, the server rejects a publish before the statement can check the transaction's marker.
pub(crate) async fn explain_rejection(handle: &mut PgHandle<'_>, error: Error) -> Error {
    if let Error::Store {
        source: Some(source),
        ..
    } = &error
        && source.downcast_ref().is_some_and(is_read_only_error)
        && let Kind::StoreSqlx(connection, _) | Kind::AppSqlx(connection) = &mut handle.0
        && let Err(checked) = sqlx::raw_sql(CHECK_MARKER).execute(&mut **connection).await
        && let ended @ Error::TransactionEnded { .. } = store_error(STORING, checked)
    {
        return ended;
    }
    error
}
