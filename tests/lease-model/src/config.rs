//! The configuration of a search: the deliveries, the workers, and how many faults may occur.

use crate::mutant::Mutant;
use crate::state::{D, H, L, W};

/// A delivery. Its index in the configuration's list is its sequence number.
#[derive(Clone, Copy, Debug, Default)]
pub struct Delivery {
    /// The index of the delivery's handler.
    pub handler: usize,
    /// The lane of its key.
    pub lane: usize,
    /// Its key, if it has one.
    pub key: Option<u8>,
    /// Whether the publisher's transaction is still uncommitted at the start.
    pub late: bool,
    /// Whether the delivery begins as a dead letter.
    pub dead: bool,
    /// Whether the delivery becomes due only later.
    pub delayed: bool,
}

/// A worker, described by the handlers that it can run.
#[derive(Clone, Copy, Debug)]
pub struct Worker {
    /// The worker's handlers at the start, as a bit set.
    pub handlers: u8,
    /// The worker's handlers after a crash and restart, or 0 if it does not restart.
    pub later: u8,
    /// Whether it has a session at the start.
    pub running: bool,
}

/// How often each kind of fault may occur.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Budget {
    /// How many times a worker may crash.
    pub crash: u8,
    /// How many times a worker may freeze for so long that its lease expires, by its own clock or by the server's.
    pub pause: u8,
    /// Lost responses from the database.
    pub lost: u8,
    /// Attempts that fail.
    pub fail: u8,
    /// How many times a worker may release a lane without being asked.
    pub drain: u8,
    /// Requeues of dead letters.
    pub requeue: u8,
    /// Graceful shutdowns of workers.
    pub leave: u8,
    /// Losses of the connection that holds a liveness lock.
    pub cut: u8,
    /// Restarts of the server.
    pub restart: u8,
    /// Forward jumps of the server's clock by more than a lease.
    pub clock: u8,
    /// How many times a session may change its number, which marks the lanes that it owns.
    pub rename: u8,
    /// How many times all slots of a worker may fill with handler calls that might never end.
    pub full: u8,
    /// How many times taking or releasing lanes may fail because of a concurrent change.
    pub race: u8,
}

/// The scenario that one search explores.
#[derive(Clone, Debug)]
pub struct Config {
    /// The name that reports show.
    pub name: String,
    /// The number of handlers.
    pub handlers: usize,
    /// The number of lanes per handler.
    pub lanes: usize,
    /// The deliveries, in sequence order.
    pub deliveries: Vec<Delivery>,
    /// The workers that share the deliveries.
    pub workers: Vec<Worker>,
    /// How many session numbers are available.
    pub numbers: u8,
    /// The faults that may occur.
    pub budget: Budget,
    /// The maximum number of deliveries in a run.
    pub run: u32,
    /// Handlers that complete in their own transaction, as bits.
    pub transactional: u8,
    /// The bit set of handlers that may start a run's next delivery before the previous delivery's completion is
    /// stored.
    pub replay: u8,
    /// Whether a failed attempt may dead-letter its delivery.
    pub dead_letters: bool,
    /// Whether the statement that claims deliveries reads and writes in two steps, so that other steps can interleave.
    pub apart: bool,
    /// Whether workers hold liveness locks.
    pub signs: bool,
    /// Whether a worker saves a scan position for each key, and starts its next claim there. The real store does this
    /// while vacuum cannot remove deleted rows.
    pub key_marks: bool,
    /// Whether leases can expire.
    pub leases_end: bool,
    /// The rules that are left out.
    pub mutants: Vec<Mutant>,
}

