//! Recurring events in the dashboard.

use axum::Router;
use relaybus::clock::{Timestamp, VirtualClock};
use relaybus::recurring::{Recurring, cron};
use relaybus::{Event, MemoryStore, RelayBus};

use crate::{dashboard, page};

#[derive(Event, Clone, serde::Serialize, serde::Deserialize)]
#[event("report.due.v1")]
struct Due {
    tick: Timestamp,
}

#[tokio::test]
async fn the_overview_page_shows_when_an_active_cron_schedule_fires_next() {
    let clock = |time: &str| VirtualClock::starting_at(time.parse().unwrap());
    let nightly = Recurring::new("nightly", cron!("30 2 * * *", "Europe/Berlin"), |tick| {
        Due { tick }
    });
    let bus = RelayBus::builder(MemoryStore::new())
        .clock(clock("2027-01-01T12:00:00Z"))
        .recurring(nightly)
        .build()
        .unwrap();
    assert!(
        !page(&dashboard(bus.admin()).router(), "")
            .await
            .contains("Recurring events")
    );
    bus.drain().await.unwrap();
    for (now, next) in [
        ("2027-01-01T12:00:00Z", "2027-01-02 01:30:00"),
        ("2027-01-01T13:00:00Z", ">stopped<"),
    ] {
        let router: Router = dashboard(bus.admin().clock(clock(now))).router();
        let html: String = page(&router, "").await;
        assert!(html.contains("30 2 * * *") && html.contains(next), "{html}");
    }
}
