//! Simulates a *bystander*: a healthy handler with steady traffic, on workers whose other handlers are in trouble.
//!
//! No process or store call fails here. Once other handlers stop occupying every slot, each of the bystander's events
//! must start within two polls.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use fastrand::Rng;
use relaybus::clock::{Clock, Timestamp, VirtualClock};
use relaybus::event::Priority;
use relaybus::registry::Backfill;
use relaybus::{
    DispatcherOptions, Envelope, Error, Event, EventBatch, Handler, MemoryStore, RelayBus,
};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const RUN_LENGTH: u32 = 3;
const BATCH: u32 = 2;
/// How many events of the healthy handler have their latency checked, and the interval between them.
const CHECKED: u32 = 50;
const PACE: Duration = Duration::from_millis(200);

#[derive(Event, Serialize, Deserialize)]
#[event("order.v1", key = key)]
struct Order {
    key: Option<u32>,
}

#[derive(Event, Serialize, Deserialize)]
#[event("letter.v1", key = key)]
struct Letter {
    key: Option<u32>,
}

#[derive(Event, Serialize, Deserialize)]
#[event("report.v1", priority = priority)]
struct Report {
    priority: Priority,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trouble {
    /// A slow handler that receives the same events as the healthy handler.
    Slow,
    Backlogged,
    Scheduled,
    Backfilling,
    Failing,
}

/// A handler that competes with the healthy handler for slots.
#[derive(Clone, Copy, Debug)]
struct Neighbour {
    trouble: Trouble,
    call: Duration,
    is_transactional: bool,
    has_batch: bool,
    limit: Option<usize>,
}

#[derive(Debug)]
struct Plan {
    workers: usize,
    slots: usize,
    poll: Duration,
    /// The number of ordering keys in the healthy handler's events, and in the other handlers' backlog.
    keys: [Option<u32>; 2],
    neighbours: Vec<Neighbour>,
}

impl Plan {
    fn draw(rng: &mut Rng) -> Self {
        use Trouble::{Backfilling, Backlogged, Failing, Scheduled, Slow};
        let count = [1, 1, 2, 3, 12][rng.usize(..5)];
        let neighbours = (0..count).map(|_| Neighbour {
            trouble: [Slow, Backlogged, Scheduled, Backfilling, Failing][rng.usize(..5)],
            call: Duration::from_millis([20, 150, 500, 4_000][rng.usize(..4)]),
            is_transactional: rng.bool(),
            has_batch: rng.bool(),
            limit: [None, None, Some(3)][rng.usize(..3)],
        });
        Self {
            neighbours: neighbours.collect(),
            workers: [1, 1, 2][rng.usize(..3)],
            // With more handlers than slots, a handler can wait for its turn behind the others' runs.
            slots: [4, 10, 10][rng.usize(..3)].max(count + 1),
            poll: Duration::from_millis([500, 1_000][rng.usize(..2)]),
            keys: [rng.bool().then_some(2), rng.bool().then_some(50)],
        }
    }

    /// How long a slot can be occupied. A run of a handler with `batch` contains four batches.
    fn longest_run(&self) -> Duration {
        let run = |one: &Neighbour| match one.is_transactional && one.has_batch {
            true => one.call * BATCH * 4 * BATCH,
            false => one.call * RUN_LENGTH,
        };
        self.neighbours.iter().map(run).max().unwrap_or_default()
    }
}

impl Neighbour {
    fn handler(self, number: usize) -> Handler {
        let id = format!("neighbour{number}");
        let handler = match self.trouble {
            Trouble::Slow => self.of::<Order>(id),
            Trouble::Backlogged | Trouble::Failing => self.of::<Letter>(id),
            Trouble::Scheduled => self.of::<Report>(id),
            Trouble::Backfilling => self.of::<Letter>(id).backfill(Backfill::All),
        };
        self.limit.into_iter().fold(handler, Handler::concurrency)
    }

