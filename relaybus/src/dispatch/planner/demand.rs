//! Tracks how one handler uses a dispatcher's slots, as the input of [`shares`](super::shares). Times are monotonic.

use std::time::Duration;

/// A handler competes for slots until it has held none for this long.
const COMPETES_FOR: Duration = Duration::from_secs(30);
/// A handler asks for this multiple of the slots that it uses, so that its traffic can vary and grow. A quick handler
/// needs more, because its use of slots depends on the store's latency.
const SLOW_HEADROOM: f64 = 1.25;
const QUICK_HEADROOM: f64 = 2.0;
/// A run is slow if it lasts a period divided by this.
const SLOW_DIVISOR: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct Demand {
    pub(super) is_transactional: bool,
    period: Duration,
    /// The slots that the handler occupies, and their moving average over about a period, as of `updated_at`.
    pub(super) slots: usize,
    pub(super) load: f64,
    updated_at: Duration,
    ended_at: Option<Duration>,
    /// A handler is *slow* until a quick run ends at `slow_until` or later.
    pub(super) is_quick: bool,
    slow_until: Duration,
    /// Since when no claim has taken all its due deliveries, and since when claims for others may have passed it over.
    behind_since: Option<Duration>,
    pub(super) unserved_since: Option<Duration>,
    /// With fewer slots than this, the handler is behind at once, because a key that it was running has more deliveries.
    pub(super) behind_below: usize,
}

impl Demand {
    pub(super) fn new(is_transactional: bool, period: Duration) -> Self {
        Self {
            is_transactional,
            period,
            ..Self::default()
        }
    }

    pub(super) fn occupy(&mut self, slots: usize, now: Duration) {
        self.load += (self.slots as f64 - self.load) * self.weight(self.updated_at, now);
        (self.slots, self.updated_at) = (slots, now);
    }

    /// Records the slots after a claim. New ones count from `wanted_at`, because a slot cannot work while it is refilled.
    pub(super) fn refilled(&mut self, slots: usize, wanted_at: Duration, now: Duration) {
        let new = slots.saturating_sub(self.slots);
        self.occupy(slots, now);
        let since = wanted_at.max(self.ended_at.unwrap_or_default());
        self.load += new as f64 * self.weight(since, now);
    }

    fn weight(&self, since: Duration, now: Duration) -> f64 {
        (now.saturating_sub(since).div_duration_f64(self.period)).min(1.0)
    }

    /// Records that a run has lasted until `now`. A slow run marks its handler for as long again.
    pub(super) fn run_lasts(&mut self, began: Duration, now: Duration) {
        let age = now.saturating_sub(began);
        if age >= self.period / SLOW_DIVISOR {
            (self.is_quick, self.slow_until) = (false, self.slow_until.max(now + age));
        }
    }

    pub(super) fn run_ended(&mut self, began: Duration, now: Duration) {
        self.run_lasts(began, now);
        (self.is_quick, self.ended_at) = (now >= self.slow_until, Some(now));
        self.unserved_since = self.unserved_since.and(Some(now));
    }

    /// Records that the handler has no due deliveries. If others have, its next delivery will be behind theirs.
    pub(super) fn catch_up(&mut self, others_have_more: bool, now: Duration) {
        self.behind_since = None;
        self.unserved_since = others_have_more.then(|| self.unserved_since.unwrap_or(now));
    }

    /// Records a claim that may have left due deliveries of this handler.
    pub(super) fn fall_behind(&mut self, got_runs: bool, now: Duration) {
        self.behind_since.get_or_insert(now);
        self.unserved_since = self.unserved_since.filter(|_| !got_runs).or(Some(now));
    }

    /// Whether claims may have left due deliveries for a whole period. `used` is the number of its slots that stay occupied.
    pub(super) fn is_behind(&self, used: usize, now: Duration) -> bool {
        used < self.behind_below || self.behind_since.is_some_and(|at| now >= at + self.period)
    }

    /// The number of slots that the handler could use, up to `limit`. It is zero only if the handler does not compete.
    pub(super) fn wanted(&self, limit: usize, now: Duration) -> f64 {
        if self.slots == 0 && self.ended_at.is_none_or(|at| now >= at + COMPETES_FOR) {
            return 0.0;
        }
        if self.is_behind(self.slots, now) {
            return limit as f64;
        }
        let wanted = match self.is_quick {
            true => self.load * QUICK_HEADROOM,
            false => self.load.max(self.slots as f64) * SLOW_HEADROOM,
        };
        wanted.max(f64::EPSILON).min(limit as f64)
    }
}
