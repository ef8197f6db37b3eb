//! Fault injection: a store wrapper whose calls fail, are delayed, hang or lose their responses, either from a script
//! or at random from a seed.
//!
//! [`FaultyStore`] wraps any store and is itself a store, with the same transaction handles and the same contract. It
//! simulates the failures of a real network and database: a caller that gets an error may not know whether the store
//! performed the operation, and must handle both cases. Delays use Tokio timers, so they take no real time when Tokio's
//! clock is paused.
//!
//! ```
//! use relaybus::store::EventStore;
//! use relaybus::memory::MemoryStore;
//! use relaybus_testing::fault::{Fault, FaultPlan, FaultyStore, Op};
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() {
//! let store = FaultyStore::new(MemoryStore::new(), FaultPlan::new().on(Op::Backlog, 2, Fault::Fail));
//! assert!(store.backlog().await.is_ok());
//! assert!(store.backlog().await.is_err());
//! assert_eq!(store.faults().met()[0].to_string(), "backlog 2: Fail");
//! # }
//! ```

mod control;
mod plan;
mod transaction;

pub use control::{Faults, Injected, Met};
pub use plan::{Fault, FaultPlan, Op};
pub use transaction::FaultyTransaction;

use std::sync::Arc;

use relaybus::store::{
    Completed, Run, SessionRequest, Settled, Settlement, TransactionOptions, Turn, TurnRequest,
    Verdict, forward_store,
};
use relaybus::{Result, clock::Timestamp, store::EventStore};

/// A store wrapper that injects faults according to a [`FaultPlan`]. Clones are cheap, and share the inner store and
/// the fault state.
///
/// Workers claim deliveries by calling the store's `turn` method. If an injected fault discards the response to that
/// call, the worker does not know which deliveries it has claimed. Like a real store, this wrapper recovers those
/// deliveries: it returns them to the queue before the worker next claims deliveries (`turn`) or records a failed or
/// released one (`settle`).
#[doc(alias("chaos", "fault_injection"))]
#[derive(Debug)]
pub struct FaultyStore<S> {
    inner: Arc<S>,
    faults: Faults,
}

impl<S> Clone for FaultyStore<S> {
    fn clone(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
            faults: self.faults.clone(),
        }
    }
}

/// A worker's session (its registration with the store), opened through a [`FaultyStore`].
pub struct FaultySession<S: EventStore> {
    inner: S::Session,
    /// What was claimed by turns whose answers were lost.
    unheard: Vec<Run>,
}

impl<S: EventStore> FaultyStore<S> {
    /// Wraps `store`, and injects faults according to `plan`.
    pub fn new(store: S, plan: FaultPlan) -> Self {
        Self::sharing(Arc::new(store), plan)
    }

    /// Wraps a shared store. Use this to give several wrappers the same data, for example to simulate a restart after a
    /// crash.
    pub fn sharing(store: Arc<S>, plan: FaultPlan) -> Self {
        Self {
            inner: store,
            faults: Faults::new(plan),
        }
    }

    /// Returns the wrapped store. Calls that are made directly on it bypass fault injection.
    #[must_use]
    pub fn inner(&self) -> &Arc<S> {
        &self.inner
    }

    /// Returns the handle that controls fault injection.
    #[must_use]
    pub fn faults(&self) -> &Faults {
        &self.faults
    }

    /// A call that meets the faults of its operation. What has none reaches the store.
    async fn call<T>(
        &self,
        operation: &'static str,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        match Op::named(operation) {
            Some(op) => self.faults.call(op, work).await,
            None => work.await,
        }
    }

    /// Releases what turns claimed whose answers were lost.
    async fn release_unheard(&self, session: &mut FaultySession<S>, now: Timestamp) -> Result<()> {
        if session.unheard.is_empty() {
            return Ok(());
        }
        let releases: Vec<Settlement> = session.unheard.iter().filter_map(release).collect();
        self.inner
            .settle(&mut session.inner, &releases, now)
            .await?;
        session.unheard.clear();
        Ok(())
    }
}

/// Gives back a run that was never started.
fn release(run: &Run) -> Option<Settlement> {
    let (head, rest) = run.deliveries.split_first()?;
    let mut settlement = Settlement::new(head.lease.clone(), Verdict::Release);
    settlement.rest = rest.iter().map(|claimed| claimed.lease.clone()).collect();
    Some(settlement)
}

impl<S: EventStore> EventStore for FaultyStore<S> {
    type Family = S::Family;
    type Transaction = FaultyTransaction<S::Transaction>;
    type Session = FaultySession<S>;

    async fn begin(&self, options: &TransactionOptions) -> Result<Self::Transaction> {
        let inner = self
            .faults
            .call(Op::Begin, self.inner.begin(options))
            .await?;
        Ok(FaultyTransaction {
            inner,
            faults: self.faults.clone(),
        })
    }

    async fn open_session(&self, request: &SessionRequest) -> Result<Self::Session> {
        let inner = self
            .faults
            .call(Op::OpenSession, self.inner.open_session(request))
            .await?;
        Ok(FaultySession {
            inner,
            unheard: Vec::new(),
        })
    }

    async fn turn(&self, session: &mut Self::Session, request: &TurnRequest<'_>) -> Result<Turn> {
        self.faults
            .until_crash(self.release_unheard(session, request.now))
            .await?;
        let FaultySession { inner, unheard } = session;
        let turn = self.inner.turn(inner, request);
        self.faults
            .call_or(Op::Turn, turn, |turn| unheard.extend(turn.runs))
            .await
    }

    async fn settle(
        &self,
        session: &mut Self::Session,
        settlements: &[Settlement],
        now: Timestamp,
    ) -> Result<Vec<Settled>> {
        self.faults
            .until_crash(self.release_unheard(session, now))
            .await?;
        self.faults
            .call(
                Op::Settle,
                self.inner.settle(&mut session.inner, settlements, now),
            )
            .await
    }

    async fn complete_in(
        &self,
        transaction: &mut Self::Transaction,
        completed: &Completed,
        now: Timestamp,
    ) -> Result<Settled> {
        self.faults
            .call(
                Op::CompleteIn,
                self.inner
                    .complete_in(&mut transaction.inner, completed, now),
            )
            .await
    }

    async fn close_session(&self, session: Self::Session, now: Timestamp) -> Result<()> {
        self.faults
            .call(
                Op::CloseSession,
                self.inner.close_session(session.inner, now),
            )
            .await
    }

    forward_store!(
        inner,
        through call,
        except begin, open_session, turn, settle, complete_in, close_session
    );
}
