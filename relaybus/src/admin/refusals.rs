//! Rejects actions that are unsafe or invalid.

use std::time::Duration;

use super::action::{Action, DeadLetters, Retired};
use super::filters::Retries;
use super::handle::Admin;
use super::words::span;
use crate::error::{Error, Result};
use crate::store::operate::PauseTarget;

const MAX_SPREAD: Duration = Duration::from_secs(30 * 86_400);

impl Admin {
    /// Returns the error if the action must be rejected. This is checked again before each step, because a plan
    /// may be outdated or constructed manually.
    pub(super) async fn refusal(&self, action: &Action) -> Result<Option<Error>> {
        let refusal = match action {
            _ if let (_, Some(spread)) = action.pacing() && spread > MAX_SPREAD => {
                format!(
                    "cannot spread deliveries over `{}`, which is too long: choose 30 days or less",
                    span(spread)
                )
            }
            // An unset variable in a script must not select everything.
            Action::Requeue { selection: DeadLetters { message: Some(text), .. }, .. }
            | Action::Discard { selection: DeadLetters { message: Some(text), .. } }
            | Action::RunRetries { selection: Retries { message: Some(text), .. }, .. }
            | Action::GiveUpRetries { selection: Retries { message: Some(text), .. }, .. } if text.trim().is_empty() => {
                "the message filter is empty: give a part of the error message, or omit the filter".to_owned()
            }
            Action::Purge {
                completed: None,
                dead: None,
            } => "this purge selects nothing, because it has no age limit: give a minimum age for completed events or for dead letters"
                .to_owned(),
            Action::HandOver { from, to } if from == to => {
                format!("cannot hand over deliveries from `{from}` to itself: name a different handler")
            }
            // Two handlers would work on one key at once. A pause does not help, because it is unknown when a worker
            // notices it. The deliveries that a dead worker's session holds would also stay behind.
            Action::HandOver { from, .. } => {
                let workers = self.workers().await?;
                let mut sessions = workers.iter().flat_map(|worker| &worker.sessions);
                let Some(session) = sessions.find(|one| one.handlers.contains(from)) else {
                    return Ok(None);
                };
                format!(
                    "the session `{}` still runs `{from}`: stop its worker, \
                     or use `relaybus end-session` if the worker has died",
                    session.owner
                )
            }
            Action::Unsubscribe { handler, event_type, discard } => {
                let retired = Retired { handler, event_type: event_type.as_ref(), discard: *discard };
                return self.unsubscribe_refusal(retired).await;
            }
            Action::Pause(target) | Action::Resume(target) if target.key.is_none() => {
                return self.backfill_refusal(action, &target.handler).await;
            }
            _ => return Ok(None),
        };
        Ok(Some(Error::configuration(refusal)))
    }

    /// Whether exactly this target has a pause other than an erasure's.
    pub(super) async fn has_lasting_pause(&self, target: &PauseTarget) -> Result<bool> {
        let pauses = self.pauses().await?;
        Ok(pauses
            .iter()
            .any(|pause| pause.target == *target && !pause.is_of_erasure()))
    }
}
