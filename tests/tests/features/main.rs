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
mod event_options;
mod failures;
mod jobs;
mod limits;
mod memory_use;
#[cfg(feature = "postgres")]
mod moving;
mod old_reports;
mod poison;
mod positions;
mod processes;
mod recurring;
mod removals;
mod retention;
mod scheduling;
mod simulated;
mod sources;
mod stopped_bus;
mod subscriptions;
mod test_kit;
mod timers;

use customers::{
    announcements, dead_letters, erasing_handlers, erasure, erasure_debts, erasure_stress,
    erasure_work, give_up, key_rate,
};
use subscriptions::{again, joins, owed, questions, races, receivers, reruns, waiting};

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
            subscriptions::the_first_worker_gets_the_waiting_events_and_the_second_only_later_ones
            subscriptions::drain_handles_what_another_bus_published
            subscriptions::a_backfill_adds_and_an_unsubscribe_discards_hundreds_of_deliveries
            owed::the_first_worker_gets_the_events_of_seventy_hours
            owed::the_first_handler_of_a_type_gets_the_last_hour_without_a_question
            owed::a_later_handler_takes_no_event_that_the_first_one_left
            owed::a_handler_that_gains_a_type_gets_its_recent_events
            owed::the_default_retention_spares_events_for_the_first_worker
            owed::an_explicit_retention_or_a_subscription_ends_the_sparing
            owed::a_changed_explicit_id_needs_a_hand_over
            questions::a_handler_that_gains_a_version_late_leaves_its_events_to_status
            owed::a_new_id_repeats_no_event_of_the_old_one
            owed::start_neither_waits_for_transactions_nor_scans_events
            owed::a_restart_that_changes_nothing_makes_no_catch_up
            races::two_publishers_share_a_key_during_a_start
            races::an_interrupted_catch_up_leaves_no_first_handler_behind
            races::a_backfill_takes_no_waiting_event_from_a_first_handler
            races::a_later_mark_takes_no_waiting_event_from_an_earlier_one
            races::only_one_of_two_simultaneous_workers_is_first
            races::retention_spares_the_events_that_a_mark_is_owed
            races::an_operators_purge_spares_the_events_that_a_mark_is_owed
            races::erasing_spares_the_payloads_that_a_mark_is_owed
            races::erasing_spares_the_payloads_of_waiting_events
            races::a_hand_over_includes_the_events_that_a_mark_is_owed
            questions::an_operator_answers_with_the_backfill_that_status_offers
            questions::an_operator_answers_that_no_past_event_is_needed
            questions::the_code_answers_with_all_past_events
            questions::the_code_answers_with_a_period
            questions::the_code_answers_with_no_past_event
            questions::a_question_outlasts_a_restart_and_holds_up_no_other_handler
            questions::a_new_handler_of_a_served_and_a_waiting_type_asks
            questions::a_new_handler_of_a_served_type_does_not_ask_if_nothing_waits
            questions::a_running_handler_leaves_the_old_events_of_a_gained_type_to_status
            questions::a_handler_leaves_the_waiting_events_of_another_version_to_status
            receivers::a_receiver_stores_a_type_whose_handler_starts_later
            receivers::messages_without_keys_stay_in_order_and_never_park
            receivers::a_type_that_declares_no_key_gets_no_implicit_one
            receivers::received_events_wait_for_a_handler_although_a_route_came_first
            receivers::a_routes_backfill_skips_received_events
            joins::three_first_handlers_get_overdue_events_in_the_order_of_their_due_times
            joins::a_backfill_keeps_the_delayed_events_that_another_handler_moves
            again::a_repeated_delivery_keeps_its_idempotency_key_and_waits_for_its_key
            again::a_batch_handlers_read_model_is_rebuilt_under_traffic
            again::a_rebuild_skips_dead_discarded_and_erased_events_and_keeps_a_key_parked
            again::a_backfill_says_where_history_begins_and_repeats_only_since_a_time
            reruns::a_rerun_stays_one_across_a_retry_a_requeue_and_a_hand_over
            reruns::the_event_of_a_removed_rerun_stays_done
            reruns::a_batch_tells_its_reruns_from_its_first_deliveries
            reruns::a_repeated_id_adds_no_delivery_in_a_rerun
            test_kit::a_test_fails_with_the_handler_the_event_and_the_error
            test_kit::a_test_lists_the_timers_of_a_type_and_fires_one
            event_options::a_batch_with_ids_keeps_its_order_and_skips_duplicates
            event_options::an_events_options_override_those_of_its_batch
            event_options::batches_with_the_same_ids_in_opposite_orders_do_not_deadlock
            again::a_route_sends_its_events_again
            again::the_death_of_a_repeated_delivery_is_announced_too
            again::a_rebuild_that_is_interrupted_and_killed_repeats_each_event_once
            waiting::done_means_that_the_writes_are_visible_in_any_process
            waiting::waiting_for_ones_own_transaction_or_handler_is_an_error
            waiting::a_wait_does_not_depend_on_the_runtime_of_another
            waiting::a_wait_outlasts_an_outage_before_it_knows_the_handler
            waiting::only_a_handled_delivery_is_done
            waiting::an_uncommitted_rolled_back_or_purged_event_is_not_done
            waiting::a_handler_must_take_the_event_and_is_not_done_while_it_catches_up
            waiting::a_thousand_waiters_share_one_query_per_poll
            waiting::a_bus_queries_only_for_waiters_and_reports_its_own_results_directly
            waiting::a_wait_outlasts_a_failed_query_and_a_killed_worker
            announcements::a_dead_letter_that_goes_after_it_was_listed_is_not_announced
            announcements::no_action_misses_a_dead_letter_that_is_being_announced
            announcements::a_hand_over_repeats_no_announcement
            announcements::a_key_that_cannot_be_sealed_delays_only_its_own_announcements
            announcements::a_page_of_deaths_takes_one_transaction_and_is_not_read_again
            announcements::the_floor_of_an_earlier_release_is_kept
            announcements::a_failed_alert_parks_its_key_only_on_request
            give_up::giving_up_keeps_the_order_of_a_handler_that_parks
            dead_letters::every_death_is_announced_once_among_several_buses
            dead_letters::drain_handles_the_announcements_of_its_own_dead_letters
            dead_letters::concurrent_announcements_keep_the_order_of_each_key
            erasure::an_erasure_removes_what_the_timeline_shows_and_nothing_else
            erasure::an_erasure_waits_for_a_running_attempt_and_starts_no_follower
            erasure::a_timeline_and_an_erasure_find_a_key_in_every_window
            erasure_work::an_erasure_leaves_unfinished_work_and_other_types_alone
            erasure_work::an_erasure_starts_no_queued_call_and_keeps_the_pauses_of_operators
            erasure_work::work_that_becomes_due_while_an_erasure_waits_is_not_handled
            erasure_work::a_pause_releases_a_throttled_delivery_to_an_erasure_or_an_operator
            erasure_work::an_erasure_covers_what_a_late_call_publishes
            erasure_work::an_erasure_finds_timers_without_the_stores_option
            erasure_work::a_slow_plan_counts_all_work_and_an_outgrown_one_needs_a_new_confirmation
            erasure_work::an_interrupted_erasure_is_shown_until_it_is_abandoned_or_repeated
            erasure_work::a_timeline_is_in_order_of_time_whoever_chose_the_ids
            erasure_work::a_timeline_and_an_erasure_read_in_proportion_to_the_keys_events
            erasure_debts::an_event_that_waits_for_the_first_worker_is_unfinished_work
            erasure_debts::an_event_that_awaits_an_answer_is_unfinished_work
            erasure_debts::a_finished_action_keeps_no_message_filter
            erasing_handlers::a_backfill_postpones_an_erasing_handler
            erasing_handlers::an_erasing_handler_reads_only_the_markers_of_its_key
            erasing_handlers::two_handlers_erase_their_key_after_another_has_finished
            erasing_handlers::an_event_is_erased_when_its_last_eraser_has_completed
            erasing_handlers::a_full_erasure_covers_the_event_of_an_eraser_of_other_types
            erasing_handlers::a_handler_deletes_the_delivery_that_was_claimed_with_its_own
            erasing_handlers::a_handler_deletes_work_that_cannot_finish_only_on_request
            erasing_handlers::a_purge_erases_the_event_that_an_erasing_handler_has_left
            erasing_handlers::a_batch_handler_erases_its_keys_and_a_transactional_one_is_rejected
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
            retention::no_bus_deletes_more_because_of_another_bus
            retention::status_names_a_worker_that_lacks_a_shorter_retention
            removals::done_means_handled_in_every_view
            removals::no_action_loses_or_repeats_a_running_or_waiting_claim
            removals::no_action_loses_or_repeats_the_claim_of_a_dead_worker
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
            erasure_work::the_claim_of_a_killed_worker_does_not_block_an_erasure
            reruns::a_rerun_stays_one_after_a_kill
            erasure_stress::erasures_leave_no_trace_and_cost_other_keys_nothing
            key_rate::the_rate_of_a_key_holds_when_its_owner_is_killed
            processes::a_rolling_deployment_loses_no_event_when_a_worker_is_killed
            processes::global_concurrency_and_global_rate_hold_when_workers_are_killed_or_stopped
            processes::a_recurring_event_is_published_once_per_scheduled_time_although_processes_are_killed
            processes::a_backfill_that_is_killed_twice_delivers_each_event_once
            $($more)*
        }
    };
}

