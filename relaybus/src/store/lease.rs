//! Sessions, leases and fencing tokens. A lease identifies a claimed delivery, and its token guards every write to
//! that delivery.
//!
//! A worker sends the database statements of one session one at a time. It may stop waiting for a statement and send
//! the next, and the server may still execute the abandoned one later. To make that harmless on PostgreSQL and MongoDB,
//! each write to the session's row carries a sequence number, and the row records the highest number seen. A statement
//! with an outdated number leaves the row unchanged and claims nothing. Its completions still apply if their fencing
//! tokens are valid.
//!
//! Writing a completion or a failure is idempotent, so the dispatcher resends it until the store responds. If the
//! response to a transactional handler's commit is lost, the dispatcher queries whether the delivery was completed
//! before it starts the next delivery of that key.
//!
//! A promoted PostgreSQL standby can reuse claim counters that it has lost, so that store's tokens also contain the
//! server's timeline.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::admin::DeliveryId;
use super::alarm::LeaseAlarm;
use super::session_waker::SessionWaker;
use super::settle::Verdict;
use crate::clock::Timestamp;
use crate::event::{EventId, HandlerId, OrderingKey};

/// The parameters with which a dispatcher registers itself in the store. The registration is called a session, and the
/// dispatcher claims deliveries under it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SessionRequest {
    /// A newly generated random name that identifies the dispatcher's session (its registration in the store). The
    /// store records the name, and operators see it.
    pub owner: String,
    /// All handlers that the dispatcher can run.
    pub handlers: Vec<HandlerId>,
    /// How long the dispatcher's session stays valid without a renewal. After that, other workers may take over the
    /// deliveries that it has claimed.
    pub lease: Duration,
    /// The wall-clock time at which the session is opened.
    pub now: Timestamp,
    /// A warning signal from the store to the dispatcher. The store raises it when other workers may consider the
    /// dispatcher dead and take over its deliveries, even though its lease has not expired yet.
    pub alarm: LeaseAlarm,
    /// The monotonic time at which the session is opened. See [`TurnRequest::monotonic`](super::TurnRequest::monotonic).
    pub monotonic: Timestamp,
    /// The retry delay for deliveries that this session takes over from a crashed worker. By default there is no
    /// delay.
    pub after_crash: AfterCrash,
    /// The number of other dispatchers in this process that run the same handlers, each with its own session. Defaults
    /// to 0.
    ///
    /// Some stores divide each handler's deliveries among the dispatchers. Such a store uses `siblings`, the number of
    /// other dispatchers in the process, to leave a fair part of the deliveries for dispatchers that have not started
    /// yet. The number is only a hint: if those dispatchers never start, the store must still let the running ones
    /// claim all deliveries.
    pub siblings: usize,
    /// The handlers whose dead letters block their ordering keys. Empty by default.
    ///
    /// Whenever this session dead-letters a keyed delivery of such a handler, the store parks the key in the same
    /// atomic write. This includes deliveries that the store dead-letters itself because it cannot read their events.
    /// See [parked keys](super#parked-keys).
    pub parking: Vec<HandlerId>,
    /// The handlers whose deliveries the dispatcher claims through [queues](super::queues). Empty by default.
    pub scheduled: Vec<HandlerId>,
    /// The handlers that run inside the transaction that completes their delivery. Empty by default.
    pub transactional: Vec<HandlerId>,
    /// How often the dispatcher sends a [sweep](super::TurnRequest::sweep) for as long as the session is open. A store
    /// can treat the sweeps as heartbeats. Defaults to `None`, which promises no regular sweeps.
    pub sweep_interval: Option<Duration>,
    /// Wakes this session's dispatcher alone. Defaults to `None`, for a session that takes no wake-ups.
    pub waker: Option<SessionWaker>,
    /// Whether the session enforces its handler's global limit. Defaults to `false`.
    ///
    /// Another worker starts the handler as soon as this session is taken over, so the store must not let this session
    /// continue its deliveries afterwards.
    pub has_global_limit: bool,
}

