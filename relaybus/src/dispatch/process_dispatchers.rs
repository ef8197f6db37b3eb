//! Coordinates the dispatchers of one process, so that all of them pause while one isolates a suspected poison message.
//!
//! A crash affects every bus in the process, so all buses share one [`ProcessDispatchers`]. The exception is a bus with a custom
//! clock. It belongs to a test, which may simulate several processes, so it gets its own instance.
//!
//! # Invariant
//!
//! The dispatcher that is isolating a delivery is called the host. While there is a host, no other member starts a
//! claim. A member marks itself as busy *before* it checks for a host, and a host checks for busy members *after* it
//! has become the host, so whichever comes second sees the other.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use crate::engine::Wake;
use crate::panics::lock;

/// The value of `host` when no dispatcher is isolating a delivery.
const NOBODY: u64 = 0;

static PROCESS: LazyLock<ProcessDispatchers> = LazyLock::new(ProcessDispatchers::default);

/// The state that the dispatchers of one process share.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProcessDispatchers(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The member that is isolating a delivery, or is waiting for the others to finish so that it can.
    host: AtomicU64,
    /// The number of members that are running deliveries.
    busy: AtomicUsize,
    /// No member becomes the host before this, in microseconds of the monotonic clock.
    rests_until: AtomicU64,
    members: Mutex<Members>,
}

#[derive(Debug, Default)]
struct Members {
    last: u64,
    wakes: BTreeMap<u64, Wake>,
}

impl ProcessDispatchers {
    /// Returns the instance that is shared by the whole process.
    pub(crate) fn of_this_process() -> Self {
        PROCESS.clone()
    }

    /// Adds a dispatcher. `wake` is signalled when the dispatcher may continue.
    pub(super) fn join(&self, wake: Wake) -> Member {
        let mut members = lock(&self.0.members);
        members.last += 1;
        let number = members.last;
        members.wakes.insert(number, wake);
        Member {
            shared: self.0.clone(),
            number,
            is_busy: false,
        }
    }
}

impl Shared {
    fn wake(&self, who: impl Fn(u64) -> bool) {
        lock(&self.members)
            .wakes
            .iter()
            .filter(|(number, _)| who(**number))
            .for_each(|(_, wake)| wake.wake());
    }
}

/// One dispatcher's membership in the process-wide group.
#[derive(Debug)]
pub(super) struct Member {
    shared: Arc<Shared>,
    number: u64,
    is_busy: bool,
}

impl Member {
    /// Records whether this dispatcher is running deliveries.
    pub(super) fn set_busy(&mut self, is_busy: bool) {
        if is_busy == std::mem::replace(&mut self.is_busy, is_busy) {
            return;
        }
        let shared = &self.shared;
        if is_busy {
            shared.busy.fetch_add(1, Ordering::SeqCst);
        } else {
            shared.busy.fetch_sub(1, Ordering::SeqCst);
            let host = shared.host.load(Ordering::SeqCst);
            if ![NOBODY, self.number].contains(&host) {
                self.shared.wake(|number| number == host);
            }
        }
    }

    /// Returns whether this dispatcher may claim. If so, it is marked as busy.
    pub(super) fn may_claim(&mut self) -> bool {
        let before = self.is_busy;
        self.set_busy(true);
        let may = [NOBODY, self.number].contains(&self.shared.host.load(Ordering::SeqCst));
        if !may {
            self.set_busy(before);
        }
        may
    }

    /// Starts a cooldown: no dispatcher isolates a delivery before `until`.
    pub(super) fn rest(&self, until: Duration) {
        let until = u64::try_from(until.as_micros()).unwrap_or(u64::MAX);
        self.shared.rests_until.fetch_max(until, Ordering::SeqCst);
    }

    pub(super) fn rests_until(&self) -> Duration {
        Duration::from_micros(self.shared.rests_until.load(Ordering::SeqCst))
    }

    /// Tries to become the host. Returns false if there already is one.
    pub(super) fn enter(&self) -> bool {
        self.shared
            .host
            .compare_exchange(NOBODY, self.number, Ordering::SeqCst, Ordering::SeqCst)
            .is_ok()
    }

    /// Whether all other dispatchers are idle.
    pub(super) fn is_alone(&self) -> bool {
        let own = usize::from(self.is_busy);
        self.shared.busy.load(Ordering::SeqCst) <= own
    }

    /// Gives up the host role and wakes the other dispatchers.
    pub(super) fn leave(&self) {
        let left = self.shared.host.compare_exchange(
            self.number,
            NOBODY,
            Ordering::SeqCst,
            Ordering::SeqCst,
        );
        if left.is_ok() {
            self.shared.wake(|number| number != self.number);
        }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.set_busy(false);
        self.leave();
        lock(&self.shared.members).wakes.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_isolating_dispatcher_waits_for_the_others_and_blocks_their_claims() {
        let process_dispatchers = ProcessDispatchers::default();
        let (wake, woken) = (Wake::default(), Wake::default());
        let (mut one, mut other) = (
            process_dispatchers.join(wake.clone()),
            process_dispatchers.join(woken.clone()),
        );
        assert!(other.may_claim() && one.enter());
        assert!(!one.is_alone() && !other.enter(), "one at a time");
        other.set_busy(false);
        assert!(
            wake.take() && one.is_alone(),
            "it hears when the last one has ended"
        );
        assert!(!other.may_claim() && one.may_claim() && one.is_alone());
        one.leave();
        assert!(woken.take() && other.may_claim());
    }

    #[test]
    fn a_dropped_dispatcher_does_not_block_the_others() {
        let process_dispatchers = ProcessDispatchers::default();
        let (mut one, mut other) = (
            process_dispatchers.join(Wake::default()),
            process_dispatchers.join(Wake::default()),
        );
        assert!(one.enter() && one.may_claim());
        drop(one);
        assert!(other.may_claim() && other.enter() && other.is_alone());
    }
}
