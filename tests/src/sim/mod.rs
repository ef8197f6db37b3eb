//! A deterministic simulation of the whole bus, by seed, under virtual time.
//!
//! Several processes share one store. Each is a [`RelayBus`](relaybus::RelayBus) with handlers and publishers; its
//! store calls fail, hang and lose their responses, and it freezes, crashes and restarts. After a while the faults
//! stop, and when nothing is left to do the guarantees are checked. Many are checked while it runs, as soon as they
//! break.
//!
//! Each seed enables a random subset of the optional features, and some seeds publish poison messages. In others, one
//! worker is broken: see `sickness`. [`bystander`] checks how long healthy events wait.
//!
//! The same seed gives the same trace (the *story*), byte for byte.

mod batch_handlers;
pub mod bystander;
mod combinations;
mod fault;
pub(crate) mod features;
mod finish;
mod gate;
mod handlers;
mod model;
mod observer;
mod plan;
mod process;
mod publisher;
mod running;
mod sickness;
mod store;
mod subscriptions;
mod timers;
mod transaction;
mod world;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use relaybus::clock::{Timestamp, VirtualClock};

use plan::{MishapKind, Plan};
use process::{Process, millis};
use world::World;

/// A deliberate bug between the bus and its store, which shows that the simulation detects violations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// No bug is planted.
    None,
    /// Completions are acknowledged but not written.
    DropCompletions,
    /// Failures are acknowledged but not written.
    DropSettlements,
    /// A claim splits each run into single deliveries, which can then run out of order.
    ClaimWithoutOrder,
    /// A handler's transaction commits without completing its delivery.
    UnfencedTransactions,
    /// Live sessions are taken over.
    StealEarly,
    /// Renewals are acknowledged but not written.
    ForgetRenewals,
    /// Failed attempts do not count toward the attempt limit.
    CountNothing,
    /// Publishing reports success but stores nothing.
    DropPublishes,
    /// A rollback commits.
    RollbackCommits,
    /// Dead letters do not park their keys.
    ForgetParking,
    /// The store returns no status reports, so a broken worker does not know that healthy ones exist.
    HideWorkers,
    /// Cancelling a timer reports success but leaves the timer in the store.
    IgnoreCancels,
    /// A timer publishes its event but stays in the store.
    KeepFiredTimers,
    /// A due timer is deleted without publishing its event.
    LoseTimers,
}

impl Mutation {
    /// Every planted fault.
    pub const ALL: [Self; 14] = [
        Self::DropCompletions,
        Self::DropSettlements,
        Self::ClaimWithoutOrder,
        Self::UnfencedTransactions,
        Self::StealEarly,
        Self::ForgetRenewals,
        Self::CountNothing,
        Self::DropPublishes,
        Self::RollbackCommits,
        Self::ForgetParking,
        Self::HideWorkers,
        Self::IgnoreCancels,
        Self::KeepFiredTimers,
        Self::LoseTimers,
    ];
}

/// The result of a simulation.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The plan, as text.
    pub plan: String,
    /// The trace of the simulation, with one line per step.
    pub story: Vec<String>,
    /// The guarantee that did not hold: its name and what was seen.
    pub violation: Option<(String, String)>,
    /// Search terms that select the trace lines relevant to the violation.
    about: Vec<String>,
    /// The number of handler starts.
    pub runs: usize,
}

impl Outcome {
    /// Formats a report with the plan, the relevant trace lines (all lines if `whole`), and the violation.
    #[must_use]
    pub fn tell(&self, whole: bool) -> String {
        let concerns = |line: &&String| {
            const ALWAYS: [&str; 10] = [
                "CLOCK",
                "CRASH",
                "PAUSE",
                "RESUME",
                "VIOLATED",
                "session",
                "stop",
                "healed",
                "hangs",
                " starts with",
            ];
            whole
                || ALWAYS.iter().any(|word| line.contains(word))
                || self.about.iter().any(|word| line.contains(word))
        };
        let lines: Vec<&str> = self
            .story
            .iter()
            .filter(concerns)
            .map(String::as_str)
            .collect();
        let (rule, text) = self.violation.clone().unwrap_or_default();
        format!(
            "{}\n{}\n\nviolated: {rule}\n{text}\n",
            self.plan,
            lines.join("\n")
        )
    }
}

