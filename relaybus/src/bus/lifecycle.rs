//! The lifecycle states of a bus, and its startup. Shutdown is in the `stop` module.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use tokio::sync::{Notify, watch};

use super::announcer::Announcer;
use super::purger::Purger;
use super::reporter::Reporter;
use super::stop::{StopResult, Times};
use super::supervise::{Dispatcher, Tasks};
use super::transport_owners::Owned;
use super::{background, subscriber, warnings};
use crate::catalog::Declarations;
use crate::dispatch::{Assignment, Shared};
use crate::engine::{Engine, is_left_out};
use crate::error::{Error, ErrorInfo, Result};
use crate::observe::Stage;
use crate::panics::lock;
use crate::publish::firing::Timers;
use crate::registry::States;
use crate::store::{EventStore, WatchGuard};
use crate::task::{self, AbortOnDrop};
use crate::transport::Inbox;

/// The life of a bus, and what it starts with.
pub(crate) struct Lifecycle {
    pub(super) timers: Arc<Timers>,
    pub(super) purger: Arc<Purger>,
    pub(super) engine: Arc<Engine>,
    /// The roles and modules that the boot checks.
    declarations: Declarations,
    /// What was provided. The bus itself is added when handlers run, so that a stopped bus keeps
    /// nothing of itself alive.
    provided: States,
    with_bus: WithBus,
    pub(super) dispatchers: Arc<Shared>,
    /// Its transports, until it has stopped.
    transports: Owned,
    state: Mutex<State>,
    /// Subscriptions, in their order, that earlier starts have made: a start that is repeated
    /// makes the others.
    subscribed: AtomicUsize,
    manual: Option<subscriber::Manual>,
    announcer: Option<Arc<Announcer>>,
    pub(super) stopped: Notify,
    pub(super) stop_times: watch::Sender<Times>,
    #[cfg(feature = "cron")]
    pub(super) tickers: Vec<Arc<crate::recurring::Ticker>>,
}

/// Adds the typed and the erased bus to the provided values.
pub(super) type WithBus = Box<dyn Fn(&Arc<Lifecycle>, &mut States) + Send + Sync>;

#[derive(Default)]
pub(super) enum State {
    #[default]
    Idle,
    Starting,
    Running(Running),
    Stopping,
    Stopped(StopResult),
}

/// What a running bus keeps alive.
#[derive(Default)]
pub(super) struct Running {
    pub(super) dispatchers: Vec<Dispatcher>,
    pub(super) background: Vec<AbortOnDrop>,
    pub(super) watch: Option<WatchGuard>,
    pub(super) reporting: Option<background::Reporting>,
}

impl Lifecycle {
    pub(super) fn new(
        engine: Arc<Engine>,
        declarations: Declarations,
        provided: States,
        with_bus: WithBus,
        dispatchers: Shared,
        transports: Owned,
    ) -> Self {
        Self {
            timers: Arc::default(),
            purger: Purger::new(&engine),
            manual: subscriber::Manual::of(&engine),
            announcer: Announcer::of(&engine, dispatchers.dead_letters.clone()),
            engine,
            declarations,
            provided,
            with_bus,
            dispatchers: Arc::new(dispatchers),
            transports,
            state: Mutex::default(),
            subscribed: AtomicUsize::new(0),
            stopped: Notify::new(),
            stop_times: watch::Sender::new(Times::NEVER),
            #[cfg(feature = "cron")]
            tickers: Vec::new(),
        }
    }

    /// The provided values with the bus among them.
    pub(super) fn states(self: &Arc<Self>) -> Arc<States> {
        let mut states = self.provided.clone();
        (self.with_bus)(self, &mut states);
        Arc::new(states)
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(*lock(&self.state), State::Running(_))
    }

    /// Why the dispatcher of a running bus does not work.
    pub(crate) fn dispatcher_fault(&self) -> Option<ErrorInfo> {
        match &*lock(&self.state) {
            State::Running(Running { dispatchers, .. }) => {
                dispatchers.iter().find_map(Dispatcher::fault)
            }
            _ => None,
        }
    }

    /// Whether only another process can go on: its dispatcher has ended, although
    /// nobody stopped it.
    pub(crate) fn has_failed(&self) -> bool {
        match &*lock(&self.state) {
            State::Running(Running { dispatchers, .. }) => {
                dispatchers.iter().any(Dispatcher::has_ended)
            }
            _ => false,
        }
    }

