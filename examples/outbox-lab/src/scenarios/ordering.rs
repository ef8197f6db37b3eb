//! Scenario 5: a failed send blocks the later events of the same order, but not the events of other orders.

use std::sync::atomic::{AtomicBool, Ordering};

use relaybus::retry::Attempts;
use relaybus::transport::Transport;
use relaybus::{Envelope, Error, RelayBus};
use relaybus_testing::InMemoryTransport;

use crate::Result;
use crate::events::{OrderPaid, OrderPlaced, OrderShipped};
use crate::intercept::Intercept;
use crate::lab::{Lab, run_until_finished};
use crate::orders::{self, BROKER, TOPIC};
use crate::report::Report;

pub(super) async fn run(lab: &mut Lab) -> Result<Report> {
    let mut report = Report::default();
    let broker = InMemoryTransport::new(BROKER);
    let transport = fail_first_send_of("o7", &broker);
    let service: RelayBus = orders::open(lab, "ordering", transport, Attempts::Unlimited).await?;

    report.explain(
        "Order o7 is placed, paid and shipped, and then order o8 is placed. The order id is each event's ordering \
        key. The relay runs once, and its first send for o7 fails.",
    );
    orders::place(&service, OrderPlaced::new("o7", "Sara", 7_000)).await?;
    service
        .publish_detached(OrderPaid {
            order_id: "o7".to_owned(),
        })
        .await?;
    service
        .publish_detached(OrderShipped {
            order_id: "o7".to_owned(),
        })
        .await?;
    orders::place(&service, OrderPlaced::new("o8", "Karim", 8_000)).await?;
    report.check("sends", service.run_once().await?, 2);
    let sent: String = orders::describe(&broker.published_to(TOPIC));
    report.check("the broker holds", sent.as_str(), "o8:OrderPlaced");
    report.check("pending deliveries", service.statistics().await?.pending, 3);

    report.explain("The payment and the shipment of o7 wait behind the failed event. The relay now retries it.");
    run_until_finished(&service).await?;
    let sent: String = orders::describe(&broker.published_to(TOPIC));
    report.check(
        "the broker holds",
        sent.as_str(),
        "o8:OrderPlaced o7:OrderPlaced o7:OrderPaid o7:OrderShipped",
    );
    report.explain("The events of one order arrive in commit order, and a failure does not delay other orders.");
    Ok(report)
}

/// The relay sends different orders concurrently, so `fail_next_publishes` could fail the send of either order.
fn fail_first_send_of(
    order_id: &'static str,
    broker: &InMemoryTransport,
) -> impl Transport + use<> {
    let has_failed = AtomicBool::new(false);
    Intercept::new(broker, move |event: &Envelope| {
        let fails: bool =
            orders::order_id(event) == order_id && !has_failed.swap(true, Ordering::Relaxed);
        std::future::ready(if fails { Err(unavailable()) } else { Ok(()) })
    })
}

fn unavailable() -> Error {
    Error::Transport {
        message: "the broker is unavailable: try again".to_owned(),
        code: "LAB_BROKER_UNAVAILABLE",
        retryable: true,
        source: None,
    }
}
