//! The test client for synchronous Diesel 2.

use diesel::connection::{AnsiTransactionManager, SimpleConnection, TransactionManager};
use diesel::r2d2::event::CheckinEvent;
use diesel::r2d2::{ConnectionManager, HandleEvent, Pool};
use diesel::{Connection, PgConnection};
use futures_util::future::BoxFuture;
use relaybus::bus::RelayBusBuilder;
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::clients::{
    BlockingPublish, ClientStore, ClientTransaction, DieselTransaction,
};

use crate::{AnyHandle, Client, End, Fallible, HookCalls, POOL_SIZE, Work};

type DieselPool = Pool<ConnectionManager<PgConnection>>;

crate::handlers::handlers_of!(Diesel, ClientStore<DieselPool>, DieselTransaction);

/// An r2d2 pool of Diesel.
pub struct Diesel(DieselPool);

fn block_on(work: Work<'_>, connection: AnyHandle<'_>) -> Fallible<String> {
    async { relaybus::Result::Ok(work(connection).await) }.blocking()?
}

impl HandleEvent for HookCalls {
    fn handle_checkin(&self, _: CheckinEvent) {
        self.add();
    }
}

impl Client for Diesel {
    type Store = ClientStore<DieselPool>;
    type Handle = DieselTransaction;
    const ERRORS_HAVE_SOURCES: bool = false;
    const UNDOES_ABANDONED: bool = false;

    async fn connect(url: &str, is_pooled: bool, hook: HookCalls) -> Fallible<Self> {
        // The pool's health check prepares a statement outside a transaction, which fails behind PgBouncer.
        let pool = Pool::builder()
            .test_on_check_out(!is_pooled)
            .event_handler(Box::new(hook));
        let pool = pool.max_size(POOL_SIZE).min_idle(Some(0));
        Ok(Self(pool.build_unchecked(ConnectionManager::new(url))))
    }

    fn bus(&self, store: PostgresStore) -> RelayBusBuilder<Self::Store> {
        with_handlers(store.transactions_on(self.0.clone()))
    }

    fn handle(transaction: &mut ClientTransaction<DieselPool>) -> &mut DieselTransaction {
        transaction.connection()
    }

    fn execute<'a>(tx: &'a mut DieselTransaction, sql: &'a str) -> BoxFuture<'a, Fallible> {
        let sql: String = sql.to_owned();
        Box::pin(async move {
            Ok(tx
                .run(move |connection| connection.batch_execute(&sql))
                .await?)
        })
    }

    fn abandon_nested<'a>(tx: &'a mut DieselTransaction, sql: &'a str) -> BoxFuture<'a, Fallible> {
        Box::pin(async move {
            tx.run(AnsiTransactionManager::begin_transaction).await?;
            Self::execute(tx, sql).await
        })
    }

    async fn in_transaction(&self, sql: &str, work: Work<'_>, end: End) -> Fallible<String> {
        let mut observed: Fallible<String> = Err("the transaction did not begin".into());
        let ended: Fallible = self.0.get()?.transaction(|connection| {
            connection.batch_execute(sql)?;
            observed = block_on(work, connection);
            end.into_result()
        });
        end.check(ended).and(observed)
    }

    async fn outside_transaction(&self, work: Work<'_>) -> Fallible<Option<String>> {
        block_on(work, &mut self.0.get()?).map(Some)
    }
}
