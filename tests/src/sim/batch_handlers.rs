//! The batch handler of a plan. A closure cannot take a batch, so each variant is a `#[consumer]` function that gets its
//! attempt limit and its timeout from the bus.

use std::sync::Arc;

use relaybus::registry::{BatchContext, HandlerList};
use relaybus::{AnyTransaction, BoxError, Envelope, State, consumer, handlers};

use super::handlers::{Alpha, Input, ScheduledAlpha, SimEvent, call};
use super::plan::HandlerPlan;
use super::process::Process;
use super::transaction::Simulated;

/// The batch handler with the options that `plan` specifies.
pub(super) fn list(plan: &HandlerPlan) -> HandlerList<Simulated> {
    match (plan.is_scheduled, plan.parks) {
        (false, false) => releasing::list(plan),
        (false, true) => parking::list(plan),
        (true, false) => scheduled_releasing::list(plan),
        (true, true) => scheduled_parking::list(plan),
    }
}

macro_rules! variant {
    ($module:ident, $event:ident, $on_dead:tt) => {
        mod $module {
            use super::*;

            pub(super) fn list(plan: &HandlerPlan) -> HandlerList<Simulated> {
                if plan.transactional {
                    handlers![in_transaction]
                } else {
                    handlers![plain]
                }
            }

            #[consumer($event, id = "bulk", batch = 4, on_dead = $on_dead)]
            async fn plain(
                events: Vec<Envelope<$event>>,
                process: State<Arc<Process>>,
                context: BatchContext,
            ) -> Result<(), BoxError> {
                call(&process, inputs(&events), None, context.first()).await
            }

            #[consumer($event, id = "bulk", transactional, batch = 4, on_dead = $on_dead)]
            async fn in_transaction(
                events: Vec<Envelope<$event>>,
                tx: &mut AnyTransaction,
                process: State<Arc<Process>>,
                context: BatchContext,
            ) -> Result<(), BoxError> {
                call(&process, inputs(&events), Some(tx), context.first()).await
            }
        }
    };
}

variant!(releasing, Alpha, "release");
variant!(parking, Alpha, "park");
variant!(scheduled_releasing, ScheduledAlpha, "release");
variant!(scheduled_parking, ScheduledAlpha, "park");

fn inputs<E: SimEvent>(events: &[Envelope<E>]) -> Vec<Input> {
    events.iter().map(Input::of).collect()
}
