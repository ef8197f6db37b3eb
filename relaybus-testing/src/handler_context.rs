//! Builds the context that a handler receives, so that a test can call the handler directly.

use std::sync::Arc;

use relaybus::__private::{context_without_bus, provide_state};
use relaybus::clock::{Clock, SystemClock, Timestamp};
use relaybus::event::{EventId, OrderingKey};
use relaybus::registry::{HandlerId, States};
use relaybus::store::{Lease, LeaseToken, lane_of};
use relaybus::{HandlerContext, RetryPolicy};

use crate::fake_clock::PointInTime;

/// Builds a [`HandlerContext`] for a direct call of a handler, without a bus or a store.
///
/// Contexts with the same handler id and event id have the same idempotency key, like the attempts of one delivery. To
/// simulate a timeout or a shutdown, call `context.cancellation().cancel()`.
///
/// ```
/// use relaybus_testing::HandlerContextBuilder;
///
/// let context = HandlerContextBuilder::new("payments.charge", "e-1").attempt(3).max_attempts(3).build();
/// assert!(context.is_last_attempt() && context.redelivered());
/// assert!(!context.is_rerun() && HandlerContextBuilder::new("payments.charge", "e-1").rerun().build().is_rerun());
/// ```
#[doc(alias("MockContext", "TestContext"))]
#[derive(Clone, Debug)]
#[must_use]
pub struct HandlerContextBuilder {
    handler: HandlerId,
    event_id: EventId,
    key: Option<OrderingKey>,
    attempt: u32,
    is_rerun: bool,
    max_attempts: Option<u32>,
    stored_at: Timestamp,
    states: States,
}

impl HandlerContextBuilder {
    /// Starts the context of the first attempt of the handler with the id `handler` at the event with the id `event_id`.
    ///
    /// # Panics
    /// Panics if either id is invalid.
    #[track_caller]
    pub fn new(handler: &str, event_id: &str) -> Self {
        Self {
            handler: valid(HandlerId::new(handler)),
            event_id: valid(EventId::new(event_id)),
            key: None,
            attempt: 1,
            is_rerun: false,
            max_attempts: RetryPolicy::default().attempts,
            stored_at: SystemClock::default().now(),
            states: States::default(),
        }
    }

    /// Sets the event's ordering key. By default, it has none.
    ///
    /// # Panics
    /// Panics if the key is invalid.
    #[track_caller]
    pub fn key(mut self, key: &str) -> Self {
        self.key = Some(valid(OrderingKey::new(key)));
        self
    }

    /// Sets the attempt number, which defaults to 1. A later attempt is a redelivery, and has a higher fencing token.
    ///
    /// # Panics
    /// Panics if `number` is 0.
    #[track_caller]
    pub fn attempt(mut self, number: u32) -> Self {
        assert!(number > 0, "attempts are numbered from 1");
        self.attempt = number;
        self
    }

    /// Makes the delivery a [rerun](HandlerContext::is_rerun).
    pub fn rerun(mut self) -> Self {
        self.is_rerun = true;
        self
    }

    /// Sets the attempt limit, or removes it with `None`. Defaults to the limit of [`RetryPolicy::default`].
    pub fn max_attempts(mut self, limit: impl Into<Option<u32>>) -> Self {
        self.max_attempts = limit.into();
        self
    }

    /// Sets when the event was stored. Defaults to the current time.
    ///
    /// # Panics
    /// Panics if `time` is a string that is not an RFC 3339 timestamp in UTC.
    pub fn stored_at(mut self, time: impl PointInTime) -> Self {
        self.stored_at = time.timestamp();
        self
    }

    /// Provides a value for [`HandlerContext::state`], and replaces an earlier value of that type. `T` can be a trait
    /// object. By default, nothing is provided, not even a `RelayBus`.
    pub fn provide_shared<T: ?Sized + Send + Sync + 'static>(mut self, value: Arc<T>) -> Self {
        provide_state(&mut self.states, value);
        self
    }

    /// Builds the context.
    #[must_use]
    pub fn build(self) -> HandlerContext {
        let token = LeaseToken {
            lane: lane_of(
                self.key
                    .as_ref()
                    .map_or(self.event_id.as_str(), OrderingKey::as_str),
            ),
            epoch: 1,
            claims: i64::from(self.attempt - 1)
                + if self.is_rerun {
                    relaybus::store::RERUN_CLAIMS
                } else {
                    0
                },
        };
        let lease = Lease::new(
            self.event_id,
            self.handler,
            self.key,
            1,
            self.stored_at,
            token,
        );
        context_without_bus(
            lease,
            self.attempt,
            self.max_attempts,
            self.stored_at,
            self.states,
        )
    }
}

#[allow(
    clippy::panic,
    reason = "a typo in a test's constant is best reported where it is"
)]
#[track_caller]
fn valid<T>(checked: relaybus::Result<T>) -> T {
    match checked {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}
