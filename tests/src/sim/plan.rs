//! The plan of a simulation: everything that is decided before it starts, drawn from the seed.

use std::fmt;

use fastrand::Rng;
use relaybus::registry::Order;

use super::features::Features;

/// The parameters that are derived from a seed. Times are in simulated milliseconds.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) features: Features,
    /// The number of processes that publish. With a backfill, one more process starts at `deploy_at` with the new
    /// handler.
    pub(crate) processes: usize,
    pub(crate) deploy_at: u64,
    /// The numbers of the first publisher's events that are poison messages.
    pub(crate) poison: Vec<u32>,
    pub(crate) poll: u64,
    pub(crate) lease: u64,
    pub(crate) shutdown: u64,
    pub(crate) concurrency: usize,
    pub(crate) batch: usize,
    pub(crate) window: u64,
    pub(crate) run_length: usize,
    /// Whether the store keeps completed deliveries.
    pub(crate) history: bool,
    /// The percentage of wake-up notifications that arrive.
    pub(crate) wakes: u32,
    pub(crate) keys: u32,
    /// Events that each publisher writes, and the longest wait between two of them.
    pub(crate) events: u32,
    pub(crate) publishers: usize,
    pub(crate) pace: u64,
    pub(crate) faults: Faults,
    pub(crate) outages: Vec<Outage>,
    pub(crate) handlers: Vec<HandlerPlan>,
    pub(crate) mishaps: Vec<Mishap>,
    pub(crate) sickness: Option<Sickness>,
    /// When the faults end.
    pub(crate) heal_at: u64,
}

/// The index of the process that is broken, if the plan has one.
pub(super) const SICK_SLOT: usize = 1;

/// What is wrong with a broken worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sickness {
    /// Every call fails.
    Fails,
    /// It blocks its only thread for up to one and a half leases at a time.
    Blocks,
    /// It runs an old version that cannot decode any payload, and restarts.
    Outdated,
}

impl Sickness {
    /// One seed in seven has a broken worker.
    pub(super) fn of(seed: u64) -> Option<Self> {
        let kinds: [Self; 3] = [Self::Fails, Self::Blocks, Self::Outdated];
        (seed % 7 == 6).then(|| kinds[(seed / 7 % 3) as usize])
    }
}

/// The rate of each fault, per 1,000 store calls.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Faults {
    pub(crate) refused: u32,
    pub(crate) lost: u32,
    pub(crate) slow: u32,
    pub(crate) hang: u32,
    /// Usual latency.
    pub(crate) latency: u64,
}

/// A time in which every call of a process (or of all) fails or hangs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outage {
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) slot: Option<usize>,
    pub(crate) hangs: bool,
}

/// A handler and how it behaves.
#[derive(Clone, Debug)]
pub(crate) struct HandlerPlan {
    pub(crate) id: String,
    /// Whether the handler takes `Beta` events.
    pub(crate) beta: bool,
    pub(crate) transactional: bool,
    pub(crate) order: Order,
    pub(crate) concurrency: Option<usize>,
    pub(crate) timeout: Option<u64>,
    pub(crate) attempts: u32,
    /// The percentage of calls that do not succeed.
    pub(crate) failing: u32,
    /// The maximum duration of an ordinary call.
    pub(crate) slow: u64,
    /// For each process slot, whether that process registers the handler.
    pub(crate) on: Vec<bool>,
    pub(crate) batching: Batching,
    pub(crate) parks: bool,
    /// Whether the handler takes `ScheduledAlpha`, so that its deliveries are claimed by priority and tenant.
    pub(crate) is_scheduled: bool,
    pub(crate) backfills: bool,
    /// Whether a poison message makes it crash its process.
    pub(crate) crashes: bool,
}

/// How a handler uses `batch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Batching {
    None,
    SharedTransaction,
    OneCall,
}

/// A scheduled fault or operator action at one process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mishap {
    pub(crate) at: u64,
    pub(crate) slot: usize,
    pub(crate) kind: MishapKind,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum MishapKind {
    /// The process crashes immediately.
    Crash,
    /// The process crashes `calls` store calls later, before or after that call takes effect.
    CrashInCall { calls: u64, after: bool },
    /// The process freezes.
    Pause { millis: u64 },
    /// The process shuts down gracefully and restarts.
    Stop,
    /// An operator requeues the dead letters.
    Requeue,
    /// The wall clock jumps forward or back.
    Clock { millis: i64 },
}

