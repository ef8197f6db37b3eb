//! Keeps an event from committing outside the transaction that holds its data.
//!
//! A client can believe in a transaction that has ended: it does not see a `COMMIT` or `ROLLBACK` sent as SQL, and sqlx
//! rolls back the outer transaction when a nested `begin` is cancelled or fails. So the statement that stores events checks
//! for itself (`in_transaction` in `sql/append.sql`), and fails before it writes an event.
//!
//! Through a pooler, that check comes too late. Some clients parse and run a statement in two exchanges, and outside a
//! transaction the second exchange can reach a session that holds another client's unnamed statement. A pooler that prepares
//! statements also begins a transaction in the message before, which hides an end. So a publish through a pooler first sends
//! a probe in one exchange. If that finds a transaction, the session stays the same for the statements that follow.

use relaybus::store::NewEvent;
use relaybus::{Error, Result};
use sqlx::{AssertSqlSafe, Connection, Executor};

use crate::lent::is_lent;
use crate::postgres::connection::commit::CHECK;
use crate::postgres::connection::handle::{Kind, PgHandle, RunError};
use crate::postgres::connection::read_only::is_refusal;
use crate::postgres::connection::transaction::MARK;
use crate::postgres::error::{STORING, store_error};
use crate::postgres::inner::Inner;
use crate::rejections::without_transaction;

/// Fails where no transaction is open.
const PROBE: &str = "SAVEPOINT relaybus_probe; RELEASE relaybus_probe";

/// What a statement requires of its transaction. The numbers are those of the SQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Required {
    /// The statement may commit by itself.
    Nothing = 0,
    /// The transaction began before the statement.
    Transaction = 1,
    /// The transaction has the store's [`MARK`].
    Mark = 2,
}

impl Inner {
    /// Decides what the statements of a publish must check. If the client does not know of a transaction, or a pooler may
    /// be in use, this asks the server first.
    pub(super) async fn require_open(
        &self,
        handle: &mut PgHandle<'_>,
        first: &NewEvent,
    ) -> Result<Required> {
        // Without prepared statements, the application's pool may go through a pooler although the store does not.
        let is_direct = self.way.reach().listens && self.prepared();
        let (required, probe): (Required, &str) = match &mut handle.0 {
            Kind::Alone(_) => return Ok(Required::Nothing),
            Kind::Sqlx(connection) if !is_lent(&**connection) => {
                if is_direct && connection.is_in_transaction() {
                    return Ok(Required::Transaction);
                }
                (Required::Transaction, PROBE)
            }
            Kind::Foreign(client) if !is_lent(&**client) => {
                if client.send_ahead(MARK, self.prepared()) {
                    return Ok(Required::Mark);
                }
                if is_direct && client.knows_transaction_is_open() {
                    return Ok(Required::Transaction);
                }
                (Required::Transaction, self.sql.require_transaction.text())
            }
            Kind::Own(connection, _) | Kind::Sqlx(connection)
                if !connection.is_in_transaction() =>
            {
                return Err(Error::transaction_ended(None));
            }
            _ if is_direct => return Ok(Required::Mark),
            _ => (Required::Mark, CHECK),
        };
        match run_in_one_exchange(handle, probe).await {
            Ok(()) => Ok(required),
            Err(error) if error.code().as_deref() == Some("25P01") => {
                Err(without_transaction(first))
            }
            Err(error) => Err(error.into_error(STORING)),
        }
    }
}

async fn run_in_one_exchange(handle: &mut PgHandle<'_>, text: &str) -> Result<(), RunError> {
    match &mut handle.0 {
        Kind::Sqlx(connection) | Kind::Alone(connection) | Kind::Own(connection, _) => {
            let done = connection.execute(AssertSqlSafe(text)).await;
            done.map(drop).map_err(RunError::Sqlx)
        }
        Kind::Foreign(client) | Kind::OwnForeign(client, _) => {
            let done = client.query_unprepared(text, &[], &[]).await;
            done.map(drop).map_err(RunError::Foreign)
        }
    }
}

/// After an early end, a guarded session rejects a publish as read-only before the statement can check the marker. This
/// replaces such an error with its real cause.
pub(super) async fn explain_rejection(handle: &mut PgHandle<'_>, error: Error) -> Error {
    if let Error::Store {
        source: Some(source),
        ..
    } = &error
        && source.downcast_ref().is_some_and(is_refusal)
        && let Kind::Own(connection, _) | Kind::Sqlx(connection) = &mut handle.0
        && let Err(checked) = sqlx::raw_sql(CHECK).execute(&mut **connection).await
        && let ended @ Error::TransactionEnded { .. } = store_error(STORING, checked)
    {
        return ended;
    }
    error
}
