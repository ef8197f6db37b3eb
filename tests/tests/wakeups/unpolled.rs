//! A store wrapper for workers that sweep only while they share out their lanes.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use relaybus::bus::RelayBusBuilder;
use relaybus::clock::Timestamp;
use relaybus::store::{
    EventStore, Intercepted, Interceptor, Settled, Settlement, StoreSession, Turn, TurnRequest,
    Verdict,
};
use relaybus::{DispatcherOptions, RelayBus, Result};
use relaybus_servers::wait::Wait;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Fault {
    AlwaysCaughtUp,
    /// Every third claim ignores its first handler.
    LeavesOutAHandler,
}

pub(crate) type Unpolled<S> = Intercepted<S, NoPolls>;

pub(crate) struct NoPolls {
    fault: Option<Fault>,
    wants_sweep: AtomicBool,
    pub(crate) claims: AtomicUsize,
}

pub(crate) fn builder<S: EventStore>(
    inner: S,
    options: DispatcherOptions,
    fault: Option<Fault>,
) -> RelayBusBuilder<Unpolled<S>> {
    let store = Unpolled::new(
        inner,
        NoPolls {
            fault,
            wants_sweep: false.into(),
            claims: 0.into(),
        },
    );
    RelayBus::builder(store)
        .dispatcher(options.poll_interval("1h").lease("6h"))
        .reports(false)
}

/// Starts the workers, and lets them sweep in turn until each has its lanes.
pub(crate) async fn start<S: EventStore>(workers: &[RelayBus<Unpolled<S>>]) {
    for worker in workers {
        worker.start().await.unwrap();
    }
    for worker in workers.iter().cycle().take(6 * workers.len()) {
        sweep(worker).await;
    }
}

/// Makes the worker sweep, as a poll does, and waits for that.
pub(crate) async fn sweep<S: EventStore>(worker: &RelayBus<Unpolled<S>>) {
    request_sweep(worker);
    let wait = Wait::at_most(Duration::from_secs(60)).every(Duration::from_millis(2));
    wait.until("a sweep", async || !worker.store().wants_sweep.load(SeqCst))
        .await;
}

pub(crate) fn request_sweep<S: EventStore>(worker: &RelayBus<Unpolled<S>>) {
    worker.store().wants_sweep.store(true, SeqCst);
    worker.wake();
}

impl Interceptor for NoPolls {
    const KEEPS_CLOCK: bool = true;

    async fn turn(
        &self,
        session: &mut dyn StoreSession,
        request: &TurnRequest<'_>,
    ) -> Result<Turn> {
        let (mut request, sweeps) = (request.clone(), self.wants_sweep.load(SeqCst));
        request.sweep |= sweeps;
        if let Some(claim) = &mut request.claim
            && self.claims.fetch_add(1, SeqCst).is_multiple_of(3)
            && self.fault == Some(Fault::LeavesOutAHandler)
        {
            claim.handlers = &claim.handlers[1..];
        }
        let mut turn = session.turn(&request).await?;
        turn.look_again = None;
        if let (Some(claim), Some(Fault::AlwaysCaughtUp)) = (request.claim, self.fault) {
            turn.wakes_by_name = true;
            turn.caught_up = claim
                .handlers
                .iter()
                .map(|one| one.handler.clone())
                .collect();
        }
        self.wants_sweep.fetch_and(!sweeps, SeqCst);
        Ok(turn)
    }

    /// Makes retries due at once, because only a poll finds those that become due later.
    async fn settle(
        &self,
        session: &mut dyn StoreSession,
        settlements: &[Settlement],
        now: Timestamp,
    ) -> Result<Vec<Settled>> {
        let mut settlements = settlements.to_vec();
        for settlement in &mut settlements {
            if let Verdict::Reschedule { due_at, .. } | Verdict::Postpone { due_at, .. } =
                &mut settlement.verdict
            {
                *due_at = now;
            }
        }
        session.settle(&settlements, now).await
    }
}
