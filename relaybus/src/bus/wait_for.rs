//! `RelayBus::wait_for`, and its check that the handler takes the event. `engine::waiters` does the waiting.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::RelayBus;
use crate::duration::IntoDuration;
use crate::engine::{Engine, Known};
use crate::error::{Error, Result};
use crate::handler_id::HandlerId;
use crate::publish::PublishReceipt;
use crate::store::operate::DeliveryOutcome;
use crate::store::{DeliveryId, EventStore};

impl<S: EventStore> RelayBus<S> {
    /// Waits until the handler or route with the id `handler` has finished the event of `receipt`, or until `timeout` has passed.
    /// Call it after the publishing transaction has committed. [The manual](crate::docs::publishing#waiting-for-a-handler) has an
    /// example.
    ///
    /// The handler can run in any process. A result of this bus is noticed at once, and any other within about 100 ms. A waiter
    /// holds no connection, and each poll is one query for up to 5,000 waiters of this bus.
    ///
    /// The call checks the store at least once, for which it can outlast `timeout` by a second. While the store is unavailable,
    /// the outcome stays [`Pending`](DeliveryOutcome::Pending).
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` at once if `timeout` is invalid, or if neither this bus nor a durable subscription has the
    /// handler for the event's type. Returns `RELAYBUS_ERROR` if the store fails permanently, for example because the database role
    /// may only publish. An error does not undo the publish.
    ///
    /// # Cancel safety
    /// Cancel safe: dropping the future ends only the wait.
    #[doc(alias("request", "invoke", "read_your_writes"))]
    pub fn wait_for<'a>(
        &'a self,
        receipt: &'a PublishReceipt,
        handler: impl AsRef<str>,
        timeout: impl IntoDuration,
    ) -> BoxFuture<'a, Result<DeliveryOutcome>> {
        let handler: Result<HandlerId> = HandlerId::new(handler.as_ref());
        boxed(&self.engine, receipt, handler, timeout.into_duration())
    }
}

/// Not generic, so that applications do not compile the future.
fn boxed<'a>(
    engine: &'a Arc<Engine>,
    receipt: &'a PublishReceipt,
    handler: Result<HandlerId>,
    timeout: Result<Duration>,
) -> BoxFuture<'a, Result<DeliveryOutcome>> {
    Box::pin(async move {
        let (handler, timeout): (HandlerId, Duration) = (handler?, timeout?);
        crate::task::check_runtime()?;
        let id = DeliveryId::new(handler.clone(), receipt.id.clone());
        let is_valid = require_taker(engine, receipt, &handler);
        (engine.wait_for((id, receipt.key.clone()), is_valid, timeout)).await
    })
}

async fn require_taker(engine: &Engine, receipt: &PublishReceipt, handler: &HandlerId) -> Result {
    let (own, event_type) = (&engine.handlers, &receipt.event_type);
    let takes = |known: &Known| {
        (known.subscriptions.iter())
            .any(|one| one.handler == *handler && one.event_type == *event_type)
            || known
                .subscribers_of(receipt.formerly)
                .any(|id| id == handler)
    };
    if own.of(event_type).contains(handler) || takes(&engine.subscribers.known()) {
        return Ok(());
    }
    let known: Arc<Known> = engine.reload_subscriptions().await?;
    if takes(&known) {
        return Ok(());
    }
    let exists: bool = own.by_id.contains_key(handler)
        || (known.subscriptions.iter()).any(|one| one.handler == *handler);
    Err(Error::configuration(match exists {
        true => format!(
            "cannot wait for `{handler}`, because it does not take events of type `{event_type}`: name a handler of that type"
        ),
        false => format!(
            "cannot wait for `{handler}`, because no such handler is registered or subscribed: check the id with `relaybus subscriptions`, or start its worker first"
        ),
    }))
}
