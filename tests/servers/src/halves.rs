//! Chooses the store configuration of each contract case.
//!
//! One pass of the contract on a database takes minutes. So the first half of the cases runs on a store's default
//! configuration, and the second half with its optional features. [`SWAP`] gives each case the other configuration.

use crate::machine::variable;

/// The environment variable that swaps which store tests get the default configuration and which get optional features.
pub const SWAP: &str = "RELAYBUS_TEST_SWAP";

/// The modules of the store test suite that run with optional features. The others use the default configuration.
///
/// Related modules, such as `claim` and `runs`, are in different halves, so that both configurations claim, complete
/// and requeue deliveries in every pass. `history` checks little without a completion history.
const SECOND_HALF: &[&str] = &[
    "complete_in",
    "fidelity",
    "history",
    "inbox",
    "instances",
    "operate",
    "purge",
    "races",
    "runs",
    "starvation",
];

/// The store tests that always run with scheduling enabled, because they check little without it.
const NEED_SCHEDULING: &[&str] = &[
    "queues_are_read_in_the_given_order",
    "any_headers_give_the_queue_that_the_core_expects",
    "a_delivery_stays_in_its_queue",
    "keys_and_pauses_work_beside_queues",
    "a_skipped_tenant_blocks_no_other_in_the_high_queue",
    "searches_find_every_queue",
    "a_rate_limit_is_shared_until_a_resume",
    "the_end_of_a_backfill_keeps_rate_limits",
];

/// Whether the current thread's test gets a store with optional features enabled.
pub fn is_second() -> bool {
    is_listed(SECOND_HALF) != variable(SWAP).is_some()
}

/// Whether the current thread's test gets a store with scheduling.
pub fn has_scheduling() -> bool {
    is_second() || is_listed(NEED_SCHEDULING)
}

/// Whether the list names the current test or one of its modules. The test harness names each thread after its test.
fn is_listed(list: &[&str]) -> bool {
    let thread = std::thread::current();
    let path = thread.name().unwrap_or_default();
    path.split("::").any(|segment| list.contains(&segment))
}

#[cfg(test)]
mod tests {
    use super::{NEED_SCHEDULING, SECOND_HALF, is_listed};

    #[test]
    fn the_listed_modules_and_cases_match_the_store_test_suite() {
        let modules = include_str!("../../../relaybus-testing/src/store_suite/mod.rs");
        for module in SECOND_HALF {
            assert!(modules.contains(&format!("pub mod {module};")), "{module}");
        }
        let queues = include_str!("../../../relaybus-testing/src/store_suite/operate/queues.rs");
        let cases = queues
            .lines()
            .filter_map(|line| line.strip_prefix("pub async fn ")?.split('<').next());
        assert_eq!(Vec::from_iter(cases), NEED_SCHEDULING);
    }

    #[test]
    fn is_listed_matches_only_whole_names() {
        assert!(is_listed(&["halves"]));
        assert!(is_listed(&["is_listed_matches_only_whole_names"]));
        assert!(!is_listed(&["whole_names"]));
    }
}
