//! The bus's options, with their defaults and validation.

use std::fmt::Debug;
use std::time::Duration;

use super::retention::Setting;
use crate::clock::IntoDuration;

/// The default timeout for `bus.transaction`.
pub const DEFAULT_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(5);
/// The default for [`DispatcherOptions::concurrency`].
pub const DEFAULT_CONCURRENCY: usize = 10;
/// The default for [`DispatcherOptions::poll_interval`].
pub const DEFAULT_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The default for [`DispatcherOptions::lease`].
pub const DEFAULT_LEASE: Duration = Duration::from_secs(30);
/// The default for [`DispatcherOptions::shutdown_timeout`].
pub const DEFAULT_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);
/// The default for [`DispatcherOptions::completion_window`].
pub const DEFAULT_COMPLETION_WINDOW: Duration = Duration::from_millis(2);
/// The default for [`DispatcherOptions::completion_batch`].
pub const DEFAULT_COMPLETION_BATCH: usize = 200;
/// The default for [`DispatcherOptions::run_length`].
pub const DEFAULT_RUN_LENGTH: usize = 20;
/// The default for [`DispatcherOptions::send_concurrency`].
pub const DEFAULT_SEND_CONCURRENCY: usize = 600;
/// The default for [`DispatcherOptions::send_run_length`].
pub const DEFAULT_SEND_RUN_LENGTH: usize = 90;
/// The default for [`DispatcherOptions::bytes_in_flight`].
pub const DEFAULT_BYTES_IN_FLIGHT: usize = 32 * 1024 * 1024;
/// The default for [`RetentionOptions::completed`]: how long events are kept after their deliveries have completed.
pub const DEFAULT_RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);
/// The default for [`RetentionOptions::interval`].
pub const DEFAULT_RETENTION_INTERVAL: Duration = Duration::from_secs(3600);
/// The maximum number of rows that one store call deletes during retention cleanup.
pub const DEFAULT_PURGE_BATCH: usize = 1000;

/// What to do with an event that has no handler and no route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UnroutedEvents {
    /// Stores the event and logs one warning per event type. This is the default.
    #[default]
    Warn,
    /// Rejects the publish with `RELAYBUS_CONFIGURATION`.
    Reject,
}

/// Options for the dispatcher, which claims due deliveries from the store and runs their handlers.
///
/// ```
/// use relaybus::DispatcherOptions;
/// let options = DispatcherOptions::default().concurrency(200).batch_size(50).lease("60s");
/// ```
#[doc(alias("worker", "WorkerOptions"))]
#[derive(Clone, Debug)]
pub struct DispatcherOptions {
    pub(crate) enabled: bool,
    pub(crate) concurrency: usize,
    pub(crate) batch_size: Option<usize>,
    pub(crate) poll_interval: Duration,
    pub(crate) lease: Duration,
    pub(crate) shutdown_timeout: Duration,
    pub(crate) completion_window: Duration,
    pub(crate) completion_batch: usize,
    pub(crate) run_length: usize,
    pub(crate) sessions: usize,
    pub(crate) send_concurrency: usize,
    pub(crate) send_run_length: usize,
    pub(crate) bytes_in_flight: usize,
    faults: Vec<String>,
}

impl Default for DispatcherOptions {
    fn default() -> Self {
        Self {
            enabled: true,
            concurrency: DEFAULT_CONCURRENCY,
            batch_size: None,
            poll_interval: DEFAULT_POLL_INTERVAL,
            lease: DEFAULT_LEASE,
            shutdown_timeout: DEFAULT_SHUTDOWN_TIMEOUT,
            completion_window: DEFAULT_COMPLETION_WINDOW,
            completion_batch: DEFAULT_COMPLETION_BATCH,
            run_length: DEFAULT_RUN_LENGTH,
            sessions: 1,
            send_concurrency: DEFAULT_SEND_CONCURRENCY,
            send_run_length: DEFAULT_SEND_RUN_LENGTH,
            bytes_in_flight: DEFAULT_BYTES_IN_FLIGHT,
            faults: Vec::new(),
        }
    }
}

