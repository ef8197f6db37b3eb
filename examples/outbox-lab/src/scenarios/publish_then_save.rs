//! Scenario 2: a service without an outbox publishes an event and then fails to save the order.

use relaybus::{BoxError, RelayBus};
use relaybus_testing::InMemoryBroker;

use crate::events::OrderPlaced;
use crate::lab::Lab;
use crate::orders::{self, TOPIC};
use crate::report::Report;
use crate::{Result, tables};

pub(super) async fn run(lab: &mut Lab) -> Result<Report> {
    let mut report = Report::default();
    let broker = InMemoryBroker::new();
    let service: RelayBus = lab.service("publish_then_save", |bus| bus).await?;
    orders::save(&service, &OrderPlaced::new("n1", "Mahmoud", 500)).await?;

    report.explain(
        "Swapping the two writes does not help. The service publishes Sara's order and then tries to save it, but \
        another order already has the same id.",
    );
    let order = OrderPlaced::new("n1", "Sara", 700);
    orders::send_directly(&broker, &order)?;
    let rejected: usize = match orders::save(&service, &order).await {
        Ok(()) => 0,
        Err(error) if is_duplicate_key(&error) => 1,
        Err(error) => return Err(error),
    };
    let saved: i64 = tables::number(
        &service,
        "SELECT count(*) FROM orders WHERE customer = 'Sara'",
    )
    .await?;
    report.check("inserts rejected for a duplicate key", rejected, 1);
    report.check("Sara's orders", saved, 0);
    report.check("messages in the broker", broker.messages(TOPIC).len(), 1);
    report.explain("The message cannot be taken back, so billing will charge Sara for an order that does not exist.");
    Ok(report)
}

fn is_duplicate_key(error: &BoxError) -> bool {
    matches!(error.downcast_ref(), Some(sqlx::Error::Database(error)) if error.is_unique_violation())
}
