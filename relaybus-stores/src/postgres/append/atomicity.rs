//! Keeps an event from committing outside the transaction that holds its data.
//!
//! A client can believe in a transaction that has ended: it does not see a `COMMIT` or `ROLLBACK` sent as SQL, and sqlx
//! rolls back the outer transaction when a nested `begin` is cancelled or fails. So the statement that stores events checks
//! for itself (`in_transaction` in `sql/append.sql`), and fails before it writes an event.

use relaybus::store::NewEvent;
use relaybus::{Error, Result};
use sqlx::{Connection, PgConnection};

use crate::lent::is_lent;
use crate::postgres::connection::commit::CHECK;
use crate::postgres::connection::handle::{Kind, PgHandle, RunError};
use crate::postgres::connection::read_only::is_refusal;
use crate::postgres::connection::transaction::MARK;
use crate::postgres::connection::values::Values;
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
    /// Decides what the statements of a publish must check. If the client does not know of a transaction, this asks the
    /// server first.
    pub(super) async fn require_open(
        &self,
        handle: &mut PgHandle<'_>,
        first: &NewEvent,
    ) -> Result<Required> {
        // A pooler that prepares a statement does so in the message before it, which begins a transaction and hides an end.
        let checks_itself = self.way.reach().listens || !self.prepared();
        let probed: Result<(), RunError> = match &mut handle.0 {
            Kind::Alone(_) => return Ok(Required::Nothing),
            Kind::Own(connection, _) => return require_mark(connection),
            Kind::OwnForeign(..) => return Ok(Required::Mark),
            Kind::Sqlx(connection) if is_lent(&**connection) => return require_mark(connection),
            Kind::Sqlx(connection) if checks_itself && connection.is_in_transaction() => Ok(()),
            Kind::Sqlx(connection) => {
                let probed = sqlx::raw_sql(PROBE).execute(&mut **connection).await;
                probed.map(drop).map_err(RunError::Sqlx)
            }
            Kind::Foreign(client) => {
                if is_lent(&**client) || client.send_ahead(MARK, self.prepared()) {
                    return Ok(Required::Mark);
                }
                if checks_itself && client.knows_transaction_is_open() {
                    return Ok(Required::Transaction);
                }
                let (probe, values) = (&self.sql.require_transaction, Values::default());
                handle.run(probe, &values, &[], false).await.map(drop)
            }
        };
        match probed {
            Ok(()) => Ok(Required::Transaction),
            Err(error) if error.code().as_deref() == Some("25P01") => {
                Err(without_transaction(first))
            }
            Err(error) => Err(error.into_error(STORING)),
        }
    }
}

fn require_mark(connection: &PgConnection) -> Result<Required> {
    if connection.is_in_transaction() {
        return Ok(Required::Mark);
    }
    Err(Error::transaction_ended(None))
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
