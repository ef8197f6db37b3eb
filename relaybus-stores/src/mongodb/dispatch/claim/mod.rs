//! The dispatch cycle: complete finished deliveries, read due ones, record them in the session's document, and return
//! them to the dispatcher.
//!
//! A claim does not write the delivery's document. That is safe because no other session claims from this session's
//! buckets, and the session skips the deliveries that it already holds and their keys. Deliveries are returned only
//! after the server has acknowledged the write to the session's document. A takeover therefore knows every delivery
//! that may have started, and a session that was taken over starts no new ones.
//!
//! A cycle may fail or be cancelled between any two commands. The session changes its in-memory list of claimed
//! deliveries only after a response from the server, and after an interrupted cycle the next one scans from the
//! beginning.

mod clock;
mod limits;
mod queues;
mod runs;
mod scan;
mod selection;

use std::collections::HashSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use relaybus::clock::Timestamp;
use relaybus::store::{Settled, Turn, TurnRequest};
use relaybus::{Error, Result};

use super::Sessions;
use super::lease::document::all_sessions;
use super::lease::session::{AlsoUntrack, HeldRun, MongoSession, SessionHandler};
use super::scan::state::Scanner;
use crate::background::{elapsed_since, instant};
use crate::mongodb::wakeups::RESCAN_ALL;
use clock::JUMP_TOLERANCE;
use limits::ClaimLimits;
use runs::CandidateRun;
use scan::Scanned;

/// How soon a session tries again to acquire buckets, after another session took one of them first.
const RECHECK_AFTER_RACE: Duration = Duration::from_millis(20);

impl Sessions {
    pub(crate) async fn turn(
        &self,
        session: &mut MongoSession,
        request: &TurnRequest<'_>,
    ) -> Result<Turn> {
        let began = instant();
        let renews_first = session.was_interrupted && request.renew.is_some();
        let sweeps = prepare(session, request, self.db.wakeups.is_prompt());
        if renews_first && session.reserved.is_empty() {
            // The previous dispatch cycle failed or was cancelled, so renew the lease before reading deliveries,
            // instead of at the end of the cycle. Otherwise a read that fails in every cycle would let the lease
            // expire.
            match self
                .write_session(session, &[], Vec::new(), request.renew)
                .await
            {
                Err(Error::SessionLost) if self.find_reservations(session).await? => {}
                recorded => recorded?,
            }
        }
        let completed: Vec<Settled> = self
            .complete(session, request.completed, request.now)
            .await?;
        if session.reserved.is_empty() {
            match self
                .claim(session, request, began, sweeps, renews_first)
                .await
            {
                Ok(mut turn) => {
                    turn.completed = completed;
                    return Ok(turn);
                }
                Err(Error::SessionLost) if self.find_reservations(session).await? => {}
                Err(error) => return Err(error),
            }
        }
        self.extend_reservations(session, request, began, completed)
            .await
    }

