//! The state: the rows of the database, and what each worker's session and dispatcher remember.
//!
//! Some fields are ghosts: no statement reads them, and they exist only to check invariants. Statement numbers are kept
//! as ranks, so that a state does not grow with time.

use crate::config::{Budget, Config, bits};
use crate::liveness_lock::listen;
use crate::statement::{Answer, Stmt};

/// The maximum number of deliveries.
pub(crate) const D: usize = 4;
/// The maximum number of workers.
pub(crate) const W: usize = 3;
/// The maximum number of handlers.
pub(crate) const H: usize = 3;
/// The maximum number of lanes per handler.
pub(crate) const L: usize = 2;

/// Lanes of each handler, as bits.
pub(crate) type Lanes = [u8; H];
/// Identifies a session by its worker and that worker's count of sessions. 0 means no session.
pub(crate) type Owner = u8;

/// The state of a delivery's row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Row {
    /// Its publisher has not committed.
    Hidden,
    /// `available_at <= now`.
    Due,
    /// Rescheduled, not due yet.
    Later,
    Dead,
    /// The delivery has completed, and its row is deleted.
    Done,
}

/// The state of a handler's open transaction that has deleted the delivery's row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Tx {
    None,
    Open,
    /// The client is gone but may have sent the commit, so the server may commit or roll back.
    Loose,
}

/// The progress of the attempt under the current claim. Used only to check invariants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Ran {
    Not,
    Started,
    Succeeded,
}

/// A row of the deliveries table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Delivery {
    pub(crate) row: Row,
    pub(crate) claims: u8,
    pub(crate) tx: Tx,
    /// The fencing token of a handler's commit request, if that request is delayed on its way to the server.
    pub(crate) delayed: Option<u8>,
    /// The session that has claimed the delivery. Used only to check invariants.
    pub(crate) holder: Owner,
    pub(crate) ran: Ran,
}

impl Delivery {
    /// Whether the row is there and not dead.
    pub(crate) fn is_live(&self) -> bool {
        matches!(self.row, Row::Due | Row::Later)
    }
}

/// The holder of the lock on a session's row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Lock {
    None,
    Worker(u8),
    /// A transaction whose client is gone.
    Loose,
}

/// A row of the sessions table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Session {
    pub(crate) owner: Owner,
    pub(crate) no: u8,
    pub(crate) turn: u8,
    pub(crate) expired: bool,
    /// The lease appears expired because the server's clock jumped. Only a deliberate defect (`Mutant`) reads this.
    pub(crate) looks_over: bool,
    /// The lease has expired before, and may have been renewed since. Only a deliberate defect (`Mutant`) reads this.
    pub(crate) was_over: bool,
    pub(crate) lock: Lock,
    pub(crate) handlers: u8,
    pub(crate) wants: bool,
    pub(crate) full: bool,
    pub(crate) in_flight: u8,
    /// The in-flight deliveries that `Mutant::TakeoverReadsBeforeLock` read before it locked the session's row.
    pub(crate) read: u8,
    /// The bit set of deliveries that were due when the session last wrote its in-flight list.
    pub(crate) reach: u8,
    /// The key of the session's liveness lock, or 0 if it has none.
    pub(crate) life: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Life {
    Up,
    Paused,
    Down,
    /// The worker is absent and does not restart.
    Gone,
}

/// The state of a delivery in a worker's memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Hold {
    Free,
    /// Claimed, but not started.
    Queued,
    Running,
    /// The handler still runs, although the lease has expired by the worker's clock.
    Zombie,
    /// Its completion is written in its handler's open transaction.
    InTx,
    /// The response to the handler's commit was lost.
    Doubt,
    /// Succeeded; the completion is to be sent.
    Completed,
    /// The handler's transaction has committed. The delivery has yet to leave the session's in-flight list.
    Committed,
    /// Failed, to be rescheduled.
    Failed,
    /// Failed permanently, to be dead-lettered.
    Fatal,
    /// Not started, to be released.
    Unstarted,
}

impl Hold {
    pub(crate) fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::Fatal | Self::Unstarted)
    }
}

/// The changes that a lane rebalance has planned but not yet sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Plan {
    pub(crate) hand_back: bool,
    pub(crate) missing: [u8; H],
    pub(crate) hungry: bool,
    pub(crate) full: bool,
}

/// A statement whose response the worker has not yet processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Out {
    pub(crate) stmt: Stmt,
    pub(crate) answer: Option<Answer>,
}

