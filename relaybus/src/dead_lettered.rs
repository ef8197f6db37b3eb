//! The event that announces a dead letter.

use serde::{Deserialize, Serialize};

use crate::clock::Timestamp;
use crate::error::{ErrorInfo, Result};
use crate::event::{Event, EventId, EventType, HandlerId, OrderingKey};

/// Announces that a delivery was dead-lettered, whatever the cause. Consume it to compensate or to alert.
///
/// ```
/// #[relaybus::consumer(relaybus::DeadLettered, id = "alerts")]
/// async fn alert(letter: &relaybus::DeadLettered) {
///     println!("{} gave up on {}: {}", letter.handler, letter.event_id, letter.error.message);
/// }
/// ```
///
/// A bus that has a handler or route for this type publishes one such event per death in its store. The event has the
/// original's ordering key and correlation id, but not its payload. See [the manual](crate::docs::customers).
///
/// # Compensating, and then discarding the dead letter
///
/// A dead letter parks its key. To let the key's later events run, discard it after the compensation. This handler can run twice,
/// so the compensation must be idempotent. It cannot be `transactional`, because an admin action has its own transaction.
///
/// ```
/// use relaybus::admin::{Action, Actor, DeadLetters};
/// use relaybus::store::DeliveryId;
/// use relaybus::{DeadLettered, RelayBus, State};
///
/// #[relaybus::consumer(DeadLettered, id = "shipping.compensate")]
/// async fn compensate(letter: &DeadLettered, bus: State<RelayBus>) -> relaybus::Result {
///     if letter.handler.as_str() == "shipping.book" {
///         // Refund the order here.
///         let delivery = DeliveryId::new(letter.handler.clone(), letter.event_id.clone());
///         let admin = bus.admin();
///         let plan = admin.plan(Action::Discard { selection: DeadLetters::one(&delivery) }).await?;
///         admin.act(plan, &Actor::new("shipping"), "refunded").await?;
///     }
///     Ok(())
/// }
/// ```
#[doc(alias("fault", "on_failure"))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct DeadLettered {
    /// The handler or route whose delivery failed.
    pub handler: HandlerId,
    /// The id of the original event.
    pub event_id: EventId,
    /// The type of the original event.
    pub event_type: EventType,
    /// The ordering key of the original event.
    pub key: Option<OrderingKey>,
    /// The number of attempts that were made.
    pub attempts: u32,
    /// The last error.
    pub error: ErrorInfo,
    /// When the delivery was dead-lettered.
    pub died_at: Timestamp,
    /// Whether the dead letter blocks its handler's later deliveries with the same key.
    pub is_parked: bool,
}

impl Event for DeadLettered {
    const TYPE: EventType = EventType::from_static("relaybus.dead-lettered.v1");
    const KEY: Option<&'static str> = Some("key");

    fn ordering_key(&self) -> Result<Option<OrderingKey>> {
        Ok(self.key.clone())
    }
}