impl DispatcherOptions {
    /// Sets whether this process runs handlers and routes. Disable it in a process that only publishes. Defaults to
    /// true.
    #[must_use]
    pub fn enabled(mut self, enabled: bool) -> Self {
        self.enabled = enabled;
        self
    }

    /// Sets the maximum number of handlers that run at the same time. Defaults to 10. A handler with a global limit has
    /// additional slots of its own.
    ///
    /// # How handlers share the slots
    ///
    /// A handler that runs alone can use every slot. A *slow* handler leaves slots free for the other handlers that have run in the
    /// last 30 s, and every handler can grow to an equal share of the slots. A handler is slow until its first run of under 250 ms.
    /// A longer run makes it slow again, for that run's duration. A `poll_interval` below one second shortens the 250 ms in
    /// proportion. With several sessions, these rules apply to each session's slots. A transport's routes share its slots likewise.
    ///
    /// A handler that needs at most half of an equal share never falls ever further behind, however many others have backlogs.
    /// Slow transactional handlers also share the connections, which halves their throughput on a pool of four.
    ///
    /// Sharing has these limits:
    ///
    /// - A slow handler that holds no slot may take the last free one. Beside one slow backlog and one more slow handler, a quick
    ///   handler can therefore wait for a slow run to end. Limit the `concurrency` of the handler whose long calls can pile up.
    /// - With as many slow backlogs as slots, a quick handler waits for one of their runs to end, and then catches up. If its events
    ///   are rare, it waits for its turn among the backlogs. A handler that needs more than an equal share then falls behind.
    /// - Connections are not shared by time. With as many transactional backlogs as connections for handlers, a quick transactional
    ///   handler's wait can grow without limit. Handlers with global limits leave no connections free.
    /// - Up to about a fifth of the slots, or one slot if that is more, can stay idle while a slow handler's deliveries wait. More
    ///   can stay idle briefly after a burst, or if `poll_interval` is shorter than ten database round trips.
    /// - When one handler's burst needs every slot, the other handlers' later events overtake it.
    /// - A run is never interrupted. A handler that has not run recently can wait for `run_length` calls of a slow handler, or for
    ///   the timeout of a handler that took every slot and hangs.
    /// - On SQLite, a slow transactional handler holds the only write lock, and so delays every handler.
    /// - `drain` and `run_once` do not share: they claim the oldest deliveries first.
    #[doc(alias("parallelism", "workers"))]
    #[must_use]
    pub fn concurrency(mut self, concurrency: usize) -> Self {
        self.concurrency = concurrency;
        self
    }

    /// Sets the maximum number of deliveries that the dispatcher fetches from the store in one call. Consecutive
    /// deliveries with the same ordering key are fetched as a group (a run) and count as one. Defaults to the value of
    /// `concurrency`, and cannot exceed it. It does not limit a claim that fills a handler's `batch`, or that claims ahead
    /// for a fast transactional handler.
    /// Routes ignore it, and claim up to half of `send_concurrency`.
    #[must_use]
    pub fn batch_size(mut self, batch_size: usize) -> Self {
        self.batch_size = Some(batch_size);
        self
    }

    /// Sets how often an idle dispatcher polls the store for due deliveries. Retries that have become due are found by
    /// this poll. Defaults to 1 second.
    #[must_use]
    pub fn poll_interval(mut self, interval: impl IntoDuration) -> Self {
        self.poll_interval = self.duration("poll_interval", interval);
        self
    }

    /// Sets the duration of the lease, which reserves the deliveries that this worker is processing so that no other
    /// worker runs them. The worker renews the lease each time a third of it has passed. If the lease expires, other
    /// workers can take over the deliveries. Defaults to 30 seconds.
    #[doc(alias("visibility timeout", "heartbeat"))]
    #[must_use]
    pub fn lease(mut self, lease: impl IntoDuration) -> Self {
        self.lease = self.duration("lease", lease);
        self
    }

