//! Mutation tests of the store contract suite. Each test plants one fault in the in-memory store. A
//! named contract case must fail with the fault and pass without it.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a case is run on a thread of its own, where its panic is its answer"
)]

mod append;
mod fault;
mod operate;
mod queues;
mod settle;
mod store;
mod turn;

use fault::Fault;
use relaybus_testing::store_suite;
use store::mutants;

/// One test for each planted fault: `name: Fault => the case that catches it`.
macro_rules! planted_faults {
    ($($name:ident: $fault:ident => $module:ident::$case:ident;)*) => {
        $(#[test]
        fn $name() {
            const CASE: &str = concat!(stringify!($module), "::", stringify!($case));
            store_suite::run(CASE, mutants(Fault::None), store_suite::$module::$case);
            let caught = std::thread::spawn(|| {
                store_suite::run(CASE, mutants(Fault::$fault), store_suite::$module::$case);
            })
            .join();
            assert!(caught.is_err(), "`{CASE}` passes with {:?} planted", Fault::$fault);
        })*

        #[test]
        fn every_fault_has_a_test() {
            let planted = [$(Fault::$fault),*];
            for fault in Fault::ALL {
                assert!(planted.contains(fault), "{fault:?} is not planted");
            }
            assert!(planted.len() >= 25, "{} faults", planted.len());
        }
    };
}

