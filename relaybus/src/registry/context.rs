//! The context that a handler receives with each delivery.

use std::fmt;
use std::sync::{Arc, OnceLock};

use tokio_util::sync::CancellationToken;

use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::{EventId, HandlerId, OrderingKey};
use crate::registry::{Cancel, State, States};
use crate::store::{Claimed, DeliveryId, Lease, LeaseToken, stable_hash};

/// Information about the delivery that a handler is processing: its ids, the attempt number and a cancellation token.
///
/// A handler of several events takes a [`BatchContext`](crate::registry::BatchContext) instead.
///
/// To call a handler in a test, build its context with `relaybus_testing::HandlerContextBuilder`.
pub struct HandlerContext {
    lease: Lease,
    key: Option<OrderingKey>,
    attempt: u32,
    max_attempts: Option<u32>,
    stored_at: Timestamp,
    /// A hash of the ids of the other events, in a call for a batch of several.
    others: Option<u64>,
    /// Those of the other events whose deliveries are reruns.
    pub(crate) other_reruns: Vec<EventId>,
    /// Whether this attempt has already called the handler.
    pub(crate) is_repeated: bool,
    session: Cancel,
    states: Arc<States>,
    /// Shared by the clones of this context: they are made with it.
    token: OnceLock<CancellationToken>,
}

impl HandlerContext {
    pub(crate) fn new(
        claimed: &Claimed,
        max_attempts: Option<u32>,
        session: Cancel,
        states: Arc<States>,
    ) -> Self {
        Self {
            lease: claimed.lease.clone(),
            key: claimed.event.key.clone(),
            attempt: claimed.attempts.saturating_add(1),
            max_attempts,
            stored_at: claimed.stored_at,
            others: None,
            other_reruns: Vec::new(),
            is_repeated: false,
            session,
            states,
            token: OnceLock::new(),
        }
    }

    /// Makes this the context of a call that also takes these deliveries.
    pub(crate) fn with_others(mut self, others: &[Claimed]) -> Self {
        let ids = others.iter().map(|other| other.lease.event_id.as_str());
        let hash = || stable_hash(&ids.collect::<Vec<&str>>().join("\n"));
        self.others = (!others.is_empty()).then(hash);
        let reruns = others.iter().filter(|other| other.lease.token.is_rerun());
        self.other_reruns = reruns.map(|other| other.lease.event_id.clone()).collect();
        self
    }

    /// The handler's id.
    #[must_use]
    pub fn handler(&self) -> &HandlerId {
        &self.lease.handler
    }

    /// The event's id.
    #[must_use]
    pub fn event_id(&self) -> &EventId {
        &self.lease.event_id
    }

    /// The event's ordering key.
    #[must_use]
    pub fn key(&self) -> Option<&OrderingKey> {
        self.key.as_ref()
    }

    /// The delivery's id, which consists of the handler id and the event id.
    #[must_use]
    pub fn delivery_id(&self) -> DeliveryId {
        self.lease.delivery_id()
    }

    /// A string that is unique to this delivery and the same in all of its attempts. Pass it to external systems that
    /// deduplicate requests by idempotency key.
    ///
    /// In middleware or an extractor of a batch handler, the string identifies the whole call, and a retry can group the
    /// events differently. Use [`BatchContext::idempotency_key`](crate::registry::BatchContext::idempotency_key) there.
    #[doc(alias = "deduplication")]
    #[must_use]
    pub fn idempotency_key(&self) -> String {
        match self.others {
            None => self.delivery_id().to_string(),
            Some(others) => format!("{}+{others:016x}", self.delivery_id()),
        }
    }

    /// The number of this attempt, starting at 1.
    ///
    /// The number can exceed [`HandlerContext::max_attempts`] by one. This happens when worker crashes have used up a
    /// delivery's attempts. The delivery then gets one extra attempt, with no other handler running in the process, to
    /// find out whether it caused the crashes.
    #[must_use]
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// The handler's attempt limit, or `None` if attempts are unlimited.
    #[must_use]
    pub fn max_attempts(&self) -> Option<u32> {
        self.max_attempts
    }

    /// Whether the delivery will be dead-lettered if this attempt fails.
    #[must_use]
    pub fn is_last_attempt(&self) -> bool {
        self.max_attempts.is_some_and(|max| self.attempt >= max)
    }

    /// Whether the handler may already have run for this delivery, because a worker took the delivery earlier and did
    /// not complete it, or because this attempt repeats a call whose transaction was undone.
    #[must_use]
    pub fn redelivered(&self) -> bool {
        self.lease.token.claims > 0 || self.is_repeated
    }

