//! Transactions that the bus manages: opening, committing, rolling back, enforcing the timeout, and retrying after
//! serialization failures.

// tidy: long because about a third of it is the public documentation of the transaction methods

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;

use futures_util::future::{BoxFuture, OptionFuture};

use super::RelayBus;
use crate::engine::{self, Engine, Isolated};
use crate::error::{Error, Result, Steering, causes};
use crate::store::{
    CommitError, Database, EventStore, IsolationLevel, StoreTransaction, TransactionOptions, inside,
};

/// An async closure that takes a transaction. This trait names the closure's future, so that a bound can require it to
/// be `Send`. Async closures implement it automatically.
pub trait Work<A, R>: AsyncFnOnce(A) -> R + FnOnce(A) -> <Self as Work<A, R>>::Fut {
    /// The closure's future.
    type Fut: Future<Output = R>;
}

impl<F, Fut, A, R> Work<A, R> for F
where
    F: AsyncFnOnce(A) -> R + FnOnce(A) -> Fut,
    Fut: Future<Output = R>,
{
    type Fut = Fut;
}

impl<S: EventStore> RelayBus<S> {
    /// Runs `work` in a transaction and commits if it returns `Ok`. The transaction rolls back if `work` returns `Err`,
    /// panics or exceeds the transaction timeout, or if the future is dropped.
    ///
    /// Write out the closure's return type, as in `async |tx| -> Result<(), AppError> { .. }`, or use
    /// `bus.transaction::<(), AppError>(..)`. Otherwise the compiler cannot infer the error type and asks for type
    /// annotations. The error type can be any type that implements `From<relaybus::Error>`, including
    /// [`BoxError`](crate::BoxError).
    ///
    /// `work` must be an `async` closure. With `|tx| async move { .. }`, the future cannot borrow `tx`, and the
    /// compiler reports that the implementation of `AsyncFnOnce` is not general enough.
    ///
    /// Do not call anything that opens another transaction from inside `work`. [`RelayBus::publish_detached`] explains
    /// why.
    ///
    /// ```
    /// # use relaybus::{memory::MemoryStore, Event, RelayBus, Result};
    /// # use serde::{Deserialize, Serialize};
    /// # #[derive(Event, Serialize, Deserialize)] #[event("order.placed.v1")] struct OrderPlaced {}
    /// # async fn example(bus: RelayBus<MemoryStore>) -> Result<()> {
    /// bus.transaction(async |tx| -> Result<()> {
    ///     // your own writes through `tx`, then:
    ///     bus.publish(tx, OrderPlaced {}).await?;
    ///     Ok(())
    /// })
    /// .await
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns the error from `work`, the store's error, or `RELAYBUS_TRANSACTION_TIMEOUT`. If the response to the
    /// commit is lost, the store's error is returned even though the transaction may have committed.
    ///
    /// # Cancel safety
    /// Dropping the future rolls back, unless the commit was already sent.
    #[allow(
        clippy::manual_async_fn,
        reason = "`Send` is promised here: a spawned task that must find it out inside cannot for every type, `BoxError` among them"
    )]
    pub fn transaction<T, E>(
        &self,
        work: impl for<'a> Work<&'a mut S::Transaction, Result<T, E>, Fut: Send> + Send,
    ) -> impl Future<Output = Result<T, E>> + Send
    where
        T: Send,
        E: From<Error> + Send,
    {
        async move {
            attempt(
                &self.engine,
                &*self.store,
                None,
                &mut Vec::new(),
                itself,
                work,
            )
            .await
            .map_err(Unfinished::into_error)
        }
    }

    /// Like [`RelayBus::transaction`], but at the given isolation level and with retries. After a serialization
    /// failure, `work` runs again in a new transaction, up to `attempts` times in total. The closure and its captured
    /// values are cloned for each run. The delay between runs is random, with an upper bound that grows from 5 to 500
    /// ms. There are no retries at [`IsolationLevel::ReadCommitted`].
    ///
    /// A serialization failure can come from the store, from the commit, or from one of your own statements in `work`.
    /// To detect the last case, the store searches the error that `work` returned, and its causes, for an error from
    /// its database client. This requires [`IsSerializationFailure::as_error`] to return the error. If you use
    /// `anyhow`, let `work` return a [`BoxError`](crate::BoxError) and add `.map_err(anyhow::Error::from_boxed)`.
    ///
    /// For events published in `work`, the bus calls the observers' `publish_finished` hook and wakes the dispatcher
    /// only after the commit. It does neither for a run that was rolled back.
    ///
    /// # Errors
    /// Returns the same errors as [`RelayBus::transaction`]. Also returns `RELAYBUS_CONFIGURATION` if the store does
    /// not support the isolation level or `attempts` is 0.
    ///
    /// # Cancel safety
    /// Dropping the future rolls back, unless the commit was already sent.
    #[doc(alias("isolation level", "serializable"))]
    #[allow(
        clippy::manual_async_fn,
        reason = "`Send` is promised here: a spawned task that must find it out inside cannot for every type, `BoxError` among them"
    )]
    pub fn transaction_at<T, E>(
        &self,
        level: IsolationLevel,
        attempts: u32,
        work: impl for<'a> Work<&'a mut S::Transaction, Result<T, E>, Fut: Send> + Clone + Send,
    ) -> impl Future<Output = Result<T, E>> + Send
    where
        T: Send,
        E: From<Error> + IsSerializationFailure + Send,
    {
        async move {
            if attempts == 0 {
                return Err(Error::configuration(
                    "`attempts` of a transaction is 0, expected at least 1",
                )
                .into());
            }
            let (engine, store) = (&self.engine, &*self.store);
            let may_rerun =
                |error: &E| level > IsolationLevel::ReadCommitted && is_conflict(error, store);
            rerun(engine, store, level, attempts, may_rerun, itself, work).await
        }
    }

    /// Opens a transaction that you commit explicitly with [`BusTransaction::commit`]. Dropping it rolls it back.
    ///
    /// ```
    /// # use relaybus::{memory::MemoryStore, Event, RelayBus, Result};
    /// # use serde::{Deserialize, Serialize};
    /// # #[derive(Event, Serialize, Deserialize)] #[event("order.placed.v1")] struct OrderPlaced {}
    /// # async fn example(bus: RelayBus<MemoryStore>) -> Result<()> {
    /// let mut tx = bus.begin().await?;
    /// bus.publish(tx.store_transaction(), OrderPlaced {}).await?;
    /// tx.commit().await
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns the store's error.
    ///
    /// # Cancel safety
    /// Dropping the future leaves no transaction open.
    pub async fn begin(&self) -> Result<BusTransaction<S>> {
        let inner = open(&self.engine, &*self.store, None, &[]).await?;
        Ok(BusTransaction {
            inner,
            engine: self.engine.clone(),
        })
    }
}

