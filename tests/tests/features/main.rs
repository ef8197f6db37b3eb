//! Durable subscriptions, scheduling, batches, data at rest, global limits, recurring events and timers on every store.
//! The features `postgres` and `mongodb` add the stores that need a server.
#![cfg(unix)]
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "tests of real stores and processes"
)]

mod at_rest;
mod batches;
mod changes;
mod checks;
mod limits;
mod poison;
mod processes;
mod recurring;
mod scheduling;
mod simulated;
mod subscriptions;
mod timers;

/// One test for each scenario on the store that `TestDatabase::$store` creates.
macro_rules! tests {
    ($store:ident: $($module:ident::$scenario:ident)*) => {
        mod $store {
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $scenario() {
                let database = relaybus_tests::database::TestDatabase::$store();
                crate::$module::$scenario(&database).await;
            })*
        }
    };
}

/// Generates tests for the scenarios that run on every store, and for the given extra scenarios.
macro_rules! on {
    ($store:ident: $($more:tt)*) => {
        tests! { $store:
            subscriptions::a_subscribed_handler_receives_events_from_publishers_that_lack_it
            subscriptions::start_waits_for_an_open_transaction
            subscriptions::drain_handles_what_another_bus_published
            subscriptions::a_backfill_and_an_unsubscribe_cover_many_pages
            scheduling::higher_priorities_run_first_and_tenants_alternate
            scheduling::a_backlog_delays_neither_high_priority_nor_a_new_tenant
            scheduling::a_rate_limit_holds_on_every_worker_until_a_resume
            scheduling::rate_limits_and_postponements_expire_and_count_no_attempt
            scheduling::deliveries_from_before_scheduling_are_handled
            at_rest::payloads_are_sealed_and_then_erased
            batches::a_shared_transaction_counts_an_attempt_only_for_the_failed_event
            batches::a_transactional_batch_is_split_around_a_poison_event
            batches::a_plain_batch_is_split_around_a_poison_event
            batches::batches_fill_beside_other_handlers_and_within_the_byte_limit
            batches::a_postponed_batch_is_not_split
            poison::only_the_poison_message_of_a_batch_is_dead_lettered_after_three_crashes
            poison::a_crash_dead_letters_no_event_that_has_not_run_alone
            poison::a_busy_key_is_still_batched_after_a_rate_limit
            poison::a_busy_key_is_still_batched_after_a_shutdown
            poison::only_the_poison_message_of_a_released_run_is_dead_lettered
            poison::batches_under_a_global_rate_fill_from_consecutive_events
            limits::six_workers_that_start_together_elect_one_owner_of_a_global_limit
            limits::a_rolling_deployment_adds_changes_and_removes_a_limit
            recurring::a_recurring_event_that_was_due_during_an_outage_runs_once
            recurring::recurring_events_continue_after_the_clock_was_a_year_ahead
            timers::a_timer_is_never_both_cancelled_and_fired
            simulated::the_simulation_reports_each_mistake_and_passes_its_correction
            $($more)*
        }
    };
}

/// Like `on!`, and adds the scenarios that need a store that several processes can share.
macro_rules! on_durable {
    ($store:ident: $($more:tt)*) => {
        on! { $store:
            processes::a_rolling_deployment_with_a_kill_loses_nothing
            processes::global_limits_hold_through_a_kill_and_a_stop
            processes::each_tick_has_one_event_although_its_publishers_are_killed
            processes::a_backfill_that_is_killed_twice_delivers_each_event_once
            $($more)*
        }
    };
}

on! { memory: timers::timers_outlast_thirty_days_of_purging_and_erasing }
on_durable! { sqlite: timers::timers_outlast_thirty_days_of_purging_and_erasing }
#[cfg(feature = "postgres")]
on_durable! { postgres:
    subscriptions::a_transaction_with_an_old_snapshot_publishes_to_a_new_subscription
    timers::a_firing_timer_yields_to_a_transaction_that_holds_its_key
    timers::a_timer_fires_although_its_key_is_always_busy
    timers::a_publisher_with_a_wrong_clock_schedules_by_the_servers_clock
}
#[cfg(feature = "mongodb")]
on_durable! { mongodb: timers::a_publisher_with_a_wrong_clock_schedules_by_the_servers_clock }