impl Config {
    /// Creates a configuration with one worker for each bit set of handlers in `sets`. Each worker starts with a
    /// session. There is one lane, and runs have length 1.
    #[must_use]
    pub fn new(name: &str, sets: &[u8]) -> Self {
        let workers: Vec<Worker> = sets
            .iter()
            .map(|&set| Worker {
                handlers: set,
                later: 0,
                running: true,
            })
            .collect();
        let all = sets.iter().fold(0, |all, set| all | set);
        Self {
            name: name.to_owned(),
            handlers: (u8::BITS - all.leading_zeros()).max(1) as usize,
            lanes: 1,
            deliveries: Vec::new(),
            numbers: u8::try_from(workers.len()).unwrap_or(u8::MAX),
            workers,
            budget: Budget::default(),
            run: 1,
            transactional: 0,
            replay: 0,
            dead_letters: false,
            apart: false,
            signs: false,
            key_marks: false,
            leases_end: true,
            mutants: Vec::new(),
        }
    }

    /// Adds faults and options. Each of these letters allows one occurrence of a fault:
    ///
    /// - `c`: a worker crashes
    /// - `p`: a worker freezes
    /// - `x`: a worker shuts down gracefully
    /// - `b`: all slots of a worker become busy
    /// - `l`: a response is lost
    /// - `f`: an attempt fails
    /// - `h`: a worker releases a lane
    /// - `w`: a statement about lanes loses a race
    /// - `q`: a dead letter is requeued
    /// - `k`: the server's clock jumps
    /// - `s`: the server restarts
    /// - `d`: the connection that holds a liveness lock is lost
    /// - `n`: a session gives its row a new number
    ///
    /// These letters enable options:
    ///
    /// - `r`: every worker can restart with the same handlers
    /// - `m`: workers hold liveness locks (implied by `d`, `s` and `o`)
    /// - `o`: leases never expire, so only liveness locks reveal a crash
    /// - `v`: claims use their keys' low-water marks
    #[must_use]
    pub fn with(mut self, letters: &str) -> Self {
        for letter in letters.chars() {
            match letter {
                'c' => self.budget.crash += 1,
                'p' => self.budget.pause += 1,
                'l' => self.budget.lost += 1,
                'f' => self.budget.fail += 1,
                'h' => self.budget.drain += 1,
                'q' => self.budget.requeue += 1,
                'x' => self.budget.leave += 1,
                'd' => self.budget.cut += 1,
                's' => self.budget.restart += 1,
                'o' => self.leases_end = false,
                'k' => self.budget.clock += 1,
                'n' => self.budget.rename += 1,
                'b' => self.budget.full += 1,
                'w' => self.budget.race += 1,
                'v' => self.key_marks = true,
                'r' => {
                    for worker in &mut self.workers {
                        worker.later = worker.handlers;
                    }
                }
                _ => {}
            }
            self.signs |= matches!(letter, 'm' | 'd' | 's' | 'o');
        }
        self
    }

    /// Adds a delivery without a key.
    #[must_use]
    pub fn unkeyed(self, handler: usize, lane: usize) -> Self {
        self.delivery(Delivery {
            handler,
            lane,
            ..Delivery::default()
        })
    }

    /// Adds a delivery with a key, in lane 0.
    #[must_use]
    pub fn keyed(self, handler: usize, key: u8) -> Self {
        self.delivery(Delivery {
            handler,
            key: Some(key),
            ..Delivery::default()
        })
    }

    /// Adds a delivery with a key, in the given lane.
    #[must_use]
    pub fn keyed_in(self, handler: usize, key: u8, lane: usize) -> Self {
        self.delivery(Delivery {
            handler,
            lane,
            key: Some(key),
            ..Delivery::default()
        })
    }

    /// Adds a delivery.
    #[must_use]
    pub fn delivery(mut self, delivery: Delivery) -> Self {
        self.lanes = self.lanes.max(delivery.lane + 1);
        self.handlers = self.handlers.max(delivery.handler + 1);
        self.deliveries.push(delivery);
        self
    }

    /// Makes the most recently added delivery begin uncommitted.
    #[must_use]
    pub fn late(mut self) -> Self {
        if let Some(last) = self.deliveries.last_mut() {
            last.late = true;
        }
        self
    }

    /// Makes the most recently added delivery begin as a dead letter.
    #[must_use]
    pub fn dead(mut self) -> Self {
        if let Some(last) = self.deliveries.last_mut() {
            last.dead = true;
        }
        self
    }

