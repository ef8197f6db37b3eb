//! The test client for diesel-async.

use diesel_async::pooled_connection::deadpool::{Hook, Pool};
use diesel_async::pooled_connection::{
    AsyncDieselConnectionManager, ManagerConfig, RecyclingMethod,
};
use diesel_async::{
    AnsiTransactionManager, AsyncConnection, AsyncPgConnection, SimpleAsyncConnection,
    TransactionManager,
};
use futures_util::future::BoxFuture;
use relaybus::bus::RelayBusBuilder;
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::clients::{ClientStore, ClientTransaction};

use crate::{Body, Client, End, Fallible, HookCalls, POOL_SIZE, Work};

crate::handlers::handlers_of!(
    DieselAsync,
    ClientStore<Pool<AsyncPgConnection>>,
    AsyncPgConnection
);

/// A pool of diesel-async.
pub struct DieselAsync(pub Pool<AsyncPgConnection>);

/// Connects through PgBouncer. diesel-async prepares statements while connecting, which fails if PgBouncer switches
/// server connections partway.
async fn connect_through_pooler(url: &str) -> diesel::ConnectionResult<AsyncPgConnection> {
    loop {
        match AsyncPgConnection::establish(url).await {
            Err(error) if error.to_string().contains("prepared statement") => {}
            connected => return connected,
        }
    }
}

impl Client for DieselAsync {
    type Store = ClientStore<Pool<AsyncPgConnection>>;
    type Handle = AsyncPgConnection;
    const POOLER_SETTINGS: &str = "server_round_robin = 0";
    const ERRORS_HAVE_SOURCES: bool = false;
    /// In a debug build, Diesel panics if a nested transaction begins after another one was cancelled.
    const NESTS_AFTER_CANCELLING: bool = false;
    const UNDOES_ABANDONED: bool = false;

    async fn connect(url: &str, is_pooled: bool, hook: HookCalls) -> Fallible<Self> {
        let mut config: ManagerConfig<AsyncPgConnection> = ManagerConfig::default();
        if is_pooled {
            config.custom_setup = Box::new(|url| Box::pin(connect_through_pooler(url)));
            // The pool's default health check prepares a statement outside a transaction, which fails behind PgBouncer.
            config.recycling_method = RecyclingMethod::CustomFunction(Box::new(|connection| {
                Box::pin(connection.batch_execute("SELECT 1"))
            }));
        }
        let manager = AsyncDieselConnectionManager::new_with_config(url, config);
        Ok(Self(
            Pool::builder(manager)
                .max_size(POOL_SIZE as usize)
                .post_recycle(Hook::sync_fn(move |_, _| {
                    hook.add();
                    Ok(())
                }))
                .build()?,
        ))
    }

    fn bus(&self, store: PostgresStore) -> RelayBusBuilder<Self::Store> {
        with_handlers(store.transactions_on(self.0.clone()))
    }

    fn handle(
        transaction: &mut ClientTransaction<Pool<AsyncPgConnection>>,
    ) -> &mut AsyncPgConnection {
        transaction.connection()
    }

    fn execute<'a>(tx: &'a mut AsyncPgConnection, sql: &'a str) -> BoxFuture<'a, Fallible> {
        Box::pin(async move { Ok(tx.batch_execute(sql).await?) })
    }

    fn abandon_nested<'a>(tx: &'a mut AsyncPgConnection, sql: &'a str) -> BoxFuture<'a, Fallible> {
        Box::pin(async move {
            AnsiTransactionManager::begin_transaction(tx).await?;
            Self::execute(tx, sql).await
        })
    }

    fn nest<'a>(tx: &'a mut AsyncPgConnection, body: Body<'a, Self>) -> BoxFuture<'a, Fallible> {
        Box::pin(async move {
            AnsiTransactionManager::begin_transaction(tx).await?;
            body(tx).await?;
            Ok(AnsiTransactionManager::commit_transaction(tx).await?)
        })
    }

    async fn in_own_transaction(&self, body: Body<'_, Self>) -> Option<Fallible> {
        let transaction = async {
            let mut connection = self.0.get().await?;
            AnsiTransactionManager::begin_transaction(&mut *connection).await?;
            body(&mut connection).await?;
            // Diesel's own commit would panic after a cancellation. The pool closes this connection.
            Self::execute(&mut connection, "COMMIT").await
        };
        Some(transaction.await)
    }

    async fn in_transaction(&self, sql: &str, work: Work<'_>, end: End) -> Fallible<String> {
        let mut connection = self.0.get().await?;
        let mut observed: Fallible<String> = Err("the transaction did not begin".into());
        let transaction = connection.transaction(async |connection| -> Fallible {
            connection.batch_execute(sql).await?;
            observed = work(connection).await;
            end.into_result()
        });
        let ended: Fallible = transaction.await;
        end.check(ended).and(observed)
    }

    async fn outside_transaction(&self, work: Work<'_>) -> Fallible<Option<String>> {
        work(&mut self.0.get().await?).await.map(Some)
    }
}
