//! A store wrapper that passes every call through an [`Interceptor`].

mod interceptor;
mod through;

pub use interceptor::{Interceptor, Part};

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use super::operate::Answer;
use super::subscriptions::Versioned;
use super::timers::{StoredTimer, TimerFound, TimerWrite};
use super::{AppendBatch, Appended, Completed, EventStore, Parts, Settled, TransactionOptions};
use crate::clock::Timestamp;
use crate::error::Result;
use crate::store::Family;
use crate::store::operate::Delivery;

/// A store that passes the calls of another store through an [`Interceptor`], to which it dereferences. Cloning is
/// cheap. Any release may change this type.
///
/// A handler's transaction completes each delivery with [`EventStore::complete_in`] and then commits, even if the inner
/// store could do both in one step. The interceptor therefore sees every completion. It does not see a publisher read
/// the subscriptions in its own transaction.
///
/// ```
/// use relaybus::store::{EventStore, Intercepted, Interceptor, Part};
/// use relaybus::{MemoryStore, Result};
///
/// struct Logged;
///
/// impl Interceptor for Logged {
///     async fn call<'a, T: Send + 'a>(
///         &'a self,
///         _: Part,
///         name: &'static str,
///         work: impl Future<Output = Result<T>> + Send + 'a,
///     ) -> Result<T> {
///         println!("the bus calls `{name}`");
///         work.await
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<()> {
/// let store = Intercepted::new(MemoryStore::new(), Logged);
/// store.setup().await
/// # }
/// ```
pub struct Intercepted<S, I> {
    inner: Arc<S>,
    interceptor: Arc<I>,
    parts: Parts,
}

impl<S: EventStore, I: Interceptor> Intercepted<S, I> {
    /// Wraps `store`.
    pub fn new(store: S, interceptor: I) -> Self {
        Self::sharing(Arc::new(store), Arc::new(interceptor))
    }

    /// Like [`new`](Self::new), for a store and an interceptor that are also used elsewhere.
    pub fn sharing(store: Arc<S>, interceptor: Arc<I>) -> Self {
        Self {
            parts: store.parts().intercepted(Arc::clone(&interceptor)),
            inner: store,
            interceptor,
        }
    }

    /// Boxes the call, because the compiler cannot otherwise prove that an `async fn` which awaits it is `Send`.
    fn call_in_transaction<'a, T: Send + 'a>(
        &'a self,
        name: &'static str,
        work: impl Future<Output = Result<T>> + Send + 'a,
    ) -> Answer<'a, T> {
        Box::pin(async move { self.interceptor.call(Part::Transaction, name, work).await })
    }
}

impl<S, I> Clone for Intercepted<S, I> {
    fn clone(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
            interceptor: Arc::clone(&self.interceptor),
            parts: self.parts.clone(),
        }
    }
}

impl<S, I> fmt::Debug for Intercepted<S, I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Intercepted")
            .field(&self.parts.backend.name())
            .finish()
    }
}

impl<S, I> Deref for Intercepted<S, I> {
    type Target = I;

    fn deref(&self) -> &I {
        &self.interceptor
    }
}

impl<S: EventStore, I: Interceptor> EventStore for Intercepted<S, I> {
    type Family = S::Family;
    type Transaction = S::Transaction;

    fn parts(&self) -> &Parts {
        &self.parts
    }

    fn begin<'a>(
        &'a self,
        options: &'a TransactionOptions,
    ) -> impl Future<Output = Result<S::Transaction>> + Send + 'a {
        self.call_in_transaction("begin", self.inner.begin(options))
    }

    async fn append<'c>(
        &'c self,
        handle: <S::Family as Family>::Handle<'c>,
        batch: &AppendBatch,
    ) -> Result<Appended> {
        self.interceptor.append(&*self.inner, handle, batch).await
    }

    fn subscriptions_in<'c>(
        &'c self,
        handle: <S::Family as Family>::Handle<'c>,
        batch: &'c AppendBatch,
    ) -> impl Future<Output = Result<Option<Versioned>>> + Send {
        self.inner.subscriptions_in(handle, batch)
    }

    async fn server_time_in<'c>(
        &'c self,
        handle: <S::Family as Family>::Handle<'c>,
    ) -> Result<Option<Timestamp>> {
        if !I::KEEPS_CLOCK {
            return Ok(None);
        }
        self.inner.server_time_in(handle).await
    }

    fn put_timer<'c>(
        &'c self,
        handle: <S::Family as Family>::Handle<'c>,
        timer: &'c TimerWrite<'c>,
    ) -> impl Future<Output = Result<TimerFound>> + Send {
        self.call_in_transaction("put_timer", self.inner.put_timer(handle, timer))
    }

    fn take_timers<'c>(
        &'c self,
        handle: <S::Family as Family>::Handle<'c>,
        names: &'c [&'c str],
        now: Timestamp,
    ) -> impl Future<Output = Result<Vec<StoredTimer>>> + Send {
        self.call_in_transaction("take_timers", self.inner.take_timers(handle, names, now))
    }

    fn mark_announced<'c>(
        &'c self,
        handle: <S::Family as Family>::Handle<'c>,
        letters: &'c [&'c Delivery],
    ) -> impl Future<Output = Result<bool>> + Send {
        self.call_in_transaction("mark_announced", self.inner.mark_announced(handle, letters))
    }

    fn complete_in<'a>(
        &'a self,
        transaction: &'a mut S::Transaction,
        completed: &'a Completed,
        now: Timestamp,
    ) -> impl Future<Output = Result<Settled>> + Send + 'a {
        self.call_in_transaction(
            "complete_in",
            self.inner.complete_in(transaction, completed, now),
        )
    }
}
