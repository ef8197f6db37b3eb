//! Routes a wake-up to the sessions of this process that own its lanes.
//!
//! **Invariant:** after a wake-up for a handler and a lane, the session that claims from that lane scans the handler.
//!
//! A session registers its lanes here at the end of each dispatch cycle, so the registered lanes can be outdated:
//!
//! - *The session takes a lane and scans it, and a publisher commits before the lane is registered.* Registering a new
//!   lane wakes the session for that handler.
//! - *At the commit, the lane has no owner or is being given away.* No worker is woken. The next owner scans the lane,
//!   because registering it wakes that owner.
//! - *The session has given the lane away.* It is woken needlessly, which costs one empty claim.

mod targets;

use std::sync::{Arc, Mutex, Weak};

use relaybus::registry::HandlerId;
use relaybus::store::{SessionRequest, SessionWaker, Watchers};

pub(crate) use self::targets::WakeTargets;
use self::targets::hash_of;
use crate::background::lock;
use crate::lanes::LaneSet;

/// The recipients of one store's wake-ups in this process: plain callbacks (`watchers`), and sessions that are woken
/// only for their own lanes.
#[derive(Debug, Default)]
pub(crate) struct Listeners {
    pub(crate) watchers: Watchers,
    sessions: Mutex<Vec<Weak<Listener>>>,
}

/// A session's registration for the wake-ups of its own handlers and lanes. Dropping it ends the registration.
#[derive(Debug)]
pub(crate) struct Listener {
    waker: SessionWaker,
    /// For each handler of the session: its id, the hash of that id, and the lanes that the session claims from.
    lanes: Mutex<Vec<(HandlerId, u32, LaneSet)>>,
}

impl Listeners {
    pub(crate) fn add(&self, request: &SessionRequest) -> Option<Arc<Listener>> {
        let listener = Arc::new(Listener {
            waker: request.waker.clone()?,
            lanes: Mutex::default(),
        });
        let mut sessions = lock(&self.sessions);
        sessions.retain(|session| session.strong_count() > 0);
        sessions.push(Arc::downgrade(&listener));
        Some(listener)
    }

    /// Wakes the sessions that own lanes in `targets`. Also calls the wake-up callbacks (`watchers`), which cannot
    /// filter by lane. It skips the callback of a bus that has a session registered here, so that such a bus wakes only
    /// for its own lanes.
    ///
    /// If `targets` is everything, lanes do not matter, so this calls every callback and wakes no session directly.
    pub(crate) fn wake(&self, targets: &WakeTargets) {
        if targets.is_everything() {
            return self.watchers.wake();
        }
        let sessions = self.wake_sessions(targets);
        self.watchers
            .wake_others(sessions.iter().map(|session| &session.waker));
    }

    /// Wakes the sessions that own lanes in `targets`, without calling the plain wake-up callbacks (`watchers`).
    /// Returns all registered sessions, woken or not, so that [`Self::wake`] can skip the callbacks of their buses.
    pub(crate) fn wake_sessions(&self, targets: &WakeTargets) -> Vec<Arc<Listener>> {
        let sessions = self.sessions();
        for session in &sessions {
            for (handler, hash, lanes) in lock(&session.lanes).iter() {
                if targets.intersects(*hash, *lanes) {
                    session.waker.wake(handler);
                }
            }
        }
        sessions
    }

    /// Returns those of `lanes` for which [`Self::wake`] would reach no session and no callback.
    #[cfg(feature = "mongodb-any-bson")]
    pub(crate) fn unwatched(&self, mut lanes: LaneSet) -> LaneSet {
        let sessions = self.sessions();
        let wakers = sessions.iter().map(|session| &session.waker);
        if self.watchers.has_others(wakers) {
            return LaneSet::default();
        }
        for session in &sessions {
            for (_, _, own) in lock(&session.lanes).iter() {
                lanes = lanes.without(*own);
            }
        }
        lanes
    }

    fn sessions(&self) -> Vec<Arc<Listener>> {
        Vec::from_iter(lock(&self.sessions).iter().filter_map(Weak::upgrade))
    }
}

impl Listener {
    /// Registers the lanes that the session claims from, and wakes the session for each handler that has gained a lane.
    /// Every call must pass the handlers in the same order, because their previous lanes are looked up by position.
    pub(crate) fn register_lanes<'a>(
        &self,
        owned: impl Iterator<Item = (&'a HandlerId, &'a LaneSet)>,
    ) {
        let mut listed = lock(&self.lanes);
        for (index, (handler, lanes)) in owned.enumerate() {
            if index == listed.len() {
                let hash = hash_of(handler.as_str());
                listed.push((handler.clone(), hash, LaneSet::default()));
            }
            let before = std::mem::replace(&mut listed[index].2, *lanes);
            if before != *lanes && !lanes.without(before).is_empty() {
                self.waker.wake(handler);
            }
        }
    }
}