    /// Whether an operator has asked for this event [again](crate::docs::subscriptions#repeating-handled-events), after the
    /// handler had completed it. Use it to skip effects that must not repeat, such as a mail. It is the same in every attempt, and a
    /// rerun is always [`redelivered`](Self::redelivered).
    #[must_use]
    pub fn is_rerun(&self) -> bool {
        self.lease.token.is_rerun()
    }

    /// The fencing token of this attempt, which lets an external system detect outdated requests. The token's `claims`
    /// field increases each time a worker takes the delivery from the store to run it. An external system that
    /// remembers the highest value it has seen can therefore reject requests from an older attempt.
    #[must_use]
    pub fn fencing_token(&self) -> LeaseToken {
        self.lease.token
    }

    /// When the event was stored.
    #[must_use]
    pub fn stored_at(&self) -> Timestamp {
        self.stored_at
    }

    /// Returns the value of type `T` that was registered with the builder's `provide` method. The bus itself is always
    /// available, as `context.state::<RelayBus>()`.
    ///
    /// Use this in catalog handler methods and in closures, which have fixed argument lists. Other handlers should take
    /// a `State<T>` argument, because a missing value is then reported when the bus is built.
    ///
    /// ```
    /// # use relaybus::{AnyTransaction, catalog, catalog::HandlerResult, Envelope, Event, HandlerContext, RelayBus};
    /// # #[derive(Event, serde::Serialize, serde::Deserialize)] #[event("order.placed.v1")] pub struct OrderPlaced {}
    /// # #[derive(Event, serde::Serialize, serde::Deserialize)] #[event("order.billed.v1")] struct OrderBilled {}
    /// # #[catalog] pub enum OrderEvents { OrderPlaced(OrderPlaced) }
    /// # struct Billing;
    /// impl OrderEventsTxHandlers<AnyTransaction> for Billing {
    ///     async fn on_order_placed(
    ///         &self,
    ///         _: &Envelope<OrderPlaced>,
    ///         tx: &mut AnyTransaction,
    ///         context: &HandlerContext,
    ///     ) -> HandlerResult {
    ///         context.state::<RelayBus>()?.publish(tx, OrderBilled {}).await?;
    ///         Ok(())
    ///     }
    /// }
    /// ```
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if no value of this type was provided.
    pub fn state<T: ?Sized + Send + Sync + 'static>(&self) -> Result<State<T>> {
        self.states.required().cloned().map(State)
    }

    /// Returns a token that is cancelled when the handler times out, the bus shuts down, or this worker loses its lease
    /// (its exclusive right to process the delivery).
    ///
    /// The bus drops the handler's future at that point, so most handlers do not need the token. Pass it to tasks that
    /// the handler spawns, or check it in a handler that blocks its thread.
    #[must_use]
    pub fn cancellation(&self) -> CancellationToken {
        self.token
            .get_or_init(|| self.session.token.child_token())
            .clone()
    }

    /// Cancels what still holds the token. Nobody can ask for one any more: the handler
    /// has been dropped.
    pub(crate) fn cancel(&self) {
        if let Some(token) = self.token.get() {
            token.cancel();
        }
    }
}

/// Creates a context that belongs to no bus. For `relaybus-testing`.
#[must_use]
pub fn context_without_bus(
    lease: Lease,
    attempt: u32,
    max_attempts: Option<u32>,
    stored_at: Timestamp,
    states: States,
) -> HandlerContext {
    HandlerContext {
        key: lease.key.clone(),
        lease,
        attempt,
        max_attempts,
        stored_at,
        others: None,
        other_reruns: Vec::new(),
        is_repeated: false,
        session: Cancel::default(),
        states: Arc::new(states),
        token: OnceLock::new(),
    }
}

impl Clone for HandlerContext {
    fn clone(&self) -> Self {
        Self {
            lease: self.lease.clone(),
            key: self.key.clone(),
            attempt: self.attempt,
            max_attempts: self.max_attempts,
            stored_at: self.stored_at,
            others: self.others,
            other_reruns: self.other_reruns.clone(),
            is_repeated: self.is_repeated,
            session: self.session.clone(),
            states: self.states.clone(),
            token: OnceLock::from(self.cancellation()),
        }
    }
}

impl fmt::Debug for HandlerContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HandlerContext")
            .field("delivery", &self.delivery_id())
            .field("attempt", &self.attempt)
            .field("max_attempts", &self.max_attempts)
            .field("token", &self.lease.token)
            .finish_non_exhaustive()
    }
}
