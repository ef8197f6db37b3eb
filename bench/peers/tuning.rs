//! The settings of the peers in the headline workload, each with an environment variable that overrides it.
//! The peers compile this file to read the values, and the benchmark compiles it to set them after its calibration.

use std::error::Error;
use std::num::NonZeroUsize;
use std::time::Duration;

type Failure = Box<dyn Error + Send + Sync>;

/// River fetches jobs only for free workers, so a few workers would idle during each fetch.
pub(crate) const RIVERQUEUE_WORKERS: Setting =
    Setting::new("RELAYBUS_BENCH_RIVERQUEUE_WORKERS", 100);
/// The cooldown of River's own benchmark. Its default of 100 ms would cap 100 workers at 1,000 jobs per second.
pub(crate) const RIVERQUEUE_COOLDOWN: Setting =
    Setting::new("RELAYBUS_BENCH_RIVERQUEUE_COOLDOWN_MS", 2);
/// The poll interval of River's own benchmark.
pub(crate) const RIVERQUEUE_POLL: Setting = Setting::new("RELAYBUS_BENCH_RIVERQUEUE_POLL_MS", 20);
/// The events per transaction. The default of obix is also the batch size of the other contenders.
pub(crate) const OBIX_BATCH: Setting = Setting::new("RELAYBUS_BENCH_OBIX_BATCH_SIZE", 100);
/// The events that may be in flight between the cache and the subscriber.
pub(crate) const OBIX_BUFFER: Setting = Setting::new("RELAYBUS_BENCH_OBIX_BUFFER_SIZE", 100);
/// How far the subscriber may fall behind and still be served from memory.
pub(crate) const OBIX_CACHE: Setting = Setting::new("RELAYBUS_BENCH_OBIX_CACHE_SIZE", 1_000);
/// The events that one query reads from a backlog.
pub(crate) const OBIX_PAGE: Setting = Setting::new("RELAYBUS_BENCH_OBIX_PAGE_SIZE", 1_000);
/// The partitions of the queue. Each has its own order, and its own handler transactions.
pub(crate) const GEARS_PARTITIONS: Setting = Setting::new("RELAYBUS_BENCH_GEARS_PARTITIONS", 4);
/// How long a hand-written relay sleeps when it finds no event. The default is riverqueue's poll interval.
pub(crate) const RELAY_POLL: Setting = Setting::new("RELAYBUS_BENCH_RELAY_POLL_MS", 20);

/// Every setting. A run that overrides one of them does not save its results.
pub(crate) const ALL: [Setting; 9] = [
    RIVERQUEUE_WORKERS,
    RIVERQUEUE_COOLDOWN,
    RIVERQUEUE_POLL,
    OBIX_BATCH,
    OBIX_BUFFER,
    OBIX_CACHE,
    OBIX_PAGE,
    GEARS_PARTITIONS,
    RELAY_POLL,
];

/// A positive number that an environment variable can override.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    pub(crate) variable: &'static str,
    default: usize,
}

impl Setting {
    const fn new(variable: &'static str, default: usize) -> Self {
        Self { variable, default }
    }

    /// The value of the variable, or the default.
    pub(crate) fn value(self) -> Result<usize, Failure> {
        Ok(number(self.variable)?.unwrap_or(self.default))
    }

    /// The value as a number of milliseconds.
    pub(crate) fn duration(self) -> Result<Duration, Failure> {
        Ok(Duration::from_millis(u64::try_from(self.value()?)?))
    }
}

/// The positive number in an environment variable, or `None` if the variable is unset or empty.
pub(crate) fn number(variable: &str) -> Result<Option<usize>, Failure> {
    let Some(value) = text(variable) else {
        return Ok(None);
    };
    let parsed: NonZeroUsize = value
        .parse()
        .map_err(|_| format!("`{variable}` is `{value}`: set it to a positive whole number"))?;
    Ok(Some(parsed.get()))
}

/// The text in an environment variable, or `None` if the variable is unset or empty.
pub(crate) fn text(variable: &str) -> Option<String> {
    std::env::var(variable)
        .ok()
        .filter(|value| !value.is_empty())
}
