//! Handlers of whole catalogs: the entries behind the generated handler traits.

use std::marker::PhantomData;

use super::text::Text;
use super::{Catalog, EventMeta, MemberOf};
use crate::error::{BoxError, Result};
use crate::event::{Envelope, HashedType};
use crate::registry::{
    CallFn, ConsumerOptions, Entry, FromDelivery, HandlerContext, Needs, Parts, decode_any,
};
use crate::store::TypeRef;

/// The return type of the handler methods that `#[catalog]` generates, one per event. You can use `?` on any error in
/// these methods. If the error is a relaybus error, the bus still recognizes it, for example to decide whether to retry
/// the delivery.
pub type HandlerResult = std::result::Result<(), BoxError>;

/// Implemented for a catalog when `T` implements the catalog's handler trait. The mode `M` says whether the handlers
/// run in a transaction. `#[catalog]` generates the implementations.
#[diagnostic::on_unimplemented(
    message = "`{T}` does not handle the catalog `{Self}`",
    label = "does not implement the handler trait of `{Self}`",
    note = "write `impl {Self}Handlers for {T}` with one method per event, or `impl {Self}TxHandlers<H> for {T}` to \
         handle the events in a transaction"
)]
pub trait HandledBy<T, M = Directly>: Catalog {
    /// One entry per event, in the order of [`Catalog::EVENTS`].
    const ENTRIES: &'static [CatalogEntry];
}

/// The [`HandledBy`] mode for handlers that run without a transaction.
#[derive(Debug)]
pub enum Directly {}

/// The [`HandledBy`] mode for handlers that run in a database transaction, with a transaction handle of type `H`.
#[derive(Debug)]
pub struct InTransaction<H>(PhantomData<fn() -> H>);

/// Describes one method of a catalog's handler trait: the event that it handles, and how the bus calls it. The entry's id is
/// the method's name, such as `on_order_placed`, with which the handler id ends.
#[derive(Clone, Copy, Debug)]
pub struct CatalogEntry(pub(super) Entry);

impl CatalogEntry {
    /// Creates the entry for a non-transactional handler: the method of `T` that handles the event `E`. Used by
    /// generated code.
    #[must_use]
    pub const fn of<C, E: MemberOf<C>, T: 'static>(method: &'static str, call: CallFn) -> Self {
        Self(Entry {
            id: method,
            events: const { &[HashedType::of::<E>()] },
            needs: const { &[Needs::Instance(TypeRef::of::<T>()), Needs::Event] },
            decode: decode_any::<E>,
            call,
            consumer: TypeRef::of::<(T, E)>(),
            ..Entry::NOTHING
        })
    }

    /// Creates the entry for a transactional handler: the method of `T` that handles the event `E`. The method receives
    /// its database transaction as `&mut H`. Used by generated code.
    #[must_use]
    pub const fn transactional<C, E: MemberOf<C>, T: 'static, H: 'static>(
        method: &'static str,
        call: CallFn,
    ) -> Self {
        Self(Entry {
            needs: const {
                &[
                    Needs::Instance(TypeRef::of::<T>()),
                    Needs::Event,
                    Needs::Handle(TypeRef::of::<H>()),
                ]
            },
            transactional: true,
            consumer: TypeRef::of::<(T, E, H)>(),
            ..Self::of::<C, E, T>(method, call).0
        })
    }
}

/// Collects the arguments that the bus passes to a handler method. `T` is the type that implements the catalog's
/// handler trait. Used by generated code.
///
/// # Errors
/// Returns `RELAYBUS_CONFIGURATION` if the bus was given no instance of `T`.
pub fn arguments<'p, T, E>(
    parts: &mut Parts<'p>,
) -> Result<(&'p T, &'p Envelope<E>, &'p HandlerContext)>
where
    T: Send + Sync + 'static,
    E: Send + 'static,
{
    let this = parts.state_ref::<T>()?;
    let event = <&'p Envelope<E> as FromDelivery<'p, E, _>>::from_delivery(parts)?;
    Ok((this, event, parts.context()))
}

/// The arguments of a transactional method.
type ArgumentsIn<'p, T, E, H> = (&'p T, &'p Envelope<E>, &'p mut H, &'p HandlerContext);

/// Collects the arguments that the bus passes to a transactional handler method, including the database transaction.
/// `T` is the type that implements the catalog's handler trait, and `H` is the type of the transaction handle. Used by
/// generated code.
///
/// # Errors
/// Returns `RELAYBUS_CONFIGURATION` if the bus was given no instance of `T`, or if the store cannot provide its
/// transaction as an `H`.
pub fn arguments_in<'p, T, E, H>(parts: &mut Parts<'p>) -> Result<ArgumentsIn<'p, T, E, H>>
where
    T: Send + Sync + 'static,
    E: Send + 'static,
    H: 'static,
{
    let handle = parts.handle::<H>()?;
    let (this, event, context) = arguments(parts)?;
    Ok((this, event, handle, context))
}

/// Longest handler id, in bytes.
const MAX_ID: usize = 255;

/// A handler id of the form `<prefix>.<method>`, built at compile time.
pub struct CatalogId(Text<MAX_ID>);

/// Returns one handler id for each of the first `N` entries of `events`. The code that `#[consumers]` generates calls
/// this function at compile time, so you do not need to call it yourself.
///
/// A catalog is an enum that lists event types, and its handler trait has one method per event. The bus registers each
/// method as a separate handler, identified by `prefix`, a dot and the method's name. For example, the prefix
/// `shipping` and the method `on_order_placed` give the id `shipping.on_order_placed`.
///
/// # Panics
/// Panics if an id is longer than 255 bytes. In generated code, this panic is a compile error.
#[must_use]
#[track_caller]
pub const fn ids<const N: usize>(prefix: &str, events: &[EventMeta]) -> [CatalogId; N] {
    let mut ids = [const { CatalogId(Text::new()) }; N];
    let mut i = 0;
    while i < N {
        let method: &str = events[i].method;
        assert!(
            prefix.len() + 1 + method.len() <= MAX_ID,
            "a handler id (the prefix plus the method name) is longer than 255 bytes: use a shorter `prefix`"
        );
        ids[i] = CatalogId(Text::new().with(prefix).with(".").with(method));
        i += 1;
    }
    ids
}

/// Builds one registration entry for each event of a catalog. The bus uses the entry to register that event's handler
/// method. Used by generated code.
#[must_use]
pub const fn entries<const N: usize>(
    ids: &'static [CatalogId; N],
    handlers: &[CatalogEntry],
    options: ConsumerOptions,
    location: &'static str,
) -> [Entry; N] {
    let mut entries = [Entry::NOTHING; N];
    let mut i = 0;
    while i < N {
        entries[i] = Entry {
            id: ids[i].0.as_str(),
            options,
            location,
            ..handlers[i].0
        };
        i += 1;
    }
    entries
}

/// Marks the entries of a block without `prefix`. Used by generated code.
#[must_use]
pub const fn with_default_prefix<const N: usize>(mut entries: [Entry; N]) -> [Entry; N] {
    let mut i = 0;
    while i < N {
        entries[i].has_derived_id = true;
        i += 1;
    }
    entries
}
