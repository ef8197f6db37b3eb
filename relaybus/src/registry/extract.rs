//! Handler arguments. The [`FromDelivery`] trait defines how each argument is extracted, so type aliases, renamed
//! imports and custom extractors work the same way as the built-in types.

use std::any::{Any, TypeId};
use std::fmt;
use std::marker::PhantomData;

use tokio_util::sync::CancellationToken;

use super::state::{State, States};
use crate::error::{Error, Result};
use crate::event::Envelope;
use crate::registry::HandlerContext;
use crate::store::{AnyTransaction, Family, HandleOf, StoreTransaction, TypeRef};

/// The data from which a handler's arguments are extracted: the event, the context, provided state and the transaction.
pub struct Parts<'p> {
    event: Option<&'p mut (dyn Any + Send)>,
    context: &'p HandlerContext,
    states: &'p States,
    transaction: Option<&'p mut AnyTransaction>,
}

impl<'p> Parts<'p> {
    pub(crate) fn new(
        event: &'p mut (dyn Any + Send),
        context: &'p HandlerContext,
        states: &'p States,
        transaction: Option<&'p mut AnyTransaction>,
    ) -> Self {
        Self {
            event: Some(event),
            context,
            states,
            transaction,
        }
    }

    /// The context of the delivery.
    #[must_use]
    pub fn context(&self) -> &'p HandlerContext {
        self.context
    }

    /// Returns the value of type `T` that was registered with the builder's `provide` method.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if no value of this type was provided.
    pub fn state<T: ?Sized + Send + Sync + 'static>(&self) -> Result<State<T>> {
        self.states.required().cloned().map(State)
    }

    /// Like [`Parts::state`], but returns a reference that is valid while the handler runs.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if no value of this type was provided.
    pub fn state_ref<T: ?Sized + Send + Sync + 'static>(&self) -> Result<&'p T> {
        self.states.required::<T>().map(|value| &**value)
    }

    /// Returns the database transaction that the handler runs in, as the transaction or connection type `H`. Only one
    /// argument of a handler can take the transaction.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if the handler is not transactional, or if the store provides no handle of type
    /// `H`.
    pub fn handle<H: 'static>(&mut self) -> Result<&'p mut H> {
        self.transaction
            .take()
            .and_then(|transaction| transaction.lend(TypeId::of::<H>()))
            .and_then(|handle| handle.downcast_mut())
            .ok_or_else(|| {
                Error::configuration(format!(
                    "the store has no transaction handle of type `{}` for this handler",
                    std::any::type_name::<H>()
                ))
            })
    }

    fn slot<E: Any + Send>(&mut self) -> Result<&'p mut Option<Envelope<E>>> {
        self.event()
    }

    /// Takes the decoded event, or batch of events.
    pub(super) fn event<T: Any>(&mut self) -> Result<&'p mut T> {
        let event = self.event.take().and_then(|event| event.downcast_mut());
        event.ok_or_else(taken)
    }
}

impl fmt::Debug for Parts<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parts")
            .field("context", &self.context)
            .finish_non_exhaustive()
    }
}

/// What the bus must supply for one argument of a handler, such as shared state or a transaction. Building the bus
/// fails if that is not available.
#[derive(Clone, Copy, Debug)]
pub enum Needs {
    /// The argument needs nothing that the bus has to check for when it is built.
    Nothing,
    /// The event. Only one argument can take it.
    Event,
    /// The context of a single delivery, which a handler of several events cannot take.
    Context,
    /// A value that was registered with the builder's `provide` method.
    State(TypeRef),
    /// The value that a handler method receives as `&self`. It is registered with the builder's `provide` method.
    Instance(TypeRef),
    /// A transaction handle.
    Handle(TypeRef),
}

/// A marker type for the `Kind` parameter of [`FromDelivery`]. It marks a handler argument that is neither the event's
/// payload nor a transaction, such as shared state. The `Kind` parameter exists only to keep the trait's
/// implementations from overlapping.
#[derive(Debug)]
pub enum Part {}
/// A marker type for the `Kind` parameter of [`FromDelivery`]. It marks a handler argument that receives the event's
/// payload.
#[derive(Debug)]
pub enum Payload {}
/// A marker type for the `Kind` parameter of [`FromDelivery`]. It marks a handler argument that receives a database
/// transaction or connection. `F` identifies the kind of store, such as PostgreSQL.
#[derive(Debug)]
pub struct Handle<F>(PhantomData<F>);

