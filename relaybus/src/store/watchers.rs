//! The list of dispatchers to wake when deliveries may have become due.

use std::fmt;
use std::sync::{Arc, Mutex};

use super::{SessionWaker, WakeUp, WatchGuard};
use crate::panics::lock;

/// A list of wake-up callbacks, one for each dispatcher that watches a store.
///
/// A store adds a callback in [`Outbox::watch`](super::Outbox::watch), and calls [`wake`](Self::wake) after
/// a commit. Cloning is cheap, and clones share the list.
///
/// ```
/// use std::sync::Arc;
/// use std::sync::atomic::{AtomicUsize, Ordering};
/// use relaybus::store::Watchers;
/// let (watchers, woken) = (Watchers::default(), Arc::new(AtomicUsize::new(0)));
/// let heard = Arc::clone(&woken);
/// let guard = watchers.add(Arc::new(move || { heard.fetch_add(1, Ordering::Relaxed); }));
/// watchers.wake();
/// drop(guard);
/// watchers.wake();
/// assert_eq!(woken.load(Ordering::Relaxed), 1);
/// ```
#[derive(Clone, Default)]
pub struct Watchers(Arc<Mutex<List>>);

#[derive(Default)]
struct List {
    last: u64,
    /// Replaced as a whole, so that waking needs neither a copy nor the lock.
    wakes: Arc<Vec<(u64, WakeUp)>>,
}

impl Watchers {
    /// Calls every registered callback. Release the store's internal locks before you call this, because a callback may
    /// call back into the store immediately.
    pub fn wake(&self) {
        self.wake_others([]);
    }

    /// Like [`wake`](Self::wake), but leaves out the buses of these sessions, which the store wakes through their
    /// [`SessionWaker`]. A callback that an application or a store wrapper has made is always called.
    pub fn wake_others<'a>(&self, served: impl IntoIterator<Item = &'a SessionWaker> + Clone) {
        let wakes = Arc::clone(&lock(&self.0).wakes);
        for (_, wake) in wakes.iter() {
            let mut served = served.clone().into_iter();
            if !served.any(|waker| Arc::ptr_eq(&waker.replaces, wake)) {
                wake();
            }
        }
    }

    /// Not public API. Whether [`wake_others`](Self::wake_others) would call a callback.
    #[doc(hidden)]
    pub fn has_others<'a>(&self, served: impl Iterator<Item = &'a SessionWaker> + Clone) -> bool {
        let is_served = |wake: &WakeUp| served.clone().any(|one| Arc::ptr_eq(&one.replaces, wake));
        lock(&self.0).wakes.iter().any(|(_, wake)| !is_served(wake))
    }

    /// Registers the callback `wake`. It stays registered until the returned guard is dropped.
    #[must_use = "dropping the guard ends the watch"]
    pub fn add(&self, wake: WakeUp) -> WatchGuard {
        let mut list = lock(&self.0);
        list.last += 1;
        let number = list.last;
        let added = list.wakes.iter().cloned().chain([(number, wake)]);
        list.wakes = Arc::new(added.collect());
        Box::new(Listed {
            watchers: self.clone(),
            number,
        })
    }
}

impl fmt::Debug for Watchers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watchers")
            .field("count", &lock(&self.0).wakes.len())
            .finish()
    }
}

/// Takes its entry off the list when dropped.
struct Listed {
    watchers: Watchers,
    number: u64,
}

impl Drop for Listed {
    fn drop(&mut self) {
        let mut list = lock(&self.watchers.0);
        let others = list.wakes.iter().filter(|(other, _)| *other != self.number);
        list.wakes = Arc::new(others.cloned().collect());
    }
}
