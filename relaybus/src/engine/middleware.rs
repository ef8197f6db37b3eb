//! Middleware: `tower` layers around every handler.
//!
//! Without layers, the bus calls a handler directly. With layers, each attempt becomes a [`HandlerCall`] request that
//! passes through them.

use std::any::Any;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use tower::util::BoxCloneSyncService;
use tower::{Layer, Service, ServiceExt};

use super::handlers::{HandlerSpec, Kind};
use crate::context::HandlerContext;
use crate::envelope::{Envelope, RawPayload};
use crate::error::{Error, Result};
use crate::panics::{guarded_sync, lock};
use crate::registry::{Parts, States};
use crate::store::AnyTransaction;

/// The request that `tower` middleware layers receive for one attempt of a handler.
pub struct HandlerCall {
    /// The event, with its payload not yet decoded. For a handler that takes a batch, this is the first of
    /// [`events`](Self::events).
    pub event: Arc<Envelope<RawPayload>>,
    /// The context of the delivery.
    pub context: HandlerContext,
    /// The other events of a batch.
    others: Vec<Arc<Envelope<RawPayload>>>,
    spec: Arc<HandlerSpec>,
    states: Arc<States>,
    transaction: TransactionSlot,
    is_undecodable: Arc<AtomicBool>,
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
    pub(crate) fn new(
        event: Arc<Envelope<RawPayload>>,
        others: Vec<Arc<Envelope<RawPayload>>>,
        context: HandlerContext,
        spec: Arc<HandlerSpec>,
        states: Arc<States>,
        transaction: TransactionSlot,
        is_undecodable: Arc<AtomicBool>,
    ) -> Self {
        Self {
            event,
            context,
            others,
            spec,
            states,
            transaction,
            is_undecodable,
        }
    }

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

/// The innermost service: it calls the handler.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HandlerService;

impl Service<HandlerCall> for HandlerService {
    type Response = ();
    type Error = Error;
    type Future = BoxFuture<'static, Result<()>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, call: HandlerCall) -> Self::Future {
        Box::pin(call.run())
    }
}

/// The layers of a bus around [`HandlerService`].
#[derive(Clone)]
pub(crate) struct Middleware(BoxCloneSyncService<HandlerCall, (), Error>);

impl Middleware {
    /// `layer` around `inner`, or around the handler itself.
    pub(crate) fn around<L>(inner: Option<Self>, layer: L) -> Self
    where
        L: Layer<BoxCloneSyncService<HandlerCall, (), Error>>,
        L::Service: Service<HandlerCall, Response = (), Error: Into<crate::BoxError>>
            + Clone
            + Send
            + Sync
            + 'static,
        <L::Service as Service<HandlerCall>>::Future: Send + 'static,
    {
        let inner = inner.map_or_else(
            || BoxCloneSyncService::new(HandlerService),
            |middleware| middleware.0,
        );
        let service = layer
            .layer(inner)
            .map_err(|error| Error::of_handler(error.into()));
        Self(BoxCloneSyncService::new(service))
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

impl fmt::Debug for Middleware {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Middleware")
    }
}
