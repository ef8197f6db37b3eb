//! The test client for deadpool-postgres, and for the plain transactions of tokio-postgres.

use deadpool_postgres::{Hook, Manager, Object, Pool};
use futures_util::future::BoxFuture;
use relaybus::bus::RelayBusBuilder;
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::clients::{ClientStore, ClientTransaction, PgClientPool};

use crate::{Client, End, Fallible, HookCalls, POOL_SIZE, Work};

/// The transaction type of deadpool-postgres, named indirectly because its path differs between releases.
type DeadpoolTransaction = <Pool as PgClientPool>::Handle;

crate::handlers::handlers_of!(Deadpool, ClientStore<Pool>, DeadpoolTransaction);

/// A pool of deadpool-postgres. With `PLAIN`, the application's transactions are those of tokio-postgres.
pub struct Deadpool<const PLAIN: bool = false>(Pool);

/// tokio-postgres has no pool, so its handlers run on deadpool's.
pub type TokioPostgres = Deadpool<true>;

impl<const PLAIN: bool> Client for Deadpool<PLAIN> {
    type Store = ClientStore<Pool>;
    type Handle = DeadpoolTransaction;
    const SENT_AHEAD: usize = PLAIN as usize;

    async fn connect(url: &str, _is_pooled: bool, hook: HookCalls) -> Fallible<Self> {
        let manager = Manager::new(url.parse()?, tokio_postgres::NoTls);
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

    fn handle(transaction: &mut ClientTransaction<Pool>) -> &mut DeadpoolTransaction {
        transaction.connection()
    }

    fn execute<'a>(tx: &'a mut DeadpoolTransaction, sql: &'a str) -> BoxFuture<'a, Fallible> {
        Box::pin(async move { Ok(tx.batch_execute(sql).await?) })
    }

    /// This client has no nested transactions that could be abandoned.
    fn abandon_nested<'a>(
        tx: &'a mut DeadpoolTransaction,
        sql: &'a str,
    ) -> BoxFuture<'a, Fallible> {
        let sql: String = format!("SAVEPOINT nested; {sql}; ROLLBACK TO nested");
        Box::pin(async move { Self::execute(tx, &sql).await })
    }

    async fn in_transaction(&self, sql: &str, work: Work<'_>, end: End) -> Fallible<String> {
        let mut client: Object = self.0.get().await?;
        let observed: String;
        if PLAIN {
            let mut tx = tokio_postgres::Client::transaction(&mut client).await?;
            tx.batch_execute(sql).await?;
            observed = work(&mut tx).await?;
            if end == End::Commit {
                tx.commit().await?;
            }
        } else {
            let mut tx = client.transaction().await?;
            tx.batch_execute(sql).await?;
            observed = work(&mut tx).await?;
            if end == End::Commit {
                tx.commit().await?;
            }
        }
        Ok(observed)
    }
}
