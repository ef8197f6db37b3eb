//! Plans the actions that repeat handled deliveries, and protects a rebuild from an incomplete history.
//!
//! **Invariant:** a backfill repeats a handler's whole history only if no event can have been purged. Events are deleted in two ways:
//!
//! | Purge | Why none has happened |
//! | --- | --- |
//! | Retention, also of release 0.12.0 | It obeys the record `completed=forever`, which says whether it was written before the store's first event. A record that is cleared, or renewed by 0.12.0, loses that fact. |
//! | An operator's, of any release | Each of its transactions adds its deletions to its audit log entry, which is never deleted. |

use super::{Action, Admin, Plan, Why, records::Progress};
use crate::clock::Timestamp;
use crate::engine::Records;
use crate::error::{Error, Result};
use crate::handler_id::HandlerId;
use crate::store::{DeliveryId, operate::Record};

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
        self.plan_backfill(plan, handler, since).await?;
        plan.summary += " or has handled";
        let skipped = "erased events and unfinished, dead or discarded deliveries are skipped";
        plan.notes.push(skipped.into());
        warn_of_repeats(plan, handler);
        if since.is_none() {
            self.require_whole_history(handler).await?;
        } else if let Some(cause) = self.possible_purge().await? {
            plan.warnings.push(format!("Events may have been purged or erased, because {cause}. A read model that you empty would lose them"));
        }
        Ok(())
    }

    pub(crate) async fn require_whole_history(&self, handler: &HandlerId) -> Result {
        let Some(cause) = self.possible_purge().await? else {
            return Ok(());
        };
        Err(Error::configuration(format!(
            "cannot repeat the whole history of `{handler}`, because events may have been purged or erased ({cause}): its read model cannot be rebuilt, so do not empty it; if repeating its writes is harmless, pass `--since` to repeat the events that remain"
        )))
    }

    /// Says why events may have been purged, or their payloads erased by retention.
    async fn possible_purge(&self) -> Result<Option<String>> {
        let records: Records = Records::read(self.store.state()).await?;
        if !records.all.iter().any(|one| one.is_from_start) {
            let cause = "the store has no record of `keep_completed()` from its first start";
            return Ok(Some(cause.to_owned()));
        }
        if records.shortest_in_use().erases() {
            return Ok(Some("retention erases finished payloads".to_owned()));
        }
        let purge = |record: Record| match Progress::of(&record).ok()?.action {
            Action::Purge { completed, .. } if record.count > 0 => completed.map(|_| record.number),
            _ => None,
        };
        let purges: Vec<u64> = self.search_audit_log(purge).await?;
        Ok((purges.first()).map(|number| format!("action {number} was a purge")))
    }
}

fn warn_of_repeats(plan: &mut Plan, handler: &HandlerId) {
    let unrecorded =
        "a delivery that a release before 0.13.0 discarded counts as handled, so it runs";
    plan.notes.push(unrecorded.into());
    plan.warnings.extend([
        format!("{handler} repeats its writes, and publishes its events again"),
        "The idempotency key stays the same, so a receiver that has seen it may drop the repeated call or message".to_owned(),
    ]);
}