    /// Makes the most recently added delivery become due later.
    #[must_use]
    pub fn delayed(mut self) -> Self {
        if let Some(last) = self.deliveries.last_mut() {
            last.delayed = true;
        }
        self
    }

    /// Sets the number of lanes per handler.
    #[must_use]
    pub fn lanes(mut self, lanes: usize) -> Self {
        self.lanes = lanes;
        self
    }

    /// Sets the maximum length of a run.
    #[must_use]
    pub fn runs(mut self, length: u32) -> Self {
        self.run = length;
        self
    }

    /// Makes the handlers in this bit set transactional.
    #[must_use]
    pub fn transactional(mut self, handlers: u8) -> Self {
        self.transactional = handlers;
        self
    }

    /// Lets the handlers in this bit set start a run's next delivery before the previous delivery's completion is
    /// stored.
    #[must_use]
    pub fn replay(mut self, handlers: u8) -> Self {
        self.replay = handlers;
        self
    }

    /// Lets a failed attempt dead-letter its delivery.
    #[must_use]
    pub fn dead_letters(mut self) -> Self {
        self.dead_letters = true;
        self
    }

    /// Splits each statement that claims deliveries into a read step and a later write step.
    #[must_use]
    pub fn apart(mut self) -> Self {
        self.apart = true;
        self
    }

    /// Sets how many session numbers are available.
    #[must_use]
    pub fn numbers(mut self, numbers: u8) -> Self {
        self.numbers = numbers;
        self
    }

    /// The worker begins without a session.
    #[must_use]
    pub fn absent(mut self, worker: usize) -> Self {
        self.workers[worker].running = false;
        self
    }

    /// The worker comes back with these handlers after a crash.
    #[must_use]
    pub fn restart(mut self, worker: usize, handlers: u8) -> Self {
        self.workers[worker].later = handlers;
        self
    }

    /// Renames the configuration.
    #[must_use]
    pub fn named(mut self, name: &str) -> Self {
        name.clone_into(&mut self.name);
        self
    }

    /// Leaves out one rule of the protocol.
    #[must_use]
    pub fn without(mut self, mutant: Mutant) -> Self {
        self.mutants.push(mutant);
        self
    }

    /// Whether the configuration is within the model's size limits.
    #[must_use]
    pub fn fits(&self) -> bool {
        self.deliveries.len() <= D
            && self.workers.len() <= W
            && self.handlers <= H
            && self.lanes <= L
    }

    pub(crate) fn lacks(&self, mutant: Mutant) -> bool {
        self.mutants.contains(&mutant)
    }

    /// The bit set of deliveries with the same handler and key as `delivery`, including itself.
    pub(crate) fn chain(&self, delivery: usize) -> u8 {
        let me = &self.deliveries[delivery];
        let same = |other: &Delivery| {
            me.key.is_some() && other.key == me.key && other.handler == me.handler
        };
        let chain = self
            .deliveries
            .iter()
            .enumerate()
            .filter(|(_, other)| same(other))
            .map(|(place, _)| 1 << place);
        chain.fold(1 << delivery, |all, bit| all | bit)
    }

    /// The bit set of earlier deliveries with the same handler and key.
    pub(crate) fn before(&self, delivery: usize) -> u8 {
        self.chain(delivery) & ((1 << delivery) - 1)
    }

    pub(crate) fn is_transactional(&self, delivery: usize) -> bool {
        self.transactional & (1 << self.deliveries[delivery].handler) != 0
    }

    /// Whether this delivery may start before the store has recorded the completion of the previous delivery in its
    /// run.
    pub(crate) fn is_chained(&self, delivery: usize) -> bool {
        (self.transactional | self.replay) & (1 << self.deliveries[delivery].handler) != 0
    }
}

/// The indexes of the bits that are set.
pub(crate) fn bits(set: u8) -> impl Iterator<Item = usize> {
    (0..8).filter(move |place| set & (1 << place) != 0)
}
