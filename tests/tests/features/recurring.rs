//! Recurring events across outages, purges and clock jumps, which rely on each store's record of the schedule.

use std::time::Duration;

use relaybus::bus::RelayBusBuilder;
use relaybus::clock::Timestamp;
use relaybus::recurring::{CatchUp, Cron, Recurring};
use relaybus::store::{
    AnyStore, EventStore, Intercepted, Interceptor, Outbox, StoreSession, Turn, TurnRequest,
};
use relaybus::{Error, Event, Handler, RelayBus, Result};
use relaybus_testing::published;
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::{Opened, closed, opened};

use crate::checks::until;

pub(crate) const DAY: Duration = Duration::from_secs(86_400);

/// A store whose server's clock shows a fixed time.
pub(crate) type AtTime = Intercepted<AnyStore, FixedTime>;

pub(crate) struct FixedTime(Timestamp);

impl Interceptor for FixedTime {
    async fn server_time(&self, _: &dyn Outbox) -> relaybus::Result<Option<Timestamp>> {
        Ok(Some(self.0))
    }

    async fn turn(
        &self,
        session: &mut dyn StoreSession,
        request: &TurnRequest<'_>,
    ) -> Result<Turn> {
        let mut turn = session.turn(request).await?;
        turn.store_time = None;
        Ok(turn)
    }
}

fn schedule(expression: &str) -> Recurring {
    Recurring::new("report", Cron::new(expression, "UTC").unwrap(), |_| {
        opened(0)
    })
}

/// Sets the store up and returns its time.
pub(crate) async fn prepare(database: &TestDatabase) -> Timestamp {
    let store: AnyStore = database.open().await;
    store.setup().await.unwrap();
    RelayBus::builder(store)
        .build()
        .unwrap()
        .admin()
        .now()
        .await
        .unwrap()
}

pub(crate) async fn at_time(database: &TestDatabase, time: Timestamp) -> RelayBusBuilder<AtTime> {
    RelayBus::builder(AtTime::new(database.open().await, FixedTime(time)))
}

/// Drains a bus whose clock shows `time`, so that the store records `schedule` as last checked then.
async fn check_at(database: &TestDatabase, time: Timestamp, schedule: Recurring) {
    let bus: RelayBus<AtTime> = at_time(database, time)
        .await
        .recurring(schedule)
        .build()
        .unwrap();
    bus.drain().await.unwrap();
}

async fn deploy(database: &TestDatabase, schedule: Recurring, handler: &str) -> RelayBus {
    RelayBus::builder(database.open().await)
        // A subscriber would get the event that was stored in the second before its bus was built.
        .durable_subscriptions(false)
        .recurring(schedule)
        .handler(Handler::raw(handler, [Opened::TYPE], async |_, _| {}))
        .build()
        .unwrap()
}

pub(crate) async fn a_recurring_event_that_was_due_during_an_outage_runs_once(
    database: &TestDatabase,
) {
    let now: Timestamp = prepare(database).await;
    let yesterday: String = now.before(DAY).to_string();
    let (day, hour): (&str, &str) = (&yesterday[8..10], &yesterday[11..13]);
    let monthly: Recurring = schedule(&format!("0 {hour} {day} * *")).catch_up(CatchUp::All);
    check_at(database, now.before(2 * DAY), monthly.clone()).await;

    let bus: RelayBus = deploy(database, monthly.clone(), "write").await;
    assert_eq!(bus.drain().await.unwrap(), 1);
    let with_new_handler: RelayBus = deploy(database, monthly.clone(), "mail").await;
    assert_eq!(with_new_handler.drain().await.unwrap(), 0);
    let later: RelayBus<AtTime> = at_time(database, now.after(10 * DAY))
        .await
        .build()
        .unwrap();
    // Publish one more event so that the recurring event can be purged: SQLite never purges its newest event.
    later.publish_detached(closed(0)).await.unwrap();
    later.purge_expired().await.unwrap();
    assert!(published::<Opened>(&bus).await.is_empty());
    let restarted: RelayBus = deploy(database, monthly, "write").await;
    assert_eq!(restarted.drain().await.unwrap(), 0);
}

pub(crate) async fn recurring_events_continue_after_the_clock_was_a_year_ahead(
    database: &TestDatabase,
) {
    let now: Timestamp = prepare(database).await;
    check_at(database, now.after(365 * DAY), schedule("* * * * * *")).await;
    let bus: RelayBus = deploy(database, schedule("* * * * * *"), "write").await;
    until("a tick is handled", async || bus.drain().await.unwrap() > 0).await;
    let last: Timestamp = bus.admin().recurring().await.unwrap()[0].last_tick.unwrap();
    assert!(now < last && last < now.after(DAY), "{last}");
}

pub(crate) async fn a_rejected_tick_does_not_block_the_later_ones(database: &TestDatabase) {
    let now = prepare(database).await;
    let mut calls = 0;
    for day in 0..4 {
        let rejects = async |_, _| Err::<(), _>(Error::non_retryable("no template"));
        let builder = at_time(database, now.after(DAY * day)).await;
        let builder = builder.handler(Handler::raw("report", [Tick::TYPE], rejects));
        let tick = Recurring::new("report", Cron::new("@daily", "UTC").unwrap(), |_| Tick {});
        let bus = builder.recurring(tick).build().unwrap();
        calls += bus.drain().await.unwrap();
    }
    assert_eq!(calls, 3);
}

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("report.due.v1")]
struct Tick {}
