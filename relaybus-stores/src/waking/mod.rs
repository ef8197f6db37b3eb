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
//!
//! On PostgreSQL, a publisher notifies no other process for lanes that are registered here, because a lane has one owner.
//! If that registration was outdated, the notification follows when the session finds out:
//!
//! - *The session has given the lane away, or another worker has taken it.* Registering returns the lost lanes.
//! - *The session's call fails, so it may have been taken over.* [`Listener::doubt`] returns all its lanes, and they do
//!   not count until it registers them again.

mod targets;

use std::sync::atomic::{AtomicBool, Ordering};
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
    /// Whether no call of the session has failed since it registered the lanes.
    is_current: AtomicBool,
}

impl Listeners {
    pub(crate) fn add(&self, request: &SessionRequest) -> Option<Arc<Listener>> {
        let listener = Arc::new(Listener {
            waker: request.waker.clone()?,
            lanes: Mutex::default(),
            is_current: AtomicBool::new(false),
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

    /// Whether this process's sessions own all of `targets`, so that no other process could claim their deliveries.
    #[cfg(feature = "postgres")]
    pub(crate) fn own(&self, targets: &WakeTargets) -> bool {
        let mut sessions = self.sessions();
        sessions.retain(|session| session.is_current.load(Ordering::SeqCst));
        targets.is_owned(|handler, mut left| {
            for session in &sessions {
                if let Some((.., own)) = lock(&session.lanes).iter().find(|one| one.1 == handler) {
                    left = left.without(*own);
                }
            }
            left.is_empty()
        })
    }

    fn sessions(&self) -> Vec<Arc<Listener>> {
        Vec::from_iter(lock(&self.sessions).iter().filter_map(Weak::upgrade))
    }
}

impl Listener {
    /// Registers the lanes that the session claims from, and wakes the session for each handler that has gained a lane.
    /// Every call must pass the handlers in the same order, because their previous lanes are looked up by position.
    /// Returns the lanes that the session has lost.
    pub(crate) fn register_lanes<'a>(
        &self,
        owned: impl Iterator<Item = (&'a HandlerId, &'a LaneSet)>,
    ) -> WakeTargets {
        let mut lost = WakeTargets::default();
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
            lost.add_lanes(listed[index].1, before.without(*lanes));
        }
        self.is_current.store(true, Ordering::SeqCst);
        lost
    }

    /// Records that the session may have lost its lanes. Returns them, unless they were in doubt already.
    #[cfg(feature = "postgres")]
    pub(crate) fn doubt(&self) -> WakeTargets {
        let mut doubted = WakeTargets::default();
        if self.is_current.swap(false, Ordering::SeqCst) {
            for (_, hash, lanes) in lock(&self.lanes).iter() {
                doubted.add_lanes(*hash, *lanes);
            }
        }
        doubted
    }
}
