//! The store whose transactions run on another client's pool.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use relaybus::Result;
use relaybus::clock::Timestamp;
use relaybus::store::operate::Answer;
use relaybus::store::operate::Delivery;
use relaybus::store::subscriptions::Versioned;
use relaybus::store::timers::{StoredTimer, TimerFound, TimerWrite};
use relaybus::store::{
    AppendBatch, Appended, Backend, Capabilities, CommitRequest, Completed, CompletionError,
    EventStore, HandleOf, Parts, Settled, StoreFault, StoreTransaction, TransactionOptions,
    TypeRef,
};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::pool::{PgClientPool, unanswered};
use super::transaction::ClientTransaction;
use crate::postgres::connection::handle::PgClient;
use crate::postgres::dispatch::settle::complete::complete_and_commit;
use crate::postgres::error::{RunError, sqlstate_of_cause};
use crate::postgres::schema::search_path::RESOLVED_TABLES;
use crate::postgres::transaction::commit::{Commits, may_complete};
use crate::postgres::transaction::shares::PoolQuotas;
use crate::postgres::{PgColumn, PgHandle, PgValue, PostgreSql, PostgresStore};
use crate::precompile::outlined;

/// A [`PostgresStore`] that opens its transactions on another client's pool. Create it with
/// [`PostgresStore::transactions_on`].
#[derive(Clone)]
pub struct ClientStore<P> {
    client: Arc<Client<P>>,
    parts: Parts,
}

/// The store with the client's pool. It replaces the store's own [`Backend`].
struct Client<P> {
    store: PostgresStore,
    pool: P,
    shares: Arc<PoolQuotas>,
}

impl PostgresStore {
    /// Returns a store that runs transactional handlers and `bus.transaction` on `pool`, so that your code can use its
    /// own database client in them.
    ///
    /// `pool` must connect to the store's database, which `start` checks. The store never closes it. For dispatching
    /// and for publishing without a transaction, the store still uses its own connections.
    #[must_use]
    #[doc(alias("diesel", "sea-orm", "deadpool", "tokio-postgres"))]
    #[inline(never)]
    pub fn transactions_on<P: PgClientPool>(self, pool: P) -> ClientStore<P> {
        let mut parts: Parts = self.parts.clone();
        let client = Arc::new(Client {
            store: self,
            shares: Arc::new(PoolQuotas::of(pool.max_connections())),
            pool,
        });
        parts.backend = client.clone();
        ClientStore { client, parts }
    }
}

impl<P> ClientStore<P> {
    /// Returns the pool that was passed to [`PostgresStore::transactions_on`].
    #[must_use]
    pub fn pool(&self) -> &P {
        &self.client.pool
    }

    /// Returns the underlying store, for calls such as [`PostgresStore::complete_setup`].
    #[must_use]
    pub fn postgres(&self) -> &PostgresStore {
        &self.client.store
    }
}

impl<P: PgClientPool> Client<P> {
    fn inner(&self) -> &dyn Backend {
        &*self.store.parts.backend
    }

    async fn begin(&self, options: &TransactionOptions) -> Result<ClientTransaction<P>> {
        self.store
            .with_address(outlined!(self.store.db.connections.detect_pooler()).await)?;
        let share = outlined!(self.shares.transaction(options)).await?;
        outlined!(ClientTransaction::begin(
            &self.store.transactions,
            self.pool.clone(),
            options,
            share
        ))
        .await
    }

    /// Fails if the application's pool connects to a different database than the store, because events published there
    /// would never be handled. The check queries the store's connection and the application's connection one after the
    /// other, because a pooler may have only one server connection for both.
    async fn require_same_database(&self) -> Result<()> {
        const CHECKING: &str = "check the pool that was passed to `transactions_on`";
        let identity = &self.store.db.sql.database_identity;
        let read = |row: &PgRow| Ok(vec![PgValue::owned_text(row.try_get(0)?)]);
        let ours = (self.store.db.connections).fetch_with_retry(CHECKING, identity, read);
        let ours: Vec<Vec<PgValue<'_>>> = ours.await?;
        let mut theirs = self.begin(&TransactionOptions::default()).await?;
        let (watchdog, origin) = theirs.state().watchdog();
        let connection: &mut P::Handle = theirs.connection();
        let both = async {
            let columns = &[PgColumn::Text];
            let identity = connection
                .query_unprepared(identity.text(), &[], columns)
                .await?;
            Ok((
                identity,
                connection
                    .query_unprepared(RESOLVED_TABLES, &[], columns)
                    .await?,
            ))
        };
        let both = watchdog
            .watch(origin, std::pin::pin!(both))
            .await
            .unwrap_or_else(|| Err(unanswered()));
        let (result, schema) =
            both.map_err(|error| RunError::Foreign(error).into_error(CHECKING))?;
        theirs.commit().await?;
        if result.rows == ours {
            let resolved = Vec::from_iter(schema.rows.iter().map(|row| match &row[..] {
                [PgValue::Text(text)] => text.as_deref().map(str::to_owned),
                _ => None,
            }));
            let schema = &self.store.db.schema;
            return schema.compare_tables("client_search_path", &resolved).await;
        }
        Err(relaybus::Error::configuration(format!(
            "the pool that was passed to `transactions_on` does not lead to the store's {}: connect both to the same database",
            self.store.db.connections.address()
        )))
    }
}