fn pick<T: Copy>(rng: &mut Rng, of: &[T]) -> T {
    of[rng.usize(..of.len())]
}

impl Plan {
    pub(crate) fn draw(seed: u64) -> Self {
        let rng = &mut Rng::with_seed(seed ^ 0x5117_ab1e);
        let sickness: Option<Sickness> = Sickness::of(seed);
        let processes = rng.usize(1..=4).max(sickness.map_or(1, |_| SICK_SLOT + 1));
        let lease = pick(rng, &[600, 1000, 3000, 10_000]);
        let concurrency = pick(rng, &[1, 2, 4, 10]);
        let heal_at = rng.u64(5_000..25_000);
        let mut plan = Self {
            seed,
            features: Features::draw(seed, 50),
            processes,
            deploy_at: rng.u64(100..3_000),
            poison: Vec::new(),
            poll: pick(rng, &[20, 100, 500, 1000]),
            lease,
            shutdown: pick(rng, &[500, 2000, 8000]),
            concurrency,
            batch: rng.usize(1..=concurrency),
            window: pick(rng, &[0, 2, 2, 20]),
            run_length: pick(rng, &[1, 3, 20, 20]),
            history: rng.bool(),
            wakes: pick(rng, &[0, 50, 100, 100]),
            keys: rng.u32(1..=4),
            events: rng.u32(5..=30),
            publishers: rng.usize(1..=2),
            pace: pick(rng, &[5, 50, 400]),
            faults: faults(rng),
            outages: Vec::new(),
            handlers: Vec::new(),
            mishaps: Vec::new(),
            sickness,
            heal_at,
        };
        plan.handlers = handlers(rng, &plan);
        let poison: usize = pick(rng, &[0, 0, 1, 2]);
        plan.poison = (0..poison).map(|_| rng.u32(..plan.events)).collect();
        if rng.u32(..3) == 0 {
            let from = rng.u64(..heal_at);
            let to = from + rng.u64(100..lease * 2);
            let slot = rng.bool().then(|| rng.usize(..processes));
            plan.outages.push(Outage {
                from,
                to,
                slot,
                hangs: rng.bool(),
            });
        }
        let mishaps = pick(rng, &[0, 0, 1, 2, 4, 8]);
        plan.mishaps = (0..mishaps)
            .map(|_| mishap(rng, plan.slots(), heal_at, lease))
            .collect();
        plan.mishaps.sort_by_key(|mishap| mishap.at);
        if let Some(sickness) = sickness {
            sickness.isolate(&mut plan, rng);
        }
        plan
    }

    pub(crate) fn sickness_of(&self, slot: usize) -> Option<Sickness> {
        self.sickness.filter(|_| slot == SICK_SLOT)
    }

    /// The number of processes, including the one that starts later with a new handler to backfill.
    pub(crate) fn slots(&self) -> usize {
        self.processes + usize::from(self.features.backfill)
    }

    /// Longest wait of a call that hangs.
    pub(crate) fn longest_hang(&self) -> u64 {
        self.lease * 2
    }
}

fn faults(rng: &mut Rng) -> Faults {
    let latency = pick(rng, &[0, 0, 2, 15]);
    match rng.u32(..4) {
        0 => Faults {
            latency,
            ..Faults::default()
        },
        1 => Faults {
            refused: 20,
            lost: 20,
            slow: 20,
            hang: 0,
            latency,
        },
        2 => Faults {
            refused: 60,
            lost: 60,
            slow: 60,
            hang: 15,
            latency,
        },
        _ => Faults {
            refused: 10,
            lost: 150,
            slow: 30,
            hang: 5,
            latency,
        },
    }
}

