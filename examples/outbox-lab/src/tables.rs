//! The tables `orders` and `invoices`. SQLite and PostgreSQL run the same statements.

use relaybus::{AnyTransaction, RelayBus};

use crate::Result;
use crate::events::OrderPlaced;

/// `invoices.order_id` is deliberately not unique, so that only the inbox prevents a second invoice.
const CREATE: &str = "
CREATE TABLE IF NOT EXISTS orders (id TEXT PRIMARY KEY, customer TEXT NOT NULL,
    total BIGINT NOT NULL CHECK (total > 0));
CREATE TABLE IF NOT EXISTS invoices (order_id TEXT NOT NULL, total BIGINT NOT NULL);";

/// Evaluates `$query` with the transaction's sqlx connection, whose type depends on the database.
macro_rules! with_connection {
    ($tx:expr, |$connection:ident| $query:expr) => {
        match $tx.connection::<sqlx::SqliteConnection>() {
            Ok($connection) => $query,
            #[cfg(feature = "postgres")]
            Err(_) => {
                let $connection = $tx.connection::<sqlx::PgConnection>()?;
                $query
            }
            #[cfg(not(feature = "postgres"))]
            Err(error) => return Err(error.into()),
        }
    };
}

pub(crate) async fn create(bus: &RelayBus) -> Result {
    execute(bus, CREATE).await
}

/// Runs `statements` in their own transaction.
///
/// # Errors
/// Returns the database's error.
pub async fn execute(bus: &RelayBus, statements: &'static str) -> Result {
    let mut transaction = bus.begin().await?;
    with_connection!(transaction.store_transaction(), |connection| {
        sqlx::raw_sql(statements)
            .execute(connection)
            .await?
            .rows_affected()
    });
    Ok(transaction.commit().await?)
}

/// Inserts an order in the caller's transaction.
pub(crate) async fn insert_order(tx: &mut AnyTransaction, order: &OrderPlaced) -> Result {
    with_connection!(tx, |connection| {
        sqlx::query("INSERT INTO orders (id, customer, total) VALUES ($1, $2, $3)")
            .bind(&order.order_id)
            .bind(&order.customer)
            .bind(order.total)
            .execute(connection)
            .await?
            .rows_affected()
    });
    Ok(())
}

/// Inserts an invoice for `order` in the caller's transaction.
///
/// # Errors
/// Returns the database's error.
pub async fn insert_invoice(tx: &mut AnyTransaction, order: &OrderPlaced) -> Result {
    with_connection!(tx, |connection| {
        sqlx::query("INSERT INTO invoices (order_id, total) VALUES ($1, $2)")
            .bind(&order.order_id)
            .bind(order.total)
            .execute(connection)
            .await?
            .rows_affected()
    });
    Ok(())
}

pub(crate) async fn count_orders(bus: &RelayBus) -> Result<i64> {
    number(bus, "SELECT count(*) FROM orders").await
}

/// Counts the service's invoices.
///
/// # Errors
/// Returns the database's error.
pub async fn count_invoices(bus: &RelayBus) -> Result<i64> {
    number(bus, "SELECT count(*) FROM invoices").await
}

pub(crate) async fn sum_invoices(bus: &RelayBus) -> Result<i64> {
    number(
        bus,
        "SELECT CAST(coalesce(sum(total), 0) AS BIGINT) FROM invoices",
    )
    .await
}

/// Runs a query that returns one number.
pub(crate) async fn number(bus: &RelayBus, query: &'static str) -> Result<i64> {
    let mut transaction = bus.begin().await?;
    let number: i64 = with_connection!(transaction.store_transaction(), |connection| {
        sqlx::query_scalar(query).fetch_one(connection).await?
    });
    transaction.commit().await?;
    Ok(number)
}
