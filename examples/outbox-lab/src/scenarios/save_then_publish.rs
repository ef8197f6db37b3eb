//! Scenario 1: a service without an outbox crashes between saving an order and publishing its event.

use relaybus::RelayBus;
use relaybus_testing::InMemoryBroker;

use crate::events::OrderPlaced;
use crate::lab::Lab;
use crate::orders::{self, TOPIC};
use crate::report::Report;
use crate::{Result, tables};

pub(super) async fn run(lab: &mut Lab) -> Result<Report> {
    let mut report = Report::default();
    let broker = InMemoryBroker::new();
    let service: RelayBus = lab.service("save_then_publish", |bus| bus).await?;
    let place_order = async |order: OrderPlaced, crashes: bool| -> Result {
        orders::save(&service, &order).await?;
        if crashes {
            return Ok(());
        }
        orders::send_directly(&broker, &order)
    };

    report.explain(
        "An order service publishes events, and a billing service turns them into invoices. The order service \
        commits an order to its database and then publishes the event to the broker. This is called \
        a dual write. The process crashes between the two writes.",
    );
    place_order(OrderPlaced::new("n1", "Mahmoud", 500), true).await?;
    report.check("orders", tables::count_orders(&service).await?, 1);
    report.check("messages in the broker", broker.messages(TOPIC).len(), 0);

    report.explain("The service restarts and handles the next order without a crash.");
    place_order(OrderPlaced::new("n2", "Sara", 700), false).await?;
    report.check("orders", tables::count_orders(&service).await?, 2);
    report.check("messages in the broker", broker.messages(TOPIC).len(), 1);
    report.explain("Nothing records that the first event is missing, so billing will never learn of that order.");
    Ok(report)
}