/// Runs the simulation of `seed`.
#[must_use]
pub fn simulate(seed: u64, mutation: Mutation) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime");
    let plan = Plan::draw(seed);
    let text = plan.to_string();
    let world = runtime.block_on(async {
        let clock =
            VirtualClock::starting_at("2026-01-01T00:00:00Z".parse::<Timestamp>().expect("a time"));
        let world = Arc::new(World::new(plan, mutation, clock));
        tokio::select! {
            biased;
            () = world.failed.notified() => {}
            () = drive(&world) => {}
        }
        world
    });
    let story = world.story();
    for process in world.processes() {
        process.gate.kill();
        process.forget_bus();
    }
    drop(runtime);
    let violation = world.violation();
    Outcome {
        plan: text,
        runs: story.iter().filter(|line| line.contains(" RUN ")).count(),
        story,
        about: violation
            .as_ref()
            .map(|violation| violation.about.clone())
            .unwrap_or_default(),
        violation: violation.map(|violation| (violation.rule.to_owned(), violation.text)),
    }
}

async fn drive(world: &Arc<World>) {
    let plan = &world.plan;
    world
        .publishing
        .store((plan.processes * plan.publishers) as u64, Ordering::SeqCst);
    let slots: Vec<_> = (0..plan.slots())
        .map(|slot| tokio::spawn(live(world.clone(), slot)))
        .collect();
    if plan.features.erasing {
        drop(tokio::spawn(erase_regularly(world.clone())));
    }
    tokio::time::sleep(millis(plan.heal_at)).await;
    world.heal();
    finish::until_quiet(world).await;
    finish::check_idle(world).await;
    finish::check_prompt(world).await;
    for slot in slots {
        slot.abort();
    }
    for process in world
        .processes()
        .iter()
        .filter(|process| !process.gate.is_dead())
    {
        process.stop().await;
    }
    finish::check(world).await;
}

/// Erases payloads far more often than a bus would, so that erasing races with duplicate publishes and backfills.
async fn erase_regularly(world: Arc<World>) {
    while !world.is_healed() {
        if let Some(bus) = world.running_process().and_then(|process| process.bus()) {
            drop(tokio::spawn(async move { drop(bus.purge_expired().await) }));
        }
        tokio::time::sleep(millis(700)).await;
    }
}

/// Runs the simulated process with index `slot`, and restarts it whenever it ends.
async fn live(world: Arc<World>, slot: usize) {
    let mut mishaps = world.plan.mishaps.clone();
    mishaps.retain(|mishap| mishap.slot == slot);
    let mut mishaps = mishaps.into_iter().peekable();
    let is_late: bool = slot == world.plan.processes;
    if is_late {
        tokio::time::sleep(millis(world.plan.deploy_at)).await;
    }
    if world.plan.sickness_of(slot).is_some() {
        tokio::time::sleep(millis(sickness::STARTS_AT)).await;
    }
    for life in 0.. {
        let process = Process::new(&world, slot, life);
        let starting = tokio::spawn({
            let process = process.clone();
            async move { process.gate.behind(process.start()).await }
        });
        tokio::task::yield_now().await;
        if life == 0 && !is_late {
            for writer in 0..world.plan.publishers {
                process.publish(writer);
            }
        }
        while !process.gate.is_dead() {
            let Some(mishap) = mishaps.peek().copied() else {
                process.ended.notified().await;
                break;
            };
            let wait = millis(mishap.at).saturating_sub(world.now());
            tokio::select! {
                biased;
                () = process.ended.notified() => break,
                () = tokio::time::sleep(wait) => {}
            }
            mishaps.next();
            befall(&process, mishap.kind).await;
        }
        drop(starting);
        tokio::time::sleep(millis(world.chance(|rng| rng.u64(0..500)))).await;
    }
}

async fn befall(process: &Arc<Process>, kind: MishapKind) {
    let world = &process.world;
    if world.is_healed() {
        return;
    }
    match kind {
        MishapKind::Crash => process.die(format_args!("at once")),
        MishapKind::CrashInCall { calls, after } => process.crash_after(calls, after),
        MishapKind::Pause { millis: length } => {
            process.say(format_args!("PAUSE for {length} ms"));
            process.gate.pause();
            let left = millis(world.plan.heal_at).saturating_sub(world.now());
            tokio::time::sleep(millis(length).min(left)).await;
            process.say(format_args!("RESUME"));
            process.gate.resume(world.now());
        }
        MishapKind::Stop => {
            let process = process.clone();
            if !process.begin_stop() {
                return;
            }
            drop(tokio::spawn(async move {
                // A bus cannot be stopped while it is starting, so wait until it has started.
                while !process.is_started() {
                    process.clock_sleep(millis(50)).await;
                }
                process.stop().await;
            }));
        }
        MishapKind::Clock { millis } => world.set_clock(millis),
        MishapKind::Requeue => {
            let process = process.clone();
            drop(tokio::spawn(async move { process.requeue().await }));
        }
    }
}
