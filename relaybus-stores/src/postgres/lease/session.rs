//! The in-process state of a session: its statement number, its lanes, its claimed deliveries, and its scan
//! positions (`claim/search`).
//!
//! Only `ask` does I/O here. Other workers rely on the session's row in the database, while this process
//! relies on this state, which is conservative. A lane counts as owned only once the statement that acquired it has
//! returned, and no longer counts as owned as soon as the statement that releases it is sent.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use relaybus::store::{AfterCrash, Lease, PauseSet};
use relaybus::{Result, clock::Timestamp, registry::HandlerId};
use sqlx::postgres::PgRow;

use super::liveness_lock::{Mark, Missed};
use super::row_place::RowPlace;
use crate::lanes::Mask;
use crate::lanes::ended_sessions::Other;
use crate::lanes::sharing::Owned;
use crate::postgres::args::{Binds, Tid, Time, claims_column, key_number};
use crate::postgres::background::passed_since;
use crate::postgres::claim::clock::Seen;
use crate::postgres::claim::horizon::Horizon;
use crate::postgres::claim::key_marks::KeyMarks;
use crate::postgres::claim::search::Search;
use crate::postgres::connection::session_connection::SessionConnection;
use crate::postgres::error::store_error;
use crate::postgres::marks::Marks;
use crate::statements::Statement;
use crate::waking::Listener;

/// A handler of this session, and the lanes of it that the session owns.
#[derive(Debug)]
pub(crate) struct Own {
    pub(crate) id: i16,
    pub(crate) name: HandlerId,
    pub(crate) lanes: Owned,
}

/// A delivery this session holds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Held {
    pub(crate) tid: Tid,
    pub(crate) handler: i16,
    pub(crate) key: Option<i64>,
    pub(crate) sequence: i64,
    pub(crate) claims: i64,
    pub(crate) lane: u8,
    pub(crate) due_at: Time,
    pub(crate) stored_at: Timestamp,
}

/// A worker's registration with a [`PostgresStore`](crate::PostgresStore), called a session. The store uses it to track
/// which deliveries the worker has claimed. The bus opens and closes sessions automatically.
#[derive(Debug)]
pub struct PostgresSession {
    pub(crate) owner: String,
    /// The owner that the row has instead, if a rename with an unknown outcome was applied.
    pub(crate) renamed: Option<String>,
    pub(crate) no: i16,
    pub(crate) epoch: i64,
    turn: i64,
    pub(crate) place: RowPlace,
    pub(crate) connection: SessionConnection,
    /// How long what it takes over waits.
    pub(crate) after_crash: AfterCrash,
    /// Sessions of its process that count as workers, also before they are open.
    pub(crate) siblings: usize,
    /// By their numbers.
    pub(crate) handlers: Vec<Own>,
    by_name: HashMap<HandlerId, usize>,
    /// The numbers of the handlers whose dead letters block their keys.
    pub(crate) parking: Vec<i16>,
    pub(crate) held: HashMap<i64, Held>,
    /// The deliveries of each key that is in hand, in their order.
    pub(crate) runs: HashMap<(i16, i64), VecDeque<i64>>,
    /// Those keys that were in hand when a sweep came by.
    pub(crate) unswept: HashSet<(i16, i64)>,
    /// Where it looks for deliveries.
    pub(crate) search: Search,
    /// The places of the scheduled handlers whose last search found the index of the queues missing or invalid.
    pub(crate) unindexed: HashSet<usize>,
    pub(crate) listener: Option<Arc<Listener>>,
    pub(crate) horizon: Horizon,
    /// Present only while vacuum is held back.
    pub(crate) marks: Option<Marks>,
    pub(crate) key_marks: KeyMarks,
    /// What the row of the session lists is more than what is held.
    pub(crate) dirty: bool,
    /// A statement about lanes has not been answered: what is owned must be read again.
    pub(crate) unsure: bool,
    /// Its row says that it wants lanes that others have too many of.
    pub(crate) wants: bool,
    /// The numbers of the handlers for which it reports no spare slot, sorted.
    pub(crate) full: Vec<i16>,
    /// When its lanes need another sweep.
    pub(crate) look_again: Option<Duration>,
    /// What its row says of its sign of life, and whether that is not known.
    pub(crate) mark: Option<Mark>,
    pub(crate) unsigned: bool,
    /// Sessions of others without theirs.
    pub(crate) missed: Missed,
    /// It took a turn, with lanes or without.
    pub(crate) has_turned: bool,
    pub(crate) taken_over: usize,
    /// What it has seen of the server's clock.
    pub(crate) clock: Seen,
    /// How far its expiry in the row is ahead of the clock that measures its lease,
    /// in microseconds.
    pub(crate) ahead: i64,
    /// Sessions that have ended and are not taken over yet.
    pub(crate) ended: Vec<Other>,
    /// When a takeover failed, and how long none is tried.
    pub(crate) no_takeover: Option<(Instant, Duration)>,
    /// With which of those that have ended the next takeovers begin.
    pub(crate) next_dead: usize,
    /// What the server's clock showed at the last look.
    pub(crate) told: Option<Timestamp>,
    /// What it does not claim.
    pub(crate) paused: PauseSet,
    /// The pauses were read, and no turn has returned them since.
    pub(crate) has_untold_pauses: bool,
}

