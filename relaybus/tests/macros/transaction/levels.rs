//! A wrapper of the in-memory store that simulates isolation levels. It records the requested
//! levels, and can make commits fail.

use std::any::{Any, TypeId};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::memory::{Memory, MemoryTransaction};
use relaybus::store::{
    AppendBatch, Appended, Backend, Capabilities, CommitError, Completed, HandleOf, Intercepted,
    Interceptor, IsolationLevel, Outbox, Parts, Settled, StoreTransaction, TransactionOptions,
    WakeUp, WatchGuard,
};
use relaybus::{Error, MemoryStore, Result, clock::Timestamp, store::EventStore};

/// The isolation level and the timeout of each transaction that was begun.
type Begun = Vec<(Option<IsolationLevel>, Option<Duration>)>;

#[derive(Clone)]
pub(crate) struct Levels {
    inner: Intercepted<MemoryStore, Isolating>,
    shared: Arc<Shared>,
}

impl Default for Levels {
    fn default() -> Self {
        Self {
            inner: Intercepted::new(MemoryStore::new(), Isolating),
            shared: Arc::default(),
        }
    }
}

#[derive(Default)]
struct Shared {
    begun: Mutex<Begun>,
    /// The failures to inject into the next commits.
    refusals: Mutex<Vec<Refusal>>,
}

/// How a commit fails.
#[derive(Clone, Copy)]
pub(crate) enum Refusal {
    /// The database could not serialize the transaction.
    Serialization,
    /// A serialization failure after which the commit's outcome is unknown.
    InDoubt,
}

impl Levels {
    pub(crate) fn begun(&self) -> Begun {
        self.shared.begun.lock().unwrap().clone()
    }

    /// The next commit fails.
    pub(crate) fn refuse(&self, refusal: Refusal) {
        self.shared.refusals.lock().unwrap().push(refusal);
    }
}

/// A transaction that exposes the wrapped in-memory transaction as its handle.
pub(crate) struct LevelTransaction {
    inner: MemoryTransaction,
    shared: Arc<Shared>,
}

impl HandleOf<Memory> for LevelTransaction {
    fn handle(&mut self) -> &mut MemoryTransaction {
        &mut self.inner
    }
}

impl StoreTransaction for LevelTransaction {
    async fn commit(self) -> std::result::Result<(), CommitError> {
        let refusal = self.shared.refusals.lock().unwrap().pop();
        let error = Error::SerializationFailure { source: None };
        match refusal {
            None => self.inner.commit().await,
            Some(Refusal::Serialization) => Err(CommitError::RolledBack(error)),
            Some(Refusal::InDoubt) => Err(CommitError::InDoubt(error)),
        }
    }

    async fn rollback(self) -> Result<()> {
        self.inner.rollback().await
    }

    fn lend(&mut self, wanted: TypeId) -> Option<&mut (dyn Any + Send)> {
        if wanted == TypeId::of::<Self>() {
            Some(self)
        } else {
            self.inner.lend(wanted)
        }
    }
}

impl EventStore for Levels {
    type Family = Memory;
    type Transaction = LevelTransaction;

    fn parts(&self) -> &Parts {
        self.inner.parts()
    }

    async fn begin(&self, options: &TransactionOptions) -> Result<LevelTransaction> {
        self.shared
            .begun
            .lock()
            .unwrap()
            .push((options.isolation, options.budget));
        let inner = self.inner.begin(&TransactionOptions::default()).await?;
        Ok(LevelTransaction {
            inner,
            shared: self.shared.clone(),
        })
    }

    async fn append<'c>(
        &'c self,
        handle: &'c mut MemoryTransaction,
        batch: &AppendBatch,
    ) -> Result<Appended> {
        self.inner.append(handle, batch).await
    }

    async fn complete_in(
        &self,
        transaction: &mut LevelTransaction,
        completed: &Completed,
        now: Timestamp,
    ) -> Result<Settled> {
        self.inner
            .complete_in(&mut transaction.inner, completed, now)
            .await
    }
}

struct Isolating;

impl Interceptor for Isolating {
    fn name(&self, _: &dyn Backend) -> &'static str {
        "levels"
    }

    fn capabilities(&self, inner: &dyn Backend) -> Capabilities {
        let mut capabilities = inner.capabilities();
        capabilities.strictest_isolation = Some(IsolationLevel::Serializable);
        capabilities
    }

    async fn watch(&self, _: &dyn Outbox, _: WakeUp) -> Result<Option<WatchGuard>> {
        // Disable commit notifications, so that only the bus itself wakes the dispatcher.
        Ok(None)
    }
}
