//! Limits the claims of a handler with `global_rate` to the calls that can start soon, so that the other deliveries stay
//! pending. This is only an estimate: the [`Throttle`] enforces the rate.
//!
//! A small batch uses up as much of the rate as a full one. A claim can fall short although more is due, because it limits the
//! number and the length of its runs separately. So the dispatcher *gathers* a batch from several claims in a row.

use std::sync::Arc;
use std::time::Duration;

use crate::attempt::Throttle;
use crate::store::Run;

/// A delivery is claimed this long before its call, plus the duration of the previous claim.
const LEAD: Duration = Duration::from_millis(20);
const MAX_LEAD: Duration = Duration::from_millis(200);

/// What a rate allows one claim.
#[derive(Clone, Copy, Debug)]
pub(super) struct Allowance {
    /// The number of calls that may be claimed.
    pub(super) calls: usize,
    /// The number of calls that can start in a row before the next claim returns.
    pub(super) calls_in_a_row: usize,
    pub(super) batch: Option<usize>,
    /// The number of deliveries that the next batch already has.
    pub(super) gathered: usize,
}

/// The runs of a batch that is being gathered.
#[derive(Debug, Default)]
pub(super) struct Gathered {
    pub(super) runs: Vec<Run>,
    /// Whether the last claim succeeded and may have left due deliveries.
    pub(super) has_more: bool,
}

impl Gathered {
    pub(super) fn deliveries(&self) -> usize {
        self.runs.iter().map(|run| run.deliveries.len()).sum()
    }
}

#[derive(Debug)]
pub(super) struct RateBudget {
    throttle: Arc<Throttle>,
    pub(super) batch: Option<usize>,
    /// Set only while the dispatcher gathers a batch.
    pub(super) gathered: Option<Gathered>,
    /// When a call can follow those that are already claimed.
    booked_until: Duration,
    lead: Duration,
}

impl RateBudget {
    pub(super) fn new(throttle: Arc<Throttle>, batch: Option<usize>) -> Self {
        Self {
            throttle,
            batch,
            gathered: None,
            booked_until: Duration::ZERO,
            lead: LEAD,
        }
    }

    /// Accounts for calls that started late or were not booked, such as those of a split batch.
    /// The budget then stays fixed until the next claim.
    pub(super) fn catch_up(&mut self) {
        self.booked_until = self.booked_until.max(self.throttle.next_free());
    }

    fn next_free(&self, now: Duration) -> Duration {
        self.booked_until.max(now)
    }

    /// When the next claim is possible, if that is later than `now`.
    pub(super) fn opens_at(&self, now: Duration) -> Option<Duration> {
        self.next_free(now)
            .checked_sub(self.lead)
            .filter(|at| *at > now)
    }

    pub(super) fn allowance(&self, now: Duration) -> Allowance {
        let room: Option<Duration> = (now + self.lead).checked_sub(self.next_free(now));
        Allowance {
            calls: room.map_or(0, |room| self.calls_in(room)),
            calls_in_a_row: self.calls_in(self.lead),
            batch: self.batch,
            gathered: 0,
        }
    }

    fn calls_in(&self, time: Duration) -> usize {
        usize::try_from(1 + time.as_nanos() / self.throttle.interval.as_nanos())
            .unwrap_or(usize::MAX)
    }

    pub(super) fn claim_took(&mut self, took: Duration) {
        self.lead = (LEAD + took).min(MAX_LEAD);
    }

    /// Records that a slot has been given this many deliveries.
    pub(super) fn book(&mut self, deliveries: usize, now: Duration) {
        let calls: u32 =
            u32::try_from(deliveries.div_ceil(self.batch.unwrap_or(1))).unwrap_or(u32::MAX);
        self.booked_until = self.next_free(now) + self.throttle.interval * calls;
    }
}
