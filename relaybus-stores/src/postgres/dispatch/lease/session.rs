//! The in-process state of a session: its statement number, its lanes, its claimed deliveries, and its scan
//! positions (`scan/scanner`).
//!
//! Only `query` does I/O here. Other workers rely on the session's row in the database, while this process
//! relies on this state, which is conservative. A lane counts as owned only once the statement that acquired it has
//! returned, and no longer counts as owned as soon as the statement that releases it is sent.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use relaybus::store::{AfterCrash, Lease, PauseSet};
use relaybus::{Result, clock::Timestamp, registry::HandlerId};
use sqlx::postgres::PgRow;

use super::row_location::RowLocation;
use crate::lanes::LaneSet;
use crate::lanes::expired_leases::PeerLease;
use crate::lanes::sharing::OwnedLanes;
use crate::postgres::background::elapsed_since;
use crate::postgres::connection::session_connection::SessionConnection;
use crate::postgres::dispatch::scan::clock_watch::ClockWatch;
use crate::postgres::dispatch::scan::horizon::Horizon;
use crate::postgres::dispatch::scan::key_marks::KeyMarks;
use crate::postgres::dispatch::scan::low_water_marks::LowWaterMarks;
use crate::postgres::dispatch::scan::scanner::Scanner;
use crate::postgres::encoding::args::{Binds, Tid, Time, key_hash};
use crate::postgres::error::store_error;
use crate::postgres::wakeups::liveness_lock::{LockIdentity, MissingLocks};
use crate::statements::Statement;
use crate::waking::Listener;

/// One of the session's handlers, with the lanes that the session owns for it.
#[derive(Debug)]
pub(crate) struct SessionHandler {
    pub(crate) id: i16,
    pub(crate) name: HandlerId,
    pub(crate) lanes: OwnedLanes,
}

/// A delivery that this session has claimed and not yet completed, settled or released.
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
pub(crate) struct PostgresSession {
    pub(crate) owner: String,
    pub(crate) no: i16,
    pub(crate) epoch: i64,
    pub(crate) connection: SessionConnection,
    /// The session's handlers, sorted by number.
    pub(crate) handlers: Vec<SessionHandler>,
    by_name: HashMap<HandlerId, usize>,
    /// The numbers of the handlers whose dead letters block their keys.
    pub(crate) parking: Vec<i16>,
    pub(crate) in_flight: InFlight,
    pub(crate) row: RowState,
    pub(crate) lanes: LaneState,
    pub(crate) takeover: Takeovers,
    pub(crate) vacuum: VacuumState,
    /// The scan positions from which the session looks for due deliveries.
    pub(crate) scanner: Scanner,
    /// The positions in `handlers` of the handlers that use scheduling queues, but for which the database index on
    /// queues was last found missing or invalid. Their deliveries are claimed in due order instead.
    pub(crate) unindexed: HashSet<usize>,
    pub(crate) listener: Option<Arc<Listener>>,
    /// Whether the session has started at least one dispatch cycle, even if it owned no lanes.
    pub(crate) has_turned: bool,
    /// The session's observations of the server's clock, from which it detects backward jumps.
    pub(crate) clock: ClockWatch,
    /// The server's time when the lanes were last read, until a `Turn` passes it to the dispatcher.
    pub(crate) server_time: Option<Timestamp>,
    /// The paused handlers and keys, which the session does not claim.
    pub(crate) paused: PauseSet,
    /// Whether `paused` has been reloaded and not yet passed to the dispatcher in a `Turn`.
    pub(crate) pauses_changed: bool,
}

impl PostgresSession {
    pub(crate) fn new(
        owner: String,
        connection: SessionConnection,
        handlers: Vec<SessionHandler>,
    ) -> Self {
        let names = handlers.iter().map(|own| own.name.clone());
        let by_name = names.zip(0..).collect();
        Self {
            owner,
            no: 0,
            epoch: 0,
            connection,
            scanner: Scanner::new(handlers.len()),
            unindexed: HashSet::new(),
            listener: None,
            in_flight: InFlight::default(),
            row: RowState::default(),
            lanes: LaneState::default(),
            takeover: Takeovers::default(),
            vacuum: VacuumState::default(),
            handlers,
            by_name,
            parking: Vec::new(),
            has_turned: false,
            clock: ClockWatch::default(),
            server_time: None,
            paused: PauseSet::default(),
            pauses_changed: false,
        }
    }

    /// Runs a statement on the session's connection. `what` names the operation in the error's message.
    pub(crate) async fn query(
        &mut self,
        what: &str,
        statement: &Statement,
        binds: Binds,
    ) -> Result<Vec<PgRow>> {
        let rows = self.connection.rows(statement, binds).await;
        rows.map_err(|error| store_error(what, error))
    }

