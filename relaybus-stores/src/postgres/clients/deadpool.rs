//! The adapter for deadpool-postgres. It is compiled once for each supported release, which the parent module imports
//! as `client`.

use std::error::Error;
use std::fmt;
use std::ops::Deref;

use relaybus::store::Lends;
use tokio_postgres::Client;
use tokio_postgres::error::DbError;
use tokio_postgres::types::{ToSql, Type};

use super::client::{Object, Pool, PoolError, StatementCache, Transaction};
use crate::background::timeout;
use crate::postgres::clients::call::Call;
use crate::postgres::clients::pool::{
    BEGIN_TIMEOUT, ClientResult, PgClientPool, get_from, unanswered,
};
use crate::postgres::clients::tokio_postgres::{
    Parameter, failed, parameter, read, run_unprepared, send_ahead, sqlstate,
};
use crate::postgres::connection::checkout::Checkout;
use crate::postgres::{PgAnswer, PgClientError, PostgreSql};

/// A deadpool connection with an open transaction of the bus. It dereferences to the pooled client, so you can call
/// `execute`, `query` and `prepare_cached` on it.
///
/// It gives no mutable access to the client, because `client.transaction()` would end the bus's transaction. To nest
/// a transaction, run `SAVEPOINT` yourself.
pub struct DeadpoolTransaction(Checkout<Object>);

impl Deref for DeadpoolTransaction {
    type Target = Object;

    fn deref(&self) -> &Object {
        &self.0
    }
}

impl fmt::Debug for DeadpoolTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DeadpoolTransaction")
    }
}

impl Lends<DeadpoolTransaction> for PostgreSql {}

/// A client with deadpool's statement cache.
trait Caching {
    fn parts(&self) -> (&Client, &StatementCache);
}

impl Caching for Transaction<'_> {
    fn parts(&self) -> (&Client, &StatementCache) {
        (self.client(), &self.statement_cache)
    }
}

impl Caching for DeadpoolTransaction {
    fn parts(&self) -> (&Client, &StatementCache) {
        (self, &self.statement_cache)
    }
}

adapter!(
    Transaction<'_>,
    run,
    |_| true,
    fn send_ahead(&mut self, statement: &str, prepared: bool) -> bool {
        !prepared && send_ahead(self.client(), statement)
    }
);
adapter!(DeadpoolTransaction, run, |_| true);

async fn run(transaction: &mut impl Caching, call: Call<'_>) -> ClientResult<PgAnswer> {
    let (client, cache) = transaction.parts();
    if !call.prepared {
        let answer = run_unprepared(client, call).await;
        return answer.map_err(failed);
    }
    let (owned, types): (Vec<Parameter<'_>>, Vec<Type>) = call.values.iter().map(parameter).unzip();
    let parameters: Vec<&(dyn ToSql + Sync)> = owned.iter().map(|value| &**value as _).collect();
    let statement = cache.prepare_typed(client, call.statement, &types).await;
    let statement = statement.map_err(failed)?;
    if call.columns.is_empty() {
        let affected = client.execute(&statement, &parameters).await;
        return affected.map(PgAnswer::affecting).map_err(failed);
    }
    let rows = client.query(&statement, &parameters).await;
    rows.and_then(|rows| read(&rows, call.columns))
        .map_err(failed)
}

impl PgClientPool for Pool {
    type Handle = DeadpoolTransaction;
    type Transaction = DeadpoolTransaction;
    const REUSES_SAVEPOINTS: bool = false;

    fn max_connections(&self) -> u32 {
        self.status().max_size.try_into().unwrap_or(u32::MAX)
    }

    fn __close_idle(&self) {
        drop(self.retain(|_, _| false));
    }

    async fn begin_transaction(
        &self,
        modes: &str,
        settings: &str,
    ) -> ClientResult<DeadpoolTransaction> {
        let client: Object = get_from(|| self.status().available > 0, || self.get())
            .await
            .map_err(|error| match error {
                PoolError::Backend(error) if error.code().is_some() => failed(error),
                PoolError::Closed => PgClientError::new(None::<String>, error),
                error => PgClientError::new(Some(PgClientError::NO_CONNECTION), error),
            })?;
        let client = Checkout::new(client, |client| drop(Object::take(client)));
        let text = format!("BEGIN {modes}; {settings}");
        let begun = timeout(BEGIN_TIMEOUT, client.batch_execute(&text))
            .await
            .ok_or_else(unanswered)?;
        begun.map(|()| DeadpoolTransaction(client)).map_err(failed)
    }

    async fn execute_batch(
        transaction: &mut DeadpoolTransaction,
        statements: &str,
    ) -> ClientResult<()> {
        transaction.batch_execute(statements).await.map_err(failed)
    }

    async fn roll_back(transaction: DeadpoolTransaction) {
        if transaction.batch_execute("ROLLBACK").await.is_ok() {
            drop(transaction.0.release());
        }
    }

    async fn end_empty(transaction: DeadpoolTransaction) {
        if transaction.batch_execute("COMMIT").await.is_ok() {
            drop(transaction.0.release());
        }
    }

    fn sqlstate(error: &(dyn Error + 'static)) -> Option<String> {
        // Accept the server's `DbError` as well as the client's error type. A wrapper such as `anyhow::Error` hides the
        // client's error from a downcast. The caller also passes each `source` of an error to this function, and that
        // chain still leads to the `DbError`.
        let of_server: Option<&str> = error
            .downcast_ref()
            .map(|error: &DbError| error.code().code());
        of_server
            .or_else(|| sqlstate(error.downcast_ref()?))
            .map(str::to_owned)
    }
}

precompile_pool!(Pool);