/// Why a run of a transaction did not count.
pub(super) enum Unfinished<E> {
    /// Nothing of it was kept.
    RolledBack(E),
    /// It is not known whether it committed.
    InDoubt(E),
}

impl<E> Unfinished<E> {
    pub(super) fn into_error(self) -> E {
        match self {
            Self::RolledBack(error) | Self::InDoubt(error) => error,
        }
    }
}

/// Whether the error reports a serialization failure, or has one among its causes.
pub(super) fn is_conflict(error: &impl IsSerializationFailure, store: &impl EventStore) -> bool {
    error.is_serialization_failure()
        || (error.as_error()).is_some_and(|error| caused_by_conflict(error, store))
}

pub(super) fn caused_by_conflict(
    error: &(dyn std::error::Error + 'static),
    store: &impl EventStore,
) -> bool {
    causes(error).any(|error| {
        Steering::of(error) == Some(Steering::Rerun)
            || store.parts().backend.is_serialization_failure(error)
    })
}

/// Runs `work` up to `attempts` times, for as long as it is rolled back with an error that `may_rerun` accepts.
pub(super) async fn rerun<S: EventStore, H: Send + 'static, T: Send, E: From<Error> + Send>(
    engine: &Arc<Engine>,
    store: &S,
    level: IsolationLevel,
    attempts: u32,
    may_rerun: impl Fn(&E) -> bool + Send,
    lend: for<'a> fn(&'a mut S::Transaction) -> Result<&'a mut H>,
    work: impl for<'a> Work<&'a mut H, Result<T, E>, Fut: Send> + Clone + Send,
) -> Result<T, E> {
    let mut keys: Vec<u64> = Vec::new();
    for run in 1..attempts {
        match attempt(engine, store, Some(level), &mut keys, lend, work.clone()).await {
            Err(Unfinished::RolledBack(error)) if may_rerun(&error) => {}
            ended => return ended.map_err(Unfinished::into_error),
        }
        engine.pause_after_conflict(run).await;
    }
    let last = attempt(engine, store, Some(level), &mut keys, lend, work);
    last.await.map_err(Unfinished::into_error)
}

