//! Health and readiness, as a report a service can serve.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join};

use super::RelayBus;
use super::lifecycle::Lifecycle;
use crate::dispatch::Running;
use crate::engine::Engine;
use crate::error::{Error, ErrorInfo, Result};
use crate::event::{EventId, OrderingKey};
use crate::handler_id::HandlerId;
use crate::store::{DeliveryQuery, EventQuery, EventStore, Statistics};
use crate::task;

/// Whether the bus works.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum HealthStatus {
    /// It runs, its transports are ready and its store answers.
    Up,
    /// Something of it is missing.
    Down,
}

/// A health report.
#[derive(Clone, Debug, serde::Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Health {
    /// The verdict.
    pub status: HealthStatus,
    /// Whether the bus is running.
    pub running: bool,
    /// [`RelayBus::is_ready`] after this look.
    pub ready: bool,
    /// How many handlers and routes it has.
    pub handlers: usize,
    /// Counts of deliveries, when the store answered in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub statistics: Option<Statistics>,
    /// How long the oldest due delivery has waited, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_milliseconds: Option<u64>,
    /// Handlers that have run for longer than a lease's time: they may hang. They do not make
    /// the bus unhealthy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub overdue: Vec<OverdueHandler>,
    /// Why the dispatcher is down: it panicked, and starts again after a wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dispatcher_error: Option<ErrorInfo>,
    /// Why the store did not answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorInfo>,
}

/// A handler that still runs.
#[derive(Clone, Debug, serde::Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct OverdueHandler {
    /// Its id.
    pub handler: HandlerId,
    /// The event that it handles.
    pub event_id: EventId,
    /// The ordering key of the event, whose other events wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<OrderingKey>,
    /// The number of the attempt, from 1.
    pub attempt: u32,
    /// How long it has run, in milliseconds.
    pub running_milliseconds: u64,
}

/// How long a health check waits for the store: a probe wants its answer within a second.
const PATIENCE: Duration = Duration::from_millis(800);
/// A count that takes longer is given up.
const LONGEST_COUNT: Duration = Duration::from_secs(60);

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
    /// Asks the store for a sign of life. Whether it has one to give.
    pub(super) async fn ask_the_store(&self) -> Result<bool> {
        let sent = self.clock.monotonic();
        let told = tokio::select! {
            biased;
            told = self.store.server_time() => told,
            () = self.clock.sleep(PATIENCE) => Err(silent()),
        };
        if let Ok(Some(told)) = told {
            self.store_time.learn(sent, told, self.clock.monotonic());
        }
        let answer = told.map(|time| time.is_some());
        match answer {
            Ok(true) => self.store_answers.answered(self.clock.monotonic()),
            Ok(false) => {}
            Err(_) => self.store_answers.failed(),
        }
        answer
    }

    /// Reads as little as there is of a store that has failed: whether it answers again.
    pub(super) async fn try_the_store(&self) {
        let read = async {
            match self.store.list_events(&EventQuery::all().limit(1)).await {
                // A custom store does not have to implement `list_events`.
                Err(error) if error.code() == "RELAYBUS_CONFIGURATION" => {
                    let query = DeliveryQuery::all().limit(1);
                    self.store.list_deliveries(&query, self.now()).await.is_ok()
                }
                events => events.is_ok(),
            }
        };
        let answers = tokio::select! {
            biased;
            answers = read => answers,
            () = self.clock.sleep(PATIENCE) => false,
        };
        if answers {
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
                tokio::select! {
                    biased;
                    counted = engine.store.statistics(engine.now()) => Some(counted),
                    () = engine.clock.sleep(LONGEST_COUNT) => None,
                }
            });
            counted.await.ok().flatten()
        };
        tokio::select! {
            biased;
            counted = counting => counted,
            () = self.clock.sleep(PATIENCE) => None,
        }
    }
}

fn silent() -> Error {
    Error::store_retryable(
        format!(
            "the store did not answer within {PATIENCE:?}: look whether it runs and can be reached"
        ),
        "no answer in time",
    )
}

impl<S: EventStore> RelayBus<S> {
    /// Whether this process can still do its work: what a *liveness* probe asks, which restarts a
    /// process that fails it.
    ///
    /// A database that is away changes nothing here, because no restart brings it back: the bus
    /// goes on by itself when it does. False once the dispatcher has ended for good, which only
    /// another process can help.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        !self.lifecycle.has_failed()
    }

    /// Whether it makes sense to send requests here: what a *readiness* probe asks, which holds
    /// them back for a while.
    ///
    /// The bus runs, its dispatcher is not down after a panic, every transport can publish and
    /// receive, and the store answers, as far as is known: the dispatcher hears of it at least once
    /// a poll interval, and a database on another machine is asked once a second when nobody else
    /// is heard of it. Answers at once, and asks nobody.
    ///
    /// Never restart a process for it: all instances of a service lose their database at
    /// the same moment.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        let engine = &self.engine;
        self.lifecycle.is_working()
            && !self.lifecycle.dispatchers.roster.lacks_a_session()
            && !engine.store_answers.is_silent()
            && engine
                .transports
                .values()
                .all(|transport| transport.is_ready())
    }

    /// Looks at everything that a person wants to know: the bus, its transports and its store.
    /// Answers within a second, also when the store does not; where counting takes longer, the
    /// report has no counts.
    ///
    /// For dashboards and alerts. Probes ask [`RelayBus::is_alive`] and [`RelayBus::is_ready`].
    ///
    /// # Cancel safety
    /// Reads only.
    pub fn health(&self) -> BoxFuture<'_, Health> {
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
            let lag = statistics.map(|statistics| statistics.lag(engine.now()));
            Health {
                status: if ready && error.is_none() {
                    HealthStatus::Up
                } else {
                    HealthStatus::Down
                },
                running: self.lifecycle.is_running(),
                ready,
                handlers: engine.handlers.by_id.len(),
                statistics,
                lag_milliseconds: lag.map(|lag| u64::try_from(lag.as_millis()).unwrap_or(u64::MAX)),
                overdue: self.lifecycle.overdue_handlers(),
                dispatcher_error: self.lifecycle.dispatcher_fault(),
                error,
            }
        })
    }
}