impl PostgresSession {
    pub(crate) fn new(owner: String, connection: SessionConnection, handlers: Vec<Own>) -> Self {
        let by_name = handlers
            .iter()
            .enumerate()
            .map(|(place, own)| (own.name.clone(), place))
            .collect();
        Self {
            owner,
            renamed: None,
            no: 0,
            epoch: 0,
            turn: 0,
            place: RowPlace::default(),
            connection,
            after_crash: AfterCrash::default(),
            siblings: 0,
            search: Search::new(handlers.len()),
            unindexed: HashSet::new(),
            listener: None,
            horizon: Horizon::default(),
            marks: None,
            key_marks: KeyMarks::default(),
            handlers,
            by_name,
            parking: Vec::new(),
            held: HashMap::new(),
            runs: HashMap::new(),
            unswept: HashSet::new(),
            dirty: false,
            unsure: false,
            wants: false,
            full: Vec::new(),
            look_again: None,
            mark: None,
            unsigned: false,
            missed: Missed::default(),
            has_turned: false,
            taken_over: 0,
            clock: Seen::default(),
            ahead: 0,
            ended: Vec::new(),
            no_takeover: None,
            next_dead: 0,
            told: None,
            paused: PauseSet::default(),
            has_untold_pauses: false,
        }
    }

    /// Runs a statement on the session's connection. `what` names the operation in the error's message.
    pub(crate) async fn ask(
        &mut self,
        what: &str,
        statement: &Statement,
        binds: Binds,
    ) -> Result<Vec<PgRow>> {
        let rows = self.connection.rows(statement, binds).await;
        rows.map_err(|error| store_error(what, error))
    }

    /// Whether a session has ended, and this is a time to take it over.
    pub(crate) fn may_take_over(&self) -> bool {
        let has_ended = !self.ended.is_empty() || !self.missed.ripe().is_empty();
        has_ended && !self.pauses_takeovers()
    }

    /// Whether none is tried now, because one has failed.
    pub(crate) fn pauses_takeovers(&self) -> bool {
        let is_pause = |(since, pause): (Instant, Duration)| passed_since(since) < pause;
        self.no_takeover.is_some_and(is_pause)
    }

    /// The column of an expiry in steady time.
    pub(crate) fn expiry(&self, at: Timestamp) -> Time {
        Time::from(Timestamp::from_micros(
            at.as_micros().saturating_add(self.ahead),
        ))
    }

    /// The number of the next statement.
    pub(crate) fn next_turn(&mut self) -> i64 {
        self.turn += 1;
        self.turn
    }

    /// Others missed its sign of life: it goes on from the number that they gave it, with the
    /// lanes that it finds.
    pub(crate) fn halted(&mut self, number: i64) {
        self.turn = self.turn.max(number);
        (self.unsure, self.dirty) = (true, true);
    }

