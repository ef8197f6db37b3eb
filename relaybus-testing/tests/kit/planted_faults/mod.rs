//! Does the contract suite bite? Faults are planted in a copy of the in-memory store, one at a
//! time, and a named case must fail for each, and pass without it.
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
use store::Mutants;

/// One test for each planted fault: `name: Fault => the case that catches it`.
macro_rules! planted_faults {
    ($($name:ident: $fault:ident => $module:ident::$case:ident;)*) => {
        $(#[test]
        fn $name() {
            const CASE: &str = concat!(stringify!($module), "::", stringify!($case));
            store_suite::run(CASE, Mutants(Fault::None), store_suite::$module::$case);
            let caught = std::thread::spawn(|| {
                store_suite::run(CASE, Mutants(Fault::$fault), store_suite::$module::$case);
            })
            .join();
            assert!(caught.is_err(), "`{CASE}` passes with {:?} planted", Fault::$fault);
        })*

        /// Every fault of the list is planted somewhere.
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
    it_loses_the_last_event_of_a_batch: LosesTheLastEvent => append::a_large_batch_is_stored_completely;
    it_ignores_delays: IgnoresDelays => append::a_delayed_delivery_waits_for_its_time;
    it_ignores_versions: IgnoresVersions => subscriptions::an_outdated_version_stores_nothing;
    it_ignores_aliases: IgnoresAliases => identity::an_id_of_another_source_needs_its_alias;
    it_sorts_batches: SortsBatches => append::a_batch_keeps_the_order_of_publication;
    it_stores_batches_in_pieces: SplitsBatches => dropped::a_dropped_append_is_whole_or_nothing;
    it_forgets_ids: ForgetsIds => inbox::a_completed_handler_gets_nothing_again;
    it_ignores_handlers_added_later: IgnoresAddedHandlers => inbox::a_handler_added_later_gets_the_event;
    it_revives_the_dead: RevivesTheDead => inbox::a_dead_delivery_is_not_revived;
    it_keeps_the_last_copy: KeepsTheLastCopy => inbox::the_first_copy_stays;
    it_takes_an_event_for_another: IgnoresTypes => inbox::an_id_of_another_type_is_refused;
    it_keeps_a_part_of_a_refused_batch: SplitsBatches => inbox::a_refused_batch_stores_nothing;

    it_reformats_payloads: ReformatsPayloads => fidelity::payloads_come_back_byte_for_byte;
    it_changes_numbers: ReformatsPayloads => fidelity::numbers_come_back_equal;
    it_sorts_headers: SortsHeaders => fidelity::headers_come_back_byte_for_byte;
    it_folds_keys: FoldsKeys => fidelity::keys_are_any_text;
    it_cuts_keys: CutsKeys => fidelity::keys_are_any_text;
    it_trims_ids: TrimsIds => fidelity::ids_are_any_text;
    it_drops_the_cause: DropsTheCause => fidelity::envelopes_come_back_whole;
    it_rounds_times: RoundsTimes => time::times_are_kept_to_the_microsecond;

    it_stores_outside_the_transaction: StoresOutsideTheTransaction => transactions::a_rolled_back_append_leaves_nothing;
    it_shows_what_is_not_committed: StoresOutsideTheTransaction => transactions::an_uncommitted_append_is_invisible;
    it_commits_on_rollback: CommitsOnRollback => transactions::a_rolled_back_append_leaves_nothing;
    it_stores_after_an_early_end: IgnoresEarlyEnds => transactions::a_transaction_that_ended_early_stores_nothing;
    it_completes_after_an_early_end: IgnoresEarlyEnds => complete_in::a_transaction_that_ended_early_completes_nothing;
    it_loses_commits: LosesCommits => transactions::a_committed_append_is_delivered;
    it_completes_outside_the_transaction: CompletesOutsideTheTransaction =>
        complete_in::a_rolled_back_complete_in_changes_nothing;
    it_does_not_fence_transactions: DoesNotFenceTransactions => complete_in::complete_in_is_fenced;
    it_says_that_every_lease_is_held: SaysHeld => complete_in::inspect_tells_what_became_of_a_lease;
    it_ignores_isolation_levels: IgnoresIsolation => transactions::isolation_levels_are_kept_or_refused;

    it_claims_for_every_handler: ClaimsForEveryHandler => claim::only_handlers_asked_for_are_claimed;
    it_ignores_the_limit: IgnoresTheLimit => claim::at_most_the_limit_is_claimed;
    it_ignores_slots: IgnoresSlots => claim::slots_of_a_handler_bound_its_runs;
    it_never_says_more: NeverSaysMore => claim::more_is_said_while_more_is_due;
    it_hides_that_it_is_full: HidesThatItIsFull => claim::a_full_session_does_not_look_like_an_empty_queue;
    it_ignores_bytes: IgnoresBytes => claim::a_claim_ends_with_its_bytes;
    it_hands_out_twice: HandsOutTwice => claim::a_claimed_delivery_is_not_handed_out_again;
    it_hands_out_what_others_hold: HandsOutWhatOthersHold =>
        claim::a_claimed_delivery_is_not_handed_to_another_worker;
    it_loses_claims: LosesClaims => claim::a_claimer_that_keeps_on_drains_the_store;
    it_claims_early: ClaimsEarly => time::due_means_due_to_the_microsecond;
    it_counts_running_deliveries: CountsRunningDeliveries => claim::running_deliveries_do_not_use_up_the_limit;
    it_spends_its_limit_on_blocked_keys: SpendsItsLimitOnBlockedKeys =>
        starvation::followers_of_a_blocked_head_hide_nothing;
    it_puts_the_wrong_lane_into_tokens: WrongLanes => claim::the_token_names_lane_and_claims;
    it_answers_in_another_order: SwapsAnswers => claim::completions_are_answered_in_their_order;

    it_has_no_order: HasNoOrder => order::one_delivery_of_a_key_at_a_time;
    it_has_no_order_under_load: HasNoOrder => races::twelve_claimers_keep_thirty_keys_in_order;
    it_keeps_everything_in_order: KeepsEverythingInOrder => order::an_event_outside_the_order_holds_nothing_up;
    it_has_no_runs: HasNoRuns => runs::a_run_has_the_next_deliveries_of_its_key;
    it_reverses_runs: ReversesRuns => runs::a_run_has_the_next_deliveries_of_its_key;
    it_ends_runs_early: EndsRunsEarly => runs::a_run_keeps_its_key_until_it_ends;
    it_ends_runs_early_under_load: EndsRunsEarly => races::twelve_claimers_keep_thirty_keys_in_order;
    it_forgets_the_rest_of_a_run: ForgetsTheRest => runs::a_failed_element_gives_back_the_rest;
    it_charges_followers: CountsClaimsAsAttempts => lease::closing_a_session_hands_back_uncharged;
    it_charges_the_rest_of_a_run: ChargesTheRest => runs::a_failed_element_gives_back_the_rest;

    it_never_takes_over: NeverTakesOver => lease::a_dead_workers_delivery_is_redelivered;
    it_takes_over_uncharged: TakesOverUncharged => lease::a_poison_delivery_is_charged_every_time;
    it_takes_over_the_living: TakesOverTheLiving => lease::a_renewing_session_is_never_taken_over;
    it_ignores_renewals: IgnoresRenewals => lease::a_renewing_session_is_never_taken_over;
    it_shortens_leases: ShortensLeases => time::a_renewal_never_shortens_a_lease;
    it_ends_leases_when_the_clock_jumps: MeasuresLeasesByTheWallClock => time::a_clock_that_jumps_ahead_ends_no_lease;
    it_stretches_leases_when_the_clock_goes_back: MeasuresLeasesByTheWallClock =>
        time::a_clock_that_goes_back_stretches_no_lease;
    it_holds_up_what_is_due: WaitsForTheClock => time::a_clock_that_goes_back_holds_nothing_up;
    it_holds_up_what_was_stored_before: WaitsForTheClock => time::a_worker_that_comes_later_waits_for_no_clock;
    it_refuses_expired_sessions: RefusesExpiredSessions => lease::an_expired_session_that_nobody_took_goes_on;
    it_revives_lost_sessions: RevivesLostSessions => lease::a_worker_that_lost_its_session_changes_nothing;
    it_charges_at_the_end_of_a_session: ChargesAtClose => lease::closing_a_session_hands_back_uncharged;
    it_hands_nothing_back: HandsNothingBack => lease::leases_of_a_closed_session_are_fenced;
    it_forgets_attempts: ForgetsAttempts => lease::a_poison_delivery_is_charged_every_time;
    it_runs_poison_at_once: RunsPoisonAtOnce => lease::a_second_crash_makes_a_delivery_wait;

    it_ignores_tokens: IgnoresTokens => settle::an_older_attempt_is_fenced;
    it_says_applied: SaysApplied => settle::completing_twice_answers_gone;
    it_forgets_completions: ForgetsCompletions => settle::a_completed_delivery_is_gone;
    it_retries_at_once: RetriesAtOnce => settle::a_rescheduled_delivery_comes_back_when_due;
    it_forgets_failures: ForgetsFailures => settle::a_rescheduled_delivery_comes_back_when_due;
    it_charges_releases: ChargesReleases => settle::a_released_delivery_goes_back_as_it_was;
    it_charges_postponements: ChargesPostponements => settle::a_postponed_delivery_costs_no_attempt;
    it_deletes_what_is_buried: DeletesTheBuried => settle::a_buried_delivery_is_dead;
    it_always_charges_burials: AlwaysChargesBurials => settle::burying_may_charge_nothing;

    it_forgets_what_is_handled: ForgetsTheHandled => admin::events_are_listed_whoever_handles_them;
    it_wakes_twice: WakesTwice => instances::a_commit_wakes_once_or_not_at_all;
    it_requeues_anything: RequeuesAnything => requeue::only_dead_deliveries_are_requeued;
    it_skips_between_pages: SkipsBetweenPages => admin::pages_show_each_delivery_once;
    it_lists_backwards: ListsBackwards => admin::lists_are_filtered;
    it_hides_unknown_handlers: HidesUnknownHandlers => admin::the_backlog_names_every_handler;
    it_counts_the_held_as_pending: CountsTheHeldAsPending => admin::statistics_count_by_status;
    it_purges_without_end: PurgesWithoutEnd => purge::a_purge_works_in_steps;
    it_purges_the_young: PurgesTheYoung => purge::recently_completed_events_stay;
    it_purges_the_dead_unasked: PurgesTheDeadUnasked => purge::nothing_goes_unasked;
    it_keeps_the_dead: KeepsTheDead => purge::dead_deliveries_go_when_asked_for;
    it_has_no_history: HasNoHistory => history::completed_deliveries_are_listed_with_a_history;

    it_cannot_be_operated: CannotBeOperated => operate::queues_count_what_waits_is_later_and_is_dead;
    it_counts_the_delayed_as_waiting: CountsTheDelayedAsWaiting =>
        operate::queues_count_what_waits_is_later_and_is_dead;
    it_requeues_by_time_of_death: RequeuesByTimeOfDeath => operate::requeued_deliveries_keep_their_places;
    it_requeues_at_once: RequeuesAtOnce => operate::requeued_deliveries_keep_their_places;
    it_takes_all_for_failing: TakesAllForFailing => operate::the_unfinished_are_listed_in_their_orders;
    it_takes_any_cursor: TakesAnyCursor => operate::a_page_goes_on_where_the_last_one_ended;
    it_locates_only_the_unmoved: LocatesOnlyTheUnmoved => operate::a_delivery_is_located_wherever_it_is;
    it_keeps_few_failures: KeepsFewFailures => operate::the_first_failure_and_the_last_nine_are_kept;
    it_gives_the_turn_to_the_earliest: GivesTheTurnToTheEarliest => operate::a_chain_tells_whose_turn_it_is;
    it_counts_without_end: CountsWithoutEnd => operate::dead_letters_are_grouped_by_their_kind;
    it_has_wildcards: HasWildcards => operate::events_are_found_by_id_beginning_and_age;
    it_changes_before_it_records: ChangesBeforeItRecords => operate::a_dropped_step_may_be_repeated;
    it_repeats_steps: RepeatsSteps => operate::a_step_is_made_and_recorded_once;
    it_repeats_steps_of_others: RepeatsSteps => operate::steps_at_once_change_each_row_once;
    it_replaces_every_report: ReplacesEveryReport => operate::reports_are_kept_by_kind_time_and_name;
    it_deletes_the_end_of_a_range: DeletesTheEndOfARange => operate::reports_are_kept_by_kind_time_and_name;
    it_overrules_workers: OverrulesWorkers => operate::what_a_worker_did_meanwhile_stands;
    it_gives_up_without_a_word: GivesUpWithoutAWord => operate::giving_up_frees_the_key;
    it_pauses_whole_handlers: PausesWholeHandlers => operate::a_paused_key_holds_up_nothing_else;
    it_resumes_whole_handlers: ResumesWholeHandlers => operate::a_paused_handler_starts_nothing;
    it_cuts_paused_keys: CutsPausedKeys => operate::any_text_is_asked_for_and_acted_on;
    it_releases_parked_keys: ReleasesParkedKeys => operate::a_parked_key_waits_until_its_dead_letter_is_requeued;
    it_hides_parked_keys: HidesParkedKeys => operate::a_parked_dead_letter_is_counted_as_dead_and_never_purged;
    it_hands_over_without_end: HandsOverWithoutEnd => operate::a_hand_over_keeps_the_order_of_a_key;
    it_ends_no_session: EndsNoSession => operate::a_session_is_listed_until_it_is_ended;
    it_purges_without_end_for_operators: PurgesWithoutEnd => operate::a_purge_is_recorded;
    it_ignores_priorities: IgnoresPriorities => operate::queues_are_read_in_the_given_order;
    it_loses_deliveries_without_a_queue: LosesTheDefaultQueue => operate::any_headers_give_the_queue_that_the_core_expects;
    it_lets_a_limited_tenant_block_others: SkipsNoTenant => operate::a_skipped_tenant_blocks_no_other_in_the_high_queue;
    it_starves_low_priority: HidesLowQueues => operate::searches_find_every_queue;
    it_drops_rate_limits: DropsRateLimits => operate::a_rate_limit_is_shared_until_a_resume;
    it_charges_rate_limits: ChargesRateLimits => operate::a_rate_limit_is_shared_until_a_resume;
    it_keeps_rate_limits_after_a_resume: KeepsRateLimits => operate::a_rate_limit_is_shared_until_a_resume;
    it_erases_pending_payloads: ErasesThePending => operate::only_finished_events_are_erased;
    it_counts_due_retries: CountsDueRetries => operate::only_later_retries_are_counted;
    it_runs_retries_at_once: RunsRetriesAtOnce => operate::one_step_changes_many_retries;
    it_cancels_by_deleting: CancelsByDeleting => timers::writes_of_a_timer_take_effect_in_commit_order;
    it_takes_timers_early: TakesTimersEarly => timers::only_named_and_due_timers_are_taken;
    it_ignores_max_wait: IgnoresMaxWait => timers::max_wait_limits_how_far_a_timer_moves;
    it_sets_timers_after_an_early_end: IgnoresEarlyEnds => timers::a_transaction_that_ended_early_writes_no_timer;
    it_hides_pauses: HidesPauses => operate::next_is_what_a_free_worker_takes;
    it_claims_less_than_is_explained: LosesClaims => operate::next_is_what_a_free_worker_takes;
}
