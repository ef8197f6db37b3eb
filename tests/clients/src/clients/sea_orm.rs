//! The test client for SeaORM.

use futures_util::future::BoxFuture;
use relaybus::bus::RelayBusBuilder;
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::clients::{ClientStore, ClientTransaction};
use sea_orm::sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sea_orm::{ConnectionTrait, DatabaseConnection, DatabaseTransaction, TransactionTrait};

use crate::{Body, Client, End, Fallible, HookCalls, POOL_SIZE, Work};

crate::handlers::handlers_of!(SeaOrm, ClientStore<DatabaseConnection>, DatabaseTransaction);

/// A pool of SeaORM.
pub struct SeaOrm(DatabaseConnection);

impl Client for SeaOrm {
    type Store = ClientStore<DatabaseConnection>;
    type Handle = DatabaseTransaction;
    /// The bus cannot tell whether a nested SeaORM transaction is inside a transaction that the bus opened.
    const NESTS_AFTER_CANCELLING: bool = false;
    /// SeaORM 1 creates named prepared statements even with its cache off, so PgBouncer must deallocate them after each
    /// transaction.
    const POOLER_SETTINGS: &str =
        "server_reset_query = DEALLOCATE ALL\nserver_reset_query_always = 1";

    async fn connect(url: &str, is_pooled: bool, hook: HookCalls) -> Fallible<Self> {
        let mut options = url.parse::<PgConnectOptions>()?.extra_float_digits(None);
        if is_pooled {
            options = options.statement_cache_capacity(0);
        }
        let pool = PgPoolOptions::new().max_connections(POOL_SIZE);
        let pool = pool.after_release(move |_, _| {
            hook.add();
            Box::pin(async { Ok(true) })
        });
        Ok(Self(pool.connect_lazy_with(options).into()))
    }

    fn bus(&self, store: PostgresStore) -> RelayBusBuilder<Self::Store> {
        with_handlers(store.transactions_on(self.0.clone()))
    }

    fn handle(transaction: &mut ClientTransaction<DatabaseConnection>) -> &mut DatabaseTransaction {
        transaction.connection()
    }

    fn execute<'a>(tx: &'a mut DatabaseTransaction, sql: &'a str) -> BoxFuture<'a, Fallible> {
        Box::pin(async move { Ok(tx.execute_unprepared(sql).await.map(drop)?) })
    }

    fn abandon_nested<'a>(
        tx: &'a mut DatabaseTransaction,
        sql: &'a str,
    ) -> BoxFuture<'a, Fallible> {
        Box::pin(async move { Self::execute(&mut tx.begin().await?, sql).await })
    }

    fn nest<'a>(tx: &'a mut DatabaseTransaction, body: Body<'a, Self>) -> BoxFuture<'a, Fallible> {
        Box::pin(async move {
            let mut nested: DatabaseTransaction = tx.begin().await?;
            body(&mut nested).await?;
            Ok(nested.commit().await?)
        })
    }

    async fn in_own_transaction(&self, body: Body<'_, Self>) -> Option<Fallible> {
        let transaction = async {
            let mut tx: DatabaseTransaction = self.0.begin().await?;
            body(&mut tx).await?;
            Ok(tx.commit().await?)
        };
        Some(transaction.await)
    }

    async fn in_transaction(&self, sql: &str, work: Work<'_>, end: End) -> Fallible<String> {
        let tx: DatabaseTransaction = self.0.begin().await?;
        tx.execute_unprepared(sql).await?;
        let observed: String = work(&mut &tx).await?;
        if end == End::Commit {
            tx.commit().await?;
        }
        Ok(observed)
    }
}
