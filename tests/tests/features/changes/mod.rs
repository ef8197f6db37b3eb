//! Tests each code change in the table of `docs/changing.md`: the documented deployment order on every store, and all
//! orders on the in-memory store.

mod pending_timers;
mod rows;
mod services;

use relaybus_tests::database::TestDatabase;
use rows::{Row, Step};
use services::{Part, Services, Version};

/// Deploys a change in the documented order. Checks that every event is handled once and in key order, and that only
/// the test's deliberate dead letters need an operator.
async fn documented_order(row: &Row, database: fn() -> TestDatabase) {
    let mut services = Services::start(row, database, true).await;
    for step in row.steps {
        services.traffic().await;
        match *step {
            Step::Roll(part, version) => services.roll(part, version).await,
            Step::Replace(part, version) => services.replace(part, version).await,
            Step::Act(action) => services.act_on_both(action()).await,
            Step::Drain(duties) => services.drain(duties).await,
        }
    }
    services.stop().await;
}

/// Upgrades the processes in `order`, without admin actions. The process at index `undone` is also rolled back and
/// upgraded again. Checks that the manual's remedies then recover every event: the fixes that `bus.admin()` suggests,
/// and a backfill of each reader that its publisher preceded.
async fn other_order(row: &Row, order: [Part; 4], undone: usize) {
    let mut services = Services::start(row, TestDatabase::memory, false).await;
    let mut steps = order.map(|part| (part, Version::New)).to_vec();
    steps.insert((undone + 2).min(order.len()), (order[undone], Version::Old));
    steps.push((order[undone], Version::New));
    println!("{steps:?}");
    for (part, version) in steps {
        services.traffic().await;
        services.roll(part, version).await;
    }
    let late = order
        .into_iter()
        .skip_while(|part| *part != Part::Publisher);
    for reader in late.filter(|_| !row.may_repeat) {
        services.backfill(reader).await;
    }
    services.drain(row.duties).await;
    services.stop().await;
}

fn orders() -> Vec<[Part; 4]> {
    let parts = [Part::Publisher, Part::Worker, Part::Route, Part::Receiver];
    let all = (0..256).map(|digits: usize| [0, 2, 4, 6].map(|shift| parts[digits >> shift & 3]));
    all.filter(|order| parts.iter().all(|part| order.contains(part)))
        .collect()
}

macro_rules! rows {
    ($($name:ident)*) => {
        $(mod $name {
            use super::*;

            #[tokio::test(start_paused = true)]
            async fn the_in_memory_store_loses_no_event_in_any_deployment_order() {
                documented_order(&rows::$name(), TestDatabase::memory).await;
                for (number, order) in orders().into_iter().enumerate() {
                    other_order(&rows::$name(), order, number % order.len()).await;
                }
            }

            #[tokio::test]
            async fn sqlite_loses_no_event_when_a_change_is_deployed_as_documented() {
                documented_order(&rows::$name(), TestDatabase::sqlite).await;
            }

            #[cfg(feature = "postgres")]
            #[tokio::test]
            async fn postgres_loses_no_event_when_a_change_is_deployed_as_documented() {
                documented_order(&rows::$name(), TestDatabase::postgres).await;
            }

            #[cfg(feature = "mongodb")]
            #[tokio::test]
            async fn mongodb_loses_no_event_when_a_change_is_deployed_as_documented() {
                documented_order(&rows::$name(), TestDatabase::mongodb).await;
            }
        })*
    };
}

rows! {
    add_a_field add_a_variant change_the_shape change_the_meaning rename_the_version rename_the_type
    move_a_handler rename_a_handler split_a_handler remove_a_handler
}