/// A process: its session and its dispatcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Worker {
    pub(crate) life: Life,
    pub(crate) handlers: u8,
    pub(crate) incarnation: u8,
    pub(crate) open: bool,
    pub(crate) no: u8,
    pub(crate) turn: u8,
    /// Whether the lease is still valid by the worker's own clock.
    pub(crate) valid: bool,
    pub(crate) leaving_work: bool,
    pub(crate) mask: Lanes,
    pub(crate) leaving: Lanes,
    pub(crate) unsure: bool,
    pub(crate) dirty: bool,
    pub(crate) wants: bool,
    /// The worker has no free slot. `told_full` is the value that it last wrote to its row.
    pub(crate) full: bool,
    pub(crate) told_full: bool,
    pub(crate) doubted: bool,
    pub(crate) held: [Hold; D],
    pub(crate) claims: [u8; D],
    /// The deliveries whose outcome the worker has sent without receiving a response.
    pub(crate) repeated: u8,
    /// Deliveries whose handlers still run although the worker has lost the session that claimed them.
    pub(crate) orphans: u8,
    /// The bit set of handlers for which this worker has found free lanes. A bit is cleared when that handler's lanes
    /// change owners.
    pub(crate) seen_free: u8,
    /// The deliveries before each key's saved scan position, which claims skip. See `Config::key_marks`.
    pub(crate) marked: u8,
    pub(crate) plan: Option<Plan>,
    pub(crate) out: Option<Out>,
    /// The key of the worker's liveness lock. `mark` is the key recorded in its row, and `signs` counts the keys used
    /// so far.
    pub(crate) sign: u8,
    pub(crate) mark: u8,
    pub(crate) signs: u8,
    /// Whether the worker has lost its liveness lock, and the server has not yet acknowledged its report that it is
    /// alive.
    pub(crate) short: bool,
    /// Whether the worker must next record its liveness lock (`Stmt::Sign`), because a statement was rejected or the
    /// response to the last `Sign` was lost.
    pub(crate) refused: bool,
    /// The keys of other workers' liveness locks that this worker has found unlocked.
    pub(crate) missed: u32,
}

/// The complete state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct State {
    pub(crate) deliveries: [Delivery; D],
    /// For each handler and lane, the number of the session that owns the lane.
    pub(crate) owners: [[u8; L]; H],
    pub(crate) sessions: Vec<Session>,
    pub(crate) workers: [Worker; W],
    /// Statements whose client has given them up, and that may still run.
    pub(crate) late: Vec<(Owner, Stmt)>,
    pub(crate) budget: Budget,
    /// The liveness locks that are held. `void` has those from before the last server restart.
    pub(crate) locked: u32,
    pub(crate) void: u32,
    /// For checking invariants: the deliveries whose handler's writes have committed. `innocent` has those that lost an
    /// attempt to another delivery's crash, and `requeued` those that were requeued.
    pub(crate) effects: u8,
    pub(crate) innocent: u8,
    pub(crate) requeued: u8,
}

pub(crate) fn owner_of(worker: usize, incarnation: u8) -> Owner {
    u8::try_from(worker * 32 + 1).unwrap_or(0) + incarnation
}

pub(crate) fn worker_of(owner: Owner) -> usize {
    usize::from((owner - 1) / 32)
}

impl Worker {
    fn absent() -> Self {
        Self {
            life: Life::Gone,
            handlers: 0,
            incarnation: 0,
            open: false,
            no: 0,
            turn: 0,
            valid: false,
            leaving_work: false,
            mask: [0; H],
            leaving: [0; H],
            unsure: false,
            dirty: false,
            wants: false,
            full: false,
            told_full: false,
            doubted: false,
            held: [Hold::Free; D],
            claims: [0; D],
            repeated: 0,
            orphans: 0,
            seen_free: 0,
            marked: 0,
            plan: None,
            out: None,
            sign: 0,
            mark: 0,
            signs: 0,
            short: false,
            refused: false,
            missed: 0,
        }
    }

    /// A newly started worker, with no memory of an earlier session.
    pub(crate) fn fresh(handlers: u8, incarnation: u8) -> Self {
        Self {
            life: Life::Up,
            handlers,
            incarnation,
            ..Self::absent()
        }
    }

    /// The bit set of deliveries whose state in this worker satisfies `wanted`.
    pub(crate) fn holds(&self, wanted: impl Fn(Hold) -> bool) -> u8 {
        self.held
            .iter()
            .enumerate()
            .filter(|(_, hold)| wanted(**hold))
            .fold(0, |set, (place, _)| set | 1 << place)
    }

    pub(crate) fn in_hand(&self) -> u8 {
        self.holds(|hold| hold != Hold::Free)
    }

    pub(crate) fn failures(&self) -> u8 {
        self.holds(Hold::is_failure)
    }

    /// Whether the worker can send a statement.
    pub(crate) fn is_idle(&self) -> bool {
        self.life == Life::Up && self.out.is_none() && self.plan.is_none()
    }
}

