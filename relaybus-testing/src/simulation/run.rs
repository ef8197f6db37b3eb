//! The handle that connects a scenario's bus and fakes to the simulation.

use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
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

const MAX_RELEASES: usize = 1_000;
/// A postponement that only [`Run::drain`] ends.
const UNTIL_RELEASED: Duration = Duration::from_secs(86_400);

type Inner = BoxCloneSyncService<HandlerCall, (), Error>;

/// One run of a scenario. Clones refer to the same run.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Run(Arc<Mutex<Calls>>);

impl Run {
    /// Adds the layer that injects faults, and sets the dispatcher's concurrency to 1. Call
    /// this last before `build`, and do not start the bus.
    pub fn attach<S: EventStore>(&self, builder: RelayBusBuilder<S>) -> RelayBusBuilder<S> {
        let layer = layer_fn(|inner: Inner| {
            let run: Self = self.clone();
            service_fn(move |call: HandlerCall| run.clone().call(inner.clone(), call))
        });
        builder.__one_at_a_time().layer(layer)
    }

    /// Runs all due deliveries, and then the postponed ones and the retries, without waiting. An event that was published
    /// with a delay waits until the scenario advances its clock.
    ///
    /// # Errors
    /// Returns the store's error, or `RELAYBUS_LIFECYCLE` if deliveries remain after 1,000 retries and postponements.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the running handler, and leaves the remaining deliveries pending.
    pub async fn drain<S: EventStore>(&self, bus: &RelayBus<S>) -> Result {
        let admin: Admin = bus.admin();
        for releases in 0.. {
            let now: Timestamp = admin.now().await?;
            bus.drain().await?;
            self.calls().fallible = None;
            let pending: Vec<DeliveryRecord> = list(bus, DeliveryStatus::Pending).await?;
            let Some(delivery) = self.calls().release_next(&pending, now) else {
                break;
            };
            if releases == MAX_RELEASES {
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
    /// # Errors
    /// Returns a retryable error if this run injects one here. It never fails in a last attempt, or while no handler runs.
    pub fn fault_point(&self) -> Result {
        self.inject(FaultKind::Error)
    }

    pub(super) fn new(plan: Plan) -> Self {
        Self(Arc::new(Mutex::new(Calls::new(plan))))
    }

    pub(super) fn calls(&self) -> MutexGuard<'_, Calls> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn call(self, inner: Inner, call: HandlerCall) -> Result {
        let Some(ids) = self.calls().begin(&call) else {
            return Err(Error::postponed(UNTIL_RELEASED));
        };
        let result: Result = AssertUnwindSafe(inner.oneshot(call))
            .catch_unwind()
            .await
            .unwrap_or_else(|panic| {
                self.calls()
                    .panicked
                    .extend(ids.first().map(|id| id.handler().clone()));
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
        result
    }

    fn inject(&self, kind: FaultKind) -> Result {
        if self.calls().fails(kind) {
            return Err(Error::Handler {
                source: format!("the simulation injected the fault `{kind:?}`").into(),
            });
        }
        Ok(())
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
