//! The model's state: the documents, each worker's memory, and the commands in transit.

use std::fmt;

use super::config::Config;

pub(super) const WORKERS: usize = 2;
const DELIVERIES: usize = 3;
/// A worker opens a new session after each crash or freeze, at most three times.
pub(super) const SESSIONS: usize = 4 * WORKERS;
const TROUBLES: [char; 8] = ['c', 'p', 'l', 'f', 'h', 'r', 's', 'k'];

/// A set of deliveries, each with its fencing token. The deliveries of one key form a run.
pub(super) type List = [Option<u8>; DELIVERIES];

/// The complete state of the model.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct State {
    pub(super) deliveries: [Delivery; DELIVERIES],
    pub(super) sessions: [Option<Session>; SESSIONS],
    pub(super) workers: [Worker; WORKERS],
    /// A command that its sender has given up on, and that may still arrive.
    pub(super) late: Option<Command>,
    /// How often each of [`TROUBLES`] may still happen.
    left: [u8; TROUBLES.len()],
}

#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Delivery {
    pub(super) life: Life,
    pub(super) claims: u8,
    pub(super) due: bool,
    /// The session whose lease must end before the delivery is due.
    pub(super) waits_for: Option<u8>,
    /// Whether a takeover for missed heartbeats has reserved the delivery for the worker that had claimed it.
    pub(super) is_reserved: bool,
    /// Whether an attempt has been counted for the delivery while `is_reserved` is set.
    pub(super) is_counted: bool,
    /// The open transaction that has completed this delivery. Other writes to the delivery wait or conflict.
    pub(super) open: Option<Open>,
    /// Used only to check invariants: the delivery's position in commit order, and whether it ran under the current
    /// claim.
    pub(super) commit: u8,
    pub(super) ran: bool,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
pub(super) enum Life {
    Unpublished,
    OnPrimary,
    Pending,
    #[default]
    Completed,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq)]
pub(super) enum Open {
    Attended,
    Abandoned,
    CommitSent,
}

#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Session {
    pub(super) pairs: u8,
    pub(super) list: List,
    pub(super) lease: Lease,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq)]
pub(super) enum Lease {
    #[default]
    Running,
    OverByAFastClock,
    Over,
}

#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Worker {
    pub(super) session: usize,
    pub(super) past_deadline: bool,
    pub(super) pairs: u8,
    pub(super) leaving: u8,
    /// The session's document may differ from the worker's memory, so the worker must rewrite it.
    pub(super) must_record: bool,
    /// The deliveries that a claim has read but not yet recorded.
    pub(super) read: List,
    pub(super) hand: [Option<(u8, Phase)>; DELIVERIES],
    /// Deliveries whose handlers still run although the worker has lost the session that claimed them.
    pub(super) orphans: List,
}

#[derive(Clone, Copy, Debug, Hash, PartialEq)]
pub(super) enum Phase {
    Waiting,
    Running,
    Succeeded,
    Failed,
    Committing,
    InDoubt,
}

#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Command {
    Session(Change),
    Complete {
        delivery: usize,
        claims: u8,
    },
    /// Reschedules the failed delivery, and then releases the rest of its run with one statement per delivery.
    Settle {
        failed: usize,
        run: List,
    },
}

/// A command on a session's document.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Change {
    pub(super) session: usize,
    pub(super) list: Option<List>,
    pub(super) pairs: Option<u8>,
}

impl State {
    pub(super) fn start(config: &Config) -> Self {
        let count = |trouble| u8::try_from(config.troubles.matches(trouble).count()).unwrap_or(0);
        let mut state = Self {
            left: TROUBLES.map(count),
            ..Self::default()
        };
        let life = if count('P') > 0 {
            Life::Unpublished
        } else {
            Life::Pending
        };
        for ((delivery, letter), commit) in state
            .deliveries
            .iter_mut()
            .zip(config.work.chars())
            .zip(0..)
        {
            *delivery = Delivery {
                life,
                due: letter != 'l',
                commit,
                ..*delivery
            };
        }
        for worker in 0..WORKERS {
            state.open_session(worker, worker);
        }
        state
    }

    pub(super) fn open_session(&mut self, worker: usize, session: usize) {
        self.sessions[session] = Some(Session::default());
        self.workers[worker] = Worker {
            session,
            ..Worker::default()
        };
    }

    /// Takes one fault of this kind from the budget, or returns `None` if none is left.
    pub(super) fn spend(&mut self, trouble: char) -> Option<()> {
        let left = &mut self.left[TROUBLES.iter().position(|&other| other == trouble)?];
        *left = left.checked_sub(1)?;
        Some(())
    }
}

impl Delivery {
    pub(super) fn is_under(&self, claims: u8) -> bool {
        self.life == Life::Pending && self.claims == claims
    }

    pub(super) fn is_reserved_for(&self, claims: u8) -> bool {
        self.is_reserved && self.is_under(claims + 1)
    }

    pub(super) fn end_claim(&mut self) {
        self.claims += 1;
        (self.ran, self.is_reserved, self.is_counted) = (false, false, false);
    }
}

impl Worker {
    pub(super) fn is(&self, delivery: usize, phase: Phase) -> bool {
        self.hand[delivery].is_some_and(|held| held.1 == phase)
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:?}\n{:?}", self.deliveries, self.sessions)?;
        writeln!(f, "{:?}\nlate: {:?}", self.workers, self.late)
    }
}
