//! Lets a store warn a dispatcher that other workers may take over its session before the lease expires.
//!
//! Besides the lease, a store may use a liveness lock to detect dead processes: for example, a lock on a
//! connection, which the server releases when the process dies. Other workers cannot distinguish a dead process
//! from a lost connection, so they wait slightly longer than [`ALARM_TIME`] before they take over. A live process
//! notices the lost connection immediately. Within that time it either confirms to the store that it is alive, or
//! cancels its handlers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use std::time::Duration;

use tokio::sync::Notify;

/// The grace period for running handlers after a takeover warning. A store sends this warning through a [`LeaseAlarm`]
/// when other workers may soon take over a dispatcher's deliveries.
///
/// Once this time has passed since the warning, the dispatcher cancels the handlers that are still running. It starts
/// no new handlers until it has renewed its lease.
///
/// After warning a dispatcher of a takeover, the store must wait longer than `ALARM_TIME` before it gives that
/// dispatcher's deliveries to other workers. The dispatcher then has time to cancel its handlers first.
pub const ALARM_TIME: Duration = Duration::from_secs(1);

/// A warning signal from a store to a dispatcher. It means that other workers may take over the dispatcher's
/// deliveries, even though its lease has not expired yet.
///
/// The dispatcher passes the alarm in its [`SessionRequest`](super::SessionRequest). The store raises the alarm, for
/// example, when it loses the connection that holds its liveness lock. That database lock shows other workers that this
/// process is alive.
#[derive(Clone, Debug, Default)]
pub struct LeaseAlarm(Arc<Alarm>);

#[derive(Debug, Default)]
struct Alarm {
    /// How often it rang.
    rings: AtomicU64,
    /// The last ring that was taken back.
    calmed: AtomicU64,
    changed: Notify,
}

impl LeaseAlarm {
    /// Warns the dispatcher that other workers may consider it dead and take over its deliveries. The warning applies
    /// until the dispatcher renews its lease.
    pub fn ring(&self) {
        self.0.rings.fetch_add(1, Ordering::SeqCst);
        self.0.changed.notify_one();
    }

    /// Withdraws the warning that [`ring`](Self::ring) gave. Call this when the dispatcher is no longer at risk of an
    /// early takeover, for example because the connection was lost only through a database server restart.
    ///
    /// If less than [`ALARM_TIME`] has passed since the warning, the dispatcher lets its handlers continue instead of
    /// cancelling them.
    pub fn calm(&self) {
        self.0.calmed.store(self.rings(), Ordering::SeqCst);
        self.0.changed.notify_one();
    }

    /// Returns whether the dispatcher that this alarm belongs to still exists.
    #[must_use]
    pub fn is_heard(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    pub(crate) fn rings(&self) -> u64 {
        self.0.rings.load(Ordering::SeqCst)
    }

    pub(crate) fn is_calmed(&self) -> bool {
        self.0.calmed.load(Ordering::SeqCst) == self.rings()
    }

    /// Waits until it rings or is calmed.
    pub(crate) async fn changed(&self) {
        self.0.changed.notified().await;
    }
}
