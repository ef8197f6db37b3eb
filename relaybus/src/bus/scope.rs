//! Decides whether a `#[transaction]` function opens its own transaction or joins its caller's.

use std::any::{Any, TypeId};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::RelayBus;
use super::error_probe::Classifier;
use super::transaction::{Unfinished, Work, attempt, rerun};
use crate::engine::{Engine, Isolated};
use crate::error::{Error, Result};
use crate::store::{AnyTransaction, EventStore, IsolationLevel, Lends, StoreTransaction};

/// How long a `#[transaction]` function is retried on a bus without a transaction timeout. MongoDB's drivers use the
/// same limit.
const RETRY_WITHOUT_TIMEOUT: Duration = Duration::from_secs(120);

/// The argument that callers pass to a `#[transaction]` function for its `&mut H` parameter: either a bus or an open
/// transaction.
///
/// Passing `&bus` opens a new transaction, which commits if the function returns `Ok` and rolls back otherwise. Passing
/// `&mut *tx` joins the caller's transaction. With a bus, `H` can be any handle type that its store provides: the
/// store's own transaction, the database client's connection inside it, or [`AnyTransaction`].
///
/// ```
/// # use relaybus::memory::{MemoryStore, MemoryTransaction};
/// # use relaybus::{Event, RelayBus, Result, transaction};
/// # use serde::{Deserialize, Serialize};
/// # #[derive(Event, Serialize, Deserialize)] #[event("order.placed.v1")] struct OrderPlaced {}
/// #[transaction]
/// async fn place(tx: &mut MemoryTransaction, bus: &RelayBus<MemoryStore>) -> Result {
///     bus.publish(tx, OrderPlaced {}).await?;
///     Ok(())
/// }
///
/// #[transaction]
/// async fn place_two(tx: &mut MemoryTransaction, bus: &RelayBus<MemoryStore>) -> Result {
///     place(&mut *tx, bus).await?;
///     place(tx, bus).await
/// }
/// # async fn example(bus: RelayBus<MemoryStore>) -> Result {
/// place_two(&bus, &bus).await
/// # }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is neither a bus nor a transaction handle `&mut {H}`",
    label = "expected `&RelayBus<_>` or `&mut {H}`",
    note = "a `#[transaction]` function opens a new transaction if you pass a reference to the bus, and runs in your transaction if you pass that instead",
    note = "if the bus is in an `Arc` or a `State`, dereference it: `&*bus`, or `&**bus` behind a reference",
    note = "if the function takes the database client's own type, pass `tx.connection()`; for a `MongoTransaction` pass `&mut **tx`, and for an `AnyTransaction` pass `tx.connection::<{H}>()?`",
    note = "otherwise, give both functions the same handle type: a store's own handle cannot be passed as an `AnyTransaction`"
)]
pub trait TransactionScope<H>: Sized + Send {
    /// Returns whether to open a new transaction or to join the caller's.
    #[doc(hidden)]
    fn scope<'s>(self) -> Scope<'s, H>
    where
        Self: 's;
}

/// Selects whether a function marked `#[transaction]` opens a new database transaction or joins the transaction of its
/// caller.
#[doc(hidden)]
pub struct Scope<'s, H>(Where<'s, H>);

enum Where<'s, H> {
    Open(&'s Arc<Engine>),
    Join(&'s mut H),
}

impl<S: EventStore, H: Send + 'static> TransactionScope<H> for &RelayBus<S>
where
    S::Family: Lends<H>,
{
    fn scope<'s>(self) -> Scope<'s, H>
    where
        Self: 's,
    {
        Scope(Where::Open(&self.engine))
    }
}

impl<H: Send> TransactionScope<H> for &mut H {
    fn scope<'s>(self) -> Scope<'s, H>
    where
        Self: 's,
    {
        Scope(Where::Join(self))
    }
}

/// Runs the body of a `#[transaction]` function once, in a new transaction or in the caller's. Used by generated code.
///
/// Boxed, because the compiler cannot prove a future `Send` that has the work and an error with a
/// lifetime in it, such as `Box<dyn Error + 'static>`, once it has forgotten the lifetimes.
#[doc(hidden)]
pub fn run_transaction<'s, H, T, E, F>(
    scope: impl TransactionScope<H> + 's,
    level: Option<IsolationLevel>,
    work: F,
) -> BoxFuture<'s, Result<T, E>>
where
    H: Send + 'static,
    T: Send + 's,
    E: From<Error> + Send + 's,
    F: for<'a> Work<&'a mut H, Result<T, E>, Fut: Send> + Send + 's,
{
    let scope = scope.scope().0;
    Box::pin(async move {
        match scope {
            Where::Open(engine) => {
                attempt(engine, &engine.store, level, &mut Vec::new(), lend, work)
                    .await
                    .map_err(Unfinished::into_error)
            }
            Where::Join(handle) => join(handle, level, work).await,
        }
    })
}

/// Runs the body of a `#[transaction]` function, and retries it after a serialization failure, up to `attempts` times
/// in total, or until the transaction timeout has passed. A body that joins its caller's transaction is not retried.
/// Used by generated code.
#[doc(hidden)]
pub fn rerun_transaction<'s, H, T, E, F>(
    scope: impl TransactionScope<H> + 's,
    level: IsolationLevel,
    attempts: Option<u32>,
    is_conflict: Classifier<E>,
    work: F,
) -> BoxFuture<'s, Result<T, E>>
where
    H: Send + 'static,
    T: Send + 's,
    E: From<Error> + Send + 's,
    F: for<'a> Work<&'a mut H, Result<T, E>, Fut: Send> + Clone + Send + 's,
{
    let scope = scope.scope().0;
    Box::pin(async move {
        let engine = match scope {
            Where::Open(engine) => engine,
            Where::Join(handle) => return join(handle, Some(level), work).await,
        };
        let timeout = engine.options.transaction_timeout;
        let until =
            (engine.clock.monotonic()).saturating_add(timeout.unwrap_or(RETRY_WITHOUT_TIMEOUT));
        let is_in_time = || attempts.is_some() || engine.clock.monotonic() < until;
        let may_rerun = |error: &E| is_conflict(error, &engine.store) && is_in_time();
        let most: u32 = attempts.unwrap_or(u32::MAX);
        rerun(engine, &engine.store, level, most, may_rerun, lend, work).await
    })
}

/// Runs `work` once in the caller's transaction. Only the function that opened the transaction can retry it.
async fn join<H, T, E, F>(handle: &mut H, level: Option<IsolationLevel>, work: F) -> Result<T, E>
where
    E: From<Error>,
    F: for<'a> Work<&'a mut H, Result<T, E>, Fut: Send>,
{
    if let Some(wanted) = level {
        let running = Isolated::at(std::ptr::from_mut(handle).addr()).map(|one| one.level());
        if running != Some(wanted) {
            let running = running.map_or("the database's default", IsolationLevel::as_str);
            return Err(Error::TransactionIsolationConflict {
                wanted: wanted.as_str(),
                running,
            }
            .into());
        }
    }
    work(handle).await
}

fn lend<H: 'static>(transaction: &mut AnyTransaction) -> Result<&mut H> {
    let lent: Option<&mut (dyn Any + Send)> = transaction.lend(TypeId::of::<H>());
    lent.and_then(|lent| lent.downcast_mut()).ok_or_else(|| {
        Error::configuration(format!(
            "this bus's store does not provide transaction handles of type `{}`: use the store's own transaction type, or on PostgreSQL pass your client's pool to `PostgresStore::transactions_on`",
            crate::store::TypeRef::of::<H>().short_name()
        ))
    })
}
