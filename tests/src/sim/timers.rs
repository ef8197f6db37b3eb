//! Timers in the simulation. All publishers set and cancel the same few timers, and any process may fire them.
//!
//! **Each committed timer is replaced, cancelled or published, exactly once. Setting or cancelling a timer correctly
//! reports whether one was pending.** Publishers report their changes to the model, and committed events show which
//! timers have fired.

use std::sync::{Arc, Mutex, Weak};

use fastrand::Rng;
use relaybus::clock::Timestamp;
use relaybus::memory::MemoryTransaction;
use relaybus::store::timers::{StoredTimer, TimerFound, TimerWrite};
use relaybus::store::{EventStore, NewEvent, TransactionOptions};
use relaybus::{RelayBus, Result};

use super::Mutation;
use super::handlers::Alpha;
use super::model::{Model, Name};
use super::process::{Process, millis};
use super::store::SimStore;
use super::transaction::SimTransaction;
use super::world::lock;

/// The header in which a timer's event carries the timer's name.
const HEADER: &str = "timer";

/// A request to set or cancel a timer. Times are in milliseconds.
#[derive(Clone, Debug)]
pub(super) struct Change {
    name: String,
    key: Option<String>,
    /// `None` cancels the timer.
    delay: Option<u64>,
    has_max_wait: bool,
}

impl Change {
    pub(super) fn draw(rng: &mut Rng, key: Option<String>) -> Self {
        Self {
            name: format!("timer-{}", rng.u32(..3)),
            key,
            delay: [None, None, Some(1), Some(30), Some(200), Some(1_000)][rng.usize(..6)],
            has_max_wait: rng.u32(..3) == 0,
        }
    }

    pub(super) async fn write(
        &self,
        process: &Arc<Process>,
        bus: &RelayBus<SimStore>,
        tx: &mut SimTransaction,
        event: Alpha,
    ) -> Result {
        let (id, was_pending): (Option<String>, bool) = match self.delay.map(millis) {
            None => (None, bus.cancel_timer(tx, &self.name).await?),
            Some(delay) => {
                let mut set = bus
                    .publish(tx, event)
                    .header(HEADER, self.name.clone())
                    .delay(delay)
                    .timer(&self.name);
                if let Some(key) = &self.key {
                    set = set.key(key.clone());
                }
                if self.has_max_wait {
                    set = set.max_wait(delay);
                }
                let receipt = set.await?;
                (Some(receipt.id.to_string()), receipt.replaced_timer())
            }
        };
        let (process, name): (Arc<Process>, String) = (process.clone(), self.name.clone());
        tx.on_commit(move || {
            process.say(format_args!(
                "SETS {name} to {id:?}, was pending: {was_pending}"
            ));
            process
                .world
                .model(|model| model.timer_changed(name, id, was_pending));
        });
        Ok(())
    }
}

impl Model {
    /// Records that a committed transaction has set the timer `name` to the event `id`, or has cancelled it if `id` is
    /// `None`.
    fn timer_changed(&mut self, name: String, id: Option<String>, was_pending: bool) {
        let pending: Option<String> = self.timers.remove(&name);
        if pending.is_some() != was_pending {
            let text: String =
                format!("reported {was_pending}, but the pending event was {pending:?}");
            self.broke(
                "the result of a set or a cancel is true",
                &(String::new(), name.clone()),
                text,
            );
        }
        self.timers.extend(id.map(|id| (name, id)));
    }

    /// If a committed event belongs to a timer, it must be that timer's pending event.
    pub(super) fn check_fired(&mut self, event: &NewEvent) {
        let Some(name) = event.envelope.headers.get(HEADER) else {
            return;
        };
        let pending: Option<String> = self.timers.remove(name);
        if pending.as_deref() != Some(event.envelope.id.as_str()) {
            let fired: Name = (event.envelope.id.to_string(), name.to_owned());
            self.broke(
                "only a pending timer fires",
                &fired,
                format!("the pending event was {pending:?}"),
            );
        }
    }
}

/// The timer writes of one transaction. They have an in-memory transaction of their own, which commits with the main one.
///
/// A simulated crash does not drop the process's futures, so it must roll these writes back explicitly to release their
/// locks.
#[derive(Default)]
pub(super) struct TimerWrites(Mutex<Option<MemoryTransaction>>);

impl TimerWrites {
    pub(super) fn take(&self) -> Option<MemoryTransaction> {
        lock(&self.0).take()
    }

    pub(super) async fn put(
        &self,
        process: &Process,
        timer: &TimerWrite<'_>,
    ) -> Result<TimerFound> {
        let mut tx: MemoryTransaction = self.open(process).await?;
        let found: Result<TimerFound> = process.world.store.put_timer(&mut tx, timer).await;
        let is_ignored: bool =
            process.world.mutation == Mutation::IgnoreCancels && timer.body.is_none();
        // The process can crash while it waits for the lock.
        *lock(&self.0) = (!process.gate.is_dead() && !is_ignored).then_some(tx);
        found
    }

    pub(super) async fn take_due(
        &self,
        process: &Process,
        names: &[&str],
        now: Timestamp,
    ) -> Result<Vec<StoredTimer>> {
        let mut tx: MemoryTransaction = self.open(process).await?;
        let mut taken: Vec<StoredTimer> =
            process.world.store.take_timers(&mut tx, names, now).await?;
        if process.world.mutation == Mutation::LoseTimers {
            taken.iter_mut().for_each(|timer| timer.body = None);
        }
        *lock(&self.0) = (process.world.mutation != Mutation::KeepFiredTimers).then_some(tx);
        Ok(taken)
    }

    async fn open(&self, process: &Process) -> Result<MemoryTransaction> {
        match self.take() {
            Some(tx) => Ok(tx),
            None => {
                process
                    .world
                    .store
                    .begin(&TransactionOptions::default())
                    .await
            }
        }
    }
}

impl Process {
    pub(super) fn new_timer_writes(&self) -> Arc<TimerWrites> {
        let writes: Arc<TimerWrites> = Arc::default();
        lock(&self.timer_writes).push(Arc::downgrade(&writes));
        writes
    }

    /// Releases the timers of a crashed process, as a database does when the connections close.
    pub(super) fn roll_back_timers(&self) {
        for writes in lock(&self.timer_writes).iter().filter_map(Weak::upgrade) {
            drop(writes.take());
        }
    }
}