    /// Sets the maximum duration of a graceful shutdown with [`RelayBus::stop`](crate::RelayBus::stop). Handlers that
    /// are still running after four fifths of this time are cancelled, and their deliveries are returned to the store
    /// to run again. Defaults to 30 seconds.
    #[doc(alias("graceful shutdown", "grace period"))]
    #[must_use]
    pub fn shutdown_timeout(mut self, timeout: impl IntoDuration) -> Self {
        self.shutdown_timeout = self.duration("shutdown_timeout", timeout);
        self
    }

    /// Sets how long the dispatcher collects successful deliveries before it marks them as completed in one store call.
    /// Zero writes each completion separately. Defaults to 2 ms.
    #[must_use]
    pub fn completion_window(mut self, window: impl IntoDuration) -> Self {
        self.completion_window = self.duration("completion_window", window);
        self
    }

    /// Sets the maximum number of deliveries that one store call marks as completed. Defaults to 200.
    /// For routes, the limit is at least 2,000.
    #[must_use]
    pub fn completion_batch(mut self, batch: usize) -> Self {
        self.completion_batch = batch;
        self
    }

    /// Sets the maximum number of consecutive deliveries with the same ordering key that a worker fetches from the
    /// store together (a run). With 1, each delivery is fetched separately. Defaults to 20. A run of a handler with `batch`
    /// can hold four batches, if that is more.
    #[must_use]
    pub fn run_length(mut self, length: usize) -> Self {
        self.run_length = length;
        self
    }

    /// Sets the number of sessions that this bus opens with the store. Each session independently fetches due
    /// deliveries and records their outcomes. Defaults to 1.
    ///
    /// A session sends its statements one at a time, so it uses at most one core of the database server. Add sessions
    /// when that limits throughput. SQLite has a single writer and does not benefit.
    ///
    /// `concurrency`, `bytes_in_flight` and per-handler concurrency limits are divided among the sessions. The store
    /// treats each session like a worker in a separate process.
    #[must_use]
    pub fn sessions(mut self, sessions: usize) -> Self {
        self.sessions = sessions;
        self
    }

    /// Sets the maximum number of concurrent send requests to each broker transport. This limit is separate from
    /// `concurrency`, which applies to handlers. If a transport has several destinations (such as topics), each
    /// destination can use at most half of this limit. Defaults to 600.
    #[must_use]
    pub fn send_concurrency(mut self, requests: usize) -> Self {
        self.send_concurrency = requests;
        self
    }

    /// Sets the maximum number of consecutive events with the same ordering key that a route fetches from the store at
    /// once. The route then sends them to its broker. If the transport
    /// [supports it](crate::transport::Transport::takes_runs), they are sent in one request. With 1, each event is sent
    /// only after the store has recorded the previous one as completed. Defaults to 90.
    #[must_use]
    pub fn send_run_length(mut self, length: usize) -> Self {
        self.send_run_length = length;
        self
    }

    /// Limits the total size of the payloads and headers of the events that this worker has fetched from the store but
    /// not yet finished. Defaults to 32 MiB. The routes of each transport have a separate limit of the same size, and
    /// the handlers with global limits divide another one equally.
    ///
    /// The dispatcher stops fetching when it reaches the limit, so a fetch exceeds it by at most one event. There is
    /// one exception: even at the limit, the dispatcher fetches one event for a handler that is idle. This keeps one
    /// handler's large events from starving the other handlers.
    #[doc(alias("backpressure", "memory limit"))]
    #[must_use]
    pub fn bytes_in_flight(mut self, bytes: usize) -> Self {
        self.bytes_in_flight = bytes;
        self
    }

    fn duration(&mut self, option: &str, value: impl IntoDuration) -> Duration {
        value.into_duration().unwrap_or_else(|error| {
            self.faults
                .push(format!("dispatcher option `{option}`: {error}"));
            // Not zero: a second message about zero would only repeat the fault.
            Duration::from_secs(1)
        })
    }

    pub(crate) fn claim_limit(&self) -> usize {
        self.batch_size
            .unwrap_or(self.concurrency)
            .min(self.concurrency)
    }

