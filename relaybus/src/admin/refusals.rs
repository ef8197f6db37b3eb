//! Actions that are refused, because they would do harm or have no meaning.

use std::time::Duration;

use super::action::Action;
use super::handle::Admin;
use super::words::span;
use crate::error::{Error, Result};
use crate::handler_id::HandlerId;

const LONGEST_SPREAD: Duration = Duration::from_secs(30 * 86_400);

impl Admin {
    /// Why it must not be done. That is asked again before the deed: a plan may be old, or made by hand.
    pub(super) async fn refusal(&self, action: &Action) -> Result<Option<Error>> {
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
            // Two handlers would work on one key at once. A pause does not help: nobody knows when a
            // worker has heard of it. And what a dead worker's session holds would stay behind.
            Action::HandOver { from, .. } => {
                let workers = self.workers().await?;
                let mut sessions = workers.iter().flat_map(|worker| &worker.sessions);
                let Some(session) = sessions.find(|one| one.handlers.contains(from)) else {
                    return Ok(None);
                };
                format!(
                    "the session `{}` still has `{from}`: stop its worker; if that is gone, `relaybus end-session` ends it",
                    session.owner
                )
            }
            _ => return Ok(None),
        };
        Ok(Some(Error::configuration(refusal)))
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