/// A type that a handler of event `E` can take as an argument.
///
/// Implement it to write your own extractor:
///
/// ```
/// use relaybus::{registry::{FromDelivery, Parts}, Result};
///
/// struct Attempt(u32);
/// impl<'p, E> FromDelivery<'p, E> for Attempt {
///     fn from_delivery(parts: &mut Parts<'p>) -> Result<Self> {
///         Ok(Attempt(parts.context().attempt()))
///     }
/// }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be an argument of a consumer of `{E}`",
    label = "the bus cannot supply this argument when it delivers `{E}`",
    note = "a consumer can take the event (`{E}`, `Envelope<{E}>` or a reference to one), `&HandlerContext`, `State<T>`, `CancellationToken` or, in a `transactional` consumer, a `&mut` reference to the store's transaction or connection",
    note = "a connection type needs its store: enable the store's feature of `relaybus-stores`, and add `use relaybus_stores as _;` if this crate does not name it anywhere else",
    note = "a consumer with `batch` can take its events as `&[{E}]` or `Vec<Envelope<{E}>>`",
    note = "take a dependency as `State<T>` and pass it to the builder's `.provide(..)`; if the type is your own, you can implement `relaybus::registry::FromDelivery` for it instead"
)]
pub trait FromDelivery<'p, E, Kind = Part>: Sized {
    /// The argument's dependency, which the bus checks when it is built. Defaults to [`Needs::Nothing`].
    const NEEDS: Needs = Needs::Nothing;

    /// Whether the argument takes a batch of events. An extractor that is built on `&[E]` or `Vec<Envelope<E>>` must
    /// set this. Defaults to `false`.
    const IS_BATCH: bool = false;

    /// Extracts the argument from the delivery.
    ///
    /// # Errors
    /// If this returns an error, the handler is not called and the attempt fails with that error.
    fn from_delivery(parts: &mut Parts<'p>) -> Result<Self>;
}

/// Requires an `Envelope` argument to have the consumer's event type. It exists to give a mismatch a clear compile
/// error.
#[diagnostic::on_unimplemented(
    message = "this consumer is for `{E}`, but the argument is an envelope of `{Self}`",
    label = "an envelope of another event"
)]
pub trait SameEvent<E> {}
impl<E> SameEvent<E> for E {}

pub(super) fn taken() -> Error {
    Error::configuration("this handler takes its event twice: keep one argument of it")
}

impl<'p, E, X: SameEvent<E> + Any + Send> FromDelivery<'p, E> for Envelope<X> {
    const NEEDS: Needs = Needs::Event;

    fn from_delivery(parts: &mut Parts<'p>) -> Result<Self> {
        parts.slot::<X>()?.take().ok_or_else(taken)
    }
}

impl<'p, E, X: SameEvent<E> + Any + Send> FromDelivery<'p, E> for &'p Envelope<X> {
    const NEEDS: Needs = Needs::Event;

    fn from_delivery(parts: &mut Parts<'p>) -> Result<Self> {
        parts.slot::<X>()?.as_ref().ok_or_else(taken)
    }
}

impl<'p, E: Any + Send> FromDelivery<'p, E, Payload> for E {
    const NEEDS: Needs = Needs::Event;

    fn from_delivery(parts: &mut Parts<'p>) -> Result<Self> {
        parts
            .slot::<E>()?
            .take()
            .map(|envelope| envelope.payload)
            .ok_or_else(taken)
    }
}

impl<'p, E: Any + Send> FromDelivery<'p, E, Payload> for &'p E {
    const NEEDS: Needs = Needs::Event;

    fn from_delivery(parts: &mut Parts<'p>) -> Result<Self> {
        parts
            .slot::<E>()?
            .as_ref()
            .map(|envelope| &envelope.payload)
            .ok_or_else(taken)
    }
}

impl<'p, E> FromDelivery<'p, E> for &'p HandlerContext {
    const NEEDS: Needs = Needs::Context;

    fn from_delivery(parts: &mut Parts<'p>) -> Result<Self> {
        Ok(parts.context)
    }
}

impl<'p, E> FromDelivery<'p, E> for CancellationToken {
    fn from_delivery(parts: &mut Parts<'p>) -> Result<Self> {
        Ok(parts.context.cancellation())
    }
}

impl<'p, E, T: ?Sized + Send + Sync + 'static> FromDelivery<'p, E> for State<T> {
    const NEEDS: Needs = Needs::State(TypeRef::of::<T>());

    fn from_delivery(parts: &mut Parts<'p>) -> Result<Self> {
        parts.state()
    }
}

impl<'p, E, F: Family, H: HandleOf<F> + Any> FromDelivery<'p, E, Handle<F>> for &'p mut H {
    const NEEDS: Needs = Needs::Handle(TypeRef::of::<H>());

    fn from_delivery(parts: &mut Parts<'p>) -> Result<Self> {
        parts.handle()
    }
}

/// Checks a handler's arguments together, at compile time; the message is the compiler's.
///
/// # Panics
/// When two arguments take the event, two take a handle, or a handle is taken without
/// `transactional`.
#[track_caller]
#[allow(
    clippy::panic,
    reason = "evaluated in a const, the panic is the compiler's message"
)]
pub(super) const fn check_arguments(needs: &[Needs], transactional: bool) {
    let (mut events, mut handles, mut i) = (0, 0, 0);
    while i < needs.len() {
        match needs[i] {
            Needs::Event => events += 1,
            Needs::Handle(_) => handles += 1,
            Needs::Nothing | Needs::Context | Needs::State(_) | Needs::Instance(_) => {}
        }
        i += 1;
    }
    assert!(
        events <= 1,
        "this consumer takes its event twice: remove one of the two arguments"
    );
    assert!(
        handles <= 1,
        "this consumer takes two transaction handles: keep one"
    );
    assert!(
        handles == 0 || transactional,
        "only a transactional consumer can take a `&mut` connection or transaction: add `transactional` to the attribute, as in `#[consumer(OrderPlaced, transactional)]`"
    );
}