    /// Scans for due deliveries, then records the new claims and the lease renewal in the session's document. Fails
    /// with `SessionLost` if a takeover has deleted that document.
    async fn claim(
        &self,
        session: &mut MongoSession,
        request: &TurnRequest<'_>,
        began: Instant,
        sweeps: bool,
        has_renewed: bool,
    ) -> Result<Turn> {
        let mut turn = Turn::default();
        let mut limits = ClaimLimits::new(request, session.held());
        let reads_pauses = !session.paused.is_current;
        let mut scanned = if sweeps {
            self.sweep(session, request, began, &limits, &mut turn)
                .await?
        } else {
            self.scan(session, &limits, Vec::new()).await?
        };
        turn.paused = reads_pauses.then(|| session.paused.set.targets());
        turn.rate_limits = session.paused.rate_limits.take();
        turn.found = std::mem::take(&mut scanned.found);
        for (search, found) in request.searches.iter().zip(&mut turn.found) {
            if let Some(after) = &search.after {
                *found = self.first_of_queues(session, search, after).await?;
            }
        }
        let found = self.find(session, &mut limits, scanned, &mut turn).await?;
        let held;
        let chosen = found.len();
        (turn.runs, held) = self
            .load_events(session, found, limits.queues.is_some(), request.now)
            .await?;
        turn.more |= limits.queues.is_some() && turn.runs.len() < chosen;
        session.release_idle_buckets();
        // The dispatcher sends a request with nothing to claim or complete to check that its session still exists. Such
        // a cycle must write the session's document, because that write fails if a takeover has deleted it.
        let is_bare = request.claim.is_none()
            && request.completed.is_empty()
            && request.finished.is_empty()
            && !sweeps;
        let heartbeat = session.heartbeat.as_ref();
        let beats: bool = sweeps && heartbeat.is_some_and(|beat| beat.is_due(request.monotonic));
        let renew: Option<Timestamp> = request
            .renew
            .or(beats.then(|| request.monotonic.after(session.request.lease)));
        // `has_renewed` means that the previous cycle failed, and that `turn` has therefore already renewed the lease
        // at the start of this cycle. Avoid a second write that would only renew it again: the failure may have been
        // the election of a new primary, after which writes are slow.
        let must_renew = renew.is_some() && !has_renewed;
        if !held.is_empty() || session.document.is_dirty || must_renew || is_bare {
            self.write_session(session, &held, Vec::new(), renew)
                .await?;
        }
        if let (Some(heartbeat), Some(_)) = (&mut session.heartbeat, renew) {
            heartbeat.sent(request.monotonic);
            turn.renewed = request.renew.is_none();
        }
        let leases = held.iter().flat_map(|run| &run.leases);
        let lanes: HashSet<u8> = leases.map(|lease| lease.token.lane).collect();
        turn.lanes = lanes.len();
        held.into_iter().for_each(|run| hold(session, run));
        let requested = limits
            .slots
            .keys()
            .filter(|_| limits.queues.is_none())
            .filter_map(|id| session.handlers.get(*id));
        turn.more |= requested
            .filter(|own| !own.buckets.active().is_empty())
            .any(|own| own.scanner.has_more());
        turn.full = limits.deliveries == 0;
        let holds_whole_keys =
            |own: &SessionHandler| own.held.runs.values().all(|run| run.last_of_key.is_some());
        turn.caught_up = (limits.slots.keys().copied())
            .filter(|id| !session.request.scheduled.contains(*id))
            .filter(|id| session.handlers.get(*id).is_some_and(holds_whole_keys))
            .cloned()
            .collect();
        if let Some(listener) = &session.listener {
            let owned = session.handlers.iter();
            listener.register_lanes(owned.map(|(id, own)| (id, own.buckets.active())));
            turn.wakes_by_name = self.db.wakeups.is_prompt();
            // A worker that shuts down only loses buckets, which is not worth a new stream.
            if !request.draining {
                self.db.wakeups.update_filter();
            }
        }
        session.was_interrupted = false;
        Ok(turn)
    }

    /// Scans for due deliveries and does the periodic maintenance: takes over dead sessions, rebalances buckets, and
    /// corrects due times after a clock jump. Scans again if it tried to acquire buckets or corrected due times.
    async fn sweep(
        &self,
        session: &mut MongoSession,
        request: &TurnRequest<'_>,
        began: Instant,
        limits: &ClaimLimits<'_>,
        turn: &mut Turn,
    ) -> Result<Scanned> {
        let sweep_queries = vec![all_sessions(), clock::newest_future_event(request.now)];
        let mut scanned = self.scan(session, limits, sweep_queries).await?;
        let others = &mut scanned.sessions;
        let own = others
            .iter()
            .position(|one| one.lease.owner == session.owner);
        others.swap_remove(own.ok_or(Error::SessionLost)?);
        turn.store_time = scanned.server_time;
        let read_at: Timestamp = request.monotonic.after(elapsed_since(began));
        turn.taken_over = self.take_over(session, others, request, read_at).await;
        let took = self
            .rebalance(session, others, request, &mut turn.look_again)
            .await?;
        for own in session.handlers.values() {
            own.buckets.report_missing(turn);
        }
        if took && session.document.is_dirty {
            turn.look_again = Some(RECHECK_AFTER_RACE);
        }
        // `scanned.ahead` is the newest event's storage time, if that is later than `request.now`. Such a time suggests
        // that the clock jumped back, but the event may also have been stored during this cycle. Assume a jump only if
        // the time is later than the present: `request.now` plus the cycle's duration so far and a tolerance.
        let present = request.now.after(elapsed_since(began) + JUMP_TOLERANCE);
        let ahead = scanned.ahead.filter(|&stored| stored > present);
        let corrected = self.handle_clock_jump(session, ahead, request.now).await?;
        if corrected {
            turn.look_again = Some(Duration::ZERO);
        } else if !took {
            return Ok(scanned);
        }
        for handler in session.handlers.values_mut() {
            handler.scanner = Scanner::default();
        }
        self.scan(session, limits, Vec::new()).await
    }