impl State {
    pub(crate) fn start(config: &Config) -> Self {
        let nothing = Delivery {
            row: Row::Done,
            claims: 0,
            tx: Tx::None,
            delayed: None,
            holder: 0,
            ran: Ran::Not,
        };
        let mut state = Self {
            deliveries: [nothing; D],
            owners: [[0; L]; H],
            sessions: Vec::new(),
            workers: [Worker::absent(); W],
            late: Vec::new(),
            budget: config.budget,
            locked: 0,
            void: 0,
            effects: 0,
            innocent: 0,
            requeued: 0,
        };
        for (place, delivery) in config.deliveries.iter().enumerate() {
            state.deliveries[place].row = match delivery {
                _ if delivery.late => Row::Hidden,
                _ if delivery.dead => Row::Dead,
                _ if delivery.delayed => Row::Later,
                _ => Row::Due,
            };
        }
        for (place, worker) in config.workers.iter().enumerate() {
            state.workers[place] = Worker::fresh(worker.handlers, 0);
            listen(config, &mut state, place);
            if worker.running {
                state.open(place);
            }
        }
        state.share_out(config);
        state
    }

    fn open(&mut self, place: usize) {
        let worker = &mut self.workers[place];
        worker.no = u8::try_from(self.sessions.len() + 1).unwrap_or(u8::MAX);
        (worker.open, worker.valid, worker.mark) = (true, true, worker.sign);
        let life = worker.sign;
        self.sessions.push(Session {
            owner: owner_of(place, 0),
            no: worker.no,
            turn: 0,
            expired: false,
            looks_over: false,
            was_over: false,
            lock: Lock::None,
            handlers: worker.handlers,
            wants: false,
            full: false,
            in_flight: 0,
            read: 0,
            reach: 0,
            life,
        });
    }

    /// Assigns each handler's lanes round-robin to the workers that can run the handler.
    fn share_out(&mut self, config: &Config) {
        for handler in 0..config.handlers {
            let able = |place: &usize| {
                config.workers[*place].handlers & (1 << handler) != 0 && self.workers[*place].open
            };
            let able: Vec<usize> = (0..config.workers.len()).filter(able).collect();
            for lane in 0..config.lanes {
                let Some(&place) = able.get(lane % able.len().max(1)) else {
                    continue;
                };
                self.owners[handler][lane] = self.workers[place].no;
                self.workers[place].mask[handler] |= 1 << lane;
            }
        }
    }

    pub(crate) fn owner(&self, worker: usize) -> Owner {
        owner_of(worker, self.workers[worker].incarnation)
    }

    pub(crate) fn row(&self, owner: Owner) -> Option<&Session> {
        self.sessions.iter().find(|row| row.owner == owner)
    }

    pub(crate) fn row_mut(&mut self, owner: Owner) -> Option<&mut Session> {
        self.sessions.iter_mut().find(|row| row.owner == owner)
    }

    /// The lanes of each handler that session number `no` owns.
    pub(crate) fn lanes_of(&self, no: u8) -> Lanes {
        self.owners.map(|lanes| {
            lanes
                .iter()
                .enumerate()
                .filter(|(_, n)| **n == no)
                .fold(0, |set, (lane, _)| set | 1 << lane)
        })
    }

    /// The bit set of handlers that another live worker with a free slot can run.
    pub(crate) fn spare(&self, owner: Owner) -> u8 {
        let is_spare = |row: &&Session| {
            row.owner != owner && !row.expired && !self.is_silent(row) && !row.full
        };
        self.sessions
            .iter()
            .filter(is_spare)
            .fold(0, |set, row| set | row.handlers)
    }

    /// Whether the session's worker is alive and still uses this session.
    pub(crate) fn is_kept(&self, owner: Owner) -> bool {
        let worker = worker_of(owner);
        matches!(self.workers[worker].life, Life::Up | Life::Paused) && self.owner(worker) == owner
    }

    /// Whether every delivery has ended or has no worker left that can run it.
    pub(crate) fn has_ended(&self, config: &Config) -> bool {
        config
            .deliveries
            .iter()
            .enumerate()
            .all(|(place, delivery)| {
                matches!(self.deliveries[place].row, Row::Done | Row::Dead)
                    || !self.has_worker_for(config, delivery.handler)
            })
    }

    fn has_worker_for(&self, config: &Config, handler: usize) -> bool {
        config.workers.iter().enumerate().any(|(place, planned)| {
            let worker = &self.workers[place];
            let able = match worker.life {
                _ if worker.full => 0,
                Life::Up | Life::Paused if !worker.leaving_work => worker.handlers,
                Life::Up | Life::Paused | Life::Down => planned.later,
                Life::Gone => 0,
            };
            able & (1 << handler) != 0
        })
    }

    /// Records that a handler's lanes have changed owners, so that each worker forgets having seen free ones.
    pub(crate) fn epoch_counts(&mut self, handler: usize) {
        for worker in &mut self.workers {
            worker.seen_free &= !(1 << handler);
        }
    }

    /// The handler's lanes in which the worker has deliveries in flight.
    pub(crate) fn busy_lanes(&self, config: &Config, worker: usize, handler: usize) -> u8 {
        let of = bits(self.workers[worker].in_hand()).map(|place| config.deliveries[place]);
        of.filter(|delivery| delivery.handler == handler)
            .fold(0, |set, delivery| set | 1 << delivery.lane)
    }
}
