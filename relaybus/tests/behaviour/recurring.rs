//! What schedules log, and where their time zones come from. `relaybus-testing` tests their ticks.

use std::process::Command;
use std::time::Duration;

use relaybus::clock::{Timestamp, VirtualClock};
use relaybus::recurring::{Cron, Recurring, cron};
use relaybus::{MemoryStore, RelayBus};

use crate::kit::{Logged, note};

#[tokio::test(start_paused = true)]
async fn two_schedules_with_one_name_and_different_event_types_log_a_warning() {
    #[derive(relaybus::Event, serde::Serialize, serde::Deserialize)]
    #[event("cleanup.due.v1")]
    struct Due {}

    let (logged, store) = (Logged::capture(), MemoryStore::new());
    let ours = Recurring::new("cleanup", cron!("* * * * *", "UTC"), |_| Due {});
    let theirs = Recurring::new("cleanup", cron!("* * * * *", "UTC"), |_| note("a"));
    let buses = [ours.clone(), ours, theirs].map(|schedule| {
        let builder =
            RelayBus::builder(store.clone()).clock(VirtualClock::starting_at(Timestamp::EPOCH));
        builder.recurring(schedule).build().unwrap()
    });
    for warnings in [0, 1] {
        for bus in &buses {
            bus.drain().await.unwrap();
        }
        assert_eq!(logged.with("schedule=\"cleanup\"").len(), warnings);
        tokio::time::advance(Duration::from_secs(60)).await;
    }
}

#[test]
fn a_zone_that_the_system_lacks_comes_from_the_bundled_time_zone_database() {
    const ZONES: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/zoneinfo");
    if std::env::var("TZDIR").is_ok_and(|folder| folder == ZONES) {
        jiff::tz::TimeZone::get("US/Eastern").unwrap_err();
        Cron::new("@daily", "US/Eastern").unwrap();
        return;
    }
    // The `jiff` crate ignores an empty time zone directory, so this directory needs one zone.
    std::fs::create_dir_all(ZONES).unwrap();
    std::fs::write(format!("{ZONES}/Other"), "TZif").unwrap();
    let output = Command::new(std::env::current_exe().unwrap())
        .arg("a_zone_that_the_system_lacks")
        .env("TZDIR", ZONES)
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"),
        "{output:?}"
    );
}
