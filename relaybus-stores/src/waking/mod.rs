//! Routes a wake-up to the sessions of this process that own its lanes.
//!
//! **Invariant:** after a wake-up for a handler and a lane, the session that claims from that lane scans the handler.
//!
//! A session lists its lanes at the end of each dispatch cycle, so the list can be behind.
//!
//! - *The session takes a lane, scans it, and a commit follows before the lane is listed.* Listing a new lane wakes the
//!   session for that handler.
//! - *The lane is free or leaving at the commit.* No worker is woken, and the same rule makes the next owner scan it.
//! - *The session has given the lane away.* It makes one claim in vain.

mod targets;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use relaybus::registry::HandlerId;
use relaybus::store::{SessionRequest, SessionWaker, Watchers};

pub(crate) use self::targets::Targets;
use self::targets::hash_of;
use crate::lanes::Mask;

/// The watchers and the sessions of one store.
#[derive(Debug, Default)]
pub(crate) struct Listeners {
    pub(crate) watchers: Watchers,
    sessions: Mutex<Vec<Weak<Listener>>>,
}

/// A session that takes wake-ups by name, until this is dropped.
#[derive(Debug)]
pub(crate) struct Listener {
    waker: SessionWaker,
    /// Each handler with its hash, and the lanes that the session claims from.
    lanes: Mutex<Vec<(HandlerId, u32, Mask)>>,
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

    /// Wakes the sessions that own the targets, and the watchers that no session stands for.
    pub(crate) fn wake(&self, targets: &Targets) {
        if targets.is_everything() {
            return self.watchers.wake();
        }
        let sessions = self.wake_sessions(targets);
        self.watchers
            .wake_others(sessions.iter().map(|session| &session.waker));
    }

    /// Wakes only the sessions that own the targets. Returns all sessions.
    pub(crate) fn wake_sessions(&self, targets: &Targets) -> Vec<Arc<Listener>> {
        let sessions: Vec<_> = lock(&self.sessions)
            .iter()
            .filter_map(Weak::upgrade)
            .collect();
        for session in &sessions {
            for (handler, hash, lanes) in lock(&session.lanes).iter() {
                if targets.meets(*hash, *lanes) {
                    session.waker.wake(handler);
                }
            }
        }
        sessions
    }
}

impl Listener {
    /// Lists the lanes that the session claims from. The handlers must always come in the same order.
    pub(crate) fn claims_from<'a>(&self, owned: impl Iterator<Item = (&'a HandlerId, &'a Mask)>) {
        let mut listed = lock(&self.lanes);
        for (place, (handler, lanes)) in owned.enumerate() {
            if place == listed.len() {
                listed.push((handler.clone(), hash_of(handler.as_str()), Mask::default()));
            }
            let before = std::mem::replace(&mut listed[place].2, *lanes);
            if before != *lanes && !lanes.without(before).is_empty() {
                self.waker.wake(handler);
            }
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
