//! Estimates the current time of a store that has its own clock.
//!
//! For a remote store, the store's clock decides when deliveries are due. Each response that includes the store's time
//! gives a lower and an upper bound for its offset from the local monotonic clock, because the store read its clock
//! between the request and the response. Overlapping bounds are intersected. Bounds that do not overlap mean that the
//! store's clock jumped, and the new bounds replace the old ones.
//!
//! The local wall clock therefore does not matter. A jump of the store's clock is detected with the next response,
//! within one poll interval.
//!
//! The estimate is the latest time that the store's clock could show, so a delivery that was just stored is never
//! mistaken for one that is not due yet.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::clock::{Clock, Timestamp, micros};
use crate::error::Result;
use crate::panics::lock;
use crate::store::AnyStore;

/// How old an answer may be for those who are not told the time with each turn.
const FRESH: Duration = Duration::from_secs(10);
/// Clocks that run apart do so by less than one part in so many.
const DRIFT: i64 = 2_000;

/// The clock that decides when deliveries are due.
pub(crate) struct StoreClock {
    pub(crate) store: AnyStore,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) estimate: StoreTime,
}

impl StoreClock {
    /// The time that decides whether a delivery is due: the store's time if it has its own clock, and otherwise this
    /// machine's wall-clock time.
    pub(crate) fn now(&self) -> Timestamp {
        if self.estimate.is_known() {
            self.estimate.now(self.clock.monotonic())
        } else {
            self.clock.now()
        }
    }

    /// Like [`Self::now`], but first queries the store's time if the last reading is stale. For callers that do not
    /// receive the store's time with each dispatch cycle.
    pub(crate) async fn asked_now(&self) -> Result<Timestamp> {
        self.now_from(async { self.store.outbox().server_time().await })
            .await
    }

    /// Like [`Self::asked_now`], with the caller's query.
    pub(crate) async fn now_from(
        &self,
        query: impl Future<Output = Result<Option<Timestamp>>>,
    ) -> Result<Timestamp> {
        let sent = self.clock.monotonic();
        if !self.estimate.is_fresh(sent)
            && let Some(told) = query.await?
        {
            self.estimate.learn(sent, told, self.clock.monotonic());
        }
        if self.estimate.is_known() {
            self.clock.__ignored_by_store(self.store.backend().name());
        }
        Ok(self.now())
    }
}

/// What is known; nothing for a store on this machine.
#[derive(Debug, Default)]
pub(crate) struct StoreTime {
    known: Mutex<Option<Known>>,
}

#[derive(Clone, Copy, Debug)]
struct Known {
    /// How far the store's clock is ahead of the monotonic one, in microseconds: at
    /// least and at most.
    ahead: (i64, i64),
    /// When that was learned.
    at: Duration,
    /// The latest time that was given: bounds that are drawn together take nothing back.
    given: Timestamp,
}

impl StoreTime {
    pub(crate) fn is_known(&self) -> bool {
        lock(&self.known).is_some()
    }

    /// Whether an answer came not long before `now`.
    pub(crate) fn is_fresh(&self, now: Duration) -> bool {
        lock(&self.known).is_some_and(|known| now.saturating_sub(known.at) < FRESH)
    }

    /// The store's time at `now`.
    pub(crate) fn now(&self, now: Duration) -> Timestamp {
        let mut known = lock(&self.known);
        let Some(known) = known.as_mut() else {
            return Timestamp::EPOCH;
        };
        known.given = known.given.max(Timestamp::from_micros(
            micros(now).saturating_add(known.ahead.1),
        ));
        known.given
    }

    /// Takes in what the store's clock showed between `sent` and `answered`. Whether it was set
    /// since the last time.
    pub(crate) fn learn(&self, sent: Duration, told: Timestamp, answered: Duration) -> bool {
        let (least, most) = (
            told.as_micros() - micros(answered),
            told.as_micros() - micros(sent),
        );
        let mut known = lock(&self.known);
        if let Some(old) = known.as_mut() {
            let drift = micros(answered.saturating_sub(old.at)) / DRIFT + 1;
            let both = (
                (old.ahead.0 - drift).max(least),
                (old.ahead.1 + drift).min(most),
            );
            if both.0 <= both.1 {
                (old.ahead, old.at) = (both, answered);
                return false;
            }
        }
        let was_known = known.is_some();
        *known = Some(Known {
            ahead: (least, most),
            at: answered,
            given: Timestamp::from_micros(i64::MIN),
        });
        was_known
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    const fn at(millis: i64) -> Timestamp {
        Timestamp::from_micros(millis * 1_000)
    }

    #[test]
    fn the_estimate_is_never_behind_the_stores_clock() {
        let time = StoreTime::default();
        assert!(!time.is_known() && !time.learn(ms(100), at(5_000), ms(104)));
        // The store read its clock at some point in these 4 ms, so the clock may show up to 5,004
        // when the response arrives.
        assert_eq!(time.now(ms(104)), at(5_004));
    }

    #[test]
    fn a_better_sample_tightens_the_estimate_without_moving_it_backwards() {
        let time = StoreTime::default();
        time.learn(ms(100), at(5_000), ms(110));
        assert_eq!(time.now(ms(110)), at(5_010));
        assert!(!time.learn(ms(110), at(5_005), ms(111)));
        assert_eq!(time.now(ms(111)), at(5_010), "not 5,006 after 5,010");
        let later = time.now(ms(200)).as_micros() - at(5_095).as_micros();
        assert!((0..10).contains(&later), "{later} us");
    }

    #[test]
    fn a_jump_of_the_stores_clock_is_followed_immediately() {
        for step in [-3_600_000, -20, 20, 3_600_000] {
            let time = StoreTime::default();
            time.learn(ms(100), at(5_000), ms(101));
            time.now(ms(1_100));
            assert!(
                time.learn(ms(1_100), at(6_000 + step), ms(1_101)),
                "by {step} ms"
            );
            assert_eq!(time.now(ms(1_101)), at(6_001 + step));
            assert!(!time.learn(ms(2_100), at(7_000 + step), ms(2_101)));
        }
    }

    #[test]
    fn clock_drift_is_not_mistaken_for_a_jump() {
        let time = StoreTime::default();
        time.learn(ms(0), at(5_000), ms(0));
        // A drift of 100 ppm over the ten minutes between two responses.
        assert!(!time.learn(ms(600_000), at(605_060), ms(600_000)));
    }
}
