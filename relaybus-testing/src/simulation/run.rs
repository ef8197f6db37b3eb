//! The handle that connects a scenario's bus and fakes to the simulation.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use relaybus::__private::asks_to_wait;
use relaybus::admin::{Action, Actor, Admin};
use relaybus::bus::RelayBusBuilder;
use relaybus::clock::Timestamp;
use relaybus::registry::HandlerCall;
use relaybus::store::{DeliveryPage, DeliveryQuery, DeliveryRecord, DeliveryStatus, EventStore};
use relaybus::{Error, RelayBus, Result};
use tower::layer::layer_fn;
use tower::util::BoxCloneSyncService;
use tower::{ServiceExt, service_fn};

use super::calls::Calls;
use super::plan::{FaultKind, Plan};
use super::unwind;
use super::waits::Waits;

const MAX_RELEASES: usize = 1_000;
/// A postponement that only [`Run::drain`] ends.
const UNTIL_RELEASED: Duration = Duration::from_secs(86_400);

type Inner = BoxCloneSyncService<HandlerCall, (), Error>;

/// One run of a scenario. Clones refer to the same run.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Run(Arc<Mutex<Calls>>);

impl Run {
    /// Adds the layer that injects faults, and sets the dispatcher's concurrency to 1. If the bus has the default retry
    /// policy, it also lowers the attempt limit to ten. Call this last before `build`, and do not start the bus.
    pub fn attach<S: EventStore>(&self, builder: RelayBusBuilder<S>) -> RelayBusBuilder<S> {
        let layer = layer_fn(|inner: Inner| {
            let run: Self = self.clone();
            service_fn(move |call: HandlerCall| run.clone().call(inner.clone(), call))
        });
        builder.__one_at_a_time().layer(layer)
    }

    /// Runs all due deliveries, and then the postponed ones and the retries, without waiting. An event that was published
    /// with a delay waits until the scenario advances its clock. So does a delivery that keeps postponing itself, and the
    /// check fails if the scenario ends before that delivery has finished.
    ///
    /// # Errors
    /// Returns the store's error, or `RELAYBUS_LIFECYCLE` if other deliveries remain after 1,000 retries and postponements.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the running handler, and leaves the remaining deliveries pending.
    pub async fn drain<S: EventStore>(&self, bus: &RelayBus<S>) -> Result {
        let admin: Admin = bus.admin();
        self.calls().waits.begin_drain();
        for releases in 0_usize.. {
            let now: Timestamp = admin.now().await?;
            bus.drain().await?;
            self.calls().fallible = None;
            let mut pending = list(bus, DeliveryStatus::Pending).await?;
            pending.retain(|record| !self.calls().waits.waits_for_clock(&record.id));
            let Some(delivery) = self.calls().release_next(&pending, now) else {
                break;
            };
            let is_at_limit = releases > 0 && releases.is_multiple_of(MAX_RELEASES);
            if is_at_limit && !self.calls().waits.learn_at_limit() {
                return Err(Error::lifecycle(format!(
                    "handler `{}` has not finished after {MAX_RELEASES} retries and postponements: let it succeed, or limit its attempts",
                    delivery.handler()
                )));
            }
            let plan = admin.plan(Action::RunNow { delivery }).await?;
            admin.act(plan, &Actor::new("simulation"), "").await?;
        }
        let dead: Vec<DeliveryRecord> = list(bus, DeliveryStatus::Dead).await?;
        self.calls().record_dead(&dead);
        Ok(())
    }

    /// Marks a place where an external call can fail. Call it in a fake before the effect, for a lost request, and after
    /// the effect, for a lost response.
    ///
    /// For [`FaultKind::Abandon`], this method unwinds out of the handler, without poisoning any mutex. In another task,
    /// such as a fake server's, it returns an error instead, and the handler is dropped where it awaits.
    ///
    /// A fake must therefore not rely on its code after this call, or on `std::thread::panicking()`.
    ///
    /// # Errors
    /// Returns a retryable error if this run injects one here. It never fails in a last attempt, or while no handler runs.
    pub fn fault_point(&self) -> Result {
        if self.calls().will_abandon() {
            return self
                .inject(FaultKind::Abandon)
                .inspect_err(|_| unwind::leave());
        }
        self.inject(FaultKind::Error)
    }

    pub(super) fn new(plan: Plan, waits: Waits) -> Self {
        Self(Arc::new(Mutex::new(Calls::new(plan, waits))))
    }

    pub(super) fn calls(&self) -> MutexGuard<'_, Calls> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn call(self, inner: Inner, call: HandlerCall) -> Result {
        let Some(ids) = self.calls().begin(&call) else {
            return Err(Error::postponed(UNTIL_RELEASED));
        };
        let result: Result = AssertUnwindSafe(self.until_abandoned(inner.oneshot(call)))
            .catch_unwind()
            .await
            .unwrap_or_else(|panic| {
                self.calls()
                    .panicked
                    .extend(ids.first().map(|id| id.handler().clone()));
                self.calls().waits.record_attempt(&ids);
                resume_unwind(panic)
            })
            .and_then(|()| self.inject(FaultKind::Duplicate));
        self.calls().fallible = None;
        match &result {
            Ok(()) => self.calls().release(&ids),
            // A rate limit would pause the whole handler in real time.
            Err(error) if asks_to_wait(error) => {
                self.calls().postpone(&ids);
                return Err(Error::postponed(UNTIL_RELEASED));
            }
            Err(_) => {}
        }
        self.calls().waits.record_attempt(&ids);
        // The bus would wait in real time for a worker that can decode the payload.
        result.map_err(|error| match error {
            Error::EventValidation { .. } => Error::non_retryable(error.to_string()),
            error => error,
        })
    }

    async fn until_abandoned(&self, handler: impl Future<Output = Result>) -> Result {
        if !self.calls().will_abandon() {
            return handler.await;
        }
        let mut handler = pin!(handler);
        let is_running = || self.calls().will_abandon();
        poll_fn(|context| {
            if is_running()
                && let Some(poll) = unwind::scope(|| handler.as_mut().poll(context))
                && is_running()
            {
                return poll;
            }
            Poll::Ready(Err(injected(FaultKind::Abandon)))
        })
        .await
    }

    fn inject(&self, kind: FaultKind) -> Result {
        if self.calls().fails(kind) {
            return Err(injected(kind));
        }
        Ok(())
    }
}

fn injected(kind: FaultKind) -> Error {
    Error::Handler {
        source: format!("the simulation injected the fault `{kind:?}`").into(),
    }
}

async fn list<S: EventStore>(
    bus: &RelayBus<S>,
    status: DeliveryStatus,
) -> Result<Vec<DeliveryRecord>> {
    let mut query: DeliveryQuery = DeliveryQuery::all().status(status);
    let mut records: Vec<DeliveryRecord> = Vec::new();
    loop {
        let page: DeliveryPage = bus.list_deliveries(&query).await?;
        records.extend(page.deliveries);
        match page.next {
            Some(next) => query = query.after(next),
            None => return Ok(records),
        }
    }
}
