//! Workers subscribe beside publishers, and their catch-ups overlap, fail and are abandoned. The judge knows no mark: it
//! lists the visible events before and after each `start`.
//!
//! A seed fixes the random choices, but not the timing. `RELAYBUS_CATCH_UP_SEEDS` sets the number of seeds.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use fastrand::Rng;
use relaybus::store::EventQuery;
use relaybus::{Backfill, Event, Handler, Result};
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::{Closed, KEYS, number_of};

use super::kit::{
    Bus, Handled, Trap, api, batch, built, finish, in_time, publish, run, states, until,
};

/// Each worker's handlers. `gaining` already takes another type, and `backfilled` declares a backfill.
const WORKERS: [&[&str]; 4] = [&["one", "two"], &["three"], &["gaining"], &["backfilled"]];
/// The events of this key number have no ordering key.
const KEYLESS: u32 = 4;
/// The calls of a subscription and its catch-up, and how many of each to expect.
const CALLS: [(&str, usize); 5] = [
    ("change_subscriptions", 3),
    ("advance_version", 1),
    ("open_transactions", 2),
    ("scan_events", 2),
    ("step", 1),
];

macro_rules! on {
    ($($(#[$only:meta])? $store:ident)*) => {
        $($(#[$only])? mod $store {
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn new_handlers_get_exactly_their_events_despite_crashes() {
                super::all_seeds(super::TestDatabase::$store).await;
            }
        })*
    };
}

on! { memory sqlite #[cfg(feature = "postgres")] postgres #[cfg(feature = "mongodb")] mongodb }

async fn all_seeds(database: fn() -> TestDatabase) {
    let seeds: u64 =
        std::env::var("RELAYBUS_CATCH_UP_SEEDS").map_or(2, |text| text.parse().unwrap());
    for seed in 0..seeds {
        println!("seed {seed}");
        Round::play(&database(), seed).await;
    }
}

struct Round<'a> {
    database: &'a TestDatabase,
    observer: Bus,
    /// Whether the type already has a handler, so that no event waits.
    is_served: bool,
    last_number: Cell<u32>,
    /// The events in the order of their attempts to commit, during which a publisher holds its key.
    commits: RefCell<Vec<u32>>,
    has_any_started: Cell<bool>,
    ready_workers: Cell<usize>,
    faults: Cell<usize>,
}

/// What one worker's handlers have handled, and what the judge saw around its start.
struct Outcome {
    handlers: Vec<(&'static str, Handled)>,
    /// Whether no other worker had completed a `start` when this one began.
    may_be_first: bool,
    before: BTreeSet<u32>,
    after: BTreeSet<u32>,
    bus: Bus,
}

impl<'a> Round<'a> {
    async fn play(database: &'a TestDatabase, seed: u64) {
        let round = Self {
            database,
            observer: api(database).await,
            is_served: seed % 2 == 1,
            last_number: Cell::new(0),
            commits: RefCell::new(vec![0]),
            has_any_started: Cell::new(false),
            ready_workers: Cell::new(0),
            faults: Cell::new(0),
        };
        let mut earlier = vec![Handled::default().taking("gaining", &[Closed::TYPE])];
        earlier.extend(round.is_served.then(|| Handled::default().handler("old")));
        run(database, earlier).await;
        publish(&round.observer, batch([0])).await;

        let rng = |actor: u64| Rng::with_seed(seed * 100 + actor);
        let worker = |index: usize| Box::pin(round.work(WORKERS[index], rng(index as u64)));
        let publisher = |actor: u64| Box::pin(round.keep_publishing(rng(actor)));
        let (first, second, third, fourth, ..) = tokio::join!(
            worker(0),
            worker(1),
            worker(2),
            worker(3),
            publisher(10),
            publisher(11),
            publisher(12),
            Box::pin(round.keep_catching_up(rng(20))),
        );
        let outcomes: [Outcome; 4] = [first, second, third, fourth];
        finish(outcomes.iter().map(|one| one.bus.clone())).await;
        round.judge(&outcomes).await;
    }

    fn is_over(&self) -> bool {
        self.ready_workers.get() == WORKERS.len()
    }

    async fn keep_publishing(&self, mut rng: Rng) {
        let bus: Bus = api(self.database).await;
        while !self.is_over() {
            // MongoDB rejects a transaction whose key another one holds.
            if let Err(error) = self.publish_some(&bus, &mut rng).await {
                assert!(error.is_retryable(), "{error}");
            }
            nap(&mut rng, 60).await;
        }
    }

    async fn publish_some(&self, bus: &Bus, rng: &mut Rng) -> Result {
        let key: u32 = rng.u32(0..=KEYLESS);
        let next = |_| self.last_number.replace(self.last_number.get() + 1) * KEYS + KEYS + key;
        let numbers: Vec<u32> = (0..rng.u32(1..3)).map(next).collect();
        let mut transaction = bus.begin().await?;
        let events = bus.publish_all(transaction.store_transaction(), batch(numbers.clone()));
        match key {
            KEYLESS => events.without_key().await?,
            _ => events.await?,
        };
        let longest: u64 = if rng.u8(..5) == 0 { 300 } else { 10 };
        nap(rng, longest).await;
        if rng.u8(..6) == 0 {
            return transaction.rollback().await;
        }
        self.commits.borrow_mut().extend(numbers);
        transaction.commit().await
    }

    /// A purge begins with a catch-up. Unlike a worker, it does not wait ten seconds for an abandoned search.
    async fn keep_catching_up(&self, mut rng: Rng) {
        let bus: Bus = api(self.database).await;
        while !self.is_over() {
            nap(&mut rng, 1_000).await;
            bus.purge_expired().await.unwrap();
        }
    }

    /// Starts a worker, and replaces it after each crash, until its subscriptions are ready.
    async fn work(&self, ids: &[&'static str], mut rng: Rng) -> Outcome {
        let handlers = Vec::from_iter(ids.iter().map(|id| (*id, Handled::default())));
        let mut traps: Vec<Trap> = (0..2).map(|_| random_trap(&mut rng)).collect();
        nap(&mut rng, 700).await;
        if ids == ["backfilled"] {
            // It must not be the first handler. Another test interrupts backfills.
            until("a worker has started", async || self.has_any_started.get()).await;
            traps.clear();
        }
        let may_be_first: bool = !self.has_any_started.get();
        let (before, mut after) = (self.visible().await, None);
        loop {
            let trap: Option<Trap> = traps.pop();
            let bus: Bus = built(self.database, trap, handlers.iter().map(handler)).await;
            let stops: bool = trap.is_some_and(|trap| !trap.fails);
            let crash = until("the end", async || stops && bus.store().has_sprung());
            let has_started: bool = tokio::select! {
                started = bus.start() => started.is_ok(),
                () = crash => false,
            };
            assert!(has_started || bus.store().has_sprung());
            if has_started {
                self.has_any_started.set(true);
                if after.is_none() {
                    after = Some(self.visible().await);
                }
                until("the worker is ready or has crashed", async || {
                    let states: Vec<&str> = states(&self.observer, ids[0]).await;
                    stops && bus.store().has_sprung() || states.iter().all(|one| *one == "ready")
                })
                .await;
            }
            (self.faults).update(|count| count + usize::from(bus.store().has_sprung()));
            if has_started && trap.is_none_or(|_| !stops && bus.store().has_sprung()) {
                self.ready_workers.update(|count| count + 1);
                return Outcome {
                    handlers,
                    may_be_first,
                    before,
                    after: after.unwrap(),
                    bus,
                };
            }
            // This cancels the catch-up where it is.
            in_time(bus.stop()).await.unwrap();
        }
    }

    async fn visible(&self) -> BTreeSet<u32> {
        let (mut numbers, mut query) = (BTreeSet::new(), EventQuery::all().limit(1_000));
        loop {
            let page = self.observer.list_events(&query).await.unwrap();
            numbers.extend(page.events.iter().map(number_of));
            let Some(next) = page.next else {
                return numbers;
            };
            query = query.after(next);
        }
    }

    async fn judge(&self, outcomes: &[Outcome]) {
        let all: BTreeSet<u32> = self.visible().await;
        let mut order: Vec<u32> = self.commits.take();
        order.retain(|number| all.contains(number));
        println!("{} events, {} faults", all.len(), self.faults.get());
        let mut first_workers: usize = 0;
        for outcome in outcomes {
            let has_oldest = |(_, handled): &(&str, Handled)| handled.numbers().contains(&0);
            let is_first: bool =
                !self.is_served && outcome.may_be_first && outcome.handlers.iter().any(has_oldest);
            first_workers += usize::from(is_first);
            for (id, handled) in &outcome.handlers {
                let (past, owed) = match is_first || *id == "backfilled" {
                    true => (&BTreeSet::new(), all.clone()),
                    false => (&outcome.before, &all - &outcome.after),
                };
                let ran: Vec<u32> = handled.numbers();
                let got: BTreeSet<u32> = ran.iter().copied().collect();
                assert_eq!(&owed - &got, BTreeSet::new(), "`{id}` missed events");
                assert_eq!(&got & past, BTreeSet::new(), "`{id}` got past events");
                assert!(got.is_subset(&all), "`{id}` got a rolled back event");
                assert_eq!(ran.len(), got.len(), "`{id}` repeated one of {ran:?}");
                for key in 0..KEYLESS {
                    let (ran, order) = (of_key(&ran, key), of_key(&order, key));
                    assert!(order.ends_with(&ran), "`{id}` ran {ran:?} of {order:?}");
                }
            }
        }
        assert_eq!(first_workers, usize::from(!self.is_served));
    }
}

fn handler((id, handled): &(&str, Handled)) -> Handler {
    match *id {
        "gaining" => handled.of_both_types(id),
        "backfilled" => handled.handler(id).backfill(Backfill::All),
        _ => handled.handler(id),
    }
}

fn random_trap(rng: &mut Rng) -> Trap {
    let (name, calls) = CALLS[rng.usize(..CALLS.len())];
    Trap {
        name,
        skipped: rng.usize(..calls),
        is_after: rng.bool(),
        fails: rng.u8(..3) == 0,
    }
}

fn of_key(numbers: &[u32], key: u32) -> Vec<u32> {
    Vec::from_iter(numbers.iter().copied().filter(|one| one % KEYS == key))
}

async fn nap(rng: &mut Rng, longest_millis: u64) {
    // sleep: random timing produces the interleavings. No result depends on it.
    tokio::time::sleep(Duration::from_millis(rng.u64(..longest_millis))).await;
}
