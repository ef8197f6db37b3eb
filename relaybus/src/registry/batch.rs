//! The arguments of a batch handler, which takes several events in one call.

use std::any::Any;

use super::extract::{FromDelivery, Needs, Parts, SameEvent, taken};
use crate::error::Result;
use crate::event::Envelope;
use crate::registry::HandlerContext;
use crate::store::DeliveryId;

/// The context of a call that takes several events. A batch handler takes it in place of `&HandlerContext`.
///
/// To call a handler in a test, convert a [`HandlerContext`] with `.into()`. Only its event can be a rerun.
#[derive(Clone, Debug)]
pub struct BatchContext(HandlerContext);

impl BatchContext {
    /// A string that is unique to this handler and `event`. Pass it to external systems that deduplicate requests.
    ///
    /// It is the same in every attempt, however the events are grouped, and equals
    /// [`HandlerContext::idempotency_key`] in a handler of single events.
    #[doc(alias = "deduplication")]
    #[must_use]
    pub fn idempotency_key<E>(&self, event: &Envelope<E>) -> String {
        DeliveryId::new(self.0.handler().clone(), event.id.clone()).to_string()
    }

    /// Whether the delivery of `event` is a [rerun](HandlerContext::is_rerun). A batch can mix reruns and first deliveries.
    #[must_use]
    pub fn is_rerun<E>(&self, event: &Envelope<E>) -> bool {
        match event.id == *self.0.event_id() {
            true => self.0.is_rerun(),
            false => self.0.other_reruns.contains(&event.id),
        }
    }

    /// The context of the first event, which has its attempt number, the provided state and the call's cancellation token.
    #[must_use]
    pub fn first(&self) -> &HandlerContext {
        &self.0
    }
}

impl From<HandlerContext> for BatchContext {
    fn from(first: HandlerContext) -> Self {
        Self(first)
    }
}

#[diagnostic::do_not_recommend]
impl<'p, E> FromDelivery<'p, E> for BatchContext {
    fn from_delivery(parts: &mut Parts<'p>) -> Result<Self> {
        Ok(Self(parts.context().clone()))
    }
}

/// A marker type for the `Kind` parameter of [`FromDelivery`]. It marks a handler argument that receives the payloads
/// of a batch of events.
#[derive(Debug)]
pub enum Payloads {}

/// The decoded events of one call.
pub(crate) struct DecodedBatch {
    /// Each is an `Option<Envelope<E>>`.
    events: Vec<Box<dyn Any + Send>>,
    /// The vector that a slice argument borrows.
    lent: Box<dyn Any + Send>,
}

impl DecodedBatch {
    pub(crate) fn new(events: Vec<Box<dyn Any + Send>>) -> Self {
        let lent = Box::new(());
        Self { events, lent }
    }

    fn take<E: Any, T>(&mut self, part: fn(Envelope<E>) -> T) -> Result<Vec<T>> {
        let events = self.events.iter_mut();
        let events = events.map(|event| event.downcast_mut::<Option<Envelope<E>>>()?.take());
        events
            .map(|event| event.map(part).ok_or_else(taken))
            .collect()
    }

    fn lend<E: Any, T: Any + Send>(&mut self, part: fn(Envelope<E>) -> T) -> Result<&[T]> {
        self.lent = Box::new(self.take(part)?);
        let lent = self.lent.downcast_ref::<Vec<T>>();
        lent.map(Vec::as_slice).ok_or_else(taken)
    }
}

#[diagnostic::do_not_recommend]
impl<'p, E: Any + Send> FromDelivery<'p, E, Payloads> for &'p [E] {
    const NEEDS: Needs = Needs::Event;
    const IS_BATCH: bool = true;

    fn from_delivery(parts: &mut Parts<'p>) -> Result<Self> {
        parts.event::<DecodedBatch>()?.lend(|event| event.payload)
    }
}

#[diagnostic::do_not_recommend]
impl<'p, E: Any + Send> FromDelivery<'p, E, Payloads> for Vec<E> {
    const NEEDS: Needs = Needs::Event;
    const IS_BATCH: bool = true;

    fn from_delivery(parts: &mut Parts<'p>) -> Result<Self> {
        parts.event::<DecodedBatch>()?.take(|event| event.payload)
    }
}

impl<'p, E, X: SameEvent<E> + Any + Send> FromDelivery<'p, E> for &'p [Envelope<X>] {
    const NEEDS: Needs = Needs::Event;
    const IS_BATCH: bool = true;

    fn from_delivery(parts: &mut Parts<'p>) -> Result<Self> {
        parts.event::<DecodedBatch>()?.lend(|event| event)
    }
}

impl<'p, E, X: SameEvent<E> + Any + Send> FromDelivery<'p, E> for Vec<Envelope<X>> {
    const NEEDS: Needs = Needs::Event;
    const IS_BATCH: bool = true;

    fn from_delivery(parts: &mut Parts<'p>) -> Result<Self> {
        parts.event::<DecodedBatch>()?.take(|event| event)
    }
}

/// Whether any argument takes a batch.
pub(super) const fn has_batch(arguments: &[bool]) -> bool {
    match arguments {
        [] => false,
        [first, rest @ ..] => *first || has_batch(rest),
    }
}

/// Whether any argument is a `&HandlerContext`.
const fn has_context(needs: &[Needs]) -> bool {
    match needs {
        [] => false,
        [first, rest @ ..] => matches!(first, Needs::Context) || has_context(rest),
    }
}

/// Checks at compile time that `batch` fits the handler's arguments.
#[track_caller]
#[allow(
    clippy::panic,
    reason = "evaluated in a const, the panic is the compiler's message"
)]
pub(super) const fn check_batch(
    takes_batch: bool,
    needs: &[Needs],
    size: Option<usize>,
    transactional: bool,
) {
    assert!(
        !takes_batch || !has_context(needs),
        "a consumer of several events cannot take `&HandlerContext`, whose idempotency key changes when a retry regroups them: take `context: relaybus::registry::BatchContext`, and call `context.idempotency_key(&envelope)` for each event"
    );
    assert!(
        size.is_some() || !takes_batch,
        "this consumer takes several events, so it needs a batch size: add `batch = 100` to the attribute"
    );
    assert!(
        size.is_none() || takes_batch || transactional,
        "`batch` has no effect on this consumer: add `transactional` to let events share a transaction, or take the events as a slice, as in `events: &[OrderPlaced]`"
    );
}
