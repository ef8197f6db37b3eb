//! Leases: what names a claimed delivery, and the token that fences every write about it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::admin::DeliveryId;
use super::alarm::LeaseAlarm;
use crate::clock::Timestamp;
use crate::event::{EventId, OrderingKey};
use crate::handler_id::HandlerId;

/// What a dispatcher says when it opens a session.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SessionRequest {
    /// A fresh random name, for the store's own records and for people.
    pub owner: String,
    /// Every handler that its dispatcher can run.
    pub handlers: Vec<HandlerId>,
    /// How long the session lives without a renewal.
    pub lease: Duration,
    /// The time of opening.
    pub now: Timestamp,
    /// What a store rings when others may take the session for dead before its lease ends.
    pub alarm: LeaseAlarm,
    /// The time of opening by the clock that only passes; see
    /// [`TurnRequest::steady`](super::TurnRequest::steady).
    pub steady: Timestamp,
    /// How long what it takes over waits; nothing waits by default.
    pub after_crash: AfterCrash,
    /// Other sessions that this process opens for the same handlers; none by default. A store that
    /// divides work ahead leaves them their share, also before they are there. It is a hint: what
    /// nobody comes for must still be run.
    pub siblings: usize,
}

impl SessionRequest {
    /// A request, by a clock that never jumps.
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
            steady: now,
            alarm: LeaseAlarm::default(),
            after_crash: AfterCrash::default(),
            siblings: 0,
        }
    }

    /// The same request, with the waits of what the session takes over.
    #[must_use]
    pub fn after_crash(mut self, after_crash: AfterCrash) -> Self {
        self.after_crash = after_crash;
        self
    }
}

/// How long a delivery waits after a crash that it was charged for.
///
/// The first one costs no time: mostly the worker was ended from outside. From the second charged
/// attempt on the delivery may be what ends its workers, so it waits as after a failure, and does
/// not end one after another.
#[derive(Clone, Default)]
pub struct AfterCrash(Option<Arc<Delay>>);

type Delay = dyn Fn(&HandlerId, u32) -> Duration + Send + Sync;

impl AfterCrash {
    /// Waits as long as `delay` says for a handler and the attempts that were charged, which
    /// are at least two.
    pub fn new(delay: impl Fn(&HandlerId, u32) -> Duration + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(delay)))
    }

    /// When a delivery is due that a takeover at `now` charged its attempt number `attempts`;
    /// `None` when it is due as before.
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

/// A claimed delivery, named by everything a store needs to find its row again.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lease {
    /// The event.
    pub event_id: EventId,
    /// The handler.
    pub handler: HandlerId,
    /// The key in whose order the delivery is: that of the event, unless it was stored
    /// outside of that order.
    pub key: Option<OrderingKey>,
    /// The store's own number of the delivery or of its event.
    pub position: i64,
    /// When the delivery became due, as stored: part of its place in SQL stores.
    pub due_at: Timestamp,
    /// The token of this claim.
    pub token: LeaseToken,
}

impl Lease {
    /// A lease.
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

    /// The public name of the delivery.
    #[must_use]
    pub fn delivery_id(&self) -> DeliveryId {
        DeliveryId::new(self.handler.clone(), self.event_id.clone())
    }
}

/// The fencing token of a claim, printed as `<lane>:<epoch>:<claims>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct LeaseToken {
    /// The lane of the delivery: [`lane_of`] the key in whose order it is, or of its event id.
    pub lane: u8,
    /// The session (or the epoch of its ownership) that claimed it.
    pub epoch: i64,
    /// Claims of this delivery that ended before this one. Strictly increasing.
    pub claims: i64,
}

impl fmt::Display for LeaseToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.lane, self.epoch, self.claims)
    }
}

/// What became of a lease whose transaction ended without an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseState {
    /// The delivery is there under this token: its transaction did not commit.
    Held,
    /// The delivery is gone: it completed.
    Gone,
    /// The delivery is there under another token: the lease was lost.
    Lost,
}

/// Lanes that deliveries are spread over.
pub const LANES: usize = 256;

/// A hash of a text for what stores keep: FNV-1a, 64 bit. It never changes.
#[must_use]
pub const fn stable_hash(text: &str) -> u64 {
    crate::event::fnv1a(text)
}

/// The lane of a delivery: [`stable_hash`], folded to 8 bit, of its key, or of its event id without
/// one.
///
/// ```
/// use relaybus::store::lane_of;
/// assert_eq!(lane_of("order-1"), lane_of("order-1"));
/// ```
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
    fn lanes_are_spread() {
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
    fn lanes_never_change() {
        // Stored by SQL stores: a change of the hash would move every key.
        assert_eq!(
            [lane_of(""), lane_of("a"), lane_of("order-1")],
            LANES_OF_SAMPLES
        );
    }

    const LANES_OF_SAMPLES: [u8; 3] = [225, 187, 42];
}