    /// Starts the parameters of a statement with `owner`, which identifies the session's row.
    pub(crate) fn binds(&self) -> Binds {
        Binds::default().bind("owner", self.owner.as_str())
    }

    /// Records that another worker suspended this session because its liveness lock was missing. The session adopts the
    /// statement number from its row, and must then reread its lanes and rewrite its in-flight list.
    pub(crate) fn suspended(&mut self, number: i64) {
        self.row.statement_number = self.row.statement_number.max(number);
        (self.lanes.uncertain, self.in_flight.uncertain) = (true, true);
    }

    pub(crate) fn index_of(&self, name: &HandlerId) -> Option<usize> {
        self.by_name.get(name).copied()
    }

    pub(crate) fn index_of_number(&self, id: i16) -> Option<usize> {
        self.handlers.binary_search_by_key(&id, |own| own.id).ok()
    }

    pub(crate) fn handler(&self, id: i16) -> Option<&SessionHandler> {
        self.index_of_number(id).map(|index| &self.handlers[index])
    }

    /// Returns the variant of a dead-lettering statement that this session must send, with its binds. A session with
    /// handlers that park their keys sends `parking`, with those handlers' numbers as an extra bind. Any other session
    /// sends `plain`.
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
            keys.map(|key| (own.id, key_hash(key.as_str())))
        })
    }

    pub(crate) fn hold(&mut self, id: i64, held: Held) {
        if let Some(key) = held.key {
            if let Some(index) = self.index_of_number(held.handler) {
                self.scanner.key_claimed(index, key);
            }
            let run_key = (held.handler, key);
            let run: &mut VecDeque<i64> = self.in_flight.runs.entry(run_key).or_default();
            if run.is_empty() && self.vacuum.marks.is_some() {
                self.vacuum.key_marks.claimed(run_key, held.sequence);
            }
            run.push_back(id);
        }
        self.in_flight.held.insert(id, held);
    }

    /// Stops tracking a delivery as in flight. If it was the last one of its run, the scanner remembers its key, so
    /// that a later claim looks up that key's next run directly.
    pub(crate) fn forget(&mut self, id: i64) {
        let Some(held) = self.in_flight.held.remove(&id) else {
            return;
        };
        let Some(key) = held.key else { return };
        if let Some(run) = self.in_flight.runs.get_mut(&(held.handler, key)) {
            run.retain(|&other| other != id);
            if run.is_empty() {
                self.in_flight.runs.remove(&(held.handler, key));
                self.in_flight.unswept.remove(&(held.handler, key));
                if let Some(index) = self.index_of_number(held.handler) {
                    self.scanner.key_freed(index, key, held.lane);
                }
            }
        }
    }

    /// Stops tracking deliveries that need no further write, such as those completed in their handler's transaction.
    pub(crate) fn finish(&mut self, finished: &[Lease]) {
        for lease in finished {
            if self.in_flight.holds(lease).is_some() {
                self.forget(lease.position);
            }
        }
    }
}

/// The deliveries that a session has claimed and not yet completed, settled or released.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    pub(crate) held: HashMap<i64, Held>,
    /// The ids of the in-flight deliveries of each handler and key, in sequence order.
    pub(crate) runs: HashMap<(i16, i64), VecDeque<i64>>,
    /// The keys that a sweep could not check for requeued deliveries, because the keys were in flight. A requeued
    /// delivery can precede the current run, so the claim of such a key's next run searches from the key's first
    /// delivery, not from the end of the current run.
    pub(crate) unswept: HashSet<(i16, i64)>,
    /// Whether the session's row may list pending deliveries that `held` lacks, so that the next cycle must rewrite the
    /// list. The row may list completed deliveries even while this is `false`.
    pub(crate) uncertain: bool,
}

impl InFlight {
    /// Returns the in-flight delivery of this lease, if the session holds it under the same fencing token.
    pub(crate) fn holds(&self, lease: &Lease) -> Option<&Held> {
        let held = self.held.get(&lease.position);
        // A join changes the key instead of the token.
        held.filter(|held| {
            held.claims == lease.token.claims && held.key.is_some() == lease.key.is_some()
        })
    }

    /// Returns the ids of the other in-flight deliveries in the run of the delivery `id`.
    pub(crate) fn others_in_run(&self, held: &Held, id: i64) -> impl Iterator<Item = i64> {
        let run = held.key.and_then(|key| self.runs.get(&(held.handler, key)));
        let ids = run.into_iter().flatten().copied();
        ids.filter(move |&other| other != id)
    }

    /// Returns the sorted ids of the in-flight deliveries, except those in `ending`.
    pub(crate) fn running(&self, ending: &HashSet<i64>) -> Vec<i64> {
        let held = self.held.keys().copied();
        let mut running: Vec<i64> = held.filter(|id| !ending.contains(id)).collect();
        running.sort_unstable();
        running
    }