    fn of<E: Event>(self, id: String) -> Handler {
        if !self.is_transactional {
            return Handler::new(id, move |_: Envelope<E>, _| self.call());
        }
        let handler = Handler::transactional(id, move |_: Envelope<E>, _, _| Box::pin(self.call()));
        if self.has_batch {
            handler.batch(BATCH as usize)
        } else {
            handler
        }
    }

    async fn call(self) -> Result<(), Error> {
        sleep(self.call).await;
        match self.trouble {
            Trouble::Failing => Err(Error::Handler {
                source: "the provider is down".into(),
            }),
            _ => Ok(()),
        }
    }
}

/// Runs the scenario of `seed`, and describes the violation if the healthy handler's events waited too long.
#[must_use]
pub fn simulate(seed: u64) -> Option<String> {
    let plan = Plan::draw(&mut Rng::with_seed(seed));
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build();
    let waits = runtime.expect("a runtime").block_on(waits(&plan, seed));
    let prompt = waits.iter().filter(|wait| **wait <= 2 * plan.poll).count();
    (prompt != CHECKED as usize).then(|| {
        format!("seed {seed}: {prompt} of {CHECKED} started within two polls: {waits:?}\n{plan:#?}")
    })
}

/// Runs the scenario, and returns how long each checked event waited for the healthy handler to start.
async fn waits(plan: &Plan, seed: u64) -> Vec<Duration> {
    let (store, clock) = (
        MemoryStore::new(),
        VirtualClock::starting_at(Timestamp::from_micros(1 << 50)),
    );
    let starts = Arc::new(Mutex::new(Vec::new()));
    let bus = |worker: usize, backfills: bool| {
        let (starts, time) = (starts.clone(), clock);
        let bystander = Handler::new("bystander", move |event: Envelope<Order>, _| {
            starts
                .lock()
                .expect("no panic")
                .push((event.occurred_at, time.now()));
            sleep(Duration::from_millis(5))
        });
        let options = DispatcherOptions::default().concurrency(plan.slots);
        let mut bus = RelayBus::builder(store.clone())
            .clock(clock)
            .seed(seed * 10 + worker as u64)
            .durable_subscriptions(true)
            .dispatcher(
                options
                    .poll_interval(plan.poll)
                    .run_length(RUN_LENGTH as usize),
            )
            .handler(bystander);
        for (number, one) in plan.neighbours.iter().enumerate() {
            if backfills || one.trouble != Trouble::Backfilling {
                bus = bus.handler(one.handler(number));
            }
        }
        bus.build().expect("the options are valid")
    };
    let key = |of: usize, number: u32| plan.keys[of].map(|keys| number % keys);
    let publisher = bus(plan.workers, false);
    let letters: EventBatch = (0..1_000)
        .map(|number| Letter {
            key: key(1, number),
        })
        .collect();
    let reports: EventBatch = (0..300)
        .map(|_| Report {
            priority: Priority::High,
        })
        .collect();
    for backlog in [letters, reports] {
        publisher
            .publish_all_detached(backlog)
            .await
            .expect("a publish");
    }
    let workers = Vec::from_iter((0..plan.workers).map(|worker| bus(worker, true)));
    for worker in &workers {
        worker.start().await.expect("a start");
    }
    sleep(PACE).await;
    let unchecked = plan.longest_run().div_duration_f64(PACE).ceil() as u32;
    let checked_from = clock.now().after(PACE * unchecked);
    for number in 0..unchecked + CHECKED {
        let order = Order {
            key: key(0, number),
        };
        publisher.publish_detached(order).await.expect("a publish");
        sleep(PACE).await;
    }
    sleep(2 * plan.poll).await;
    let starts = starts.lock().expect("no panic");
    let checked = starts
        .iter()
        .filter(|(published, _)| *published >= checked_from);
    checked
        .map(|(published, started)| started.since(*published))
        .collect()
}
