//! Plans the actions that repeat handled deliveries.

use super::{Admin, Plan, Why};
use crate::clock::Timestamp;
use crate::error::{Error, Result};
use crate::event::HandlerId;
use crate::store::DeliveryId;

impl Admin {
    pub(super) async fn plan_deliver_again(&self, plan: &mut Plan, id: &DeliveryId) -> Result {
        let found = self.explain(id).await?;
        plan.summary = format!("The delivery {id}");
        if found.why != Why::Done {
            plan.has_nothing_to_do(found.sentence);
        } else if found.event.is_some_and(|event| event.is_erased) {
            plan.has_nothing_to_do("The event's payload has been erased, so it cannot run again");
        } else {
            plan.notes.push("the delivery keeps its event's place in the key, but later events with the same key may already have run".into());
            warn_of_repeats(plan, id.handler());
            self.warn_of_standstill(plan, id.handler()).await?;
        }
        Ok(())
    }

    /// Extends the plan of a backfill.
    pub(super) async fn plan_backfill_again(
        &self,
        plan: &mut Plan,
        handler: &HandlerId,
        since: Option<Timestamp>,
    ) -> Result {
        require_since(since)?;
        self.plan_backfill(plan, handler, since).await?;
        plan.summary += " or has handled";
        let skipped = "erased events and unfinished, dead or discarded deliveries are skipped";
        plan.notes.push(skipped.into());
        warn_of_repeats(plan, handler);
        Ok(())
    }
}

/// A repetition of everything suggests a rebuild in place, but no store can prove that its history is whole.
pub(super) fn require_since(since: Option<Timestamp>) -> Result {
    since.map(drop).ok_or_else(|| {
        Error::configuration(
            "`backfill --again` needs `--since`, and only repeats the events that are still stored: do not empty a table for it, but fill a second table with a new handler, as \"Rebuilding a read model\" in the manual describes",
        )
    })
}

fn warn_of_repeats(plan: &mut Plan, handler: &HandlerId) {
    let unrecorded =
        "a delivery that a release before 0.13.0 discarded counts as handled, so it runs";
    plan.notes.push(unrecorded.into());
    plan.warnings.extend([
        match handler.is_route() {
            true => format!("{handler} sends its events again"),
            false => format!("{handler} repeats its writes, and publishes its events again, unless it checks `is_rerun()`"),
        },
        "The idempotency key stays the same, so a receiver that has seen it may drop the repeated call or message".to_owned(),
    ]);
}
