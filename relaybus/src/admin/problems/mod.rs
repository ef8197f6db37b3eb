//! Detects the problems that need an operator, and describes each one with a suggested fix.
//!
//! Each file detects one family of causes, without regard to the others. `rank` then hides the consequences of each cause
//! and orders the rest, so that the first problem names the cause of an incident.
//!
//! A problem's command must be safe to run even if the diagnosis is wrong. An action that drops events is
//! therefore only mentioned in the description, together with its condition.

mod actions;
mod announcements;
mod backlog;
mod crashes;
mod database;
mod failures;
mod need;
mod no_worker;
mod rank;
mod subscriptions;
mod timers;
mod workers;

pub(super) use backlog::HUNG_AFTER;
pub(super) use crashes::{error_code, has_crashed_workers};
pub use need::{Need, NeedKind};

use super::handle::{Admin, answers};
use super::handlers::{HandlerView, Scene};
use crate::error::Result;
use crate::store::operate::DeadGroup;
use rank::Problem;

impl Admin {
    pub(super) async fn needs_in(
        &self,
        scene: &Scene,
        handlers: &[HandlerView],
        dead: &[DeadGroup],
    ) -> Result<Vec<Need>> {
        let of_handlers = handlers.iter().map(|view| async move {
            let mut problems: Vec<Problem> = self.failures(view, scene, dead).await?;
            problems.extend(self.broken_workers(view, scene).await?);
            problems.extend(backlog::behind(view, scene.now));
            Ok(problems)
        });
        let mut problems: Vec<Problem> = answers(of_handlers.collect()).await?.concat();
        problems.extend(self.database(&scene.workers, scene.now).await?);
        problems.extend(self.crashes(scene, handlers).await?);
        problems.extend(self.no_worker(scene, handlers).await?);
        problems.extend(workers::impaired(scene));
        problems.extend(workers::unresponsive(scene, handlers));
        problems.extend(self.hung_attempts(scene).await?);
        problems.extend(self.actions_and_pauses(handlers, scene.now).await?);
        // A monitoring role may lack the privileges to read subscriptions and timers.
        let of_subscriptions = self.subscription_problems(handlers, scene.now).await;
        problems.extend(database::or_none(of_subscriptions));
        let overdue = self.overdue_timers(scene.now).await;
        problems.extend(database::or_none(overdue.map(Vec::from_iter)));
        problems.extend(database::or_none(self.unannounced(scene).await));
        Ok(rank::ranked(problems))
    }
}