planted_faults! {
    catches_a_store_that_loses_the_last_event_of_a_batch:
        LosesTheLastEvent => append::a_large_batch_is_stored_completely;
    catches_a_store_that_ignores_delays:
        IgnoresDelays => append::a_delayed_delivery_waits_for_its_time;
    catches_a_store_that_ignores_versions:
        IgnoresVersions => subscriptions::an_outdated_version_stores_nothing;
    catches_a_store_that_ignores_aliases:
        IgnoresAliases => identity::an_id_of_another_source_needs_its_alias;
    catches_a_store_that_sorts_batches:
        SortsBatches => append::a_batch_keeps_the_order_of_publication;
    catches_a_store_that_stores_batches_in_pieces:
        SplitsBatches => dropped::a_dropped_append_is_whole_or_nothing;
    catches_a_store_that_sorts_batches_with_known_events:
        SortsOverlappingBatches => inbox::racing_overlapping_batches_keep_their_order;
    catches_a_store_that_forgets_ids:
        ForgetsIds => inbox::a_completed_handler_gets_nothing_again;
    catches_a_store_that_ignores_handlers_added_later:
        IgnoresAddedHandlers => inbox::a_handler_added_later_gets_the_event;
    catches_a_store_that_revives_dead_letters:
        RevivesTheDead => inbox::a_dead_delivery_is_not_revived;
    catches_a_store_that_overwrites_an_event_with_its_duplicate:
        KeepsTheLastCopy => inbox::the_first_copy_stays;
    catches_a_store_that_deduplicates_across_event_types:
        IgnoresTypes => inbox::an_id_of_another_type_is_refused;
    catches_a_store_that_keeps_a_part_of_a_rejected_batch:
        SplitsBatches => inbox::a_refused_batch_stores_nothing;

    catches_a_store_that_reformats_payloads:
        ReformatsPayloads => fidelity::payloads_come_back_byte_for_byte;
    catches_a_store_that_changes_numbers:
        ReformatsPayloads => fidelity::numbers_come_back_equal;
    catches_a_store_that_sorts_headers:
        SortsHeaders => fidelity::headers_come_back_byte_for_byte;
    catches_a_store_that_case_folds_keys:
        FoldsKeys => fidelity::keys_are_any_text;
    catches_a_store_that_truncates_keys:
        CutsKeys => fidelity::keys_are_any_text;
    catches_a_store_that_trims_ids:
        TrimsIds => fidelity::ids_are_any_text;
    catches_a_store_that_drops_the_causation_id:
        DropsTheCause => fidelity::envelopes_come_back_whole;
    catches_a_store_that_rounds_times:
        RoundsTimes => time::times_are_kept_to_the_microsecond;

    catches_a_store_that_stores_outside_the_transaction:
        StoresOutsideTheTransaction => transactions::a_rolled_back_append_leaves_nothing;
    catches_a_store_that_exposes_uncommitted_events:
        StoresOutsideTheTransaction => transactions::an_uncommitted_append_is_invisible;
    catches_a_store_that_commits_on_rollback:
        CommitsOnRollback => transactions::a_rolled_back_append_leaves_nothing;
    catches_a_store_that_appends_in_an_ended_transaction:
        IgnoresEarlyEnds => transactions::a_transaction_that_ended_early_stores_nothing;
    catches_a_store_that_completes_in_an_ended_transaction:
        IgnoresEarlyEnds => complete_in::a_transaction_that_ended_early_completes_nothing;
    catches_a_store_that_loses_commits:
        LosesCommits => transactions::a_committed_append_is_delivered;
    catches_a_store_that_completes_outside_the_transaction:
        CompletesOutsideTheTransaction => complete_in::a_rolled_back_complete_in_changes_nothing;
    catches_a_store_that_does_not_fence_transactions:
        DoesNotFenceTransactions => complete_in::complete_in_is_fenced;
    catches_a_store_that_says_that_every_lease_is_held:
        SaysHeld => complete_in::inspect_tells_what_became_of_a_lease;
    catches_a_store_that_ignores_isolation_levels:
        IgnoresIsolation => transactions::isolation_levels_are_kept_or_refused;

    catches_a_store_that_claims_for_every_handler:
        ClaimsForEveryHandler => claim::only_handlers_asked_for_are_claimed;
    catches_a_store_that_ignores_the_claim_limit:
        IgnoresTheLimit => claim::at_most_the_limit_is_claimed;
    catches_a_store_that_ignores_slots:
        IgnoresSlots => claim::slots_of_a_handler_bound_its_runs;
    catches_a_store_that_never_reports_more_due_work:
        NeverSaysMore => claim::more_is_said_while_more_is_due;
    catches_a_store_that_reports_a_full_session_as_an_empty_queue:
        HidesThatItIsFull => claim::a_full_session_does_not_look_like_an_empty_queue;
    catches_a_store_that_ignores_the_byte_limit:
        IgnoresBytes => claim::a_claim_ends_with_its_bytes;
    catches_a_store_that_claims_a_delivery_twice:
        HandsOutTwice => claim::a_claimed_delivery_is_not_handed_out_again;
    catches_a_store_that_claims_deliveries_of_other_sessions:
        HandsOutWhatOthersHold => claim::a_claimed_delivery_is_not_handed_to_another_worker;
    catches_a_store_that_loses_claims:
        LosesClaims => claim::a_claimer_that_keeps_on_drains_the_store;
    catches_a_store_that_claims_early:
        ClaimsEarly => time::due_means_due_to_the_microsecond;
    catches_a_store_that_counts_running_deliveries:
        CountsRunningDeliveries => claim::running_deliveries_do_not_use_up_the_limit;
    catches_a_store_that_spends_its_limit_on_blocked_keys:
        SpendsItsLimitOnBlockedKeys => starvation::followers_of_a_blocked_head_hide_nothing;
    catches_a_store_that_puts_the_wrong_lane_into_tokens:
        WrongLanes => claim::the_token_names_lane_and_claims;
    catches_a_store_that_reorders_completion_results:
        SwapsAnswers => claim::completions_are_answered_in_their_order;

    catches_a_store_that_ignores_key_order:
        HasNoOrder => order::one_delivery_of_a_key_at_a_time;
    catches_a_store_that_ignores_key_order_under_load:
        HasNoOrder => races::twelve_claimers_keep_thirty_keys_in_order;
    catches_a_store_that_orders_unordered_events:
        KeepsEverythingInOrder => order::an_event_outside_the_order_holds_nothing_up;
    catches_a_store_that_has_no_runs:
        HasNoRuns => runs::a_run_has_the_next_deliveries_of_its_key;
    catches_a_store_that_reverses_runs:
        ReversesRuns => runs::a_run_has_the_next_deliveries_of_its_key;
    catches_a_store_that_ends_runs_early:
        EndsRunsEarly => runs::a_run_keeps_its_key_until_it_ends;
    catches_a_store_that_ends_runs_early_under_load:
        EndsRunsEarly => races::twelve_claimers_keep_thirty_keys_in_order;
    catches_a_store_that_forgets_the_rest_of_a_run:
        ForgetsTheRest => runs::a_failed_element_gives_back_the_rest;
    catches_a_store_that_counts_claims_as_attempts:
        CountsClaimsAsAttempts => lease::closing_a_session_counts_no_attempt;
    catches_a_store_that_counts_attempts_for_the_rest_of_a_run:
        CountsTheRest => runs::a_failed_element_gives_back_the_rest;

    catches_a_store_that_never_takes_over:
        NeverTakesOver => lease::a_dead_workers_delivery_is_redelivered;
    catches_a_store_that_counts_no_attempt_at_a_takeover:
        TakesOverUncounted => lease::every_crash_of_a_poison_delivery_counts;
    catches_a_store_that_takes_over_live_sessions:
        TakesOverTheLiving => lease::a_renewing_session_is_never_taken_over;
    catches_a_store_that_ignores_renewals:
        IgnoresRenewals => lease::a_renewing_session_is_never_taken_over;
    catches_a_store_that_shortens_leases:
        ShortensLeases => time::a_renewal_never_shortens_a_lease;
    catches_a_store_that_ends_leases_when_the_clock_jumps:
        MeasuresLeasesByTheWallClock => time::a_clock_that_jumps_ahead_ends_no_lease;
    catches_a_store_that_stretches_leases_when_the_clock_goes_back:
        MeasuresLeasesByTheWallClock => time::a_clock_that_goes_back_stretches_no_lease;
    catches_a_store_that_delays_due_events_when_the_clock_goes_back:
        WaitsForTheClock => time::a_clock_that_goes_back_holds_nothing_up;
    catches_a_store_that_delays_a_new_worker_when_the_clock_goes_back:
        WaitsForTheClock => time::a_worker_that_comes_later_waits_for_no_clock;
    catches_a_store_that_rejects_expired_sessions:
        RefusesExpiredSessions => lease::an_expired_session_that_nobody_took_goes_on;
    catches_a_store_that_revives_lost_sessions:
        RevivesLostSessions => lease::a_worker_that_lost_its_session_changes_nothing;
    catches_a_store_that_counts_attempts_when_a_session_closes:
        CountsAtClose => lease::closing_a_session_counts_no_attempt;
    catches_a_store_that_releases_nothing_when_a_session_closes:
        HandsNothingBack => lease::leases_of_a_closed_session_are_fenced;
    catches_a_store_that_forgets_attempts:
        ForgetsAttempts => lease::every_crash_of_a_poison_delivery_counts;
    catches_a_store_that_retries_poison_messages_immediately:
        RunsPoisonAtOnce => lease::a_second_crash_makes_a_delivery_wait;

    catches_a_store_that_ignores_tokens:
        IgnoresTokens => settle::an_older_attempt_is_fenced;
    catches_a_store_that_reports_a_repeated_completion_as_applied:
        SaysApplied => settle::completing_twice_answers_gone;
    catches_a_store_that_forgets_completions:
        ForgetsCompletions => settle::a_completed_delivery_is_gone;
    catches_a_store_that_retries_at_once:
        RetriesAtOnce => settle::a_rescheduled_delivery_comes_back_when_due;
    catches_a_store_that_forgets_failures:
        ForgetsFailures => settle::a_rescheduled_delivery_comes_back_when_due;
    catches_a_store_that_counts_a_release_as_an_attempt:
        CountsReleases => settle::a_released_delivery_goes_back_as_it_was;
    catches_a_store_that_counts_a_postponement_as_an_attempt:
        CountsPostponements => settle::a_postponed_delivery_costs_no_attempt;
    catches_a_store_that_deletes_instead_of_dead_lettering:
        DeletesDeadLetters => settle::a_dead_lettered_delivery_is_dead;
    catches_a_store_that_always_counts_an_attempt_when_dead_lettering:
        AlwaysCountsDeadLetters => settle::dead_lettering_may_count_no_attempt;

    catches_a_store_that_omits_handled_events_from_lists:
        ForgetsTheHandled => admin::events_are_listed_whoever_handles_them;
    catches_a_store_that_wakes_twice:
        WakesTwice => instances::a_commit_wakes_once_or_not_at_all;
    catches_a_store_that_requeues_anything:
        RequeuesAnything => requeue::only_dead_deliveries_are_requeued;
    catches_a_store_that_skips_between_pages:
        SkipsBetweenPages => admin::pages_show_each_delivery_once;
    catches_a_store_that_lists_backwards:
        ListsBackwards => admin::lists_are_filtered;
    catches_a_store_that_hides_unknown_handlers:
        HidesUnknownHandlers => admin::the_backlog_names_every_handler;
    catches_a_store_that_counts_claimed_deliveries_as_pending:
        CountsTheHeldAsPending => admin::statistics_count_by_status;
    catches_a_store_that_ignores_the_purge_limit:
        PurgesWithoutEnd => purge::a_purge_works_in_steps;
    catches_a_store_that_purges_recent_events:
        PurgesTheYoung => purge::recently_completed_events_stay;
    catches_a_store_that_purges_dead_letters_by_default:
        PurgesTheDeadUnasked => purge::nothing_goes_unasked;
    catches_a_store_that_never_purges_dead_letters:
        KeepsTheDead => purge::dead_deliveries_go_when_asked_for;
    catches_a_store_that_has_no_history:
        HasNoHistory => history::completed_deliveries_are_listed_with_a_history;

    catches_a_store_that_counts_delayed_deliveries_as_due:
        CountsTheDelayedAsWaiting => operate::queues_count_what_waits_is_later_and_is_dead;
    catches_a_store_that_requeues_in_dead_lettering_order:
        RequeuesByTimeOfDeath => operate::requeued_deliveries_keep_their_places;
    catches_a_store_that_requeues_at_once:
        RequeuesAtOnce => operate::requeued_deliveries_keep_their_places;
    catches_a_store_that_lists_every_delivery_as_failing:
        TakesAllForFailing => operate::the_unfinished_are_listed_in_their_orders;
    catches_a_store_that_accepts_invalid_cursors:
        TakesAnyCursor => operate::a_page_goes_on_where_the_last_one_ended;
    catches_a_store_that_cannot_locate_moved_deliveries:
        LocatesOnlyTheUnmoved => operate::a_delivery_is_located_wherever_it_is;
    catches_a_store_that_keeps_few_failures:
        KeepsFewFailures => operate::the_first_failure_and_the_last_nine_are_kept;
    catches_a_store_that_misreports_the_next_delivery_of_a_key:
        GivesTheTurnToTheEarliest => operate::a_chain_tells_whose_turn_it_is;
    catches_a_store_that_ignores_the_count_limit:
        CountsWithoutEnd => operate::dead_letters_are_grouped_by_their_kind;
    catches_a_store_that_expands_wildcards_in_searches:
        HasWildcards => operate::events_are_found_by_id_beginning_and_age;
    catches_a_store_that_applies_an_admin_step_before_recording_it:
        ChangesBeforeItRecords => operate::a_dropped_step_may_be_repeated;
    catches_a_store_that_repeats_admin_steps:
        RepeatsSteps => operate::a_step_is_made_and_recorded_once;
    catches_a_store_that_repeats_concurrent_admin_steps:
        RepeatsSteps => operate::steps_at_once_change_each_row_once;
    catches_a_store_that_replaces_every_report:
        ReplacesEveryReport => operate::reports_are_kept_by_kind_time_and_name;
    catches_a_store_that_deletes_the_end_of_a_range:
        DeletesTheEndOfARange => operate::reports_are_kept_by_kind_time_and_name;
    catches_a_store_that_lets_admin_steps_overwrite_a_workers_changes:
        OverrulesWorkers => operate::what_a_worker_did_meanwhile_stands;
    catches_a_store_that_gives_up_without_storing_the_error:
        GivesUpWithoutAWord => operate::giving_up_frees_the_key;
    catches_a_store_that_forgets_announcements:
        ForgetsAnnouncements => operate::a_mark_lasts_until_the_next_death;
    catches_a_store_that_pauses_whole_handlers:
        PausesWholeHandlers => operate::a_paused_key_holds_up_nothing_else;
    catches_a_store_that_resumes_whole_handlers:
        ResumesWholeHandlers => operate::a_paused_handler_starts_nothing;
    catches_a_store_that_truncates_paused_keys:
        CutsPausedKeys => operate::any_text_is_asked_for_and_acted_on;
    catches_a_store_that_releases_parked_keys:
        ReleasesParkedKeys => operate::a_parked_key_waits_until_its_dead_letter_is_requeued;
    catches_a_store_that_always_parks:
        AlwaysParks => operate::a_dead_letter_that_may_not_park_releases_its_key;
    catches_a_store_that_takes_a_removed_delivery_for_done:
        TakesRemovedForDone => operate::only_a_handled_delivery_runs_again;
    catches_a_store_that_hides_parked_keys:
        HidesParkedKeys => operate::a_parked_dead_letter_is_counted_as_dead_and_never_purged;
    catches_a_store_that_ignores_the_hand_over_limit:
        HandsOverWithoutEnd => operate::a_hand_over_keeps_the_order_of_a_key;
    catches_a_store_that_ends_no_session:
        EndsNoSession => operate::a_session_is_listed_until_it_is_ended;
    catches_a_store_that_ignores_the_limit_of_an_admin_purge:
        PurgesWithoutEnd => operate::a_purge_is_recorded;
    catches_a_store_that_ignores_priorities:
        IgnoresPriorities => operate::queues_are_read_in_the_given_order;
    catches_a_store_that_loses_deliveries_without_a_queue:
        LosesTheDefaultQueue => operate::any_headers_give_the_queue_that_the_core_expects;
    catches_a_store_that_lets_a_limited_tenant_block_others:
        SkipsNoTenant => operate::a_skipped_tenant_blocks_no_other_in_the_high_queue;
    catches_a_store_that_starves_low_priority:
        HidesLowQueues => operate::searches_find_every_queue;
    catches_a_store_that_drops_rate_limits:
        DropsRateLimits => operate::a_rate_limit_is_shared_until_a_resume;
    catches_a_store_that_counts_a_rate_limit_as_an_attempt:
        CountsRateLimits => operate::a_rate_limit_is_shared_until_a_resume;
    catches_a_store_that_keeps_rate_limits_after_a_resume:
        KeepsRateLimits => operate::a_rate_limit_is_shared_until_a_resume;
    catches_a_store_that_erases_pending_payloads:
        ErasesThePending => operate::only_finished_events_are_erased;
    catches_a_store_that_counts_due_retries:
        CountsDueRetries => operate::only_later_retries_are_counted;
    catches_a_store_that_runs_retries_at_once:
        RunsRetriesAtOnce => operate::one_step_changes_many_retries;
    catches_a_store_that_cancels_by_deleting:
        CancelsByDeleting => timers::writes_of_a_timer_take_effect_in_commit_order;
    catches_a_store_that_takes_timers_early:
        TakesTimersEarly => timers::only_named_and_due_timers_are_taken;
    catches_a_store_that_ignores_max_wait:
        IgnoresMaxWait => timers::max_wait_limits_how_far_a_timer_moves;
    catches_a_store_that_sets_timers_in_an_ended_transaction:
        IgnoresEarlyEnds => timers::a_transaction_that_ended_early_writes_no_timer;
    catches_a_store_that_hides_pauses:
        HidesPauses => operate::next_is_what_a_free_worker_takes;
    catches_a_store_that_skips_a_delivery_that_explain_calls_next:
        LosesClaims => operate::next_is_what_a_free_worker_takes;
}
