//! `RelayBus::wait_for`: checks that the handler takes the event, and waits for a result from `engine::waiters`.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use tokio::sync::{Notify, mpsc};

use super::RelayBus;
use crate::clock::IntoDuration;
use crate::dispatch::is_in_handler_of;
use crate::engine::{Engine, Known, Origin, Waiters};
use crate::error::{Error, Result};
use crate::event::HandlerId;
use crate::publish::PublishReceipt;
use crate::store::operate::DeliveryOutcome;
use crate::store::operate::bodies::read_one;
use crate::store::{Database, DeliveryId, EventStore, transaction_around};
use crate::text::Escaped;

/// How long a call outlasts its timeout if the store has not answered it yet.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// The first and the longest pause of a call that cannot read the subscriptions, because the store is unavailable.
const OUTAGE_PAUSES: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(2)];
const INSIDE_TRANSACTION: &str = "`wait_for` was called inside a transaction that must end before the handler can finish: return the receipt from the transaction, and wait after the commit";

impl<S: EventStore> RelayBus<S> {
    /// Waits until the handler or route with the id `handler` has finished the event of `receipt`, or until `timeout` has passed.
    /// Call it after the publishing transaction has committed. [The manual](crate::docs::publishing#waiting-for-a-handler) has an
    /// example.
    ///
    /// The handler can run in any process. A result of this bus is noticed at once, and any other within about 100 ms. A waiter
    /// holds no connection, and each poll is one query for up to 5,000 waiters of this bus and runtime.
    ///
    /// The call checks the store at least once, for which it can outlast `timeout` by a second. While the store is unavailable,
    /// the outcome stays [`Pending`](DeliveryOutcome::Pending).
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` at once if `timeout` is invalid, or if neither this bus nor a durable subscription has the
    /// handler for the event's type. Returns `RELAYBUS_ERROR` if the store fails permanently, for example because the database role
    /// may only publish. Returns `RELAYBUS_LIFECYCLE` inside the transaction or transactional handler that has published the event, and
    /// on SQLite inside any. An error does not undo the publish.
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
        if (engine.store.backend().database()).is_some_and(Database::is_around) {
            return Err(Error::lifecycle(INSIDE_TRANSACTION));
        }
        let (sender, mut results) = mpsc::unbounded_channel();
        let checked = Notify::new();
        let ended = async {
            // The publish may have used another transaction than the enclosing one, and that may have committed.
            if (receipt.transaction).is_some_and(|own| transaction_around() == Some(own))
                && let Ok(None) = read_one(engine.store.admin(), &receipt.id).await
            {
                return Err(Error::lifecycle(INSIDE_TRANSACTION));
            }
            let [mut pause, longest] = OUTAGE_PAUSES;
            while let Err(error) = require_taker(engine, receipt, &handler).await {
                if !error.is_transient() {
                    return Err(error);
                }
                checked.notify_one();
                engine.clock.sleep(pause).await;
                pause = longest.min(2 * pause);
            }
            let id = DeliveryId::new(handler.clone(), receipt.id.clone());
            Waiters::add(engine, (id, receipt.key.clone()), sender);
            let mut last = results.recv().await;
            while let Some(Ok(DeliveryOutcome::Pending)) = last {
                checked.notify_one();
                last = results.recv().await;
            }
            let last = last.unwrap_or(Ok(DeliveryOutcome::Pending));
            last.map_err(|error| Error::store("could not check the delivery", Some(error.into())))
        };
        let expired = async {
            engine.clock.sleep(timeout).await;
            engine
                .clock
                .timeout(FIRST_CHECK_TIMEOUT, checked.notified())
                .await;
        };
        tokio::select! {
            biased;
            outcome = ended => outcome,
            () = expired => {
                if is_in_handler_of(engine)
                    && engine.handlers.by_id.contains_key(&handler)
                    && engine.waiters.timeouts.is_due(engine.clock.monotonic())
                {
                    tracing::warn!(handler = %Escaped(&handler), "`wait_for` timed out inside a handler, whose call occupies a slot that the awaited handler may need: give the waiting handler a `concurrency` below the dispatcher's, or let the awaited handler publish the next event");
                }
                Ok(DeliveryOutcome::Pending)
            }
        }
    })
}

async fn require_taker(engine: &Engine, receipt: &PublishReceipt, handler: &HandlerId) -> Result {
    let (own, event_type) = (&engine.handlers, &receipt.event_type);
    let takes = |known: &Known| {
        let current = known.handlers_of(own, event_type, Origin::Published);
        let mut former = known.subscribers_of(receipt.formerly);
        current.contains(handler) || former.any(|id| id == handler)
    };
    if takes(&engine.subscribers.known()) || takes(&*engine.reload_subscriptions().await?) {
        return Ok(());
    }
    Err(Error::configuration(format!(
        "cannot wait for `{handler}`, because no handler with this id takes events of type `{event_type}`: check the id and its types with `relaybus subscriptions`, or start its worker first"
    )))
}
