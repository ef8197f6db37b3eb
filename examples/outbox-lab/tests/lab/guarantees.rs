//! Checks 7 to 9, which the scenarios do not cover: dead letters, deduplication per consumer, and retention.

use std::time::Duration;

use outbox_lab::billing::{self, Received};
use outbox_lab::events::OrderPlaced;
use outbox_lab::lab::{Lab, run_until_finished};
use outbox_lab::orders::{self, BROKER, TOPIC};
use outbox_lab::report::Report;
use outbox_lab::{Result, tables};
use relaybus::observe::ErrorInfo;
use relaybus::retry::Attempts;
use relaybus::store::{
    DeliveryQuery, DeliveryRecord, DeliveryStatus, EventQuery, Purged, Statistics,
};
use relaybus::{AnyTransaction, Envelope, HandlerContext, RelayBus, consumer, handlers};
use relaybus_testing::InMemoryTransport;

use crate::on_both_databases;

fn order(id: &str) -> OrderPlaced {
    OrderPlaced::new(id, "Sara", 1_000)
}

async fn first_delivery(bus: &RelayBus, status: DeliveryStatus) -> Result<DeliveryRecord> {
    let page = bus
        .list_deliveries(&DeliveryQuery::all().status(status))
        .await?;
    let first: Option<DeliveryRecord> = page.deliveries.into_iter().next();
    Ok(first.ok_or(format!("no delivery has the status {status:?}"))?)
}

#[tokio::test]
async fn check_7_the_fifth_failure_dead_letters_the_event_and_keeps_the_error() {
    on_both_databases(dead_letter).await;
}

async fn dead_letter(lab: &mut Lab) -> Result<Report> {
    let mut report = Report::default();
    let broker = InMemoryTransport::new(BROKER);
    let bus: RelayBus = orders::open(lab, "orders", broker.clone(), Attempts::Limited(5)).await?;

    orders::place(&bus, order("fails-four-times")).await?;
    broker.fail_next_publishes(4);
    report.check(
        "sends with four failures",
        run_until_finished(&bus).await?,
        5,
    );
    report.check(
        "dead letters after four failures",
        bus.statistics().await?.dead,
        0,
    );

    orders::place(&bus, order("fails-five-times")).await?;
    broker.fail_next_publishes(5);
    report.check(
        "sends with five failures",
        run_until_finished(&bus).await?,
        5,
    );
    let sent: String = orders::describe(&broker.published_to(TOPIC));
    report.check("sent", sent.as_str(), "fails-four-times:OrderPlaced");
    let dead: DeliveryRecord = first_delivery(&bus, DeliveryStatus::Dead).await?;
    let error: Option<ErrorInfo> = dead.last_error.as_deref().and_then(ErrorInfo::from_json);
    report.check("attempts of the dead letter", dead.attempts, 5);
    report.check(
        "error",
        error
            .ok_or("the dead letter has no error")?
            .message
            .as_str(),
        "the in-memory transport `broker` is temporarily unavailable: try again",
    );

    orders::place(&bus, order("oldest-pending")).await?;
    orders::place(&bus, order("newest-pending")).await?;
    let oldest: DeliveryRecord = first_delivery(&bus, DeliveryStatus::Pending).await?;
    let statistics: Statistics = bus.statistics().await?;
    let lag: Duration = statistics.lag(oldest.due_at.after(Duration::from_secs(90)));
    report.check("pending", statistics.pending, 2);
    report.check("dead", statistics.dead, 1);
    report.check(
        "lag 90 s after the oldest pending delivery became due",
        lag.as_micros(),
        90_000_000,
    );
    Ok(report)
}

/// Writes the invoice in every attempt, and then fails the first attempt.
#[consumer(
    OrderPlaced,
    id = "billing.fail_once",
    transactional,
    retry(initial_delay = "1ms")
)]
async fn fail_once(
    order: &OrderPlaced,
    context: &HandlerContext,
    tx: &mut AnyTransaction,
) -> Result {
    tables::insert_invoice(tx, order).await?;
    if context.attempt() == 1 {
        return Err("the tax service is unavailable".into());
    }
    Ok(())
}

/// Also checks that the writes of a failed attempt are rolled back.
#[tokio::test]
async fn check_8_the_inbox_deduplicates_events_per_consumer() {
    on_both_databases(two_consumers).await;
}

