//! The store whose transactions run on another client's pool.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use relaybus::Result;
use relaybus::clock::Timestamp;
use relaybus::store::{
    Capabilities, CommitRequest, Completed, CompletionError, EventStore, HandleOf, Settled,
    StoreFault, StoreTransaction, TransactionOptions, TypeRef, forward_store,
};
use sqlx::Row;

use super::pool::{PgClientPool, unanswered};
use super::transaction::ClientTransaction;
use crate::postgres::connection::handle::RunError;
use crate::postgres::dispatch::settle::complete::complete_and_commit;
use crate::postgres::encoding::decode::each_row;
use crate::postgres::error::sqlstate_of_cause;
use crate::postgres::schema::search_path::CURRENT_SCHEMA;
use crate::postgres::transaction::commit::{Commits, may_complete};
use crate::postgres::transaction::shares::PoolQuotas;
use crate::postgres::{PgClient, PgColumn, PgValue, PostgreSql, PostgresSession, PostgresStore};
use crate::precompile::outlined;

/// A [`PostgresStore`] that opens its transactions on another client's pool. Create it with
/// [`PostgresStore::transactions_on`].
#[derive(Clone)]
pub struct ClientStore<P> {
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
    pub fn transactions_on<P: PgClientPool>(self, pool: P) -> ClientStore<P> {
        ClientStore {
            store: self,
            shares: Arc::new(PoolQuotas::of(pool.max_connections())),
            pool,
        }
    }
}

impl<P> ClientStore<P> {
    /// Returns the pool that was passed to [`PostgresStore::transactions_on`].
    #[must_use]
    pub fn pool(&self) -> &P {
        &self.pool
    }

    /// Returns the underlying store, for calls such as [`PostgresStore::complete_setup`].
    #[must_use]
    pub fn postgres(&self) -> &PostgresStore {
        &self.store
    }
}

impl<P: PgClientPool> ClientStore<P> {
    /// Fails if the application's pool connects to a different database than the store, because events published there
    /// would never be handled. The check queries the store's connection and the application's connection one after the
    /// other, because a pooler may have only one server connection for both.
    async fn require_same_database(&self) -> Result<()> {
        const CHECKING: &str = "check the pool that was passed to `transactions_on`";
        let identity = &self.store.db.sql.database_identity;
        let rows = self
            .store
            .db
            .connections
            .fetch_with_retry(CHECKING, identity)
            .await?;
        let ours: Vec<_> = each_row(CHECKING, &rows, |row| {
            Ok(vec![PgValue::owned_text(row.try_get(0)?)])
        })?;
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
                    .query_unprepared(CURRENT_SCHEMA, &[], columns)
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
            let current = match schema.rows.first().map(Vec::as_slice) {
                Some([PgValue::Text(current)]) => current.as_deref(),
                _ => None,
            };
            return self
                .store
                .db
                .schema
                .compare_schema("client_search_path", current)
                .await;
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
            .field("store", &self.store)
            .finish_non_exhaustive()
    }
}

impl<P: PgClientPool> EventStore for ClientStore<P> {
    type Family = PostgreSql;
    type Transaction = ClientTransaction<P>;
    type Session = PostgresSession;

    fn capabilities(&self) -> Capabilities {
        let mut capabilities = self.store.capabilities();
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
            || self.store.is_serialization_failure(error)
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

    async fn setup(&self) -> Result<()> {
        self.store.setup().await?;
        self.require_same_database().await
    }

    async fn verify(&self) -> Result<()> {
        self.store.verify().await?;
        self.require_same_database().await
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
        self.store
            .sessions
            .complete_in(transaction.handle(), completed, now)
            .await
    }

    async fn complete_and_commit(
        &self,
        transaction: ClientTransaction<P>,
        request: &CommitRequest<'_>,
    ) -> Result<Option<ClientTransaction<P>>, CompletionError> {
        complete_and_commit(self, &self.store.sessions, transaction, request).await
    }

    forward_store!(store, except capabilities, handles, is_serialization_failure, fault_in, setup, verify, begin, complete_in);
}
