//! Liveness and readiness checks, and a detailed health report that a service can expose.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join};

use super::RelayBus;
use super::lifecycle::Lifecycle;
use crate::dispatch::Running;
use crate::engine::Engine;
use crate::error::{Error, ErrorInfo, Result};
use crate::event::{EventId, HandlerId, OrderingKey};
use crate::panics::lock;
use crate::store::{EventQuery, EventStore, Statistics};
use crate::task;

/// The overall result of a health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum HealthStatus {
    /// The bus is running, its transports are ready and its store is reachable.
    Up,
    /// The bus is not running, or its dispatcher, a transport or the store is unavailable.
    Down,
}

/// The report that [`RelayBus::health`] returns. It can be serialized as the body of a health endpoint.
#[derive(Clone, Debug, serde::Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Health {
    /// The overall result.
    pub status: HealthStatus,
    /// Whether the bus is running.
    pub running: bool,
    /// The value of [`RelayBus::is_ready`] after this check.
    pub ready: bool,
    /// The number of registered handlers and routes.
    pub handlers: usize,
    /// Delivery counts by status. `None` if counting failed or took longer than 800 ms, as it can with a large backlog.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub statistics: Option<Statistics>,
    /// How long the oldest due delivery has been waiting, in milliseconds. `None` whenever `statistics` is `None`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_milliseconds: Option<u64>,
    /// Handlers that may be stuck, because they have been processing one event for longer than the dispatcher's `lease`
    /// option (30 seconds by default). They do not affect the report's `status` field.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub overdue: Vec<OverdueHandler>,
    /// The panic that stopped the dispatcher (the background task that runs handlers), if it is currently down. The bus
    /// restarts the dispatcher after a delay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dispatcher_error: Option<ErrorInfo>,
    /// What currently keeps the dispatcher or a transport from doing its work, one sentence for each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
    /// The store's error, if the store failed or did not respond.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorInfo>,
}

/// A handler that may be stuck, because it has been processing one event for longer than the dispatcher's lease
/// duration (30 seconds by default).
#[derive(Clone, Debug, serde::Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct OverdueHandler {
    /// The handler's id.
    pub handler: HandlerId,
    /// The id of the event being handled.
    pub event_id: EventId,
    /// The event's ordering key. Later events with this key are blocked until the handler finishes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<OrderingKey>,
    /// The attempt number, starting at 1.
    pub attempt: u32,
    /// How long the handler has been running, in milliseconds.
    pub running_milliseconds: u64,
}

/// How long a health check waits for the store. Probes expect a response within one second.
const STORE_TIMEOUT: Duration = Duration::from_millis(800);
/// How long a count of the deliveries may continue in the background before it is cancelled.
const COUNT_TIMEOUT: Duration = Duration::from_secs(60);

impl Lifecycle {
    fn overdue_handlers(&self) -> Vec<OverdueHandler> {
        let now = self.engine.clock.monotonic();
        let shown = |running: Running| OverdueHandler {
            handler: running.handler,
            event_id: running.event.id.clone(),
            key: running.event.key.clone(),
            attempt: running.attempt,
            running_milliseconds: u64::try_from(now.saturating_sub(running.began).as_millis())
                .unwrap_or(u64::MAX),
        };
        self.dispatchers
            .overdue
            .now()
            .into_iter()
            .map(shown)
            .collect()
    }
}

impl Engine {
    /// What currently keeps the dispatcher, a transport or a schedule from doing its work.
    pub(super) fn problems(&self) -> Vec<String> {
        self.problems_by_kind().map(|(_, texts)| texts).concat()
    }

