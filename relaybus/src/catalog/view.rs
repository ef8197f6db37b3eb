//! Catalog views: publishers that accept only the events of one catalog.

use std::marker::PhantomData;

use super::{Catalog, Includes, MemberOf, SubsetOf};
use crate::bus::RelayBus;
use crate::event::{Event, HashedType};
use crate::publish::{EventBatch, Publish, PublishAll};
use crate::store::{EventStore, HandleOf};

/// A view of the bus that can publish only the events of the catalog `C`. Create it with `RelayBus::for_catalog`.
///
/// ```
/// # use relaybus::{Event, MemoryStore, RelayBus, Result, catalog};
/// # #[derive(Event, serde::Serialize, serde::Deserialize)] #[event("order.placed.v1")] struct OrderPlaced {}
/// # #[derive(Event, serde::Serialize, serde::Deserialize)] #[event("order.shipped.v1")] struct OrderShipped {}
/// # #[catalog] enum OrderEvents { OrderPlaced(OrderPlaced), OrderShipped(OrderShipped) }
/// # async fn example(bus: RelayBus<MemoryStore>) -> Result {
/// let orders = bus.for_catalog::<OrderEvents>();
/// bus.transaction(async |tx| -> Result {
///     orders.publish(tx, OrderPlaced {}).await?;
///     orders.publish_all(tx, [OrderEvents::from(OrderPlaced {}), OrderShipped {}.into()]).await?;
///     Ok(())
/// })
/// .await
/// # }
/// ```
pub struct CatalogView<C, S: EventStore> {
    bus: RelayBus<S>,
    catalog: PhantomData<fn() -> C>,
}

impl<S: EventStore> RelayBus<S> {
    /// Returns a wrapper around this bus that can publish only the events of the catalog `C`. Publishing any other
    /// event through it is a compile error.
    #[must_use]
    pub fn for_catalog<C: Catalog>(&self) -> CatalogView<C, S> {
        CatalogView::new(self.clone())
    }
}

impl<C: Catalog, S: EventStore> CatalogView<C, S> {
    pub(crate) fn new(bus: RelayBus<S>) -> Self {
        Self {
            bus,
            catalog: PhantomData,
        }
    }

    /// Like [`RelayBus::publish`], but accepts only events of the catalog.
    pub fn publish<'a, H, E>(&'a self, tx: &'a mut H, event: E) -> Publish<'a, S>
    where
        H: HandleOf<S::Family> + ?Sized,
        E: MemberOf<C>,
    {
        self.bus.publish(tx, event)
    }

    /// Publishes several events in the transaction `tx`, like [`RelayBus::publish_all`], but accepts only this
    /// catalog's events. Pass either values of the catalog's enum or values of one of its event types.
    pub fn publish_all<'a, H, I>(&'a self, tx: &'a mut H, events: I) -> PublishAll<'a, S>
    where
        H: HandleOf<S::Family> + ?Sized,
        I: IntoIterator<Item: Into<C>>,
    {
        self.bus.publish_all(tx, batch(events))
    }

    /// Publishes an event in a transaction of its own, like [`RelayBus::publish_detached`]. The event must belong to
    /// this view's catalog.
    pub fn publish_detached<E: MemberOf<C>>(&self, event: E) -> Publish<'_, S> {
        self.bus.publish_detached(event)
    }

    /// Publishes several events in a transaction of their own, like [`RelayBus::publish_all_detached`], but accepts
    /// only this catalog's events. Pass either values of the catalog's enum or values of one of its event types.
    pub fn publish_all_detached<I: IntoIterator<Item: Into<C>>>(
        &self,
        events: I,
    ) -> PublishAll<'_, S> {
        self.bus.publish_all_detached(batch(events))
    }

    /// Returns a view that is restricted to a subset of the catalog's events. `L` is a tuple of event types, or a
    /// catalog declared with `#[catalog(of = C)]`.
    #[must_use]
    pub fn only<L: SubsetOf<C>>(&self) -> SubsetView<L, S> {
        const { distinct(L::TYPES) };
        SubsetView {
            bus: self.bus.clone(),
            list: PhantomData,
        }
    }
}

#[track_caller]
const fn distinct(types: &[HashedType]) {
    let mut i = 0;
    while i < types.len() {
        let mut j = 0;
        while j < i {
            assert!(
                !types[i].is(&types[j]),
                "the list of events in `.only::<..>()` contains an event twice: keep one"
            );
            j += 1;
        }
        i += 1;
    }
}

fn batch<C: Catalog>(events: impl IntoIterator<Item: Into<C>>) -> EventBatch {
    let mut batch = EventBatch::new();
    for event in events {
        event.into().add_to(&mut batch);
    }
    batch
}

impl<C, S: EventStore> Clone for CatalogView<C, S> {
    fn clone(&self) -> Self {
        Self {
            bus: self.bus.clone(),
            catalog: PhantomData,
        }
    }
}

impl<C: Catalog, S: EventStore> std::fmt::Debug for CatalogView<C, S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CatalogView")
            .field("catalog", &C::NAME)
            .finish_non_exhaustive()
    }
}

/// A view of the bus that can publish only the events in the list `L`. Create it with [`CatalogView::only`].
pub struct SubsetView<L, S: EventStore> {
    bus: RelayBus<S>,
    list: PhantomData<fn() -> L>,
}

