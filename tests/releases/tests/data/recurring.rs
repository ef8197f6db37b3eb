//! A schedule continues from the record that an earlier release stored.

use std::time::Duration;

use relaybus::clock::Timestamp;
use relaybus::recurring::{CatchUp, Recurring, cron};
use relaybus::store::operate::Existing;
use relaybus::store::{EventQuery, EventStore, StateKind};
use relaybus::{Envelope, Event, Handler, MemoryStore, RelayBus};
use relaybus_testing::FakeClock;
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("report.due.v1")]
struct ReportDue {}

/// Checks that a stored cron schedule continues. It uses a copy in a `MemoryStore`, because a test cannot set a
/// server's clock.
pub(crate) async fn continue_schedule(dump: &RelayBus) {
    let events = dump.list_events(&EventQuery::all()).await.unwrap().events;
    let ticks = events
        .iter()
        .filter(|event| event.event_type == ReportDue::TYPE);
    let last_tick: Timestamp = ticks.map(|event| event.occurred_at).max().unwrap();

    let copy = MemoryStore::new();
    let (from, to) = (&dump.store().parts().state, &copy.parts().state);
    for (name, body) in from.read_state(StateKind::Recurring, "").await.unwrap() {
        let records = [(&*name, &*body)];
        let copied = to.write_state(StateKind::Recurring, &records, Existing::Replace);
        copied.await.unwrap();
    }

    let schedule = Recurring::new("report", cron!("* * * * * *", "Europe/Berlin"), |_| {
        ReportDue {}
    });
    let bus = RelayBus::builder(copy)
        .clock(FakeClock::new(last_tick.after(Duration::from_secs(3))))
        .recurring(schedule.catch_up(CatchUp::All))
        .handler(Handler::new(
            "reports",
            async |_: Envelope<ReportDue>, _| {},
        ))
        .build()
        .unwrap();
    assert_eq!(
        bus.admin().recurring().await.unwrap()[0].last_tick,
        Some(last_tick)
    );
    assert_eq!(bus.drain().await.unwrap(), 3);
}
