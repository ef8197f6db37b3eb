//! Blocked keys whose first delivery has not failed. Each store lists the deliveries of such a key in its own order.

use relaybus::Event;
use relaybus_tests::database::TestDatabase;
use serde::{Deserialize, Serialize};

use crate::commands::evening_in;
use crate::incident_drill::{Evening, until};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct Placed {
    note: String,
    password: String,
}

fn publish(evening: &Evening, key: &str, count: usize) {
    evening.runtime.block_on(async {
        for _ in 0..count {
            let (note, password) = Default::default();
            let publish = evening.bus.publish_detached(Placed { note, password });
            publish.key(key).await.unwrap();
        }
    });
}

fn until_printed(evening: &Evening, command: &str, expected: &str) {
    until(|| {
        let text: String = evening.sh(0, &format!("{command} | tr -s ' \\n' ' '"));
        text.contains(expected).then_some(()).ok_or(text)
    });
}

fn spread_and_paused_keys_are_named(evening: &Evening) {
    publish(evening, "spread", 2);
    until(|| {
        (evening.dead() == 122)
            .then_some(())
            .ok_or_else(String::new)
    });
    evening.services_are_back();
    evening.sh(
        0,
        "relaybus dead requeue billing.invoice --key spread --spread 1h --yes",
    );
    publish(evening, "spread", 120);
    until_printed(evening, "relaybus keys", "spread 120 0 billing.invoice#");
    until_printed(evening, "relaybus status", "its requeue was spread");

    evening.sh(0, "relaybus pause search.reindex --key held --yes");
    evening.sh(0, "relaybus pause billing.invoice --key spread --yes");
    until_printed(evening, "relaybus keys | grep -c ' paused '", "1 ");
}

#[test]
fn spread_and_paused_keys_are_named_on_sqlite() {
    spread_and_paused_keys_are_named(&Evening::on_sqlite());
}

#[test]
fn spread_and_paused_keys_are_named_on_postgres() {
    spread_and_paused_keys_are_named(&evening_in(&TestDatabase::postgres()));
}

#[test]
fn spread_and_paused_keys_are_named_on_mongodb() {
    spread_and_paused_keys_are_named(&evening_in(&TestDatabase::mongodb()));
}

#[test]
fn a_key_is_listed_and_erased() {
    let evening = Evening::on_sqlite();
    publish(&evening, "c-17", 2);
    until_printed(&evening, "relaybus timeline c-17", "billing.invoice dead: ");
    until_printed(
        &evening,
        "relaybus timeline c-17 | grep -c 'invoice  dead'",
        "2 ",
    );
    let done: String = evening.sh(0, "relaybus erase c-17 --yes --reason 'ticket 4711'");
    assert!(done.contains("2 events erased"), "{done}");
    let listed: String = evening.sh(0, "relaybus timeline c-17");
    assert!(listed.contains("billing.invoice  removed"), "{listed}");
    assert_eq!(
        (listed.matches(" erased").count(), listed.contains("dead")),
        (2, false)
    );
    assert!(
        evening
            .sh(1, "relaybus timeline c-71")
            .contains("No stored event")
    );
}