/// Adds the scenarios in which a worker subscribes while a publisher's transaction is open, which SQLite does not allow.
macro_rules! with_late_events {
    ($on:ident, $store:ident: $($more:tt)*) => {
        $on! { $store:
            subscriptions::a_worker_starts_beside_a_long_transaction_and_gets_its_events_in_key_order
            owed::a_late_event_is_found_among_thousands_and_no_past_one_runs
            races::a_follower_does_not_overtake_a_late_event
            races::a_catch_up_waits_for_an_open_publisher_and_status_names_it
            races::the_mark_precedes_the_first_event_that_sees_the_subscription
            races::a_handler_that_gains_a_type_waits_for_a_long_transaction
            races::a_drain_fails_if_a_transaction_holds_its_new_handler
            joins::a_join_after_the_mark_neither_hides_a_late_event_nor_revives_a_past_one
            $($more)*
        }
    };
}

with_late_events! { on, memory:
    timers::timers_outlast_thirty_days_of_purging_and_erasing
}
on_durable! { sqlite:
    timers::timers_outlast_thirty_days_of_purging_and_erasing
    memory_use::an_id_adds_no_copy_of_a_large_event
    jobs::waiting_inside_a_transaction_is_an_error
}
#[cfg(feature = "postgres")]
with_late_events! { on_durable, postgres:
    announcements::an_open_transaction_delays_only_the_announcements_of_its_key
    announcements::a_key_that_slow_transactions_keep_locked_gets_its_announcement
    subscriptions::a_transaction_with_an_old_snapshot_publishes_to_a_new_subscription
    timers::firing_a_timer_does_not_deadlock_with_a_transaction_that_cancels_it
    timers::a_timer_fires_although_publishers_keep_its_ordering_key_locked
    timers::a_publisher_with_a_wrong_clock_schedules_by_the_servers_clock
}
#[cfg(feature = "mongodb")]
with_late_events! { on_durable, mongodb:
    announcements::an_open_transaction_delays_only_the_announcements_of_its_key
    timers::a_publisher_with_a_wrong_clock_schedules_by_the_servers_clock
}
