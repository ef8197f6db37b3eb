//! Durable subscriptions on every store. The features `postgres` and `mongodb` add the stores that need a server.
#![cfg(unix)]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "tests of real stores and processes"
)]

mod place;
mod processes;
mod scenarios;

/// One test for each scenario on the store that `Place::$store` creates.
macro_rules! on {
    ($store:ident: $($module:ident::$scenario:ident)*) => {
        mod $store {
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $scenario() {
                let place = crate::place::Place::$store();
                crate::$module::$scenario(&place).await;
                place.remove().await;
            })*
        }
    };
}

on! { memory:
    scenarios::every_event_arrives_from_any_publisher
    scenarios::start_waits_for_an_open_transaction
    scenarios::a_backfill_and_an_unsubscribe_cover_many_pages
}

on! { sqlite:
    scenarios::every_event_arrives_from_any_publisher
    scenarios::start_waits_for_an_open_transaction
    scenarios::a_backfill_and_an_unsubscribe_cover_many_pages
    processes::a_rolling_deployment_with_a_kill_loses_nothing
    processes::a_backfill_that_is_killed_twice_delivers_each_event_once
}

#[cfg(feature = "postgres")]
on! { postgres:
    scenarios::every_event_arrives_from_any_publisher
    scenarios::start_waits_for_an_open_transaction
    scenarios::an_old_snapshot_sees_a_new_subscription
    scenarios::a_backfill_and_an_unsubscribe_cover_many_pages
    processes::a_rolling_deployment_with_a_kill_loses_nothing
    processes::a_backfill_that_is_killed_twice_delivers_each_event_once
}

#[cfg(feature = "mongodb")]
on! { mongodb:
    scenarios::every_event_arrives_from_any_publisher
    scenarios::start_waits_for_an_open_transaction
    scenarios::a_backfill_and_an_unsubscribe_cover_many_pages
    processes::a_rolling_deployment_with_a_kill_loses_nothing
    processes::a_backfill_that_is_killed_twice_delivers_each_event_once
}
