//! Timers that are long overdue.

use super::rank::{Cause, Problem};
use crate::admin::action::Action;
use crate::admin::handle::Admin;
use crate::admin::timers::Timer;
use crate::admin::words::rough_span;
use crate::clock::Timestamp;
use crate::error::Result;
use crate::reports::MINUTE;
use crate::store::DEFAULT_PAGE;
use crate::store::operate::Page;
use crate::store::timers::TimerQuery;

const NEEDS_A_BUS: &str = "Timers fire only while a bus runs whose store has `timers(true)`. If one does, see its log, and look for an open transaction that holds the timer or its ordering key.";

impl Admin {
    pub(super) async fn overdue_timers(&self, now: Timestamp) -> Result<Option<Problem>> {
        let overdue: Page<Timer> = self
            .pending_timers(TimerQuery::new(now.before(MINUTE), DEFAULT_PAGE), 1)
            .await?;
        let problem =
            |headline, detail| Problem::new(Cause::TimerOverdue, headline, detail, "timers");
        let Some(timer) = overdue.items.first() else {
            // Cancelled timers are deleted by the same passes, so that many are evidence too.
            let headline: String = "Timers are not being fired".to_owned();
            return Ok(overdue
                .next
                .map(|_| problem(headline, NEEDS_A_BUS.to_owned())));
        };
        let mut detail: String = match timer.event_type {
            Some(_) => NEEDS_A_BUS.to_owned(),
            None => format!(
                "It cannot be read, because it is damaged or a newer release has set it. Run that release. Only if its event is not needed, run `{}`.",
                Action::cancel_timer(&timer.name).command()
            ),
        };
        if overdue.next.is_some() {
            detail += " Other timers are overdue too.";
        }
        let headline: String = format!(
            "The timer {} has been due for {}",
            timer.name,
            rough_span(now.since(timer.due_at))
        );
        Ok(Some(problem(headline, detail)))
    }
}