impl SessionRequest {
    /// Creates a request that uses `now` as both the wall-clock time and the monotonic time.
    #[must_use]
    pub fn new(
        owner: impl Into<String>,
        handlers: Vec<HandlerId>,
        lease: Duration,
        now: Timestamp,
    ) -> Self {
        Self {
            owner: owner.into(),
            handlers,
            lease,
            now,
            monotonic: now,
            alarm: LeaseAlarm::default(),
            after_crash: AfterCrash::default(),
            siblings: 0,
            parking: Vec::new(),
            scheduled: Vec::new(),
            transactional: Vec::new(),
            sweep_interval: None,
            waker: None,
            has_global_limit: false,
        }
    }

    /// Sets the retry delay for deliveries that the session takes over from a crashed worker.
    #[must_use]
    pub fn after_crash(mut self, after_crash: AfterCrash) -> Self {
        self.after_crash = after_crash;
        self
    }
}

/// The rules for a delivery whose worker crashed while running it: whether the attempt counts, and its retry delay.
///
/// If the crash happened on the first attempt, the delivery is retried immediately, because the worker was most likely
/// killed for an unrelated reason. A crash on a later attempt suggests a poison message (an event that crashes its
/// worker). The retry is then delayed with the same backoff as after a handler error, so that the event does not crash
/// one worker after another.
#[derive(Clone, Default)]
pub struct AfterCrash(Option<Arc<Delay>>, Arc<HashMap<HandlerId, Limits>>);

/// What [`AfterCrash::with_handler`] was given.
#[derive(Clone, Copy)]
struct Limits {
    attempts: Option<u32>,
    longest_run: usize,
    most_held: usize,
    /// A session that held more deliveries than this may have claimed some of them ahead.
    slots: usize,
}

/// What [`AfterCrash::note_attempts`] adds to an error.
#[derive(serde::Deserialize)]
struct AttemptsNote {
    attempts: u32,
}

/// This many crashes in a row use up a delivery's attempts, unless they are unlimited.
const MAX_CRASHES: u32 = 10;

/// A poison message that is too slow to stay isolated would crash workers forever. So every crash counts once a delivery
/// has had this many claims without an attempt.
const MAX_SPARED_CLAIMS: i64 = 10;

type Delay = dyn Fn(&HandlerId, u32) -> Duration + Send + Sync;