    /// Everything that is wrong with them.
    pub(crate) fn faults(&self) -> Vec<String> {
        let mut faults = self.faults.clone();
        let mut require = |holds: bool, option: &str, value: &dyn Debug, expected: &str| {
            let fault =
                || format!("dispatcher option `{option}` is {value:?}, expected {expected}");
            faults.extend((!holds).then(fault));
        };
        let at_least_one = [
            ("concurrency", self.concurrency),
            ("batch_size", self.batch_size.unwrap_or(1)),
            ("completion_batch", self.completion_batch),
            ("run_length", self.run_length),
            ("sessions", self.sessions),
            ("send_concurrency", self.send_concurrency),
            ("send_run_length", self.send_run_length),
            ("bytes_in_flight", self.bytes_in_flight),
        ];
        for (option, value) in at_least_one {
            require(value > 0, option, &value, "at least 1");
        }
        let at_most = [
            ("concurrency", self.concurrency, MAX_CONCURRENCY),
            ("send_concurrency", self.send_concurrency, MAX_CONCURRENCY),
            // A session needs a slot.
            (
                "sessions",
                self.sessions,
                self.concurrency.clamp(1, MAX_SESSIONS),
            ),
        ];
        for (option, value, most) in at_most {
            require(value <= most, option, &value, &format!("at most {most}"));
        }
        let shortest = Duration::from_millis(1);
        let positive = [
            ("poll_interval", self.poll_interval),
            ("lease", self.lease),
            ("shutdown_timeout", self.shutdown_timeout),
        ];
        for (option, value) in positive {
            require(value >= shortest, option, &value, "at least 1ms");
        }
        for (option, value) in positive
            .into_iter()
            .chain([("completion_window", self.completion_window)])
        {
            require(value <= MAX_DURATION, option, &value, "at most 365d");
        }
        faults
    }
}

/// Points in time are calculated with these options; more than this is a mistake.
const MAX_DURATION: Duration = Duration::from_secs(365 * 24 * 3600);

/// Each running handler has a task of its own; more than this is a mistake.
pub(super) const MAX_CONCURRENCY: usize = 100_000;

/// No store divides the work of a handler into fewer parts than this.
const MAX_SESSIONS: usize = 32;

/// Which finished events keep their payloads and headers until retention deletes them. See
/// [`RetentionOptions::payloads`].
///
/// An event that has never had a delivery always keeps its payload, because it waits for its type's first handler.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum RetainPayloads {
    /// Every event keeps its payload.
    #[default]
    All,
    /// An event is erased once it has no deliveries left. Dead letters keep their payloads, and can be requeued.
    Dead,
    /// An event is also erased if it has only dead letters left. A requeued one is dead-lettered again. A dead letter
    /// that parks its key keeps its payload.
    None,
}

/// How long the store keeps completed events and dead letters before the bus deletes them.
///
/// A bus never deletes more than its own options or the defaults allow. The store records each option that a bus sets, and a
/// longer recorded value makes every bus keep more. See [Retention](crate::docs::production#retention).
///
/// A bus records its options when it starts, drains or purges. A store's first purge waits one `interval` after its first
/// `start`, so that every bus can record its options. `purge_expired` does not wait.
///
/// The `completed` period can start up to about an hour after an event's last completion, or a minute on SQLite.
#[doc(alias("cleanup", "ttl"))]
#[derive(Clone, Debug)]
pub struct RetentionOptions {
    /// `None` leaves an option to the store's records. `Duration::MAX` means forever.
    completed: Option<Duration>,
    dead: Option<Duration>,
    pub(crate) interval: Duration,
    payloads: Option<RetainPayloads>,
    faults: Vec<String>,
}

impl Default for RetentionOptions {
    fn default() -> Self {
        Self {
            completed: None,
            dead: None,
            interval: DEFAULT_RETENTION_INTERVAL,
            payloads: None,
            faults: Vec::new(),
        }
    }
}

impl RetentionOptions {
    /// Sets how long an event is kept after its last delivery has completed. This is also the deduplication window for
    /// event ids, and the time for which an event without a handler waits for one. Defaults to 7 days.
    ///
    /// An expired event is deleted by the next cleanup, so it can remain for up to one [`RetentionOptions::interval`]
    /// longer.
    #[doc(alias = "deduplication window")]
    #[must_use]
    pub fn completed(mut self, after: impl IntoDuration) -> Self {
        self.completed = self.duration("completed", after);
        self
    }

