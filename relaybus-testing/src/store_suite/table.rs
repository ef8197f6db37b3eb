//! The list of all store contract tests, and the macros that use it.

/// Invokes `$callback!` with the list of all store contract tests, in the form
/// `{ $argument.. } module { case case .. } ..`.
///
/// This macro holds the only copy of the list. [`store_contract!`](crate::store_contract) generates tests from it, and
/// other tools can use it too.
#[macro_export]
macro_rules! store_cases {
    ($callback:path, { $($argument:tt)* }) => {
        $callback! {
            { $($argument)* }
            append {
                an_event_is_delivered_to_its_handler
                every_handler_gets_its_own_delivery
                outcomes_count_the_deliveries_created
                an_event_without_handlers_is_stored
                an_empty_batch_is_nothing
                a_delayed_delivery_waits_for_its_time
                a_batch_keeps_the_order_of_publication
                a_large_batch_is_stored_completely
                fresh_ids_are_stored_like_others
            }
            transactions {
                a_committed_append_is_delivered
                a_rolled_back_append_leaves_nothing
                a_dropped_transaction_leaves_nothing
                a_transaction_that_ended_early_stores_nothing
                an_uncommitted_append_is_invisible
                a_late_commit_is_found
                the_order_of_a_key_is_that_of_commits
                a_transaction_knows_its_own_ids
                isolation_levels_are_kept_or_refused
                a_transaction_lends_what_it_has
            }
            complete_in {
                complete_in_takes_effect_with_the_commit
                a_rolled_back_complete_in_changes_nothing
                a_transaction_that_ended_early_completes_nothing
                complete_in_is_fenced
                complete_in_applies_once
                a_run_is_completed_by_transactions
                a_batch_commits_with_all_of_its_leases_or_not_at_all
                a_takeover_after_complete_in_counts_the_next_element
                a_takeover_and_a_commit_exclude_each_other
                inspect_tells_what_became_of_a_lease
            }
            inbox {
                an_id_is_stored_once
                a_completed_handler_gets_nothing_again
                a_handler_added_later_gets_the_event
                handlers_may_come_after_an_event
                a_running_delivery_is_not_doubled
                a_dead_delivery_is_not_revived
                duplicates_within_a_batch_are_known
                the_first_copy_stays
                a_rolled_back_id_is_free
                racing_appends_store_an_id_once
                racing_overlapping_batches_keep_their_order
                an_id_of_another_type_is_refused
                an_id_of_a_renamed_type_is_known
                a_refused_event_leaves_its_transaction_usable
                a_refused_batch_stores_nothing
                racing_types_of_an_id_exclude_each_other
            }
            identity {
                an_id_of_another_source_needs_its_alias
                a_stored_alias_is_found_when_the_id_is_free
            }
            subscriptions {
                subscriptions_are_changed_renewed_and_removed
                concurrent_changes_of_subscriptions_see_each_other
                a_scan_finds_the_events_that_commit_after_a_mark
                durable_state_is_kept_by_kind_and_name
                an_outdated_version_stores_nothing
                a_scan_selects_its_events
                overdue_added_deliveries_keep_their_due_order
                added_deliveries_keep_order_and_delays
                pending_deliveries_are_discarded
            }
            claim {
                nothing_is_claimed_from_an_empty_store
                at_most_the_limit_is_claimed
                a_limit_of_zero_claims_nothing
                slots_of_a_handler_bound_its_runs
                only_handlers_asked_for_are_claimed
                a_claimed_delivery_is_not_handed_out_again
                a_claimed_delivery_is_not_handed_to_another_worker
                more_is_said_while_more_is_due
                a_full_session_does_not_look_like_an_empty_queue
                a_claim_ends_with_its_bytes
                a_first_claim_has_no_attempts
                the_token_names_lane_and_claims
                running_deliveries_do_not_use_up_the_limit
                one_turn_completes_and_claims
                completions_are_answered_in_their_order
                a_claimer_that_keeps_on_drains_the_store
                workers_with_different_handlers_get_it_all
                a_late_worker_with_other_handlers_gets_what_waits
            }
            starvation {
                followers_of_a_blocked_head_hide_nothing
                followers_of_a_running_head_hide_nothing
                a_handler_without_slots_hides_nothing
                a_busy_handler_leaves_room_for_others
                unknown_handlers_hide_nothing
                delayed_deliveries_hide_nothing
                a_retry_is_not_forgotten_under_load
                a_delivery_that_turns_up_late_is_found
            }
            settle {
                a_rescheduled_delivery_comes_back_when_due
                a_reschedule_into_the_past_is_due_at_once
                a_postponed_delivery_costs_no_attempt
                a_dead_lettered_delivery_is_dead
                dead_lettering_may_count_no_attempt
                a_released_delivery_goes_back_as_it_was
                a_release_keeps_earlier_attempts
                a_completed_delivery_is_gone
                completing_twice_answers_gone
                a_repeated_turn_answers_gone
                settling_twice_changes_nothing
                settlements_are_answered_in_their_order
                an_older_attempt_is_fenced
                an_attempt_ends_once
            }
            lease {
                a_dead_workers_delivery_is_redelivered
                a_session_that_is_known_to_live_is_not_taken_over
                a_renewing_session_is_never_taken_over
                a_worker_that_lost_its_session_changes_nothing
                a_lost_session_is_replaced_by_a_new_one
                an_expired_session_that_nobody_took_goes_on
                every_crash_of_a_poison_delivery_counts
                a_second_crash_makes_a_delivery_wait
                a_takeover_counts_only_what_was_held
                a_takeover_frees_deliveries_of_unknown_handlers
                racing_heirs_count_once
                closing_a_session_counts_no_attempt
                leases_of_a_closed_session_are_fenced
                an_idle_session_closes
                a_draining_worker_leaves_new_deliveries_to_others
                a_dead_session_without_work_is_forgotten
                a_turn_without_a_sweep_claims
            }
            order {
                one_delivery_of_a_key_at_a_time
                the_order_is_that_of_storing
                a_retrying_head_blocks_its_key
                a_delayed_head_blocks_its_key
                a_dead_head_releases_its_key
                a_released_head_keeps_its_place
                a_takeover_keeps_the_order
                a_requeued_head_goes_before_waiting_followers
                a_requeued_head_waits_for_a_running_follower
                a_failed_follower_waits_for_a_requeued_head
                handlers_of_a_key_are_independent
                keys_are_independent
                a_handler_added_later_gets_the_earlier_event_first
                a_delivery_added_later_waits_for_a_running_one
                the_order_holds_across_instances
                requeued_deliveries_run_in_their_order
                an_event_outside_the_order_holds_nothing_up
                an_event_outside_the_order_stays_outside
                a_joined_delivery_takes_the_last_place_of_its_key
                delayed_events_of_a_key_join_it_in_order
            }
            runs {
                a_run_has_the_next_deliveries_of_its_key
                a_run_ends_where_nothing_is_due
                the_limit_counts_runs
                runs_are_of_one_handler
                a_run_keeps_its_key_until_it_ends
                a_whole_run_may_complete_in_one_turn
                a_repeated_completion_keeps_the_run
                a_failed_element_gives_back_the_rest
                tokens_of_the_rest_end
                a_dead_lettered_element_lets_the_rest_go_on
                a_released_run_counts_no_attempt
                a_late_settlement_of_a_run_changes_nothing
                a_takeover_counts_only_the_head_of_a_run
                a_redelivered_head_runs_alone
                a_run_may_end_early
                a_run_ends_before_a_redelivery
                events_stored_during_a_run_come_after_it
                a_requeue_waits_for_a_run
            }
            history {
                completed_deliveries_are_listed_with_a_history
                a_record_keeps_the_attempts
                a_repeated_completion_leaves_one_record
                a_transaction_writes_its_record
                the_history_is_filtered
            }
            purge {
                completed_events_go
                recently_completed_events_stay
                retention_counts_from_the_completion
                retention_counts_from_the_last_completion
                unfinished_events_stay
                dead_deliveries_go_when_asked_for
                events_of_purged_dead_deliveries_go
                events_without_deliveries_go
                nothing_goes_unasked
                a_purge_works_in_steps
                a_purge_leaves_waiting_keys_alone
                a_purge_loses_no_added_handler
            }
            admin {
                statistics_count_by_status
                statistics_tell_how_long_work_waits
                the_oldest_due_time_includes_blocked_deliveries
                the_backlog_names_every_handler
                events_are_listed_whoever_handles_them
                lists_are_filtered
                pages_show_each_delivery_once
                pages_survive_changes
                a_running_delivery_shows_its_token
            }
            instances {
                setup_is_idempotent
                closing_twice_is_fine
                a_store_describes_itself
                several_instances_share_their_data
                a_durable_store_survives_its_instance
                a_watch_reports_commits
                a_commit_wakes_once_or_not_at_all
            }
            requeue {
                only_dead_deliveries_are_requeued
                a_requeued_delivery_starts_over
                a_repeated_id_is_requeued_once
                requeueing_twice_changes_nothing
            }
            time {
                a_clock_that_goes_back_holds_nothing_up
                a_worker_that_comes_later_waits_for_no_clock
                a_retry_waits_for_no_clock
                a_key_continues_when_the_clock_goes_back_during_its_handler
                a_clock_that_jumps_ahead_ends_no_lease
                a_clock_that_goes_back_stretches_no_lease
                a_clock_that_goes_back_keeps_leases
                a_session_that_was_taken_over_brings_nothing_forward
                a_renewal_never_shortens_a_lease
                a_clock_that_jumps_ahead_ends_nothing
                a_retry_follows_a_clock_that_went_back
                a_clock_that_is_behind_keeps_the_order
                a_fence_does_not_depend_on_clocks
                times_are_kept_to_the_microsecond
                due_means_due_to_the_microsecond
            }
            fidelity {
                payloads_come_back_byte_for_byte
                numbers_come_back_equal
                a_large_payload_comes_back
                headers_come_back_byte_for_byte
                ids_are_any_text
                keys_are_any_text
                handler_ids_are_any_text
                envelopes_come_back_whole
                nul_is_refused_before_the_store
                a_redelivery_is_the_same_event
            }
            races {
                twelve_claimers_keep_thirty_keys_in_order
                publishers_and_claimers_race
                a_follower_that_meets_a_completion_is_found
                restless_workers_lose_nothing
                workers_that_start_together_all_work
            }
            operate {
                requeued_deliveries_keep_their_places
                an_event_remembers_what_was_discarded_and_delivered
                what_runs_now_keeps_its_attempts_and_its_place
                a_change_that_races_with_a_join_strands_nothing
                a_removal_is_recorded_with_its_event
                only_a_handled_delivery_runs_again
                giving_up_frees_the_key
                a_mark_lasts_until_the_next_death
                what_a_worker_did_meanwhile_stands
                a_session_is_listed_until_it_is_ended
                a_purge_is_recorded
                an_operators_purge_begins_at_the_beginning
                next_is_what_a_free_worker_takes
                deliveries_are_handed_over_as_they_are
                a_hand_over_keeps_the_order_of_a_key
                a_hand_over_waits_for_a_session_and_takes_what_an_ended_one_held
                a_hand_over_leaves_what_runs_and_doubles_nothing
                the_unfinished_are_listed_in_their_orders
                dead_letters_are_grouped_by_their_kind
                a_page_goes_on_where_the_last_one_ended
                a_paused_handler_starts_nothing
                a_paused_key_holds_up_nothing_else
                queues_are_read_in_the_given_order
                any_headers_give_the_queue_that_the_core_expects
                a_delivery_stays_in_its_queue
                keys_and_pauses_work_beside_queues
                a_skipped_tenant_blocks_no_other_in_the_high_queue
                searches_find_every_queue
                a_rate_limit_is_shared_until_a_resume
                the_end_of_a_backfill_keeps_rate_limits
                only_finished_events_are_erased
                an_erased_event_gets_no_delivery
                every_unerased_event_is_listed_once
                erasing_races_with_a_new_delivery
                a_parked_key_waits_until_its_dead_letter_is_requeued
                a_dead_letter_that_may_not_park_releases_its_key
                a_parked_dead_letter_is_counted_as_dead_and_never_purged
                a_parked_dead_letter_blocks_only_later_deliveries
                a_hand_over_keeps_a_key_parked
                parking_races_with_publishers_and_requeues
                queues_count_what_waits_is_later_and_is_dead
                a_delivery_is_located_wherever_it_is
                the_first_failure_and_the_last_nine_are_kept
                a_chain_tells_whose_turn_it_is
                events_are_found_by_id_beginning_and_age
                any_text_is_asked_for_and_acted_on
                a_step_is_made_and_recorded_once
                steps_at_once_change_each_row_once
                a_dropped_step_may_be_repeated
                a_step_wakes_workers
                one_step_changes_many_retries
                only_later_retries_are_counted
                reports_are_kept_by_kind_time_and_name
            }
            timers {
                a_timer_is_set_replaced_and_cancelled
                a_rollback_leaves_timers_as_they_were
                max_wait_limits_how_far_a_timer_moves
                only_named_and_due_timers_are_taken
                timers_are_paged_by_due_time_and_name
                writes_of_a_timer_take_effect_in_commit_order
                a_take_never_waits_for_a_timer
                a_transaction_that_ended_early_writes_no_timer
            }
            dropped {
                a_dropped_append_is_whole_or_nothing
                a_dropped_transaction_holds_up_nobody
                a_dropped_commit_is_whole_or_nothing
                a_dropped_complete_in_changes_nothing
                a_dropped_claim_loses_nothing
                a_session_goes_on_after_a_dropped_turn
                a_dropped_completion_may_be_repeated
                a_dropped_settlement_may_be_repeated
                a_dropped_session_stops_nobody
            }
        }
    };
}

/// Generates the contract test suite for a store: one test per case, in a module with the name that you give.
///
/// ```text
/// relaybus_testing::store_contract! {
///     mod sqlite_plain;
///     factory = SqliteFactory::default();
/// }
/// ```
///
/// The factory expression is evaluated once for each test. The tests are named `<module>::<subject>::<case>`.
#[macro_export]
macro_rules! store_contract {
    (mod $name:ident; factory = $factory:expr $(;)?) => {
        mod $name {
            #[allow(
                unused_imports,
                reason = "the factory expression may need nothing of its surroundings"
            )]
            use super::*;

            fn factory() -> impl $crate::store_suite::StoreFactory {
                $factory
            }

            $crate::store_cases!($crate::__store_tests, {});
        }
    };
}

/// Not public API. Used by [`store_contract!`](crate::store_contract).
#[doc(hidden)]
#[macro_export]
macro_rules! __store_tests {
    ({} $($module:ident { $($case:ident)* })*) => {
        $(mod $module {
            $(#[test]
            fn $case() {
                $crate::store_suite::run(
                    concat!(stringify!($module), "::", stringify!($case)),
                    super::factory(),
                    $crate::store_suite::$module::$case,
                );
            })*
        })*
    };
}