impl AfterCrash {
    /// Uses the function `delay` to compute how long a delivery waits for its retry after its worker has crashed.
    ///
    /// The function receives the handler's id and the number of attempts so far, including the one that crashed. It is
    /// not called after a crash on the first attempt, because that delivery is retried immediately.
    pub fn new(delay: impl Fn(&HandlerId, u32) -> Duration + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(delay)), Arc::default())
    }

    /// Describes a handler whose deliveries may be taken over.
    ///
    /// `attempts` is its attempt limit. `longest_run` is the length of its runs, or 0 if a delivery starts only after the
    /// previous one is completed in the store. `most_held` is how many of its deliveries a session holds at most.
    #[must_use]
    pub fn with_handler(
        mut self,
        handler: HandlerId,
        attempts: Option<u32>,
        longest_run: usize,
        most_held: usize,
    ) -> Self {
        Arc::make_mut(&mut self.1).insert(
            handler,
            Limits {
                attempts,
                longest_run,
                most_held,
                slots: usize::MAX,
            },
        );
        self
    }

    /// Adds that a session claims ahead for this handler, which has `slots` slots.
    pub(crate) fn claiming_ahead(mut self, handler: &HandlerId, slots: usize) -> Self {
        if let Some(limits) = Arc::make_mut(&mut self.1).get_mut(handler) {
            limits.slots = slots;
        }
        self
    }

    /// Records in the error of a retry how many attempts the delivery has then used. Any later attempts have ended in a
    /// crash, because a takeover leaves the error alone. `attempts` is the count before this verdict.
    pub(crate) fn note_attempts(mut verdict: Verdict, attempts: u32) -> Verdict {
        let (error, attempts) = match &mut verdict {
            Verdict::Reschedule { error, .. } => (error, attempts.saturating_add(1)),
            Verdict::Postpone { error, .. } => (error, attempts),
            Verdict::DeadLetter { .. } | Verdict::Release | Verdict::Join { .. } => return verdict,
        };
        if let Some(fields) = error.strip_suffix('}') {
            *error = format!("{fields},\"attempts\":{attempts}}}");
        }
        verdict
    }

    /// Returns how many attempts a takeover adds to a delivery that may have started. `attempts`, `claims` and `last_error`
    /// are its stored values, and `held` is the number of deliveries that the dead session held.
    ///
    /// A crash normally counts as one attempt. The tenth in a row uses up all that remain.
    ///
    /// A delivery that has reached its limit runs in isolation. If its session held others too, it had not started, or
    /// it had outlasted its isolation.
    ///
    /// A session that claims ahead holds more deliveries than it can run, and the store cannot tell which had started. So
    /// the first claim of each is spared. Later claims are limited to one per slot.
    #[must_use]
    pub fn added_attempts(
        &self,
        handler: &HandlerId,
        attempts: u32,
        claims: i64,
        last_error: Option<&str>,
        held: usize,
    ) -> u32 {
        let limits = self.1.get(handler);
        if claims == 0 && limits.is_some_and(|limits| held > limits.slots) {
            return 0;
        }
        let Some(limit) = limits.and_then(|limits| limits.attempts) else {
            return 1;
        };
        let note = last_error.and_then(|error| serde_json::from_str::<AttemptsNote>(error).ok());
        let crash_limit = note
            .map_or(0, |note| note.attempts)
            .saturating_add(MAX_CRASHES);
        if attempts >= limit {
            let made = attempts.min(crash_limit.saturating_add(attempts - limit));
            u32::from(held == 1 || claims % RERUN_CLAIMS > i64::from(made) + MAX_SPARED_CLAIMS)
        } else if attempts + 1 == crash_limit {
            // Not also beyond it: the attempts before an error without a note were probably ordinary failures.
            limit - attempts
        } else {
            1
        }
    }

    /// Returns how many deliveries behind the head of each of a dead session's `runs` runs may have started. A store that
    /// does not record them must end their claims too, so that each runs alone and a poison message among them is found.
    #[must_use]
    pub fn followers(&self, handler: &HandlerId, runs: usize) -> usize {
        let length = |limits: &Limits| limits.longest_run.min(limits.most_held / runs.max(1));
        self.1.get(handler).map_or(0, length).saturating_sub(1)
    }

    /// Returns the retry time for a delivery whose worker crashed. Returns `None` if the retry is not delayed, in which
    /// case the delivery keeps its due time. `now` is the time at which another worker takes the delivery over.
    /// `attempts` is the number of attempts that were counted before the crash, plus one.
    #[must_use]
    pub fn due_at(&self, handler: &HandlerId, attempts: u32, now: Timestamp) -> Option<Timestamp> {
        let delay = self.0.as_ref().filter(|_| attempts > 1)?;
        Some(now.after(delay(handler, attempts)))
    }
}

impl fmt::Debug for AfterCrash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AfterCrash")
            .field("waits", &self.0.is_some())
            .finish()
    }
}

/// A worker's exclusive right to process one delivery. A lease contains the values that a store needs to find the
/// delivery's row. It also contains a fencing token, which lets the store reject writes from a worker that no longer
/// owns the delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lease {
    /// The id of the delivered event.
    pub event_id: EventId,
    /// The handler that receives the delivery.
    pub handler: HandlerId,
    /// The key that orders the delivery. This is the event's key, or `None` if the event has no key, or is delayed
    /// and has not yet joined its key.
    pub key: Option<OrderingKey>,
    /// The store's internal sequence number for the delivery or its event.
    pub position: i64,
    /// The stored due time of the delivery. SQL stores use it to locate the row.
    pub due_at: Timestamp,
    /// The fencing token. The store rejects a write to the delivery if this token is no longer the current one.
    pub token: LeaseToken,
}

impl Lease {
    /// Creates a lease.
    #[must_use]
    pub fn new(
        event_id: EventId,
        handler: HandlerId,
        key: Option<OrderingKey>,
        position: i64,
        due_at: Timestamp,
        token: LeaseToken,
    ) -> Self {
        Self {
            event_id,
            handler,
            key,
            position,
            due_at,
            token,
        }
    }