    /// The dispatchers that `until_idle` waits for.
    pub(super) fn running_dispatchers(&self) -> Result<Vec<Arc<Assignment>>> {
        let cause = match &*lock(&self.state) {
            State::Running(running) if running.dispatchers.iter().any(Dispatcher::has_ended) => {
                "has lost a dispatcher: restart the process"
            }
            State::Running(Running { dispatchers, .. }) if !dispatchers.is_empty() => {
                let assignments = dispatchers.iter().map(|one| one.assignment.clone());
                return Ok(assignments.collect());
            }
            State::Running(_) => "has no dispatcher: enable it and add a handler, or call `drain`",
            State::Idle | State::Starting => "has not started: await `start` first",
            State::Stopping | State::Stopped(_) => "has stopped: call `stop` after the wait",
        };
        Err(Error::lifecycle(format!(
            "`until_idle` cannot wait for a bus that {cause}"
        )))
    }

    fn begin_start(&self) -> Result<Starting<'_>> {
        let mut state = lock(&self.state);
        let cause: &str = match *state {
            State::Idle => {
                *state = State::Starting;
                return Ok(Starting(self));
            }
            State::Starting => "starting, so do not call `start` again",
            State::Running(_) => "running, so do not call `start` again",
            State::Stopping => "stopping, so do not call `start` again",
            State::Stopped(_) => "stopped, so build a new bus",
        };
        Err(Error::lifecycle(format!(
            "the bus cannot be started: it is {cause}"
        )))
    }

    /// Returns the state that the stop has found. If the bus was idle or running, it is now stopping.
    pub(super) fn begin_stop(&self) -> Result<State> {
        let mut state = lock(&self.state);
        match *state {
            State::Starting => Ok(State::Starting),
            State::Stopping => Ok(State::Stopping),
            State::Stopped(result) => Ok(State::Stopped(result)),
            State::Idle | State::Running(_) => {
                // A stop is a task: where none can run, the bus stays as it is.
                task::check_runtime()?;
                self.engine.is_running.store(false, Ordering::Relaxed);
                Ok(std::mem::replace(&mut *state, State::Stopping))
            }
        }
    }

    pub(super) fn finish_stop(&self, result: StopResult) {
        self.transports.give_back();
        *lock(&self.state) = State::Stopped(result);
        self.stopped.notify_waiters();
    }
}

/// A start that has begun. One that fails or is dropped half-way leaves the bus idle, so that it can be repeated.
struct Starting<'a>(&'a Lifecycle);

impl Starting<'_> {
    fn succeeded(self, running: Running) {
        let mut state = lock(&self.0.state);
        *state = State::Running(running);
        self.0.engine.is_running.store(true, Ordering::Relaxed);
        std::mem::forget(self);
    }
}

impl Drop for Starting<'_> {
    fn drop(&mut self) {
        *lock(&self.0.state) = State::Idle;
    }
}

impl Lifecycle {
    pub(crate) async fn start(self: &Arc<Self>) -> Result<()> {
        let starting = self.begin_start()?;
        let running = self.start_parts().await?;
        starting.succeeded(running);
        warnings::log_start(&self.engine);
        Ok(())
    }

    /// Subscribes the handlers before a manual run unless `start` is responsible for that, and completes their catch-up.
    pub(super) async fn prepare_manual_run(&self, is_one_batch: bool) -> Result<()> {
        let is_idle: bool = matches!(*lock(&self.state), State::Idle);
        if is_idle {
            Box::pin(self.purger.record_retention_once()).await;
        }
        let has_subscribed: bool = !is_idle && subscriber::subscribes_at_start(&self.engine);
        match &self.manual {
            Some(manual) if !has_subscribed || self.is_running() => {
                Box::pin(manual.prepare(&self.engine, has_subscribed, is_one_batch)).await
            }
            _ => Ok(()),
        }
    }