async fn two_consumers(lab: &mut Lab) -> Result<Report> {
    let mut report = Report::default();
    let broker = InMemoryTransport::new(BROKER);
    let bus: RelayBus = orders::open(lab, "orders", broker.clone(), Attempts::Unlimited).await?;
    orders::place(&bus, order("o1")).await?;
    broker.lose_next_acknowledgements(1);
    run_until_finished(&bus).await?;
    let messages: Vec<Envelope> = broker.published_to(TOPIC);

    let reliable: RelayBus = billing::open(lab, "reliable").await?;
    let received: Received = billing::receive(&reliable, &messages).await?;
    report.check("first consumer: accepted", received.accepted, 1);
    report.check("first consumer: duplicates", received.duplicates, 1);
    report.check(
        "first consumer: attempts",
        run_until_finished(&reliable).await?,
        1,
    );
    let again: Received = billing::receive(&reliable, &messages).await?;
    report.check(
        "first consumer: duplicates after handling",
        again.duplicates,
        2,
    );
    report.check(
        "first consumer: further attempts",
        run_until_finished(&reliable).await?,
        0,
    );
    report.check(
        "first consumer: invoices",
        tables::count_invoices(&reliable).await?,
        1,
    );

    let failing: RelayBus = lab
        .service("failing", |bus| bus.handlers(handlers![fail_once]))
        .await?;
    let received: Received = billing::receive(&failing, &messages).await?;
    report.check("second consumer: accepted", received.accepted, 1);
    report.check("second consumer: duplicates", received.duplicates, 1);
    report.check(
        "second consumer: failed attempts",
        failing.run_once().await?,
        1,
    );
    report.check(
        "second consumer: invoices after the failure",
        tables::count_invoices(&failing).await?,
        0,
    );
    report.check(
        "second consumer: retries",
        run_until_finished(&failing).await?,
        1,
    );
    report.check(
        "second consumer: invoices after the retry",
        tables::count_invoices(&failing).await?,
        1,
    );
    Ok(report)
}

#[tokio::test]
async fn check_9_a_purge_deletes_only_finished_events_that_are_past_retention() {
    on_both_databases(purge).await;
}

async fn purge(lab: &mut Lab) -> Result<Report> {
    let mut report = Report::default();
    let broker = InMemoryTransport::new(BROKER);
    let bus: RelayBus = orders::open(lab, "orders", broker.clone(), Attempts::Limited(1)).await?;

    bus.publish_detached(order("old-dead")).await?;
    broker.fail_next_publishes(1);
    bus.drain().await?;
    bus.publish_detached(order("old-pending"))
        .delay("30d")
        .await?;
    bus.publish_detached(order("old-sent")).await?;
    bus.drain().await?;
    age_events_by_four_days(lab, &bus).await?;
    bus.publish_detached(order("recent-sent")).await?;
    bus.drain().await?;
    report.check(
        "deleted after four days",
        bus.purge_expired().await?.events,
        0,
    );

    // The default retention is seven days. The old events are now eight days old, and the recent event four.
    age_events_by_four_days(lab, &bus).await?;
    // SQLite never deletes the newest event, so none of the events under test may be the newest.
    bus.publish_detached(order("new-pending")).await?;
    let purged: Purged = bus.purge_expired().await?;
    report.check("deleted events", purged.events, 1);
    report.check("deleted dead letters", purged.dead, 0);
    let mut kept: Vec<Envelope> = bus.list_events(&EventQuery::all()).await?.events;
    kept.sort_by_key(|event| event.key.as_ref().map(ToString::to_string));
    report.check(
        "kept",
        orders::describe(&kept).as_str(),
        "new-pending:OrderPlaced old-dead:OrderPlaced old-pending:OrderPlaced recent-sent:OrderPlaced",
    );
    Ok(report)
}

/// Backdates the stored events, because PostgreSQL measures retention by the server's clock, which a test cannot set.
async fn age_events_by_four_days(lab: &Lab, bus: &RelayBus) -> Result {
    let statement: &str = match lab.database_name() {
        "SQLite" => "UPDATE relaybus_events SET created_at = created_at - 4 * 86400 * 1000000",
        _ => "UPDATE relaybus_events SET created_at = created_at - interval '4 days'",
    };
    tables::execute(bus, statement).await
}
