//! Actions that are refused, because they would do harm or have no meaning.

use std::time::Duration;

use super::action::Action;
use super::handle::Admin;
use super::words::span;
use crate::error::{Error, Result};
use crate::handler_id::HandlerId;

const LONGEST_SPREAD: Duration = Duration::from_secs(30 * 86_400);

impl Admin {
    /// Refuses what must not be done. It is asked again before the deed: a plan may be old, or made by hand.
    pub(super) async fn check(&self, action: &Action) -> Result {
        let refusal = match action {
            Action::Requeue {
                spread: Some(spread),
                ..
            } if *spread > LONGEST_SPREAD => {
                format!(
                    "a spread of `{}` is too long: choose 30 days or less",
                    span(*spread)
                )
            }
            Action::Purge {
                completed: None,
                dead: None,
            } => "this purge selects nothing: say how old completed events or dead letters must be"
                .to_owned(),
            Action::HandOver { from, to } if from == to => {
                format!("`{from}` has these deliveries already: name another handler")
            }
            // Two handlers would work on one key at once.
            Action::HandOver { from, .. }
                if self.has_worker(from).await? && !self.is_paused(from).await? =>
            {
                format!(
                    "a worker still runs `{from}`: pause it or stop that worker, then hand it over"
                )
            }
            _ => return Ok(()),
        };
        Err(Error::configuration(refusal))
    }

    pub(super) async fn has_worker(&self, handler: &HandlerId) -> Result<bool> {
        Ok(self
            .workers()
            .await?
            .iter()
            .any(|worker| worker.runs(handler)))
    }

    pub(super) async fn is_paused(&self, handler: &HandlerId) -> Result<bool> {
        Ok(self
            .pauses()
            .await?
            .iter()
            .any(|pause| pause.target.covers(handler, None)))
    }
}
