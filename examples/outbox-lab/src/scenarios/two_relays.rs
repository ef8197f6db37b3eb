//! Scenario 6: two relays work on the same outbox at the same time, and neither sends an event of the other.

use std::collections::BTreeSet;

use relaybus::retry::Attempts;
use relaybus::transport::Transport;
use relaybus::{Envelope, RelayBus};
use relaybus_testing::{InMemoryBroker, InMemoryTransport};
use tokio::sync::watch;

use crate::Result;
use crate::events::OrderPlaced;
use crate::intercept::Intercept;
use crate::lab::{Lab, wait_until_finished};
use crate::orders::{self, BROKER, SEND_CONCURRENCY, TOPIC};
use crate::report::Report;

pub(super) async fn run(lab: &mut Lab) -> Result<Report> {
    let mut report = Report::default();
    let broker = InMemoryBroker::new();
    let transports: [InMemoryTransport; 2] =
        std::array::from_fn(|_| broker.transport(BROKER, "orders"));
    let sending: watch::Sender<[bool; 2]> = watch::Sender::new([false; 2]);
    let mut relays: Vec<RelayBus> = Vec::new();
    for (index, transport) in transports.iter().enumerate() {
        let transport = hold_until_both_send(transport, index, sending.clone());
        relays.push(orders::open(lab, "two_relays", transport, Attempts::Unlimited).await?);
    }

    report.explain(format!(
        "The outbox holds 100 orders, and two instances of the service start their relays. Each relay claims up to \
        {SEND_CONCURRENCY} events at a time. The broker delays its first responses until both relays are sending, \
        so their work is certain to overlap."
    ));
    for number in 1..=100 {
        orders::place(
            &relays[0],
            OrderPlaced::new(&format!("o{number}"), "Sara", 1_000),
        )
        .await?;
    }
    for relay in &relays {
        relay.start().await?;
    }
    wait_until_finished(&relays[0]).await?;
    // Stopping first ensures that the counts include any send that is still in flight.
    lab.stop_services().await?;

    let sent: [Vec<Envelope>; 2] = transports.map(|transport| transport.published_to(TOPIC));
    let distinct: BTreeSet<&str> = sent.iter().flatten().map(orders::order_id).collect();
    let active: usize = sent.iter().filter(|events| !events.is_empty()).count();
    report.check("messages in the broker", broker.messages(TOPIC).len(), 100);
    report.check("distinct orders in the broker", distinct.len(), 100);
    report.check("relays that sent events", active, 2);
    report.explain(format!(
        "One relay sent {} events and the other sent {}. That split varies between runs. A relay claims an event \
        before sending it, so the other relay does not send it too.",
        sent[0].len(),
        sent[1].len()
    ));
    Ok(report)
}

/// Holds the sends of relay number `index` until both relays have begun a send. Otherwise the relay that starts first
/// could empty the outbox alone. On PostgreSQL, it owns all lanes (hash partitions) until the other asks for a share.
fn hold_until_both_send(
    transport: &InMemoryTransport,
    index: usize,
    sending: watch::Sender<[bool; 2]>,
) -> impl Transport + use<> {
    Intercept::new(transport, move |_: &Envelope| {
        sending.send_modify(|relays| relays[index] = true);
        let mut relays: watch::Receiver<[bool; 2]> = sending.subscribe();
        async move {
            // This cannot fail, because the transport owns a sender.
            let _ = relays.wait_for(|relays| *relays == [true; 2]).await;
            Ok(())
        }
    })
}
