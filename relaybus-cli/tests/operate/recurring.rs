//! Recurring events in the CLI.

use std::time::{Duration, SystemTime};

use relaybus::clock::{Timestamp, VirtualClock};
use relaybus::recurring::{Recurring, cron};
use relaybus::{Event, RelayBus};
use relaybus_stores::SqliteStore;
use serde_json::Value;

use crate::incident_drill::Evening;

#[derive(Event, Clone, serde::Serialize, serde::Deserialize)]
#[event("report.due.v1")]
struct Due {
    tick: Timestamp,
}

#[test]
fn a_stopped_cron_schedule_is_listed_but_not_reported_as_a_problem() {
    let evening = Evening::on_sqlite();
    let cli = |command: &str| evening.sh(0, &format!("relaybus {command} --store healthy.db"));
    cli("setup");
    assert!(cli("recurring").contains("No recurring events."));
    evening.runtime.block_on(async {
        let store = SqliteStore::open(evening.folder.path().join("healthy.db"))
            .await
            .unwrap();
        let earlier: Timestamp = (SystemTime::now() - Duration::from_secs(3_600)).into();
        let leap = Recurring::new("leap-day", cron!("30 2 29 2 *", "Europe/Berlin"), |tick| {
            Due { tick }
        });
        let bus = RelayBus::builder(store)
            .clock(VirtualClock::starting_at(earlier))
            .recurring(leap)
            .build()
            .unwrap();
        bus.drain().await.unwrap();
    });
    let text: String = cli("recurring");
    for part in [
        "leap-day",
        "30 2 29 2 *",
        "Europe/Berlin",
        "report.due.v1",
        "stopped",
    ] {
        assert!(text.contains(part), "{text}");
    }
    let json: Value = serde_json::from_str(&cli("recurring --json")).unwrap();
    for field in [
        "name",
        "expression",
        "timeZone",
        "eventType",
        "lastTick",
        "nextTick",
        "checkedAt",
    ] {
        assert!(json[0].get(field).is_some(), "{json}");
    }
    cli("status");
}
