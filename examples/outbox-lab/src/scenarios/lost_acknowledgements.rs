//! Scenario 4: the relay retries failed sends, which creates duplicates, and the consumer's inbox discards them.

use relaybus::retry::Attempts;
use relaybus::{Envelope, RelayBus};
use relaybus_testing::InMemoryTransport;

use crate::billing::{self, Received};
use crate::events::OrderPlaced;
use crate::lab::{Lab, run_until_finished};
use crate::orders::{self, BROKER, TOPIC};
use crate::report::Report;
use crate::{Result, tables};

pub(super) async fn run(lab: &mut Lab) -> Result<Report> {
    let mut report = Report::default();
    let broker = InMemoryTransport::new(BROKER);
    let service: RelayBus =
        orders::open(lab, "outage", broker.clone(), Attempts::Unlimited).await?;

    report.explain(
        "Customers place 20 orders with totals from 1000 to 20000. Three sends fail because the broker is \
        unavailable. Four more reach the broker, but their acknowledgements are lost. The relay cannot distinguish \
        the two cases, so it repeats all seven sends. That makes 27 sends, of which 24 reach the broker.",
    );
    for number in 1..=20 {
        let order = OrderPlaced::new(
            &format!("o{number}"),
            &format!("customer {number}"),
            1_000 * number,
        );
        orders::place(&service, order).await?;
    }
    broker.fail_next_publishes(3);
    broker.lose_next_acknowledgements(4);
    report.check("sends", run_until_finished(&service).await?, 27);
    let messages: Vec<Envelope> = broker.published_to(TOPIC);
    report.check("messages in the broker", messages.len(), 24);

    report.explain(
        "Billing receives the messages through its inbox, which stores each event id only once.",
    );
    let with_inbox: RelayBus = billing::open(lab, "billing").await?;
    let received: Received = billing::receive(&with_inbox, &messages).await?;
    run_until_finished(&with_inbox).await?;
    report.check("accepted messages", received.accepted, 20);
    report.check("duplicates", received.duplicates, 4);
    report.check("invoices", tables::count_invoices(&with_inbox).await?, 20);
    report.check(
        "sum of the invoices",
        tables::sum_invoices(&with_inbox).await?,
        210_000,
    );

    report.explain("A billing service without an inbox receives the same messages and writes an invoice for each.");
    let without_inbox: RelayBus = lab.service("billing_without_inbox", |bus| bus).await?;
    billing::receive_without_inbox(&without_inbox, &messages).await?;
    report.check(
        "invoices without an inbox",
        tables::count_invoices(&without_inbox).await?,
        24,
    );
    report.explain("The outbox delivers at least once. Without an inbox, customers are charged more than once.");
    Ok(report)
}