/// One run: opens a transaction, gives `work` what `lend` takes out of it, commits or rolls back. `contended_keys`
/// carries the keys of conflicts from one run to the next.
///
/// This is compiled once per closure, so the steps that do not need its type are separate functions.
pub(super) async fn attempt<S, H, T, E, F>(
    engine: &Arc<Engine>,
    store: &S,
    level: Option<IsolationLevel>,
    contended_keys: &mut Vec<u64>,
    lend: for<'a> fn(&'a mut S::Transaction) -> Result<&'a mut H>,
    work: F,
) -> Result<T, Unfinished<E>>
where
    S: EventStore,
    H: Send + 'static,
    T: Send,
    E: From<Error> + Send,
    F: for<'a> Work<&'a mut H, Result<T, E>, Fut: Send> + Send,
{
    let mut transaction = match open(engine, store, level, contended_keys).await {
        Ok(transaction) => transaction,
        Err(error) => return Err(Unfinished::RolledBack(error.into())),
    };
    let locals = TaskLocals::of(store, level, &mut transaction);
    let lost = transaction.__until_lost();
    // The initial value is never returned: either `work` replaces it, or `ran` is an error.
    let mut answer = Err(Error::TransactionEnded { source: None });
    let ran = match lend(&mut transaction) {
        Ok(handle) => {
            let answer = &mut answer;
            let work = pin!(async move { *answer = Ok(work(handle).await) });
            locals.run(engine, work, lost).await
        }
        Err(error) => Err(error),
    };
    let error = match ran.and(answer) {
        Ok(Ok(value)) => {
            return match transaction.commit().await {
                Ok(()) => {
                    locals.committed(engine);
                    Ok(value)
                }
                Err(CommitError::RolledBack(error)) => Err(Unfinished::RolledBack(error.into())),
                Err(CommitError::InDoubt(error)) => Err(Unfinished::InDoubt(error.into())),
            };
        }
        Ok(Err(error)) => error,
        Err(overrun) => overrun.into(),
    };
    merge_keys(contended_keys, transaction.contended_keys());
    // A failed rollback leaves nothing behind either: the store drops the connection.
    drop(transaction.rollback().await);
    Err(Unfinished::RolledBack(error))
}

/// The task-local values by which code finds the transaction that it runs in.
struct TaskLocals {
    isolated: Option<Arc<Isolated>>,
    database: Option<Database>,
}

impl TaskLocals {
    /// The transaction must not move until its work has ended.
    fn of<S: EventStore>(
        store: &S,
        level: Option<IsolationLevel>,
        transaction: &mut S::Transaction,
    ) -> Self {
        Self {
            isolated: level
                .map(|level| Isolated::of(level, transaction, store.parts().backend.handles())),
            database: StoreTransaction::database(transaction)
                .or(store.parts().backend.database())
                .cloned(),
        }
    }

    /// Runs `work` with these values, within the transaction timeout.
    async fn run(
        &self,
        engine: &Engine,
        work: Pin<&mut (dyn Future<Output = ()> + Send + '_)>,
        lost: Option<BoxFuture<'static, Error>>,
    ) -> Result {
        let work = engine::within(self.isolated.clone(), work);
        tokio::select! {
            biased;
            ran = engine.within_transaction_timeout(inside(self.database.as_ref(), work)) => ran,
            Some(error) = OptionFuture::from(lost) => Err(error),
        }
    }

    fn committed(&self, engine: &Arc<Engine>) {
        engine.committed();
        if let Some(isolated) = &self.isolated {
            isolated.committed();
        }
    }
}

fn merge_keys(keys: &mut Vec<u64>, more: Vec<u64>) {
    keys.extend(more);
    keys.sort_unstable();
    keys.dedup();
}

fn itself<T>(transaction: &mut T) -> Result<&mut T> {
    Ok(transaction)
}

async fn open<S: EventStore>(
    engine: &Engine,
    store: &S,
    level: Option<IsolationLevel>,
    contended_keys: &[u64],
) -> Result<S::Transaction> {
    let strictest = store.parts().backend.capabilities().strictest_isolation;
    if level > strictest {
        let name = store.parts().backend.name();
        return Err(Error::configuration(
            match strictest.map(IsolationLevel::as_str) {
                Some(level) => {
                    format!(
                        "the {name} store has no isolation level above `{level}`: use that level or a lower one"
                    )
                }
                None => format!(
                    "the {name} store has no isolation levels: use `transaction`, which does not request an isolation level"
                ),
            },
        ));
    }
    store
        .begin(&TransactionOptions {
            isolation: level,
            budget: engine.options.transaction_timeout,
            contended_keys: contended_keys.to_vec(),
            ..TransactionOptions::default()
        })
        .await
}

/// A transaction opened by [`RelayBus::begin`]. It rolls back if it is dropped without a commit.
pub struct BusTransaction<S: EventStore> {
    inner: S::Transaction,
    engine: Arc<Engine>,
}

impl<S: EventStore> std::fmt::Debug for BusTransaction<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("BusTransaction")
    }
}

