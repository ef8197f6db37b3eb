//! The billing service. It has its own database and its own bus, and writes one invoice per order.

use relaybus::transport::ReceiveOutcome;
use relaybus::{AnyTransaction, Envelope, RelayBus, consumer, handlers};

use crate::events::OrderPlaced;
use crate::lab::Lab;
use crate::{Result, tables};

/// Opens a billing service.
///
/// # Errors
/// Returns the database's error.
pub async fn open(lab: &mut Lab, name: &'static str) -> Result<RelayBus> {
    lab.service(name, |bus| bus.handlers(handlers![write_invoice]))
        .await
}

/// The invoice commits together with the completion of the delivery, so a retry cannot write a second one.
#[consumer(OrderPlaced, id = "billing.write_invoice", transactional)]
async fn write_invoice(order: &OrderPlaced, tx: &mut AnyTransaction) -> Result {
    tables::insert_invoice(tx, order).await
}

/// What an inbox did with a list of messages.
#[derive(Clone, Copy, Debug, Default)]
pub struct Received {
    /// The number of messages that the inbox stored.
    pub accepted: usize,
    /// The number of messages whose event the inbox had already stored.
    pub duplicates: usize,
}

/// Passes the broker's messages to the service's inbox, as a subscription would.
///
/// # Errors
/// Fails if the store fails, or if the bus drops a message that has no handler.
pub async fn receive(bus: &RelayBus, messages: &[Envelope]) -> Result<Received> {
    let mut received = Received::default();
    for message in messages {
        match bus.receive(message.clone()).await? {
            ReceiveOutcome::Accepted => received.accepted += 1,
            ReceiveOutcome::Duplicate => received.duplicates += 1,
            ReceiveOutcome::Ignored => {
                return Err(format!(
                    "the service ignored `{}`: register a handler for it",
                    message.event_type
                )
                .into());
            }
        }
    }
    Ok(received)
}

/// Writes an invoice for every message, as a consumer without an inbox does.
pub(crate) async fn receive_without_inbox(bus: &RelayBus, messages: &[Envelope]) -> Result {
    for message in messages {
        let order: OrderPlaced = serde_json::from_str(message.payload.as_str())?;
        let mut transaction = bus.begin().await?;
        tables::insert_invoice(transaction.store_transaction(), &order).await?;
        transaction.commit().await?;
    }
    Ok(())
}
