//! The shared state of a simulation: the clock, the random number generator, the trace, the store and the model.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fastrand::Rng;
use relaybus::{
    MemoryStore,
    clock::{Clock, Timestamp, VirtualClock},
};
use tokio::sync::Notify;

use super::Mutation;
use super::model::{Model, Violation, at};
use super::plan::Plan;
use super::process::Process;

/// Everything that the processes of one simulation share.
pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) mutation: Mutation,
    pub(crate) clock: VirtualClock,
    /// How far the simulated wall clock is ahead of `clock`, in milliseconds.
    ahead: AtomicI64,
    most_ahead: AtomicI64,
    pub(crate) store: MemoryStore,
    rng: Mutex<Rng>,
    story: Mutex<Vec<String>>,
    model: Mutex<Model>,
    processes: Mutex<BTreeMap<String, Arc<Process>>>,
    healed: AtomicBool,
    /// Publishers that have not written all of their events.
    pub(crate) publishing: AtomicU64,
    pub(crate) failed: Notify,
}

/// A simulation whose trace reaches this many lines is assumed to be in an endless loop.
const MAX_HISTORY: usize = 500_000;

impl World {
    pub(crate) fn new(plan: Plan, mutation: Mutation, clock: VirtualClock) -> Self {
        let mut model = Model::default();
        model.handlers = plan
            .handlers
            .iter()
            .map(|handler| (handler.id.clone(), handler.clone()))
            .collect();
        model.concurrency = plan.concurrency;
        model.features = plan.features;
        model.has_broken_worker = plan.sickness.is_some();
        Self {
            store: MemoryStore::new()
                .completion_history(plan.history)
                .timers(plan.features.timers)
                .allow_in_production(),
            rng: Mutex::new(Rng::with_seed(plan.seed)),
            story: Mutex::default(),
            model: Mutex::new(model),
            processes: Mutex::default(),
            healed: AtomicBool::new(false),
            publishing: AtomicU64::new(0),
            failed: Notify::new(),
            plan,
            mutation,
            clock,
            ahead: AtomicI64::new(0),
            most_ahead: AtomicI64::new(0),
        }
    }

    pub(crate) fn now(&self) -> Duration {
        self.clock.monotonic()
    }

    /// The simulated wall-clock time.
    pub(crate) fn wall(&self) -> Timestamp {
        let ahead = self.ahead.load(Ordering::SeqCst) * 1_000;
        Timestamp::from_micros(self.clock.now().as_micros() + ahead)
    }

    pub(crate) fn set_clock(&self, millis: i64) {
        let ahead = self.ahead.fetch_add(millis, Ordering::SeqCst) + millis;
        self.most_ahead.fetch_max(ahead, Ordering::SeqCst);
        self.say("--", format_args!("CLOCK set by {millis} ms"));
    }

    /// Appends a line to the trace.
    pub(crate) fn say(&self, who: &str, what: fmt::Arguments<'_>) {
        let mut story = lock(&self.story);
        story.push(format!("{} {who:<6} {what}", at(self.now())));
        assert!(
            story.len() < MAX_HISTORY,
            "seed {} never ends: {:#?}",
            self.plan.seed,
            &story[story.len() - 50..]
        );
    }

    pub(crate) fn story(&self) -> Vec<String> {
        lock(&self.story).clone()
    }

    pub(crate) fn chance<T>(&self, draw: impl FnOnce(&mut Rng) -> T) -> T {
        draw(&mut lock(&self.rng))
    }

    /// Returns `true` with a probability of `parts` in `whole`.
    pub(crate) fn happens(&self, parts: u32, whole: u32) -> bool {
        parts > 0 && self.chance(|rng| rng.u32(..whole)) < parts
    }

    /// Reads or updates the model under its lock. The closure must not call the store.
    pub(crate) fn model<T>(&self, look: impl FnOnce(&mut Model) -> T) -> T {
        let mut model = lock(&self.model);
        let fine = model.violation.is_none();
        let answer = look(&mut model);
        if fine && let Some(violation) = model.violation.clone() {
            drop(model);
            self.say(
                "!!",
                format_args!("VIOLATED `{}`: {}", violation.rule, violation.text),
            );
            self.failed.notify_one();
        }
        answer
    }

    pub(crate) fn violate(&self, rule: &'static str, text: String, about: Vec<String>) {
        self.model(|model| {
            model
                .violation
                .get_or_insert(Violation { rule, text, about });
        });
    }

    pub(crate) fn violation(&self) -> Option<Violation> {
        lock(&self.model).violation.clone()
    }

    pub(crate) fn heal(&self) {
        // Undo the clock's backward jumps, so that events that were delayed before a jump become due.
        let behind = self.most_ahead.load(Ordering::SeqCst) - self.ahead.load(Ordering::SeqCst);
        if behind > 0 {
            self.set_clock(behind);
        }
        self.healed.store(true, Ordering::SeqCst);
        self.say("--", format_args!("healed: no more faults"));
    }

    pub(crate) fn is_healed(&self) -> bool {
        self.healed.load(Ordering::SeqCst)
    }

    pub(crate) fn add_process(&self, process: &Arc<Process>) {
        lock(&self.processes).insert(process.name.clone(), process.clone());
    }

    pub(crate) fn processes(&self) -> Vec<Arc<Process>> {
        lock(&self.processes).values().cloned().collect()
    }

    /// A process that has started and is neither paused nor dead.
    pub(crate) fn running_process(&self) -> Option<Arc<Process>> {
        let processes = lock(&self.processes);
        let is_running = |process: &&Arc<Process>| process.is_started() && process.gate.is_open();
        processes.values().find(is_running).cloned()
    }

    /// Whether a process is frozen or has only just resumed.
    pub(crate) fn is_stunned(&self, process: &str) -> bool {
        let processes = lock(&self.processes);
        processes
            .get(process)
            .is_some_and(|process| process.gate.is_stunned(self.now()))
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