    pub(crate) fn place_of(&self, name: &HandlerId) -> Option<usize> {
        self.by_name.get(name).copied()
    }

    pub(crate) fn place_of_number(&self, id: i16) -> Option<usize> {
        self.handlers.binary_search_by_key(&id, |own| own.id).ok()
    }

    pub(crate) fn handler(&self, id: i16) -> Option<&Own> {
        self.place_of_number(id).map(|place| &self.handlers[place])
    }

    /// Chooses the statement that dead-letters for this session, and completes its binds. Only a session with parking
    /// handlers sends `parking`, which needs the column `parked`.
    pub(crate) fn dead_lettering<'s>(
        &self,
        plain: &'s Statement,
        parking: &'s Statement,
        binds: Binds,
    ) -> (&'s Statement, Binds) {
        if self.parking.is_empty() {
            return (plain, binds);
        }
        (parking, binds.bind("parking", self.parking.as_slice()))
    }

    /// The keys that are paused, with the numbers of their handlers.
    pub(crate) fn paused_keys(&self) -> impl Iterator<Item = (i16, i64)> {
        self.handlers.iter().flat_map(|own| {
            let keys = self.paused.keys_of(&own.name);
            keys.map(|key| (own.id, key_number(key.as_str())))
        })
    }

    /// What it holds under this lease, if it does.
    pub(crate) fn holds(&self, lease: &Lease) -> Option<&Held> {
        self.held
            .get(&lease.position)
            .filter(|held| held.claims == lease.token.claims)
    }

    pub(crate) fn take_in(&mut self, id: i64, held: Held) {
        if let Some(key) = held.key {
            if let Some(place) = self.place_of_number(held.handler) {
                self.search.key_claimed(place, key);
            }
            let run: &mut VecDeque<i64> = self.runs.entry((held.handler, key)).or_default();
            if run.is_empty() && self.marks.is_some() {
                self.key_marks.claimed((held.handler, key), held.sequence);
            }
            run.push_back(id);
        }
        self.held.insert(id, held);
    }

    /// Forgets a delivery; the run of its key ends with its last one.
    pub(crate) fn forget(&mut self, id: i64) {
        let Some(held) = self.held.remove(&id) else {
            return;
        };
        let Some(key) = held.key else { return };
        if let Some(run) = self.runs.get_mut(&(held.handler, key)) {
            run.retain(|&other| other != id);
            if run.is_empty() {
                self.runs.remove(&(held.handler, key));
                self.unswept.remove(&(held.handler, key));
                if let Some(place) = self.place_of_number(held.handler) {
                    self.search.key_freed(place, key, held.lane);
                }
            }
        }
    }

    /// The deliveries behind `id` in its run.
    pub(crate) fn rest_of(&self, held: &Held, id: i64) -> impl Iterator<Item = i64> {
        let run = held.key.and_then(|key| self.runs.get(&(held.handler, key)));
        run.into_iter()
            .flatten()
            .copied()
            .filter(move |&other| other != id)
    }

    /// The ids it holds, without those that end now.
    pub(crate) fn running(&self, ending: &HashSet<i64>) -> Vec<i64> {
        let mut running: Vec<i64> = self
            .held
            .keys()
            .copied()
            .filter(|id| !ending.contains(id))
            .collect();
        running.sort_unstable();
        running
    }

    /// Forgets what ended without a statement of this session.
    pub(crate) fn finish(&mut self, finished: &[Lease]) {
        for lease in finished {
            if self.holds(lease).is_some() {
                self.forget(lease.position);
            }
        }
    }
}

/// The lanes of a handler in which something is in hand.
pub(crate) fn busy_lanes(held: &HashMap<i64, Held>, handler: i16) -> Mask {
    let of_it = held.values().filter(|held| held.handler == handler);
    of_it.map(|held| held.lane).collect()
}

/// The number of a lease's key, and its claims as the column holds them.
pub(crate) fn columns_of(lease: &Lease) -> (Option<i64>, i32) {
    (
        lease.key.as_ref().map(|key| key_number(key.as_str())),
        claims_column(lease.token.claims),
    )
}
