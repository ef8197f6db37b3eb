//! Transactions that the store opens with another client.
//!
//! They follow the rules of `transaction`, including the setting that marks a transaction as the store's
//! own, and commit through `transaction/commit`.
//!
//! Unlike sqlx 0.9, these clients do not report which statement of a message failed. An error that could have come
//! after the `COMMIT` therefore leaves the outcome in doubt, and the bus finds it out by querying whether the
//! deliveries were completed.

use std::any::{Any, TypeId};
use std::borrow::{Borrow, BorrowMut};
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::pin::pin;
use std::time::Duration;

use futures_util::future::BoxFuture;
use relaybus::store::{
    CommitError, Database, HandleOf, Lends, StoreTransaction, TransactionOptions,
};
use relaybus::{Error, Result};

use super::pool::{BEGIN_TIMEOUT, PgClientPool, unanswered};
use crate::lent::Registered;
use crate::postgres::background::{run_to_completion, timeout};
use crate::postgres::connection::handle::{Kind, PgHandle, PostgreSql};
use crate::postgres::connection::silence::Origin;
use crate::postgres::error::{RunError, ends_connection};
use crate::postgres::transaction::commit::{
    Chain, CommitOutcome, CommitState, Commits, check_open, commit_after, protect_writes,
};
use crate::postgres::transaction::shares::PoolPermit;
use crate::postgres::transaction::{Transactions, isolation_text, runtime_ended, settings_text};
use crate::precompile::outlined;

/// A transaction of a [`ClientStore`](super::ClientStore). It dereferences to the client's own type, so you can run
/// your queries in it. Dropping it rolls it back.
pub struct ClientTransaction<P: PgClientPool> {
    open: Registered<P::Transaction>,
    state: CommitState,
}

impl<P: PgClientPool> ClientTransaction<P> {
    pub(super) async fn begin(
        transactions: &Transactions,
        pool: P,
        options: &TransactionOptions,
        share: Option<PoolPermit>,
    ) -> Result<Self> {
        let settings = settings_text(
            options,
            transactions.db().connections.link().server().version,
        ) + &transactions.db().connections.liveness_settings("LOCAL");
        let modes = isolation_text(options).trim();
        let chain = (transactions.db().options.chains == Some(true))
            .then(|| Chain::new(format!("BEGIN {modes}; {settings}"), None));
        let origin = Origin::now();
        let limit = pool.__acquire_timeout().unwrap_or(Duration::MAX);
        let limit = limit.saturating_add(BEGIN_TIMEOUT / 2).max(BEGIN_TIMEOUT);
        let begin =
            run_to_completion(async move { pool.begin_transaction(modes, &settings).await });
        let begun = timeout(limit, begin)
            .await
            .unwrap_or_else(|| Some(Err(unanswered())));
        let begun = begun.ok_or_else(runtime_ended)?;
        let open: P::Transaction =
            begun.map_err(|error| RunError::Foreign(error).into_error("open a transaction"))?;
        Ok(Self {
            open: Registered::new(open, Borrow::<P::Handle>::borrow),
            state: CommitState::new(transactions, options, chain, false, share, origin),
        })
    }

    /// Returns the client's connection or transaction, for your own queries.
    ///
    /// The store manages the transaction, so do not run `COMMIT` or `ROLLBACK` on it.
    pub fn connection(&mut self) -> &mut P::Handle {
        (*self.open).borrow_mut()
    }
}

impl<P: PgClientPool> Commits for ClientTransaction<P> {
    const REUSES_SAVEPOINTS: bool = P::REUSES_SAVEPOINTS;

    fn state(&mut self) -> &mut CommitState {
        &mut self.state
    }

    async fn run(&mut self, text: &str) -> Result<(), RunError> {
        P::execute_batch(&mut self.open, text)
            .await
            .map_err(RunError::Foreign)
    }

    async fn send(&mut self, before: &[&str], from_commit: &[&str]) -> CommitOutcome {
        let (text, chains) = (
            [before, from_commit].concat().join("; "),
            from_commit.len() > 1,
        );
        let Err(error) = P::execute_batch(&mut self.open, &text).await else {
            return CommitOutcome::Committed { is_usable: true };
        };
        let is_in_doubt: bool = match error.sqlstate.as_deref() {
            Some(code) => ends_connection(code) || chains && can_interrupt_settings(code),
            None => true,
        };
        let error = RunError::Foreign(error);
        CommitOutcome::Failed { error, is_in_doubt }
    }

    async fn release(self, _is_usable: bool) {
        if self.state.has_missed_replacement() {
            return P::__close(self.open.into_inner());
        }
        let (watchdog, origin) = self.state.watchdog();
        drop(self.state.flags);
        watchdog
            .watch(origin, pin!(P::end_empty(self.open.into_inner())))
            .await;
    }
}

/// Whether an error with this SQLSTATE could have come from the `BEGIN` and `SET LOCAL` statements that follow the
/// commit in the same message: a timeout or cancellation, a lack of resources, or a failure of the server. The `COMMIT`
/// may then have succeeded, so its outcome is in doubt.
fn can_interrupt_settings(code: &str) -> bool {
    let prefixes: [&str; 6] = ["25P03", "25P04", "53", "57", "58", "XX"];
    prefixes.iter().any(|prefix| code.starts_with(prefix))
}

impl<P: PgClientPool> fmt::Debug for ClientTransaction<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientTransaction")
            .field("published", &!self.state.flags.published.is_empty())
            .finish_non_exhaustive()
    }
}

impl<P: PgClientPool> Deref for ClientTransaction<P> {
    type Target = P::Handle;

    fn deref(&self) -> &P::Handle {
        (*self.open).borrow()
    }
}

impl<P: PgClientPool> DerefMut for ClientTransaction<P> {
    fn deref_mut(&mut self) -> &mut P::Handle {
        self.connection()
    }
}

impl<P: PgClientPool> HandleOf<PostgreSql> for ClientTransaction<P> {
    fn handle(&mut self) -> PgHandle<'_> {
        let client: &mut P::Handle = (*self.open).borrow_mut();
        PgHandle(Kind::StoreClient(client, &mut self.state.flags))
    }
}

impl<P: PgClientPool> Lends<ClientTransaction<P>> for PostgreSql {}

impl<P: PgClientPool> StoreTransaction for ClientTransaction<P> {
    async fn commit(mut self) -> Result<(), CommitError> {
        // Always check at the commit that the transaction is open. Some clients run statements through a shared
        // reference, so the application may have ended it without the store noticing.
        self.state.flags.is_verified = false;
        outlined!(commit_after(self, None, false)).await.map(drop)
    }

    async fn rollback(self) -> Result<()> {
        if !self.state.flags.lost {
            let (watchdog, origin) = self.state.watchdog();
            let rollback = pin!(P::roll_back(self.open.into_inner()));
            let limit = self.state.rollback_timeout();
            outlined!(timeout(limit, watchdog.watch(origin, rollback))).await;
        }
        Ok(())
    }

    fn lend(&mut self, wanted: TypeId) -> Option<&mut (dyn Any + Send)> {
        crate::lent::lend(self, wanted)
    }

    fn __until_lost(&self) -> Option<BoxFuture<'static, Error>> {
        self.state.until_lost()
    }

    fn is_lost(&self) -> bool {
        self.state.flags.lost
    }

    async fn check_open(&mut self) -> Result<()> {
        outlined!(check_open(self)).await
    }

    async fn protect_writes(&mut self) -> Result<()> {
        protect_writes(self).await
    }

    fn database(&self) -> Option<&Database> {
        Some(&self.state.flags.holder.transaction)
    }
}
