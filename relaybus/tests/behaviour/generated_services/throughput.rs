//! Checks that a worker spends its time on calls, and not on claims that find nothing.

use std::iter::zip;
use std::time::Duration;

use super::service::{Delivery, Service};
use super::worker::Call;
use super::{oracle, worker};

/// A worker completes at least this part of the ideal worker's calls, without those of quiet handlers.
const MIN_SHARE: f64 = 0.5;
/// Apart from its polls, a worker makes at most this many claims per call.
const MAX_CLAIMS_PER_CALL: f64 = 2.5;

/// What a worker has done with a service's traffic in a fixed time.
pub(super) struct Throughput {
    /// The calls of each delivery.
    pub(super) calls: Vec<Vec<Call>>,
    /// The deliveries that this worker and the ideal one have completed, without those of quiet handlers.
    pub(super) completed: usize,
    ideal: usize,
    claims: f64,
    polls: f64,
}

impl Throughput {
    pub(super) fn of(service: &Service, traffic: &[Delivery], end: Duration) -> Self {
        let (calls, claims) = worker::run(service, traffic, Some(end));
        let counts = |one: &Delivery, start: Duration| {
            one.consumer < service.consumers.len() - service.quiet
                && start.saturating_add(one.call) <= end
        };
        let completed = zip(traffic, &calls)
            .filter(|(one, calls)| calls.first().is_some_and(|call| counts(one, call.start)))
            .count();
        let mut sorted = traffic.to_vec();
        sorted.sort_by_key(|one| one.published);
        let ideal = zip(
            &sorted,
            oracle::starts(service, &sorted, service.slots, None),
        )
        .filter(|(one, start)| counts(one, *start))
        .count();
        let is_used = |&pool: &usize| service.consumers.iter().any(|one| one.pool() == pool);
        Self {
            calls,
            completed,
            ideal,
            claims: claims as f64,
            polls: (0..2).filter(is_used).count() as f64 * end.div_duration_f64(service.poll),
        }
    }

    pub(super) fn claims_per_call(&self) -> f64 {
        self.claims / self.all_calls()
    }

    pub(super) fn violations(&self) -> Vec<String> {
        let (completed, ideal) = (self.completed, self.ideal);
        let claims = (self.claims - self.polls) / self.all_calls();
        let summary = format!("{completed} of {ideal} calls, {claims:.2} claims per call");
        println!("{summary}");
        let fails = (completed as f64) < MIN_SHARE * ideal as f64 || claims > MAX_CLAIMS_PER_CALL;
        Vec::from_iter(fails.then_some(summary))
    }

    fn all_calls(&self) -> f64 {
        self.calls.iter().map(Vec::len).sum::<usize>() as f64
    }
}
