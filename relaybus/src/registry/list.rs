//! The explicit handler list that `handlers![..]` builds. The compiler checks it against the store's family.

use std::fmt;
use std::marker::PhantomData;

use super::entry::{Consumers, Entry, LentBy};
use crate::store::Family;

/// A list of handlers to register with a bus. `F` identifies the kind of store, such as PostgreSQL, so that the
/// compiler can check that the store provides the transaction types that the handlers take. The
/// [`handlers!`](crate::handlers) macro builds the list.
pub struct HandlerList<F> {
    entries: Vec<Entry>,
    family: PhantomData<fn() -> F>,
}

impl<F> Default for HandlerList<F> {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            family: PhantomData,
        }
    }
}

impl<F: Family> HandlerList<F> {
    /// Creates an empty list.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the handlers of `H`: the single handler of a `#[consumer]` function, or all handlers of a `#[consumers]`
    /// type.
    pub fn add<H: Consumers>(&mut self)
    where
        H::Handles: LentBy<F>,
    {
        self.entries.extend_from_slice(H::ENTRIES);
    }
}

impl<F> HandlerList<F> {
    /// The handlers, in the order they were added.
    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }
}

impl<F> Clone for HandlerList<F> {
    fn clone(&self) -> Self {
        Self {
            entries: self.entries.clone(),
            family: PhantomData,
        }
    }
}

impl<F> fmt::Debug for HandlerList<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.entries.iter().map(|entry| entry.id))
            .finish()
    }
}

/// Builds a list of handlers to register with a bus. Each item is the path of a function with `#[consumer]` or of a
/// type with `#[consumers]`, and can have `#[cfg(..)]` attributes.
///
/// The compiler checks that the handlers are compatible with the bus's store. Listing a handler from another crate also
/// ensures that the crate is linked. Without any reference to a crate, the linker drops its handler registrations.
///
/// ```
/// use relaybus::{Event, MemoryStore, RelayBus, consumer, consumers, handlers};
/// # #[derive(Event, serde::Serialize, serde::Deserialize)]
/// # #[event("order.placed.v1")]
/// # struct OrderPlaced {}
///
/// #[consumer(OrderPlaced, id = "shipping.ship")]
/// async fn ship(event: OrderPlaced) {}
///
/// struct Billing;
///
/// #[consumers]
/// impl Billing {
///     #[consumer(OrderPlaced, id = "billing.bill")]
///     async fn bill(&self, event: OrderPlaced) {}
/// }
///
/// let bus = RelayBus::builder(MemoryStore::new()).provide(Billing).handlers(handlers![ship, Billing]).build()?;
/// assert_eq!(bus.handlers().len(), 2);
/// # Ok::<(), relaybus::Error>(())
/// ```
#[macro_export]
macro_rules! handlers {
    ($($handlers:tt)*) => {
        $crate::__private::handler_list! { [$crate] $($handlers)* }
    };
}
