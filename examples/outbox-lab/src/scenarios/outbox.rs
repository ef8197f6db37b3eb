//! Scenario 3: the order and its event are written in one transaction, and a relay sends the event afterwards.

use std::time::Duration;

use relaybus::RelayBus;
use relaybus::retry::Attempts;
use relaybus::store::{EventQuery, Statistics};
use relaybus_testing::InMemoryTransport;

use crate::events::OrderPlaced;
use crate::lab::Lab;
use crate::orders::{self, BROKER, TOPIC};
use crate::report::Report;
use crate::{Result, tables};

pub(super) async fn run(lab: &mut Lab) -> Result<Report> {
    let mut report = Report::default();
    let broker = InMemoryTransport::new(BROKER);
    let service: RelayBus =
        orders::open(lab, "outbox", broker.clone(), Attempts::Unlimited).await?;

    report.explain(
        "The service now writes the event to an outbox table, in the same transaction as the order. The process \
        crashes before the commit, so the database rolls back both.",
    );
    crash_before_commit(&service, OrderPlaced::new("o0", "Karim", 900)).await?;
    report.check("orders", tables::count_orders(&service).await?, 0);
    report.check("events in the outbox", count_events(&service).await?, 0);

    report.explain(
        "The next order commits. Its event waits in the outbox, because no relay has run yet.",
    );
    orders::place(&service, OrderPlaced::new("o1", "Mahmoud", 44_900)).await?;
    let statistics: Statistics = service.statistics().await?;
    let lag: Duration = statistics.lag(service.admin().now().await?);
    report.check("orders", tables::count_orders(&service).await?, 1);
    report.check("events in the outbox", count_events(&service).await?, 1);
    report.check("pending deliveries", statistics.pending, 1);
    report.check("dead letters", statistics.dead, 0);
    report.check("lag in whole minutes", lag.as_secs() / 60, 0);
    report.check(
        "messages in the broker",
        broker.published_to(TOPIC).len(),
        0,
    );

    report.explain(format!(
        "The event has waited for {} ms. The relay, which reads the outbox and sends its events to the broker, now \
        runs once.",
        lag.as_millis()
    ));
    report.check("sends", service.run_once().await?, 1);
    report.check(
        "messages in the broker",
        broker.published_to(TOPIC).len(),
        1,
    );
    report.check("pending deliveries", service.statistics().await?.pending, 0);
    report.explain("The broker receives an event if and only if its order was committed.");
    Ok(report)
}

/// Does the same writes as `orders::place`, but abandons the transaction as a crashed process would.
async fn crash_before_commit(service: &RelayBus, order: OrderPlaced) -> Result {
    let mut transaction = service.begin().await?;
    tables::insert_order(transaction.store_transaction(), &order).await?;
    service
        .publish(transaction.store_transaction(), order)
        .await?;
    drop(transaction);
    Ok(())
}

async fn count_events(service: &RelayBus) -> Result<usize> {
    Ok(service.list_events(&EventQuery::all()).await?.events.len())
}