/// Plans the handlers: one for each enabled feature that needs a dedicated handler, and otherwise ordinary ones.
fn handlers(rng: &mut Rng, plan: &Plan) -> Vec<HandlerPlan> {
    let features: Features = plan.features;
    let mut handlers: Vec<HandlerPlan> = Vec::new();
    if features.shared_transactions {
        handlers.push(HandlerPlan {
            id: "shared".to_owned(),
            transactional: true,
            order: Order::Strict,
            batching: Batching::SharedTransaction,
            ..handler(rng, 0, plan)
        });
    }
    if features.batch_handlers {
        handlers.push(HandlerPlan {
            id: "bulk".to_owned(),
            beta: false,
            order: Order::Strict,
            concurrency: None,
            batching: Batching::OneCall,
            ..handler(rng, 0, plan)
        });
    }
    if features.backfill {
        handlers.push(HandlerPlan {
            id: "late".to_owned(),
            on: (0..plan.slots())
                .map(|slot| slot == plan.processes)
                .collect(),
            backfills: true,
            ..handler(rng, 0, plan)
        });
    }
    for number in handlers.len()..rng.usize(1..=4) {
        handlers.push(handler(rng, number, plan));
    }
    let crashing: usize = rng.usize(..handlers.len());
    handlers[crashing].crashes = true;
    handlers
}

fn handler(rng: &mut Rng, number: usize, plan: &Plan) -> HandlerPlan {
    let transactional = rng.u32(..5) < 2;
    HandlerPlan {
        id: format!("{}{number}", if transactional { "tx" } else { "h" }),
        beta: rng.u32(..4) == 0,
        transactional,
        order: if rng.u32(..4) == 0 {
            Order::Replay
        } else {
            Order::Strict
        },
        concurrency: pick(rng, &[None, None, Some(1), Some(2)]),
        timeout: rng.bool().then(|| rng.u64(50..plan.lease * 2)),
        attempts: pick(rng, &[1, 2, 2, 3, 6]),
        failing: pick(rng, &[0, 10, 40]),
        slow: pick(rng, &[0, 10, 100]),
        // The first process has every handler, so every delivery has a worker.
        on: (0..plan.slots())
            .map(|slot| slot == 0 || rng.u32(..4) > 0)
            .collect(),
        batching: Batching::None,
        parks: plan.features.parking && rng.u32(..4) > 0,
        is_scheduled: plan.features.scheduling && rng.u32(..4) > 0,
        backfills: false,
        crashes: false,
    }
}

fn mishap(rng: &mut Rng, processes: usize, heal_at: u64, lease: u64) -> Mishap {
    let kind = match rng.u32(..12) {
        0..=1 => MishapKind::Crash,
        2..=4 => MishapKind::CrashInCall {
            calls: rng.u64(1..60),
            after: rng.bool(),
        },
        5..=6 => MishapKind::Pause {
            millis: rng.u64(50..lease * 3),
        },
        7..=8 => MishapKind::Stop,
        9 => MishapKind::Requeue,
        _ => MishapKind::Clock {
            millis: pick(rng, &[20, 900, 30_000, 3_600_000]) * if rng.bool() { 1 } else { -1 },
        },
    };
    Mishap {
        at: rng.u64(100..heal_at),
        slot: rng.usize(..processes),
        kind,
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "seed {}: {}, poison messages {:?}, broken worker {:?}",
            self.seed, self.features, self.poison, self.sickness
        )?;
        writeln!(
            f,
            "{} processes; poll {} ms, lease {} ms, shutdown {} ms, concurrency {}, batch {}, completion window {} ms, \
             run length {}; history {}, wake-ups {} %",
            self.slots(),
            self.poll,
            self.lease,
            self.shutdown,
            self.concurrency,
            self.batch,
            self.window,
            self.run_length,
            self.history,
            self.wakes
        )?;
        writeln!(
            f,
            "publishers: {} a process, {} events each over {} keys, up to {} ms apart",
            self.publishers, self.events, self.keys, self.pace
        )?;
        writeln!(
            f,
            "store: {:?}, outages {:?}; healed at {} ms",
            self.faults, self.outages, self.heal_at
        )?;
        for handler in &self.handlers {
            writeln!(f, "{handler:?}")?;
        }
        for mishap in &self.mishaps {
            writeln!(f, "{mishap:?}")?;
        }
        Ok(())
    }
}