    /// Returns the id of the claimed delivery.
    #[must_use]
    pub fn delivery_id(&self) -> DeliveryId {
        DeliveryId::new(self.handler.clone(), self.event_id.clone())
    }
}

/// The fencing token that a worker receives when it claims a delivery. The store checks it on every write to that
/// delivery, and so rejects a worker that no longer owns the delivery. It is printed as `<lane>:<epoch>:<claims>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct LeaseToken {
    /// The hash partition (lane) that the delivery belongs to. [`lane_of`] computes it from the ordering key, or from
    /// the event id if the delivery has no key.
    pub lane: u8,
    /// A number that identifies the owner of the claim, so that different owners have different tokens. Depending on
    /// the store, a dispatcher gets a new number either when it registers, or each time that it acquires ownership of
    /// deliveries.
    pub epoch: i64,
    /// The delivery's version number. It increases whenever a worker's claim ends without completing the delivery, and
    /// whenever an admin action changes the delivery. The token of an earlier claim therefore never matches the current
    /// one. It begins at 0, or at [`RERUN_CLAIMS`].
    pub claims: i64,
}

/// The first version number of a *rerun*: a delivery that [`Change::DeliverAgain`](super::operate::Change::DeliverAgain) has
/// created. No other delivery reaches it, and every change of a delivery keeps or raises the number, also in earlier releases.
/// The number therefore records the rerun for the delivery's whole life. This is a stored format.
pub const RERUN_CLAIMS: i64 = 1 << 30;

impl LeaseToken {
    pub(crate) fn is_rerun(self) -> bool {
        self.claims >= RERUN_CLAIMS
    }
}

impl fmt::Display for LeaseToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.lane, self.epoch, self.claims)
    }
}

/// The state of a worker's lease on a delivery. If the database's response to a commit is lost, the worker checks this
/// state to find out whether the handler's transaction committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseState {
    /// The delivery still exists and this worker still owns it. The handler's transaction would have deleted it, so
    /// that transaction did not commit.
    Held,
    /// The delivery no longer exists, so it has completed.
    Gone,
    /// The delivery still exists, but its fencing token has changed, so this worker no longer owns it.
    Lost,
}

/// The number of hash partitions (lanes) into which deliveries are divided by ordering key. See [`lane_of`].
pub const LANES: usize = 256;

/// Returns the 64-bit FNV-1a hash of `text`. The algorithm never changes, so stores can persist the result.
#[must_use]
pub const fn stable_hash(text: &str) -> u64 {
    crate::event::fnv1a(text)
}

/// Returns the lane (hash partition) of a delivery: the [`stable_hash`] of `text`, folded to 8 bits.
///
/// Pass the delivery's ordering key, or its event id if it has no key.
///
/// ```
/// use relaybus::store::lane_of;
/// assert_eq!(lane_of("order-1"), lane_of("order-1"));
/// ```
#[doc(alias = "partition", alias = "shard")]
#[must_use]
pub fn lane_of(text: &str) -> u8 {
    let hash = stable_hash(text);
    let folded = hash ^ (hash >> 32);
    let folded = folded ^ (folded >> 16);
    let folded = folded ^ (folded >> 8);
    folded.to_le_bytes()[0]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_spread_over_the_lanes() {
        let mut count = [0_u32; LANES];
        for i in 0..25_600 {
            count[usize::from(lane_of(&format!("order-{i}")))] += 1;
        }
        let (least, most) = (count.iter().min().unwrap(), count.iter().max().unwrap());
        assert!(
            *least > 50 && *most < 160,
            "{least} to {most} of a mean of 100"
        );
    }

    #[test]
    fn the_lane_of_a_key_is_stable_across_releases() {
        // The SQL stores persist lanes, so changing the hash would move every key to another lane.
        assert_eq!(
            [lane_of(""), lane_of("a"), lane_of("order-1")],
            LANES_OF_SAMPLES
        );
    }

    const LANES_OF_SAMPLES: [u8; 3] = [225, 187, 42];
}
