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
//! assert!(store.parts().admin.backlog().await.is_ok());
//! assert!(store.parts().admin.backlog().await.is_err());
//! assert_eq!(store.faults().met()[0].to_string(), "backlog 2: Fail");
//! # }
//! ```

mod control;
mod injector;
mod plan;
mod transaction;

pub use control::{Faults, Injected, Met};
pub use plan::{Fault, FaultPlan, Op};
pub use transaction::FaultyTransaction;

use std::sync::Arc;

use relaybus::store::operate::Delivery;
use relaybus::store::subscriptions::Versioned;
use relaybus::store::timers::{StoredTimer, TimerFound, TimerWrite};
use relaybus::store::{
    AppendBatch, Appended, Completed, Family, Parts, Settled, TransactionOptions,
};
use relaybus::{Result, clock::Timestamp, store::EventStore};

use injector::Injector;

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
    parts: Parts,
}

impl<S> Clone for FaultyStore<S> {
    fn clone(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
            faults: self.faults.clone(),
            parts: self.parts.clone(),
        }
    }
}

impl<S: EventStore> FaultyStore<S> {
    /// Wraps `store`, and injects faults according to `plan`.
    pub fn new(store: S, plan: FaultPlan) -> Self {
        Self::sharing(Arc::new(store), plan)
    }

    /// Wraps a shared store. Use this to give several wrappers the same data, for example to simulate a restart after a
    /// crash.
    pub fn sharing(store: Arc<S>, plan: FaultPlan) -> Self {
        let faults = Faults::new(plan);
        Self {
            parts: store
                .parts()
                .intercepted(Arc::new(Injector(faults.clone()))),
            inner: store,
            faults,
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
}

impl<S: EventStore> EventStore for FaultyStore<S> {
    type Family = S::Family;
    type Transaction = FaultyTransaction<S::Transaction>;

    fn parts(&self) -> &Parts {
        &self.parts
    }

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

    async fn append<'c>(
        &'c self,
        handle: <S::Family as Family>::Handle<'c>,
        batch: &AppendBatch,
    ) -> Result<Appended> {
        self.faults
            .call(Op::Append, self.inner.append(handle, batch))
            .await
    }

    async fn subscriptions_in<'c>(
        &'c self,
        handle: <S::Family as Family>::Handle<'c>,
        batch: &'c AppendBatch,
    ) -> Result<Option<Versioned>> {
        self.inner.subscriptions_in(handle, batch).await
    }

    async fn server_time_in<'c>(
        &'c self,
        handle: <S::Family as Family>::Handle<'c>,
    ) -> Result<Option<Timestamp>> {
        self.inner.server_time_in(handle).await
    }

    async fn put_timer<'c>(
        &'c self,
        handle: <S::Family as Family>::Handle<'c>,
        timer: &'c TimerWrite<'c>,
    ) -> Result<TimerFound> {
        self.inner.put_timer(handle, timer).await
    }

    async fn take_timers<'c>(
        &'c self,
        handle: <S::Family as Family>::Handle<'c>,
        names: &'c [&'c str],
        now: Timestamp,
    ) -> Result<Vec<StoredTimer>> {
        self.inner.take_timers(handle, names, now).await
    }

    async fn mark_announced<'c>(
        &'c self,
        handle: <S::Family as Family>::Handle<'c>,
        letters: &'c [&'c Delivery],
    ) -> Result<bool> {
        self.inner.mark_announced(handle, letters).await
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
}