    /// Keeps completed events forever.
    #[must_use]
    pub fn keep_completed(mut self) -> Self {
        self.completed = Some(Duration::MAX);
        self
    }

    /// Sets how long dead letters are kept. By default, they are kept forever.
    #[must_use]
    pub fn dead(mut self, after: impl IntoDuration) -> Self {
        self.dead = self.duration("dead", after);
        self
    }

    /// Sets which finished events keep their payloads and headers. Defaults to [`RetainPayloads::All`].
    ///
    /// The bus erases the others within a minute, and when it stops. An erased event is still deduplicated, but a later
    /// delivery of it is dead-lettered with `RELAYBUS_PAYLOAD_ERASED`. The old bytes can remain in the database's logs,
    /// free pages and backups.
    ///
    /// Erasing leaves the id, source, type, ordering key and timestamps. The regular purge erases the events that a
    /// crash left behind, those whose dead letters were discarded, and those from before you set the option. Running
    /// workers without the option adopt it at their next purge. A backfill, `relaybus deliver`, a repeated publish and
    /// a received duplicate add no delivery to an erased event.
    #[doc(alias("erase", "redact"))]
    #[must_use]
    pub fn payloads(mut self, keep: RetainPayloads) -> Self {
        self.payloads = Some(keep);
        self
    }

    /// Sets how often the bus deletes expired events and dead letters. Defaults to 1 hour.
    #[must_use]
    pub fn interval(mut self, interval: impl IntoDuration) -> Self {
        self.interval = self
            .duration("interval", interval)
            .unwrap_or(DEFAULT_RETENTION_INTERVAL);
        self
    }

    /// The options that were set explicitly.
    pub(crate) fn settings(&self) -> impl Iterator<Item = Setting> {
        let settings = [
            self.completed.map(Setting::Completed),
            self.dead.map(Setting::Dead),
            self.payloads.map(Setting::Payloads),
        ];
        settings.into_iter().flatten()
    }

    /// Whether the bus collects the events that it finishes, in order to erase them.
    pub(crate) fn erases_payloads(&self) -> bool {
        (self.payloads).is_some_and(|keep| keep != RetainPayloads::All)
    }

    fn duration(&mut self, option: &str, value: impl IntoDuration) -> Option<Duration> {
        value
            .into_duration()
            .map_err(|error| {
                self.faults
                    .push(format!("retention option `{option}`: {error}"))
            })
            .ok()
    }

    /// Everything that is wrong with them.
    pub(crate) fn faults(&self) -> Vec<String> {
        let mut faults = self.faults.clone();
        if self.interval < Duration::from_millis(1) {
            faults.push("retention option `interval` is 0, expected at least 1ms".to_owned());
        }
        faults
    }
}

/// Everything a built bus keeps of its options.
#[derive(Clone, Debug)]
pub(crate) struct BusOptions {
    pub(crate) source: std::sync::Arc<str>,
    pub(crate) transaction_timeout: Option<Duration>,
    pub(crate) unrouted: UnroutedEvents,
    pub(crate) dispatcher: DispatcherOptions,
    pub(crate) retention: RetentionOptions,
    pub(crate) setup_store: bool,
    pub(crate) version: Option<String>,
    pub(crate) reports: bool,
    /// `None` is the default, which subscribes the handlers when the bus begins to run them.
    pub(crate) durable_subscriptions: Option<bool>,
    pub(crate) keys_from_payloads: bool,
    pub(crate) drops_unhandled_messages: bool,
    pub(crate) backlog_interval: Option<Duration>,
    /// Ids of linked handlers that this bus is not to have; `*` at the end stands for any rest.
    pub(crate) left_out: Vec<String>,
    pub(crate) subscriptions: Vec<Subscription>,
}

/// Destinations to receive from.
#[derive(Clone, Debug)]
pub(crate) struct Subscription {
    pub(crate) transport: String,
    pub(crate) destinations: Vec<String>,
}