    /// Chooses the runs to claim. It reads the runs of the ordering keys that scans have found to have due deliveries,
    /// adds each scanned delivery without a key as a run of its own, and returns the runs that fit `limits`. It
    /// subtracts them from `limits`.
    async fn find(
        &self,
        session: &mut MongoSession,
        limits: &mut ClaimLimits<'_>,
        scanned: Scanned,
        turn: &mut Turn,
    ) -> Result<Vec<CandidateRun>> {
        let mut unkeyed = scanned.unkeyed;
        let mut found: Vec<CandidateRun> = Vec::new();
        if limits.queues.is_none() {
            unkeyed.sort_by_key(|row| row.due);
            let last = unkeyed.get(limits.runs.saturating_sub(1));
            let before = last.map_or(i64::MAX, |row| row.due);
            found = self.read_runs(session, limits, before).await?;
        }
        found.extend(unkeyed.into_iter().map(|row| CandidateRun {
            rows: vec![row],
            exhausts_key: true,
        }));
        let read = found.len();
        selection::choose(session, limits, &mut found);
        turn.more = scanned.more || found.len() < read || (read > 0 && limits.runs == 0);
        Ok(found)
    }
}

/// Updates the session with what has happened since the last dispatch cycle: wake-ups, finished deliveries, a clock
/// jump or an interrupted cycle. Returns whether this cycle must sweep.
fn prepare(session: &mut MongoSession, request: &TurnRequest<'_>, has_stream: bool) -> bool {
    let was_interrupted = std::mem::replace(&mut session.was_interrupted, true);
    let soon = request.monotonic.after(session.request.lease / 3);
    if was_interrupted && soon >= session.expires_at {
        session.takeover_backoff = Some(soon.after(session.timeout()));
    }
    if let (true, Some(heartbeat)) = (was_interrupted, &mut session.heartbeat) {
        heartbeat.record_failure(request.monotonic);
    }
    let went_back = session.clock.last > request.now.after(JUMP_TOLERANCE);
    session.clock.observe(request.now);
    let notified = session.earliest_notified.swap(i64::MAX, Ordering::SeqCst);
    for handler in session.handlers.values_mut() {
        if was_interrupted || went_back {
            handler.scanner = Scanner::default();
        } else if request.sweep && !request.finishes_scan || notified == RESCAN_ALL {
            handler.scanner.sweep(has_stream && !request.is_thorough);
        }
        handler.scanner.rewind_to(notified);
    }
    for lease in request.finished {
        session.untrack(lease, AlsoUntrack::Nothing);
    }
    let sweeps = request.sweep || was_interrupted;
    session.paused.is_current &= !sweeps && notified != RESCAN_ALL;
    sweeps
}

fn hold(session: &mut MongoSession, mut run: HeldRun) {
    let Some(first) = run.leases.first() else {
        return;
    };
    let Some(handler) = session.handlers.get_mut(&first.handler) else {
        return;
    };
    if let Some(key) = first.key.clone() {
        handler.held.runs.insert(key, run);
    } else if let Some(lease) = run.leases.pop() {
        handler.held.unkeyed.insert(lease.event_id.clone(), lease);
    }
}