    async fn start_parts(self: &Arc<Self>) -> Result<Running> {
        let engine = &self.engine;
        self.declarations.check(&engine.handlers, &|id| {
            is_left_out(&engine.options.left_out, id)
        })?;
        task::check_runtime()?;
        if engine.options.setup_store {
            engine.store.setup().await?;
        } else {
            engine.store.backend().verify().await?;
        }
        engine.time.asked_now().await?;
        engine.reload_subscriptions().await?;
        self.warn().await;
        let first_purge = Box::pin(self.purger.announce_retention()).await;
        let store = engine.store.subscriptions();
        let handlers = Vec::from_iter(engine.handlers.by_id.keys().cloned());
        // The first publish or session repeats this, and reports the error.
        drop(store.prepare_handlers(&handlers).await);
        // Before the transports, so that the handlers get every message that this process receives.
        Box::pin(subscriber::subscribe(engine)).await?;
        let mut tasks: Tasks = Tasks::of(engine);
        #[cfg(feature = "cron")]
        self.start_schedules(&mut tasks).await;
        self.start_announcer(&mut tasks).await?;
        self.connect().await?;
        let dispatches = engine.options.dispatcher.enabled && !engine.handlers.by_id.is_empty();
        let mut watch = None;
        if dispatches {
            match engine
                .store
                .outbox()
                .watch(engine.wake_dispatchers.clone())
                .await
            {
                Ok(guard) => watch = guard,
                Err(error @ Error::Configuration { .. }) => return Err(error),
                // Without wake-ups the poll finds everything.
                Err(error) => engine.observers.failure(Stage::Watch, &error),
            }
        }
        let mut reporter = dispatches.then(|| Reporter::new(engine, &self.dispatchers));
        if let Some(reporter) = &mut reporter {
            // Older workers learn from this report which events they must not dead-letter. It is also the only
            // trace of a worker that crashes on its first delivery.
            reporter.introduce().await;
        }
        self.subscribe().await?;
        let mut dispatchers = Vec::new();
        if dispatches {
            engine
                .hears_commits
                .store(watch.is_some(), Ordering::Relaxed);
            let start =
                |one| Dispatcher::start(engine, self.states(), self.dispatchers.clone(), one);
            dispatchers.extend(Assignment::of_a_bus(engine).map(start));
        }
        background::start(self, first_purge, &mut tasks);
        Ok(Running {
            reporting: reporter.map(|reporter| background::Reporting::start(engine, reporter)),
            dispatchers,
            background: tasks.running,
            watch,
        })
    }

    async fn start_announcer(&self, tasks: &mut Tasks) -> Result {
        if let Some(announcer) = self.announcer.clone()
            && self.engine.options.dispatcher.enabled
        {
            announcer.begin().await?;
            let run = move |_| announcer.clone().run();
            tasks.spawn("dead letter task", Stage::Announce, run);
        }
        Ok(())
    }

    /// Publishes the due ticks and timers, and returns the first error.
    pub(super) async fn publish_due(&self) -> Result {
        #[cfg(feature = "cron")]
        let checked = self.check_schedules().await;
        let fired = self.fire_timers().await;
        let announced = self.announce_dead_letters().await;
        #[cfg(feature = "cron")]
        checked?;
        fired.and(announced.map(drop))
    }

    /// Returns whether it has published any announcement.
    pub(super) async fn announce_dead_letters(&self) -> Result<bool> {
        match &self.announcer {
            Some(announcer) => Box::pin(announcer.check()).await,
            None => Ok(false),
        }
    }

    pub(super) async fn fire_timers(&self) -> Result {
        if !self.engine.store.backend().capabilities().timers {
            return Ok(());
        }
        let check_open = || self.dispatchers.manual_runs.check_open();
        Box::pin(self.timers.pass(&self.engine, Some(&check_open))).await
    }

    /// Says in the log what looks like a mistake.
    async fn warn(&self) {
        let engine = &self.engine;
        warnings::log_handlers(engine);
        if self.declarations.discovers {
            warnings::warn_about_none_found(engine);
        }
        engine.warn_about_forgotten_handlers();
        warnings::warn_about_copied_type_names(engine);
        warnings::warn_about_copied_former_names(engine);
        // `setup` logs missing indexes itself. Only `status` then shows the other problems.
        if !engine.options.setup_store {
            warnings::warn_about_the_database(engine).await;
        }
        warnings::warn_about_unknown_handlers(engine).await;
    }

    /// Connects the transports, also those that only send: a service must not wait for its first event
    /// to be ready.
    async fn connect(&self) -> Result<()> {
        for transport in self.engine.transports.values() {
            transport.connect().await?;
        }
        Ok(())
    }

    /// Makes the subscriptions that no earlier start has made.
    async fn subscribe(&self) -> Result<()> {
        let engine = &self.engine;
        let subscribed = self.subscribed.load(Ordering::SeqCst);
        for subscription in engine.options.subscriptions.iter().skip(subscribed) {
            if let Some(transport) = engine.transports.get(&subscription.transport) {
                let inbox = Inbox::new(engine.clone(), transport.name());
                transport
                    .subscribe(&subscription.destinations, inbox)
                    .await?;
            }
            self.subscribed.fetch_add(1, Ordering::SeqCst);
        }
        Ok(())
    }
}