    pub(super) fn problems_by_kind(&self) -> [(&'static str, Vec<String>); 4] {
        let of_store = self.store_answers.dispatch_error();
        let of_store =
            of_store.map(|error| format!("It cannot claim or complete deliveries: {error}."));
        let of_transactions = self
            .transactions
            .error()
            .map(|error| format!("It cannot run transactional handlers: {error}."));
        let of_transports = self.transports.iter().filter_map(|(name, transport)| {
            let unready = || (!transport.is_ready()).then(|| "it is not ready".to_owned());
            let problem: String = transport.problem().or_else(unready)?;
            Some(format!("Its transport `{name}` has a problem: {problem}."))
        });
        let of_schedules = lock(&self.schedule_problems).clone().into_values();
        [
            ("store", Vec::from_iter(of_store)),
            ("transactions", Vec::from_iter(of_transactions)),
            ("transport", of_transports.collect()),
            ("recurring", of_schedules.collect()),
        ]
    }

    /// Probes the store by querying its time. Returns whether the store has a clock of its own.
    pub(super) async fn ask_the_store(&self) -> Result<bool> {
        let sent = self.clock.monotonic();
        let query = self.store.outbox().server_time();
        let told = self.clock.timeout(STORE_TIMEOUT, query).await;
        let told = told.unwrap_or_else(|| Err(silent()));
        if let Ok(Some(told)) = told {
            self.time.estimate.learn(sent, told, self.clock.monotonic());
        }
        let answer = told.map(|time| time.is_some());
        match answer {
            Ok(true) => self.store_answers.answered(self.clock.monotonic()),
            Ok(false) => {}
            Err(_) => self.store_answers.failed(),
        }
        answer
    }

    /// Makes the smallest possible read, to check whether a store that failed is working again.
    pub(super) async fn try_the_store(&self) {
        let query = EventQuery::all().limit(1);
        let read = self.store.admin().list_events(&query);
        if let Some(Ok(_)) = self.clock.timeout(STORE_TIMEOUT, read).await {
            self.store_answers.answered(self.clock.monotonic());
        }
    }

    /// Counts the deliveries, unless that takes too long.
    pub(super) async fn count_soon(self: &Arc<Self>) -> Option<Result<Statistics>> {
        let engine = Arc::clone(self);
        let counting = async {
            let guard = Arc::clone(&self.store_answers.counting).lock_owned().await;
            // Goes on when nobody waits for it any more, so that probes do not pile up behind a
            // store that is slow.
            let counted = task::spawn(async move {
                let _guard = guard;
                let count = engine.store.parts().statistics(engine.time.now());
                engine.clock.timeout(COUNT_TIMEOUT, count).await
            });
            counted.await.ok().flatten()
        };
        self.clock.timeout(STORE_TIMEOUT, counting).await.flatten()
    }
}

fn silent() -> Error {
    Error::store_retryable(
        format!(
            "the store did not respond within {STORE_TIMEOUT:?}: check that it is running and reachable"
        ),
        "timed out",
    )
}

impl<S: EventStore> RelayBus<S> {
    /// The liveness check: whether this process can still do its work. Use it for a probe that restarts the process on
    /// failure.
    ///
    /// Returns false only if the dispatcher (the background task that runs handlers) has ended permanently. A database
    /// outage does not fail the check: restarting the process would not help, and the bus resumes automatically when
    /// the database is back.
    #[doc(alias("liveness", "livez"))]
    #[must_use]
    pub fn is_alive(&self) -> bool {
        !self.lifecycle.has_failed()
    }

    /// The readiness check: whether this process should receive requests. Use it for a probe that takes the process out
    /// of load balancing on failure.
    ///
    /// Returns true if the bus is running, its dispatcher is not down after a panic, every transport can publish and
    /// receive, and the latest call to the store and the latest dispatch cycle succeeded. The check returns immediately and does no I/O. The result
    /// is still up to date, because the dispatcher calls the store at least once per poll interval. An idle bus also
    /// probes a remote database once per second.
    ///
    /// Returns false while the database rejects the transactions of handlers, as after a password rotation. A connection
    /// pool that is merely busy does not fail the check.
    ///
    /// Do not restart a process that fails this check. A database outage makes every instance of the service fail it at
    /// the same time.
    #[doc(alias("readiness", "readyz"))]
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.lifecycle.is_ready()
    }

    /// Checks the bus, its transports and its store, and returns a detailed report. It returns within one second even
    /// if the store does not respond. If counting the deliveries takes too long, the report omits the counts.
    ///
    /// Use this for dashboards and alerts. For probes, use [`RelayBus::is_alive`] and [`RelayBus::is_ready`].
    ///
    /// # Cancel safety
    /// Cancel safe: this method only reads.
    pub fn health(&self) -> BoxFuture<'_, Health> {
        self.lifecycle.health()
    }
}

// These are not generic, so that this crate compiles them.
impl Lifecycle {
    fn is_ready(&self) -> bool {
        let engine = &self.engine;
        self.is_running()
            && self.dispatcher_fault().is_none()
            && !self.dispatchers.bus_sessions.lacks_a_session()
            && !engine.store_answers.is_silent()
            && !engine.store_answers.rejects_dispatch()
            && !engine.transactions.is_rejected()
            && engine
                .transports
                .values()
                .all(|transport| transport.is_ready())
    }

    fn health(&self) -> BoxFuture<'_, Health> {
        Box::pin(async {
            let engine = &self.engine;
            let (answer, counted) = join(engine.ask_the_store(), engine.count_soon()).await;
            let (statistics, error) = match (counted, answer) {
                (Some(Ok(statistics)), _) => {
                    engine.store_answers.answered(engine.clock.monotonic());
                    (Some(statistics), None)
                }
                (Some(Err(error)), _) | (None, Err(error)) => {
                    engine.store_answers.failed();
                    (None, Some(ErrorInfo::of(&error)))
                }
                (None, Ok(_)) => (None, None),
            };
            let ready = self.is_ready();
            let lag = statistics.map(|statistics| statistics.lag(engine.time.now()));
            Health {
                status: if ready && error.is_none() {
                    HealthStatus::Up
                } else {
                    HealthStatus::Down
                },
                running: self.is_running(),
                ready,
                handlers: engine.handlers.by_id.len(),
                statistics,
                lag_milliseconds: lag.map(|lag| u64::try_from(lag.as_millis()).unwrap_or(u64::MAX)),
                overdue: self.overdue_handlers(),
                problems: engine.problems(),
                dispatcher_error: self.dispatcher_fault(),
                error,
            }
        })
    }
}
