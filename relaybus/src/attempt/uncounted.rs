//! Decides whether an attempt that failed because of the database counts toward the attempt limit.
//!
//! When a database server restarts, fails over or closes connections, it breaks the transactions of all running
//! handlers, and their deliveries should not lose an attempt for that. But a handler can also break its own transaction
//! every time, for example by terminating its backend or by idling past a proxy's timeout, and its delivery must not be
//! retried forever. A single failure looks the same in both cases. The difference is that only the second kind repeats.
//!
//! # The rule
//!
//! An attempt counts as a database failure if the handler succeeded but its transaction's connection was lost, or if
//! the store finds a [`StoreFault`] in the handler's error. Each kind of fault allows a number of consecutive free
//! attempts, which do not count toward the limit. Further failures count as normal failed attempts, with the usual
//! backoff, until an attempt succeeds.
//!
//! | Fault | Consecutive free attempts | Reason |
//! | --- | --- | --- |
//! | `Conflict` | [`FREE_CONFLICTS`] | Each attempt already includes several runs, and a handler that always conflicts needs an operator |
//! | `Broken`, `Aborted` | [`FREE_BREAKS`] | This is more than a restart, or a failover and failback, causes |
//! | `Unavailable` | Unlimited | The store knows that the handler is not the cause |
//!
//! The delivery's backoff grows after each free attempt. Two cases are never counted: a transaction that could not be
//! opened, and a completion that the database rejected for another reason, such as being read-only or out of disk
//! space.
//!
//! Each kind of fault is counted separately, so a long outage does not use up the free attempts that deliveries need
//! for broken connections during the recovery.
//!
//! Each bus keeps its own counts, so a delivery that moves to another process gets new free attempts. If the table of
//! counts is full, failures of untracked deliveries count as normal attempts (except for `Unavailable`), so their
//! retries still end.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use crate::panics::lock;
use crate::store::{DeliveryId, Lease, StoreFault};

/// The number of consecutive conflicts that do not count toward the attempt limit.
const FREE_CONFLICTS: u32 = 10;
/// The number of consecutive broken connections that do not count toward the attempt limit.
const FREE_BREAKS: u32 = 3;
/// The delay after the first free attempt. It doubles after each one, up to the maximum.
const FIRST_WAIT: Duration = Duration::from_millis(250);
const MAX_WAIT: Duration = Duration::from_secs(30);
/// The maximum number of deliveries that are tracked at once.
const MAX_TRACKED: usize = 10_000;
/// When the table is full, deliveries that have not failed for this long are removed. Another dispatcher has probably
/// finished them.
const KEPT: Duration = Duration::from_secs(3_600);

#[derive(Debug, Default)]
struct Count {
    /// Failures of all kinds, which determine the next delay.
    failures: u32,
    conflicts: u32,
    breaks: u32,
    last: Duration,
}

/// Counts consecutive database failures per delivery.
#[derive(Debug, Default)]
pub(crate) struct Uncounted(Mutex<HashMap<DeliveryId, Count>>);

impl Uncounted {
    /// Records a failure at the monotonic time `now`. Returns the delay before a free retry, or `None` if the attempt
    /// counts toward the limit.
    pub(crate) fn wait(&self, lease: &Lease, fault: StoreFault, now: Duration) -> Option<Duration> {
        let (id, mut counts) = (lease.delivery_id(), lock(&self.0));
        if counts.len() >= MAX_TRACKED && !counts.contains_key(&id) {
            counts.retain(|_, count| now.saturating_sub(count.last) < KEPT);
            if counts.len() >= MAX_TRACKED {
                return (fault == StoreFault::Unavailable).then_some(MAX_WAIT);
            }
        }
        let count: &mut Count = counts.entry(id).or_default();
        count.last = now;
        count.failures = count.failures.saturating_add(1);
        let is_free: bool = match fault {
            StoreFault::Conflict => {
                count.conflicts += 1;
                count.conflicts <= FREE_CONFLICTS
            }
            StoreFault::Broken | StoreFault::Aborted => {
                count.breaks += 1;
                count.breaks <= FREE_BREAKS
            }
            StoreFault::Unavailable => true,
        };
        let wait = FIRST_WAIT.saturating_mul(2_u32.saturating_pow(count.failures - 1));
        is_free.then_some(wait.min(MAX_WAIT))
    }