impl<L, S: EventStore> SubsetView<L, S> {
    /// Publishes an event in the transaction `tx`, like [`RelayBus::publish`]. The event's type must be in `L`, the
    /// list of event types that this view allows.
    pub fn publish<'a, H, E, I>(&'a self, tx: &'a mut H, event: E) -> Publish<'a, S>
    where
        H: HandleOf<S::Family> + ?Sized,
        E: Event,
        L: Includes<E, I>,
    {
        self.bus.publish(tx, event)
    }

    /// Publishes several events of one type in the transaction `tx`, like [`RelayBus::publish_all`]. The type must be
    /// in `L`, the list of event types that this view allows.
    pub fn publish_all<'a, H, E, I>(
        &'a self,
        tx: &'a mut H,
        events: impl IntoIterator<Item = E>,
    ) -> PublishAll<'a, S>
    where
        H: HandleOf<S::Family> + ?Sized,
        E: Event,
        L: Includes<E, I>,
    {
        self.bus
            .publish_all(tx, events.into_iter().collect::<EventBatch>())
    }

    /// Publishes an event in a transaction of its own, like [`RelayBus::publish_detached`]. The event's type must be in
    /// `L`, the list of event types that this view allows.
    pub fn publish_detached<E: Event, I>(&self, event: E) -> Publish<'_, S>
    where
        L: Includes<E, I>,
    {
        self.bus.publish_detached(event)
    }

    /// Publishes several events of one type in a transaction of their own, like [`RelayBus::publish_all_detached`]. The
    /// type must be in `L`, the list of event types that this view allows.
    pub fn publish_all_detached<E, I>(
        &self,
        events: impl IntoIterator<Item = E>,
    ) -> PublishAll<'_, S>
    where
        E: Event,
        L: Includes<E, I>,
    {
        self.bus
            .publish_all_detached(events.into_iter().collect::<EventBatch>())
    }

    /// Creates an empty batch that can mix events of any of the types in the list `L`.
    ///
    /// ```
    /// # use relaybus::{Event, MemoryStore, RelayBus, Result, catalog};
    /// # #[derive(Event, serde::Serialize, serde::Deserialize)] #[event("order.placed.v1")] struct OrderPlaced {}
    /// # #[derive(Event, serde::Serialize, serde::Deserialize)] #[event("order.cancelled.v1")] struct OrderCancelled {}
    /// # #[catalog] enum OrderEvents { OrderPlaced(OrderPlaced), OrderCancelled(OrderCancelled) }
    /// # async fn example(bus: RelayBus<MemoryStore>) -> Result {
    /// let orders = bus.for_catalog::<OrderEvents>().only::<(OrderPlaced, OrderCancelled)>();
    /// let events = orders.batch().with(OrderPlaced {}).with(OrderCancelled {});
    /// bus.transaction(async |tx| -> Result {
    ///     orders.publish_batch(tx, events).await?;
    ///     Ok(())
    /// })
    /// .await
    /// # }
    /// ```
    #[must_use]
    pub fn batch(&self) -> SubsetBatch<L> {
        SubsetBatch {
            events: EventBatch::new(),
            list: PhantomData,
        }
    }

    /// Publishes a batch in the given transaction, like [`RelayBus::publish_all`].
    pub fn publish_batch<'a, H>(&'a self, tx: &'a mut H, batch: SubsetBatch<L>) -> PublishAll<'a, S>
    where
        H: HandleOf<S::Family> + ?Sized,
    {
        self.bus.publish_all(tx, batch.events)
    }

    /// Publishes a batch in its own transaction, like [`RelayBus::publish_all_detached`].
    pub fn publish_batch_detached(&self, batch: SubsetBatch<L>) -> PublishAll<'_, S> {
        self.bus.publish_all_detached(batch.events)
    }
}

/// A batch that accepts only events in the list `L`, and keeps them in insertion order. Create it with
/// [`SubsetView::batch`].
pub struct SubsetBatch<L> {
    events: EventBatch,
    list: PhantomData<fn() -> L>,
}

impl<L> SubsetBatch<L> {
    /// Adds an event and returns the batch, for chaining.
    #[must_use]
    pub fn with<E: Event, I>(mut self, event: E) -> Self
    where
        L: Includes<E, I>,
    {
        self.push(&event);
        self
    }

    /// Adds an event.
    pub fn push<E: Event, I>(&mut self, event: &E)
    where
        L: Includes<E, I>,
    {
        self.events.push(event);
    }

    /// Returns the number of events in the batch.
    #[must_use]
    pub fn len(&self) -> usize {
        self.events.len()
    }

    /// Returns `true` if the batch is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }
}

impl<L> std::fmt::Debug for SubsetBatch<L> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SubsetBatch")
            .field("events", &self.len())
            .finish_non_exhaustive()
    }
}

impl<L, S: EventStore> Clone for SubsetView<L, S> {
    fn clone(&self) -> Self {
        Self {
            bus: self.bus.clone(),
            list: PhantomData,
        }
    }
}

impl<L, S: EventStore> std::fmt::Debug for SubsetView<L, S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SubsetView")
            .field("events", &std::any::type_name::<L>())
            .finish_non_exhaustive()
    }
}
