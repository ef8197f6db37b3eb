//! Tests the order in which `relaybus find` searches events with custom ids, and the time range that it reports.

use relaybus::Event;
use relaybus_tests::database::TestDatabase;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::browser::browse;
use crate::commands::evening_in;
use crate::incident_drill::Evening;

#[derive(Event, Serialize, Deserialize)]
#[event("product.changed.v1")]
struct Changed {
    note: String,
}

/// Publishes `order-700` to `order-1000`, and returns the text and the JSON of a search that matches them all.
fn search(evening: &Evening) -> (String, Value) {
    evening.runtime.block_on(async {
        for number in 700..=1_000 {
            let note: String = "needle".to_owned();
            let publish = evening.bus.publish_detached(Changed { note });
            publish.id(format!("order-{number}")).await.unwrap();
        }
    });
    let json: String = evening.sh(0, "relaybus find needle --json 2>/dev/null");
    (
        evening.sh(0, "relaybus find needle"),
        serde_json::from_str(&json).unwrap(),
    )
}

fn is_searched_newest_first(evening: &Evening) {
    let (text, json) = search(evening);
    assert!(
        text.contains(", back to ") && text.contains("Older events may match too"),
        "{text}"
    );
    assert_eq!(json["isNewestFirst"], true);
    assert_eq!(json["events"][0]["id"], "order-1000");
}

#[test]
fn the_find_command_searches_the_newest_events_first_on_sqlite() {
    is_searched_newest_first(&Evening::on_sqlite());
}

#[test]
fn the_find_command_searches_the_newest_events_first_on_mongodb() {
    is_searched_newest_first(&evening_in(&TestDatabase::mongodb()));
}

#[test]
fn a_partial_search_on_postgres_warns_that_newer_and_older_events_may_also_match() {
    let database = TestDatabase::postgres();
    let evening = evening_in(&database);
    let (text, json) = search(&evening);
    assert!(
        !text.contains("back to") && text.contains("Newer and older events may match too"),
        "{text}"
    );
    assert_eq!(json["isNewestFirst"], false);
    assert!(
        evening
            .sh(0, "relaybus find needle --all")
            .contains("order-1000")
    );
    // `searchedBackTo` must be the time of the oldest event scanned, although this scan ends at the newest event.
    let all: String = evening.sh(0, "relaybus find needle --all --json 2>/dev/null");
    let all: Value = serde_json::from_str(&all).unwrap();
    let oldest: i64 = all["searchedBackTo"].as_i64().unwrap();
    assert!(
        oldest < all["events"][0]["storedAt"].as_i64().unwrap(),
        "{oldest}"
    );
    browse(&evening, "unordered", "on");
}
