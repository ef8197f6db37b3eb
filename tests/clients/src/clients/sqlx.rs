//! The test clients for sqlx 0.8 and 0.9.

macro_rules! sqlx_client {
    ($sqlx:ident, $store:ty, $transaction:ty, $open:expr, $sql:path $(, $method:item)?) => {
        use futures_util::future::BoxFuture;
        use relaybus_stores::PostgresStore;
        use $sqlx::postgres::{PgConnectOptions, PgPoolOptions};
        use $sqlx::{Connection, Executor, PgConnection, PgPool};

        use crate::{Body, Client, End, Fallible, HookCalls, POOL_SIZE, Work};

        crate::handlers::handlers_of!(Sqlx, $store, PgConnection);

        /// A pool of sqlx.
        pub struct Sqlx(PgPool);

        impl Client for Sqlx {
            type Store = $store;
            type Handle = PgConnection;

            async fn connect(url: &str, _is_pooled: bool, hook: HookCalls) -> Fallible<Self> {
                let options: PgConnectOptions = url.parse()?;
                let pool = PgPoolOptions::new().max_connections(POOL_SIZE);
                let pool = pool.after_release(move |_, _| {
                    hook.add();
                    Box::pin(async { Ok(true) })
                });
                Ok(Self(
                    pool.connect_lazy_with(options.extra_float_digits(None)),
                ))
            }

            $($method)?

            fn bus(&self, store: PostgresStore) -> relaybus::bus::RelayBusBuilder<$store> {
                let open: fn(PostgresStore, PgPool) -> $store = $open;
                with_handlers(open(store, self.0.clone()))
            }

            fn handle(transaction: &mut $transaction) -> &mut PgConnection {
                transaction.connection()
            }

            fn execute<'a>(tx: &'a mut PgConnection, sql: &'a str) -> BoxFuture<'a, Fallible> {
                Box::pin(async move { Ok(tx.execute($sql(sql)).await.map(drop)?) })
            }

            fn abandon_nested<'a>(
                tx: &'a mut PgConnection,
                sql: &'a str,
            ) -> BoxFuture<'a, Fallible> {
                Box::pin(async move { Self::execute(&mut *tx.begin().await?, sql).await })
            }

            fn nest<'a>(tx: &'a mut PgConnection, body: Body<'a, Self>) -> BoxFuture<'a, Fallible> {
                Box::pin(async move {
                    let mut nested = tx.begin().await?;
                    body(&mut nested).await?;
                    Ok(nested.commit().await?)
                })
            }

            async fn in_own_transaction(&self, body: Body<'_, Self>) -> Option<Fallible> {
                Some(async { Self::nest(&mut *self.0.acquire().await?, body).await }.await)
            }

            async fn in_transaction(
                &self,
                sql: &str,
                work: Work<'_>,
                end: End,
            ) -> Fallible<String> {
                let mut tx = self.0.begin().await?;
                Self::execute(&mut tx, sql).await?;
                let observed: String = work(&mut tx).await?;
                if end == End::Commit {
                    tx.commit().await?;
                }
                Ok(observed)
            }

            async fn outside_transaction(&self, work: Work<'_>) -> Fallible<Option<String>> {
                work(&mut self.0.acquire().await?).await.map(Some)
            }
        }
    };
}

pub(super) mod v0_8 {
    use relaybus_stores::postgres::clients::{ClientStore, ClientTransaction};

    sqlx_client!(
        sqlx,
        ClientStore<PgPool>,
        ClientTransaction<PgPool>,
        PostgresStore::transactions_on,
        std::convert::identity
    );
}

pub(super) mod v0_9 {
    use relaybus_stores::postgres::{PgTransaction, PostgresStoreBuilder};

    sqlx_client!(
        sqlx_0_9,
        PostgresStore,
        PgTransaction,
        |store, _| store,
        sqlx_0_9::AssertSqlSafe,
        fn with_pool(&self) -> Option<PostgresStoreBuilder> {
            Some(PostgresStore::with_pool(self.0.clone()))
        }
    );
}