    /// Resets the counts of a delivery that has succeeded or has been dead-lettered.
    pub(crate) fn ended(&self, lease: &Lease) {
        let mut counts = lock(&self.0);
        if !counts.is_empty() {
            counts.remove(&lease.delivery_id());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Timestamp;
    use crate::event::EventId;
    use crate::event::HandlerId;
    use crate::store::LeaseToken;

    fn lease(number: usize) -> Lease {
        let (event, handler) = (
            EventId::new(format!("e{number}")).unwrap(),
            HandlerId::new("h").unwrap(),
        );
        let token = LeaseToken {
            lane: 0,
            epoch: 1,
            claims: 0,
        };
        Lease::new(event, handler, None, 0, Timestamp::from_micros(0), token)
    }

    #[test]
    fn consecutive_store_faults_eventually_count_as_attempts() {
        let uncounted = Uncounted::default();
        for (fault, free) in [(StoreFault::Broken, 3), (StoreFault::Conflict, 10)] {
            for number in 1..=12 {
                let wait = uncounted.wait(&lease(0), fault, Duration::from_secs(number));
                assert_eq!(
                    wait.is_some(),
                    number <= free,
                    "failure {number}, {fault:?}"
                );
            }
            uncounted.ended(&lease(0));
        }
    }

    #[test]
    fn each_kind_of_store_fault_has_its_own_allowance_of_free_retries() {
        let uncounted = Uncounted::default();
        let wait = |fault| uncounted.wait(&lease(0), fault, Duration::ZERO).is_some();
        assert!((0..20).all(|_| wait(StoreFault::Unavailable)));
        assert!((0..FREE_CONFLICTS).all(|_| wait(StoreFault::Conflict)));
        assert!(
            (0..FREE_BREAKS).all(|_| wait(StoreFault::Broken)),
            "the server's way back"
        );
        assert!(
            !wait(StoreFault::Broken) && !wait(StoreFault::Conflict),
            "each ends for itself"
        );
        assert!(wait(StoreFault::Unavailable));
    }

    #[test]
    fn an_unavailable_store_never_counts_as_an_attempt_and_backs_off() {
        let uncounted = Uncounted::default();
        let wait = || {
            uncounted
                .wait(&lease(0), StoreFault::Unavailable, Duration::ZERO)
                .unwrap()
                .as_millis()
        };
        let waits: Vec<u128> = (0..100).map(|_| wait()).collect();
        assert_eq!(waits[..4], [250, 500, 1_000, 2_000]);
        assert_eq!(waits[99], 30_000);
    }

    #[test]
    fn a_full_tracker_counts_new_faults_as_attempts_until_old_entries_expire() {
        let uncounted = Uncounted::default();
        let wait = |number, fault, now| uncounted.wait(&lease(number), fault, now);
        for number in 0..MAX_TRACKED {
            assert!(wait(number, StoreFault::Broken, Duration::ZERO).is_some());
        }
        assert!(
            wait(MAX_TRACKED, StoreFault::Broken, KEPT / 2).is_none(),
            "it has no room"
        );
        assert!(
            wait(MAX_TRACKED, StoreFault::Unavailable, KEPT / 2).is_some(),
            "it needs none"
        );
        assert!(
            wait(MAX_TRACKED, StoreFault::Broken, KEPT).is_some(),
            "the others are past"
        );
        assert_eq!(lock(&uncounted.0).len(), 1);
    }
}
