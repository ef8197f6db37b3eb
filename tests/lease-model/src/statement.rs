//! The statements that a session sends, and their responses.

use crate::state::{D, H, Lanes};

/// A statement with its parameters, named after the store's SQL statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Stmt {
    InsertSession {
        handlers: u8,
        fresh: bool,
        life: u8,
    },
    /// Records the key of the liveness lock, and renews the lease.
    Sign {
        turn: u8,
        life: u8,
        fresh: bool,
    },
    TouchSession {
        turn: u8,
        wants: bool,
        full: bool,
        reread: bool,
    },
    Shares,
    Take {
        turn: u8,
        counts: [u8; H],
        no: u8,
    },
    HandBack {
        turn: u8,
        lanes: Lanes,
        no: u8,
    },
    /// Replaces the session's number `no` with an unused one, in its row and in the lanes that it owns.
    Rename {
        turn: u8,
        no: u8,
    },
    Turn(Turn),
    Settle {
        turn: u8,
        running: u8,
        rescheduled: u8,
        dead_lettered: u8,
        released: u8,
        claims: [u8; D],
    },
    /// Locks and deletes the session's row, and frees its lanes.
    Close {
        turn: u8,
    },
}

/// One dispatch cycle: completes deliveries, renews the lease and claims. With no lanes to claim from, it models the
/// SQL statement `settle_turn`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Turn {
    pub(crate) turn: u8,
    /// The session's number. Only a deliberate defect (`Mutant`) reads it.
    pub(crate) no: u8,
    pub(crate) running: u8,
    pub(crate) done: u8,
    pub(crate) claims: [u8; D],
    /// The unstarted deliveries of an interrupted run.
    pub(crate) dropped: u8,
    pub(crate) record: bool,
    pub(crate) renew: bool,
    pub(crate) lanes: Lanes,
    /// The deliveries whose key has a delivery in flight.
    pub(crate) busy: u8,
    /// The deliveries that this statement completes and whose keys it may claim again immediately.
    pub(crate) goes_on: u8,
    /// The deliveries before each key's saved scan position, which the claim skips. See `Config::key_marks`.
    pub(crate) marked: u8,
    /// The deliveries that the turn has read, if it reads and writes in separate steps.
    pub(crate) read: Option<u8>,
    /// Whether another statement has updated the session's row since this one began.
    pub(crate) moved: bool,
    /// The deliveries that an earlier try of this turn has completed.
    pub(crate) kept: u8,
}

/// The response to a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Answer {
    /// The session's number.
    Number(u8),
    NoNumber,
    SessionLost,
    /// Another worker found the session's liveness lock missing, and advanced its sequence number to this value.
    Ahead(u8),
    Ok,
    Seen {
        mine: Lanes,
        free: [u8; H],
        workers: [u8; H],
        wanting: u8,
        unwanted: u8,
        /// The bit set of handlers that another worker with a free slot can run.
        spare: u8,
    },
    Taken {
        changed: u8,
        mine: Lanes,
    },
    Turned {
        done: u8,
        gone: u8,
        picks: u8,
        claims: [u8; D],
    },
    /// The session's row was updated concurrently, so only the statement's completions took effect.
    Moved {
        done: u8,
    },
    Settled {
        applied: u8,
    },
}

impl Stmt {
    /// The statement's sequence number, or 0 if it has none.
    pub(crate) fn turn(&self) -> u8 {
        match self {
            Self::InsertSession { .. } | Self::Shares => 0,
            Self::TouchSession { turn, .. }
            | Self::Sign { turn, .. }
            | Self::Take { turn, .. }
            | Self::HandBack { turn, .. }
            | Self::Settle { turn, .. }
            | Self::Rename { turn, .. }
            | Self::Close { turn } => *turn,
            Self::Turn(turn) => turn.turn,
        }
    }

    pub(crate) fn number(&mut self, number: u8) {
        match self {
            Self::InsertSession { .. } | Self::Shares => {}
            Self::TouchSession { turn, .. }
            | Self::Sign { turn, .. }
            | Self::Take { turn, .. }
            | Self::HandBack { turn, .. }
            | Self::Settle { turn, .. }
            | Self::Rename { turn, .. }
            | Self::Close { turn } => *turn = number,
            Self::Turn(turn) => turn.turn = number,
        }
    }

    /// A tie-breaker for sorting statements with the same number.
    pub(crate) fn order(&self) -> u8 {
        match self {
            Self::InsertSession { .. } => 0,
            Self::TouchSession { .. } => 1,
            Self::Shares => 2,
            Self::Take { .. } => 3,
            Self::HandBack { .. } => 4,
            Self::Turn(_) => 5,
            Self::Settle { .. } => 6,
            Self::Close { .. } => 7,
            Self::Sign { .. } => 8,
            Self::Rename { .. } => 9,
        }
    }

    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::InsertSession { .. } => "insert_session",
            Self::TouchSession { .. } => "touch_session",
            Self::Sign { .. } => "sign",
            Self::Rename { .. } => "rename_session",
            Self::Shares => "shares",
            Self::Take { .. } => "take",
            Self::HandBack { .. } => "hand_back",
            Self::Turn(turn) if turn.lanes == [0; H] => "settle_turn",
            Self::Turn(_) => "turn",
            Self::Settle { .. } => "settle",
            Self::Close { .. } => "close_session",
        }
    }
}
