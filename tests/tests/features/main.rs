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
mod bounds;
mod changes;
mod checks;
mod customers;
mod delays;
mod failures;
mod jobs;
mod limits;
mod memory_use;
mod old_reports;
mod poison;
mod positions;
mod processes;
mod recurring;
mod retention;
mod scheduling;
mod simulated;
mod sources;
mod stopped_bus;
mod subscriptions;
mod timers;

use customers::{dead_letters, erasure, key_rate};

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
            subscriptions::workers_that_start_after_the_api_get_its_events_in_key_order
            subscriptions::drain_handles_what_another_bus_published
            subscriptions::a_backfill_adds_and_an_unsubscribe_discards_hundreds_of_deliveries
            dead_letters::every_death_is_announced_once_among_several_buses
            dead_letters::drain_handles_the_announcements_of_its_own_dead_letters
            dead_letters::concurrent_announcements_keep_the_order_of_each_key
            erasure::an_erasure_removes_what_the_timeline_shows_and_nothing_else
            erasure::an_erasure_waits_for_a_running_attempt_and_starts_no_follower
            erasure::a_timeline_and_an_erasure_find_a_key_in_every_window
            key_rate::new_customers_overtake_two_hundred_throttled_backlogs
            delays::delayed_events_of_a_key_run_one_at_a_time_in_the_order_of_their_due_times
            delays::a_delayed_event_waits_behind_what_was_published_before_it_was_due
            scheduling::higher_priorities_run_first_and_tenants_alternate
            scheduling::a_backlog_delays_neither_high_priority_nor_a_new_tenant
            scheduling::a_rate_limit_applies_to_every_worker_until_an_operator_resumes_the_handler
            scheduling::rate_limits_and_postponements_expire_and_count_no_attempt
            scheduling::deliveries_from_a_publisher_without_priorities_and_tenants_are_still_handled
            at_rest::payloads_are_stored_encrypted_and_later_erased
            batches::a_shared_transaction_counts_an_attempt_only_for_the_failed_event
            batches::a_failed_transactional_batch_is_split_to_isolate_the_failing_event
            batches::a_failed_non_transactional_batch_is_split_to_isolate_the_failing_event
            batches::batches_reach_their_full_size_unless_bytes_in_flight_limits_them
            batches::a_batch_is_not_split_when_it_is_first_postponed
            batches::an_event_that_is_always_postponed_does_not_starve_its_batch
            batches::an_events_idempotency_key_outlasts_the_split_of_its_batch
            bounds::input_beyond_a_limit_is_rejected_and_blocks_nothing
            bounds::drain_returns_only_when_nothing_is_due_behind_dead_letters
            bounds::published_events_keep_their_order_and_their_large_payloads
            failures::an_outage_leaves_no_dead_letter_and_reorders_no_key
            failures::later_events_wait_for_a_dead_letter
            failures::independent_events_can_overtake_a_dead_letter
            failures::status_names_a_single_delivery_that_keeps_failing
            failures::a_type_that_a_handler_no_longer_takes_blocks_no_key
            failures::a_new_payload_waits_for_a_worker_that_can_decode_it
            poison::ten_crashes_in_a_row_use_up_the_attempts
            poison::only_the_poison_message_of_a_batch_is_dead_lettered_after_three_crashes
            poison::events_of_a_crashed_batch_are_retried_singly_instead_of_dead_lettered
            poison::a_busy_key_is_still_batched_after_a_rate_limit
            poison::a_busy_key_is_still_batched_after_a_shutdown
            poison::only_the_poison_message_is_dead_lettered_after_its_batch_was_rate_limited
            poison::batches_under_global_rate_stay_large_when_consecutive_events_share_a_key
            limits::only_one_of_six_workers_started_together_runs_a_handler_with_global_concurrency
            limits::a_rolling_deployment_can_add_change_and_remove_global_concurrency
            old_reports::every_purge_removes_old_reports_and_keeps_the_totals
            recurring::a_recurring_event_that_was_due_during_an_outage_runs_once
            recurring::recurring_events_continue_after_the_clock_was_a_year_ahead
            recurring::a_rejected_tick_does_not_block_the_later_ones
            positions::a_transport_finds_its_positions_and_the_events_that_the_inbox_lacks
            retention::no_bus_purges_what_another_keeps_until_its_record_is_cleared
            retention::only_a_renewed_record_shortens_the_default_retention
            retention::a_brief_process_purges_when_a_purge_is_overdue
            sources::a_route_sends_unnamed_events_under_its_own_source
            sources::naming_a_source_makes_no_old_id_new
            sources::messages_of_two_destinations_may_share_their_ids
            stopped_bus::a_stopped_bus_drops_its_state
            timers::a_timer_is_never_both_cancelled_and_fired
            simulated::the_simulation_reports_each_buggy_handler_and_accepts_its_fixed_version
            $($more)*
        }
    };
}

/// Like `on!`, and adds the scenarios that need a store that several processes can share.
macro_rules! on_durable {
    ($store:ident: $($more:tt)*) => {
        on! { $store:
            jobs::a_job_handles_all_its_events_and_their_follow_ups
            jobs::a_job_finishes_the_work_of_its_killed_predecessor
            jobs::a_job_does_not_wait_for_a_live_worker_that_is_stuck
            jobs::a_job_ends_beside_many_blocked_keys
            jobs::overlapping_jobs_both_end_and_the_last_one_leaves_nothing
            memory_use::no_admin_read_takes_much_more_memory_than_an_export
            erasure::an_erasure_survives_kills_beside_a_publisher_of_its_key
            key_rate::the_rate_of_a_key_holds_when_its_owner_is_killed
            processes::a_rolling_deployment_loses_no_event_when_a_worker_is_killed
            processes::global_concurrency_and_global_rate_hold_when_workers_are_killed_or_stopped
            processes::a_recurring_event_is_published_once_per_scheduled_time_although_processes_are_killed
            processes::a_backfill_that_is_killed_twice_delivers_each_event_once
            $($more)*
        }
    };
}

on! { memory:
    subscriptions::a_worker_starts_beside_a_long_transaction_and_gets_its_events_in_key_order
    timers::timers_outlast_thirty_days_of_purging_and_erasing
}
on_durable! { sqlite:
    timers::timers_outlast_thirty_days_of_purging_and_erasing
    memory_use::an_id_adds_no_copy_of_a_large_event
    jobs::waiting_inside_a_transaction_is_an_error
}
#[cfg(feature = "postgres")]
on_durable! { postgres:
    subscriptions::a_worker_starts_beside_a_long_transaction_and_gets_its_events_in_key_order
    subscriptions::a_transaction_with_an_old_snapshot_publishes_to_a_new_subscription
    timers::firing_a_timer_does_not_deadlock_with_a_transaction_that_cancels_it
    timers::a_timer_fires_although_publishers_keep_its_ordering_key_locked
    timers::a_publisher_with_a_wrong_clock_schedules_by_the_servers_clock
}
#[cfg(feature = "mongodb")]
on_durable! { mongodb:
    subscriptions::a_worker_starts_beside_a_long_transaction_and_gets_its_events_in_key_order
    timers::a_publisher_with_a_wrong_clock_schedules_by_the_servers_clock
}
