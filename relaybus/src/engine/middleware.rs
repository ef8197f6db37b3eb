//! Middleware: `tower` layers around every handler.
//!
//! Without layers, the bus calls a handler directly. With layers, each attempt becomes a [`HandlerCall`] request that
//! passes through them.

use std::any::Any;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt, service_fn};

use super::handlers::{HandlerSpec, Kind};
use crate::error::{Error, Result};
use crate::event::{Envelope, RawPayload};
use crate::panics::{guarded_sync, lock};
use crate::registry::{HandlerContext, Parts, States};
use crate::store::AnyTransaction;

/// The request that `tower` middleware layers receive for one attempt of a handler.
pub struct HandlerCall {
    /// The event, with its payload not yet decoded. For a handler that takes a batch, this is the first of
    /// [`events`](Self::events).
    pub event: Arc<Envelope<RawPayload>>,
    /// The context of the delivery.
    pub context: HandlerContext,
    /// The other events of a batch.
    pub(crate) others: Vec<Arc<Envelope<RawPayload>>>,
    pub(crate) spec: Arc<HandlerSpec>,
    pub(crate) states: Arc<States>,
    pub(crate) transaction: TransactionSlot,
    pub(crate) is_undecodable: Arc<AtomicBool>,
}

/// The transaction travels with the call and comes back for the commit. It is taken while the handler runs. The flag is
/// set if the handler was dropped halfway, so that the transaction must not commit.
pub(crate) type TransactionSlot = Arc<Mutex<(Option<AnyTransaction>, bool)>>;

/// Returns the transaction to its slot however the handler ends, so that the bus can check whether it has committed.
struct Lent<'a> {
    slot: &'a TransactionSlot,
    transaction: Option<AnyTransaction>,
    has_returned: bool,
}

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        *lock(self.slot) = (self.transaction.take(), !self.has_returned);
    }
}

impl HandlerCall {
    /// Returns all events of the call. There is more than one only for a handler that takes a batch.
    pub fn events(&self) -> impl Iterator<Item = &Envelope<RawPayload>> {
        std::iter::once(&self.event)
            .chain(&self.others)
            .map(Arc::as_ref)
    }

    async fn run(self) -> Result<()> {
        // Decoding first: a layer that makes do without the handler's success still has
        // its transaction.
        let mut slot = guarded_sync(|| self.spec.decode(&self.event, self.events().skip(1)))
            .inspect_err(|_| self.is_undecodable.store(true, Relaxed))?;
        let mut lent = Lent {
            slot: &self.transaction,
            transaction: lock(&self.transaction).0.take(),
            has_returned: false,
        };
        let result = call(
            &self.spec,
            slot.as_mut(),
            &self.context,
            &self.states,
            lent.transaction.as_mut(),
        )
        .await;
        lent.has_returned = true;
        result
    }
}

impl fmt::Debug for HandlerCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HandlerCall")
            .field("context", &self.context)
            .finish_non_exhaustive()
    }
}

/// Takes a local handler's arguments and returns its future.
pub(crate) fn call<'p>(
    spec: &'p HandlerSpec,
    slot: &'p mut (dyn Any + Send),
    context: &'p HandlerContext,
    states: &'p States,
    transaction: Option<&'p mut AnyTransaction>,
) -> BoxFuture<'p, Result<()>> {
    let mut parts = Parts::new(slot, context, states, transaction);
    let made = guarded_sync(|| match &spec.kind {
        Kind::Entry { call, .. } => call(&mut parts),
        Kind::Closure { call, .. } => call(&mut parts),
        Kind::Route(_) => Err(Error::configuration("a route has no arguments")),
    });
    made.unwrap_or_else(|error| Box::pin(std::future::ready(Err(error))))
}

/// The layers of a bus around the handler.
pub(crate) struct Middleware(pub(crate) BoxCloneSyncService<HandlerCall, (), Error>);

impl Middleware {
    /// The innermost service, which calls the handler.
    pub(crate) fn innermost() -> Self {
        Self(BoxCloneSyncService::new(service_fn(HandlerCall::run)))
    }

    pub(crate) fn call(&self, call: HandlerCall) -> BoxFuture<'static, Result<()>> {
        Box::pin(self.0.clone().oneshot(call))
    }

    /// Waits until the layers take a call, which one that limits may let last.
    pub(crate) async fn ready(&self) -> Result<ReadyLayers> {
        self.0.clone().ready_oneshot().await.map(ReadyLayers)
    }
}

/// Layers that take a call now.
pub(crate) struct ReadyLayers(BoxCloneSyncService<HandlerCall, (), Error>);

impl ReadyLayers {
    pub(crate) fn call(mut self, call: HandlerCall) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move { self.0.call(call).await })
    }
}