    /// Returns the lanes in which a handler has deliveries in flight.
    pub(crate) fn busy_lanes(&self, handler: i16) -> LaneSet {
        let of_it = self.held.values().filter(|held| held.handler == handler);
        of_it.map(|held| held.lane).collect()
    }
}

/// What a session knows about its row in the table `sessions`.
#[derive(Debug, Default)]
pub(crate) struct RowState {
    /// While vacuum is held back, the session's row gets a new `owner` from time to time (see `rename`). This field
    /// holds the new `owner` while the outcome of such a rename is unknown. The row may then have either the old or the
    /// new one.
    pub(crate) renamed: Option<String>,
    /// The number of the last statement that the session sent. When another worker suspends the session, it raises the
    /// number in the session's row, and this field then adopts that higher number (see `suspended`).
    statement_number: i64,
    pub(crate) location: RowLocation,
    /// The liveness lock that the session's row refers to.
    pub(crate) lock: Option<LockIdentity>,
    /// Whether it is unknown if the last `write_status` or rename has updated the session's row. If so, the session
    /// must call `write_status` again.
    pub(crate) status_uncertain: bool,
    /// The offset, in microseconds, that is added to a monotonic time to get the lease expiry stored in the session's
    /// row. It keeps that expiry close to wall-clock time, for operators.
    pub(crate) clock_offset: i64,
}

impl RowState {
    /// Converts a lease expiry in monotonic time to the value of the column `lease_expires_at`.
    pub(crate) fn expiry(&self, at: Timestamp) -> Time {
        let micros = at.as_micros().saturating_add(self.clock_offset);
        Time::from(Timestamp::from_micros(micros))
    }

    /// Allocates the next statement number. The session's row rejects statements whose number is not above its own.
    pub(crate) fn next_statement_number(&mut self) -> i64 {
        self.statement_number += 1;
        self.statement_number
    }
}

/// A session's part in lane balancing. The lanes that it owns are in each [`SessionHandler`].
#[derive(Debug, Default)]
pub(crate) struct LaneState {
    /// The number of other sessions of this bus that run the same handlers. Lane balancing leaves them a share even
    /// before they are open.
    pub(crate) siblings: usize,
    /// Whether the session must reread which lanes it owns, because a lane statement failed or the session was suspended.
    pub(crate) uncertain: bool,
    /// Whether the session's row asks other workers to give up the lanes that they own beyond an equal share, because
    /// this session owns less than that.
    pub(crate) wants: bool,
    /// The sorted numbers of the handlers for which the session reports that it has no spare slot.
    pub(crate) full: Vec<i16>,
    /// The delay after which lane balancing needs another sweep. The next `Turn` passes it to the dispatcher.
    pub(crate) recheck_in: Option<Duration>,
}

/// The dead sessions that a session has detected, and its progress in taking them over.
#[derive(Debug, Default)]
pub(crate) struct Takeovers {
    /// The rules for deliveries that this session takes over from a crashed worker: whether the crash counts as an
    /// attempt, and how long the retry is delayed.
    pub(crate) after_crash: AfterCrash,
    /// The liveness locks of other workers that this session has found missing.
    pub(crate) missing_locks: MissingLocks,
    /// Other sessions whose lease has expired and that have not been taken over yet.
    pub(crate) expired: Vec<PeerLease>,
    /// When the last takeover failed, and how long to wait before trying another.
    pub(crate) backoff: Option<(Instant, Duration)>,
    /// The position in the list of dead sessions at which the next round of takeovers starts.
    pub(crate) next_dead: usize,
    pub(crate) taken_over: usize,
}

impl Takeovers {
    /// Whether another session is dead, and takeovers are not backing off after a failure.
    pub(crate) fn is_due(&self) -> bool {
        let has_dead = !self.expired.is_empty() || !self.missing_locks.past_grace().is_empty();
        has_dead && !self.is_backing_off()
    }

    /// Whether takeovers are backing off because the last one failed.
    pub(crate) fn is_backing_off(&self) -> bool {
        let is_waiting = |(since, delay): (Instant, Duration)| elapsed_since(since) < delay;
        self.backoff.is_some_and(is_waiting)
    }
}

/// Whether an old snapshot keeps vacuum from removing completed deliveries, and the low-water marks with which scans
/// then skip their dead index entries.
#[derive(Debug, Default)]
pub(crate) struct VacuumState {
    pub(crate) horizon: Horizon,
    /// The low-water marks at which scans start. Present only while vacuum is held back.
    pub(crate) marks: Option<LowWaterMarks>,
    pub(crate) key_marks: KeyMarks,
    /// The state of the surveys that only watch for changes, beside many blocked keys. Absent while there are `marks`.
    pub(crate) watch: Option<LowWaterMarks>,
}
