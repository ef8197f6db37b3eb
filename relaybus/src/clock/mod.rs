//! Time: the [`Clock`] trait, timestamps and duration parsing.
//!
//! The bus reads time only through [`Clock`]. It uses wall-clock time for timestamps and due times, monotonic time for
//! leases, deadlines and measurements, and the clock's timers for waiting. A test can therefore control time by passing
//! its own clock, and a whole simulation can run under tokio's paused clock.
//!
//! After a jump of the wall clock, delays and retention periods end early or late by its size, and recurring events are published
//! early if it was forwards. A retry can run early. It can run late after a backward jump of up to a second, or one while no
//! worker was running. The lag that `health()` and observers report is off until the deliveries from before the jump have completed.
#![allow(
    clippy::disallowed_methods,
    reason = "this module is the one place that may read clocks and start timers"
)]

mod duration;
pub(crate) mod formats;

use std::fmt;
use std::str::FromStr;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures_util::future::BoxFuture;

pub use duration::{IntoDuration, parse_duration};
pub(crate) use duration::{in_one_unit, seconds};

/// A point in time: microseconds since the Unix epoch, UTC.
///
/// Stores keep it as an integer. It is displayed in RFC 3339 format with microseconds.
///
/// ```
/// use relaybus::clock::Timestamp;
/// let at: Timestamp = "2026-01-01T00:00:00Z".parse()?;
/// assert_eq!(at.to_string(), "2026-01-01T00:00:00.000000Z");
/// assert_eq!(format!("{at:?}"), "Timestamp(2026-01-01T00:00:00.000000Z)");
/// # Ok::<(), relaybus::Error>(())
/// ```
#[derive(
    Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
#[serde(transparent)]
pub struct Timestamp(i64);

impl Timestamp {
    /// The latest representable timestamp. As a due time, it means "never due".
    pub const MAX: Self = Self(i64::MAX);
    /// The Unix epoch.
    pub const EPOCH: Self = Self(0);

    /// Creates a timestamp from microseconds since the Unix epoch.
    #[must_use]
    pub const fn from_micros(micros: i64) -> Self {
        Self(micros)
    }

    /// Microseconds since the Unix epoch.
    #[must_use]
    pub const fn as_micros(self) -> i64 {
        self.0
    }

    /// Milliseconds since the Unix epoch, rounded down.
    #[must_use]
    pub const fn as_millis(self) -> i64 {
        self.0.div_euclid(1000)
    }

    /// Returns this timestamp plus `duration`, saturating at [`Timestamp::MAX`].
    #[must_use]
    pub fn after(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(micros(duration)))
    }

    /// Returns this timestamp minus `duration`, saturating at the earliest representable timestamp.
    #[must_use]
    pub fn before(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(micros(duration)))
    }

    /// Returns the time elapsed from `earlier` to this timestamp, or zero if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }
}

/// The microseconds in `duration`, up to `i64::MAX`.
pub(crate) fn micros(duration: Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}

impl From<SystemTime> for Timestamp {
    fn from(time: SystemTime) -> Self {
        match time.duration_since(UNIX_EPOCH) {
            Ok(after) => Self::EPOCH.after(after),
            Err(before) => Self::EPOCH.before(before.duration()),
        }
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match formats::in_utc(*self).filter(|_| *self >= Self::EPOCH) {
            Some(time) => write!(f, "{time:.6}Z"),
            None => write!(f, "{}us", self.0),
        }
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Timestamp({self})")
    }
}

impl FromStr for Timestamp {
    type Err = crate::Error;

    /// Parses an RFC 3339 timestamp, such as `2026-01-01T00:00:00Z` or `2026-01-01T02:00:00+02:00`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        formats::read(text).ok_or_else(|| {
            crate::Error::configuration(format!(
                "`{text}` is not a valid timestamp: write RFC 3339, such as `2026-01-01T00:00:00Z`"
            ))
        })
    }
}

/// The source of wall-clock time, monotonic time and timers for a bus.
///
/// The default is [`SystemClock`]. Implement this trait to control time in a test.
pub trait Clock: Send + Sync + 'static {
    /// Returns the wall-clock time, which is stored with events and deliveries. It may jump forward or backward.
    fn now(&self) -> Timestamp;

    /// Returns the monotonic time since a fixed origin. It never jumps or goes backward, even if the wall clock does.
    ///
    /// Leases are measured with this time, so all workers that share one in-memory store or one SQLite file must use
    /// the same origin. On Linux and Android, [`SystemClock`] uses the same origin in all processes of a machine. On
    /// other systems, two processes use different origins if the wall clock jumped between their starts. A clock that
    /// wraps another clock should forward this method.
    fn monotonic(&self) -> Duration;

    /// Returns a future that completes after `duration` has passed on this clock.
    ///
    /// The default implementation uses a real timer, so polling and heartbeats keep running with a clock that only
    /// fakes `now`.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    /// Not public API. Tells the fake clock of `relaybus-testing` that the named store takes due times from its server.
    #[doc(hidden)]
    fn __ignored_by_store(&self, _store: &'static str) {}
}

impl dyn Clock {
    /// Awaits `work`, or drops it and returns `None` once `limit` has passed. It polls `work` at least once.
    pub(crate) async fn timeout<F: Future>(&self, limit: Duration, work: F) -> Option<F::Output> {
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.sleep(limit) => None,
        }
    }
}

