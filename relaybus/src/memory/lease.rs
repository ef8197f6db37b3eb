//! Leases: sessions, the fence in front of every settling write, and taking over what a
//! dead worker held.
//!
//! **Who is authoritative.** The session row. While it exists, its deliveries are its own, also
//! after its expiry has passed; a turn of the session or a renewal is as good then as before.
//! Whoever removes the row, in the same critical section in which it gives the deliveries back,
//! ends the session. The worker itself stops starting handlers before its expiry, by its own
//! monotonic clock.
//!
//! **Token.** `<lane>:<session>:<claims>`. Session numbers are never used twice, and `claims`
//! of a delivery rises with every claim that ended without completing it, so no token is ever
//! given out twice.
//!
//! **Counting attempts.** A session that ended without a word costs an attempt for what it may have started:
//! each unkeyed delivery it held, and the first of each run. The followers of a run go back
//! without an attempt, but their tokens end too. A delivery with a counted attempt may have to wait before it is due again.

use super::state::{Place, SessionRow, State, Status};
use crate::clock::Timestamp;
use crate::store::{AfterCrash, Lease, LeaseState, SessionRequest, Settled, TurnRequest};

impl State {
    pub(super) fn open_session(
        &mut self,
        request: &SessionRequest,
        liveness: std::sync::Arc<()>,
    ) -> i64 {
        for handler in &request.scheduled {
            let queue = self.queue_of(handler);
            self.queues[queue].due.keep_by_queue();
        }
        self.last_session += 1;
        let expires_at = request.monotonic.after(request.lease);
        let row = SessionRow {
            owner: request.owner.clone(),
            handlers: request.handlers.clone(),
            parking: request.parking.clone(),
            scheduled: request.scheduled.clone(),
            after_crash: request.after_crash.clone(),
            expires_at,
            seen: request.now,
            held: Default::default(),
            liveness,
        };
        self.sessions.insert(self.last_session, row);
        self.last_session
    }

    /// Moves the expiry of a session forward; a late renewal never moves it back.
    pub(super) fn renew(&mut self, session: i64, expires_at: Timestamp) {
        if let Some(row) = self.sessions.get_mut(&session) {
            row.expires_at = row.expires_at.max(expires_at);
        }
    }

    /// Finds the delivery that `lease` names if it is still held under its token.
    pub(super) fn fence(&self, lease: &Lease) -> Result<Place, Settled> {
        let queue = *self.names.get(&lease.handler).ok_or(Settled::Gone)?;
        let place = Place {
            queue,
            position: lease.position,
        };
        let (row, delivery) = self.delivery(place).ok_or(Settled::Gone)?;
        if row.event.id != lease.event_id {
            return Err(Settled::Gone);
        }
        match delivery.status {
            Status::Completed { .. } => Err(Settled::Gone),
            Status::Processing { session } if row.token(delivery, session) == lease.token => {
                Ok(place)
            }
            Status::Pending | Status::Processing { .. } | Status::Dead { .. } => Err(Settled::Lost),
        }
    }

    /// As [`State::fence`], for a write of `session`, which may only settle its own.
    pub(super) fn fence_for(&self, session: i64, lease: &Lease) -> Result<Place, Settled> {
        let place = self.fence(lease)?;
        (lease.token.epoch == session).ok_or(Settled::Lost)?;
        Ok(place)
    }

    pub(super) fn inspect(&self, lease: &Lease) -> LeaseState {
        match self.fence(lease) {
            Ok(_) | Err(Settled::Applied) => LeaseState::Held,
            Err(Settled::Gone) => LeaseState::Gone,
            Err(Settled::Lost) => LeaseState::Lost,
        }
    }

    /// Takes over every other session that expired. Returns how many.
    ///
    /// No skew margin: every session of this store is judged by the monotonic time of one process.
    pub(super) fn take_over_expired(&mut self, own: i64, request: &TurnRequest<'_>) -> usize {
        let expired = |(&id, row): (&i64, &SessionRow)| {
            let lives = id == own || request.living.contains(&row.owner);
            (!lives && row.expires_at <= request.monotonic).then_some(id)
        };
        let victims: Vec<i64> = self.sessions.iter().filter_map(expired).collect();
        let after_crash: AfterCrash = self.sessions[&own].after_crash.clone();
        for &victim in &victims {
            self.take_over(victim, &after_crash, request.now);
        }
        victims.len()
    }

    /// Ends a session, and counts an attempt for what it may have started.
    pub(super) fn take_over(&mut self, victim: i64, after_crash: &AfterCrash, now: Timestamp) {
        let held = self.held_by(victim);
        let counts: Vec<u32> = held
            .iter()
            .map(|&place| {
                let handler = &self.queues[place.queue].handler;
                let started = self
                    .delivery(place)
                    .filter(|_| self.may_have_started(place));
                started.map_or(0, |(_, one)| {
                    let error = one.last_error.as_deref();
                    after_crash.added_attempts(handler, one.attempts, one.claims, error, held.len())
                })
            })
            .collect();
        for (place, added) in held.into_iter().zip(counts) {
            if added > 0 {
                self.add_attempts(place, added, after_crash, now)
            } else {
                self.give_back(place)
            }
        }
        self.sessions.remove(&victim);
    }

    /// Ends a session without counting an attempt. Returns how many deliveries it handed back.
    pub(super) fn close_session(&mut self, session: i64) -> usize {
        let held = self.held_by(session);
        for &place in &held {
            self.give_back(place);
        }
        self.sessions.remove(&session);
        held.len()
    }

    fn held_by(&self, session: i64) -> Vec<Place> {
        let held = self.sessions.get(&session).map(|row| &row.held);
        let mut places: Vec<Place> = held.into_iter().flatten().copied().collect();
        // The order decides nothing, but a simulation repeats only what has one.
        places.sort_unstable();
        places
    }

    fn may_have_started(&self, place: Place) -> bool {
        let Some((row, _)) = self.delivery(place) else {
            return false;
        };
        let Some(key) = &row.key else { return true };
        let chain = self.queues[place.queue].keys.get(key);
        chain.is_some_and(|chain| chain.run.first() == Some(&place.position))
    }

    /// Ends a claim that did not complete: the delivery is pending again, due as before, also when
    /// the clock went back since.
    pub(super) fn give_back(&mut self, place: Place) {
        self.release(place, false);
    }

    /// Like [`State::give_back`]. `rejoins` is whether a living worker released it from behind another delivery.
    pub(super) fn release(&mut self, place: Place, rejoins: bool) {
        let now = self.now.unwrap_or(Timestamp::MAX);
        self.set_status(place, Some(Status::Pending), |delivery| {
            delivery.claims += 1;
            delivery.rejoins = rejoins;
            delivery.due_at = delivery.due_at.min(now);
        });
    }

    /// Ends a claim with which a worker may have died.
    fn add_attempts(&mut self, place: Place, added: u32, after_crash: &AfterCrash, now: Timestamp) {
        let handler = self.queues[place.queue].handler.clone();
        let at_once = self.now.unwrap_or(Timestamp::MAX);
        self.set_status(place, Some(Status::Pending), |delivery| {
            delivery.claims += 1;
            let waits_until =
                after_crash.due_at(&handler, delivery.attempts.saturating_add(1), now);
            delivery.attempts = delivery.attempts.saturating_add(added);
            delivery.rejoins = false;
            delivery.due_at = waits_until.unwrap_or(delivery.due_at.min(at_once));
        });
    }
}