impl<P> fmt::Debug for ClientStore<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientStore")
            .field("store", self.postgres())
            .finish_non_exhaustive()
    }
}

impl<P: PgClientPool> EventStore for ClientStore<P> {
    type Family = PostgreSql;
    type Transaction = ClientTransaction<P>;

    fn parts(&self) -> &Parts {
        &self.parts
    }

    async fn begin(&self, options: &TransactionOptions) -> Result<ClientTransaction<P>> {
        self.client.begin(options).await
    }

    async fn append<'c>(&'c self, handle: PgHandle<'c>, batch: &AppendBatch) -> Result<Appended> {
        self.postgres().append(handle, batch).await
    }

    async fn subscriptions_in<'c>(
        &'c self,
        handle: PgHandle<'c>,
        batch: &'c AppendBatch,
    ) -> Result<Option<Versioned>> {
        self.postgres().subscriptions_in(handle, batch).await
    }

    async fn server_time_in<'c>(&'c self, handle: PgHandle<'c>) -> Result<Option<Timestamp>> {
        self.postgres().server_time_in(handle).await
    }

    async fn put_timer<'c>(
        &'c self,
        handle: PgHandle<'c>,
        timer: &'c TimerWrite<'c>,
    ) -> Result<TimerFound> {
        self.postgres().put_timer(handle, timer).await
    }

    async fn take_timers<'c>(
        &'c self,
        handle: PgHandle<'c>,
        names: &'c [&'c str],
        now: Timestamp,
    ) -> Result<Vec<StoredTimer>> {
        self.postgres().take_timers(handle, names, now).await
    }

    async fn mark_announced<'c>(
        &'c self,
        handle: PgHandle<'c>,
        letters: &'c [&'c Delivery],
    ) -> Result<bool> {
        self.postgres().mark_announced(handle, letters).await
    }

    async fn complete_in(
        &self,
        transaction: &mut ClientTransaction<P>,
        completed: &Completed,
        now: Timestamp,
    ) -> Result<Settled> {
        // Check first that the transaction is still open. Outside a transaction, a pooler could send the protocol
        // messages of the completion to different server sessions.
        if !may_complete(transaction, &completed.lease).await? {
            return Ok(Settled::Lost);
        }
        self.postgres()
            .sessions
            .complete_in(transaction.handle(), completed, now)
            .await
    }

    async fn complete_and_commit(
        &self,
        transaction: ClientTransaction<P>,
        request: &CommitRequest<'_>,
    ) -> Result<Option<ClientTransaction<P>>, CompletionError> {
        complete_and_commit(self, &self.postgres().sessions, transaction, request).await
    }
}

impl<P: PgClientPool> Backend for Client<P> {
    fn name(&self) -> &'static str {
        self.inner().name()
    }

    fn capabilities(&self) -> Capabilities {
        let mut capabilities = self.inner().capabilities();
        capabilities.handler_transactions = Some(self.shares.max_handlers);
        capabilities.handle_advice = Some(
            "The type must come from the client whose pool was passed to `transactions_on`, because a bus supports only one client",
        );
        capabilities
    }

    fn handles(&self) -> &'static [TypeRef] {
        const {
            &[
                TypeRef::of::<P::Handle>(),
                TypeRef::of::<ClientTransaction<P>>(),
            ]
        }
    }

    fn is_serialization_failure(&self, error: &(dyn Error + 'static)) -> bool {
        P::sqlstate(error).is_some_and(|code| code == "40001")
            || self.inner().is_serialization_failure(error)
    }

    fn fault_in(&self, error: &(dyn Error + 'static)) -> Option<StoreFault> {
        let (link, login) = (
            self.store.db.connections.link(),
            self.store.db.connections.login(),
        );
        let code: Option<String> = P::sqlstate(error).or_else(|| sqlstate_of_cause(error));
        let stale = link
            .stale
            .fault_of(code.as_deref(), error, login, &self.pool, P::__close_idle);
        stale.or_else(|| link.read_only.fault_of(&code?))
    }

    fn setup(&self) -> Answer<'_, ()> {
        Box::pin(async move {
            self.inner().setup().await?;
            self.require_same_database().await
        })
    }

    fn verify(&self) -> Answer<'_, ()> {
        Box::pin(async move {
            self.inner().verify().await?;
            self.require_same_database().await
        })
    }

    fn close(&self) -> Answer<'_, ()> {
        self.inner().close()
    }

    fn force_close(&self) {
        self.inner().force_close();
    }
}