/// The operating system's clock and tokio's timers.
///
/// When tokio's time is paused (`tokio::time::pause`), this clock's monotonic time and timers are virtual.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock {
    _private: (),
}

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        SystemTime::now().into()
    }

    fn monotonic(&self) -> Duration {
        let now = tokio::time::Instant::now().into_std();
        let base = BEGIN.base();
        match now.checked_duration_since(BEGIN.at) {
            Some(since) => base + since,
            // Paused time stands where it was paused, which may be before the first
            // look at this clock.
            None => base.saturating_sub(BEGIN.at.duration_since(now)),
        }
    }
}

/// Whether monotonic time is the machine's uptime. Otherwise it starts at the wall-clock time of its first use. Workers
/// of different releases compare their leases, so neither origin may change.
///
/// `cargo xtask release platforms` sets the variable to test the behaviour of other systems on Linux.
const COUNTS_FROM_BOOT: bool = cfg!(any(target_os = "linux", target_os = "android"))
    && option_env!("RELAYBUS_TEST_FALLBACKS").is_none();

/// A smaller difference between the uptime and [`Instant`] is jitter, which must not move paused time.
const MIN_SLEEP_MICROS: u64 = 1_000_000;

/// The readings of all clocks at the first use of monotonic time.
struct Begin {
    at: Instant,
    uptime: Duration,
    wall: Duration,
    /// How long the machine has slept since then.
    slept_micros: AtomicU64,
}

static BEGIN: LazyLock<Begin> = LazyLock::new(|| {
    // The thread may be preempted between the readings, so the fastest of a few attempts counts.
    let attempts = (0..5).map(|_| Begin::now());
    let best: Option<Begin> = attempts.min_by_key(|begin| begin.at.elapsed());
    best.unwrap_or_else(Begin::now)
});

impl Begin {
    fn now() -> Self {
        Self {
            at: Instant::now(),
            uptime: uptime(),
            wall: UNIX_EPOCH.elapsed().unwrap_or_default(),
            slept_micros: AtomicU64::new(0),
        }
    }

    /// The monotonic time, less the time that [`Instant`] has counted since `at`.
    fn base(&self) -> Duration {
        if COUNTS_FROM_BOOT {
            return self.uptime;
        }
        // The uptime is read first, so that a preemption between the readings does not look like sleep.
        self.wall + self.slept(uptime(), Instant::now())
    }

    /// On macOS, [`Instant`] stops while the machine sleeps, and the uptime continues. Without their difference, a
    /// process would lag behind every process that started after the sleep.
    fn slept(&self, uptime: Duration, now: Instant) -> Duration {
        let missed = uptime.saturating_sub(self.uptime + now.duration_since(self.at));
        let missed = u64::try_from(missed.as_micros()).unwrap_or(0);
        if missed >= self.slept_micros.load(Ordering::Relaxed) + MIN_SLEEP_MICROS {
            self.slept_micros.fetch_max(missed, Ordering::Relaxed);
        }
        Duration::from_micros(self.slept_micros.load(Ordering::Relaxed))
    }
}

/// The time since the machine started. Unlike an [`Instant`], it can be compared between processes.
#[cfg(unix)]
fn uptime() -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    Duration::new(
        now.tv_sec.unsigned_abs(),
        u32::try_from(now.tv_nsec).unwrap_or(0),
    )
}

/// Windows needs no uptime, because its [`Instant`] continues during sleep.
#[cfg(not(unix))]
fn uptime() -> Duration {
    Duration::ZERO
}

/// A test clock that follows tokio's time. Its wall-clock time is a fixed start time plus the time elapsed on tokio's
/// clock.
///
/// With tokio's time paused, the bus runs reproducibly and never waits for real time to pass.
///
/// ```
/// # tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap().block_on(async {
/// use std::time::Duration;
/// use relaybus::clock::{Clock, Timestamp, VirtualClock};
/// let clock = VirtualClock::starting_at("2026-01-01T00:00:00Z".parse()?);
/// clock.sleep(Duration::from_secs(3600)).await;
/// assert_eq!(clock.now(), "2026-01-01T01:00:00Z".parse::<Timestamp>()?);
/// # Ok::<(), relaybus::Error>(()) }).unwrap();
/// ```
#[derive(Clone, Copy, Debug)]
pub struct VirtualClock {
    start: Timestamp,
    origin: tokio::time::Instant,
}

impl VirtualClock {
    /// Creates a clock whose wall-clock time begins at `start` and then advances with tokio's time.
    #[must_use]
    pub fn starting_at(start: Timestamp) -> Self {
        Self {
            start,
            origin: tokio::time::Instant::now(),
        }
    }
}

impl Clock for VirtualClock {
    fn now(&self) -> Timestamp {
        self.start.after(self.origin.elapsed())
    }

    fn monotonic(&self) -> Duration {
        self.origin.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::{Begin, Duration};

    #[test]
    fn system_suspend_time_is_counted_once_and_clock_jitter_is_ignored() {
        let begin = Begin::now();
        // Each row has the uptime, the elapsed `Instant` time and the expected suspend time, in
        // milliseconds.
        for readings in [
            [5_020, 5_000, 0],
            [606_000, 6_000, 600_000],
            [607_020, 7_000, 600_000],
            [608_000, 12_000, 600_000],
            [673_000, 13_000, 660_000],
        ] {
            let [uptime, awake, slept] = readings.map(Duration::from_millis);
            assert_eq!(begin.slept(begin.uptime + uptime, begin.at + awake), slept);
        }
    }
}