impl<S: EventStore> BusTransaction<S> {
    /// Returns the store's transaction, for publishing events and running your own statements.
    pub fn store_transaction(&mut self) -> &mut S::Transaction {
        &mut self.inner
    }

    /// Commits the transaction.
    ///
    /// # Errors
    /// Returns the store's error. If the response to the commit was lost, the transaction may still have committed.
    ///
    /// # Cancel safety
    /// If the future is dropped, the transaction may or may not commit.
    pub async fn commit(self) -> Result<()> {
        self.inner.commit().await?;
        self.engine.committed();
        Ok(())
    }

    /// Rolls the transaction back and waits for the rollback to finish.
    ///
    /// # Errors
    /// Returns the store's error. The transaction's writes are discarded even then.
    ///
    /// # Cancel safety
    /// Dropping the future rolls back too.
    pub async fn rollback(self) -> Result<()> {
        self.inner.rollback().await
    }
}

/// Implemented by error types that can report whether they are a serialization failure. [`RelayBus::transaction_at`]
/// uses it to decide whether to retry a transaction.
///
/// A `#[transaction]` function uses this trait if its error type implements it. Otherwise, it searches the causes of
/// any standard error or `anyhow::Error`.
///
/// ```
/// # use relaybus::bus::IsSerializationFailure;
/// #[derive(Debug, thiserror::Error)]
/// enum AppError {
///     #[error("the bus failed")]
///     Bus(#[from] relaybus::Error),
///     #[error("the limit is reached")]
///     LimitReached,
/// }
///
/// impl IsSerializationFailure for AppError {
///     fn is_serialization_failure(&self) -> bool {
///         matches!(self, Self::Bus(error) if error.is_serialization_failure())
///     }
///
///     // Lets the store find an error of its database client among the causes.
///     fn as_error(&self) -> Option<&(dyn std::error::Error + 'static)> {
///         Some(self)
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "the error type `{Self}` does not implement `IsSerializationFailure`",
    label = "needed to decide whether to retry the transaction after a serialization failure",
    note = "if the type is your own, implement `relaybus::bus::IsSerializationFailure` for it, and make it recognize serialization failures in any database errors that it wraps",
    note = "otherwise, return `relaybus::BoxError` and convert it after the transaction, as in `.map_err(anyhow::Error::from_boxed)`",
    note = "a `#[transaction]` function can also return `anyhow::Error`, or a type that implements `std::error::Error`"
)]
pub trait IsSerializationFailure {
    /// Whether the database aborted the transaction with a serialization failure, so that retrying the whole
    /// transaction may succeed.
    fn is_serialization_failure(&self) -> bool;

    /// Returns this value as a standard error, so that the store can search it and its causes for a serialization
    /// failure from its database client.
    ///
    /// Defaults to `None`, in which case only [`IsSerializationFailure::is_serialization_failure`] is used. This
    /// crate's error type and [`BoxError`](crate::BoxError) return themselves.
    fn as_error(&self) -> Option<&(dyn std::error::Error + 'static)> {
        None
    }
}

impl IsSerializationFailure for Error {
    fn is_serialization_failure(&self) -> bool {
        matches!(self, Self::SerializationFailure { .. })
    }

    fn as_error(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(self)
    }
}

impl IsSerializationFailure for crate::BoxError {
    fn is_serialization_failure(&self) -> bool {
        causes(&**self).any(|error| Steering::of(error) == Some(Steering::Rerun))
    }

    fn as_error(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&**self)
    }
}
