//! Plans and executes admin actions, for both the pages and the API.

use relaybus::admin::{Action, ActionRecord, Plan};
use relaybus::{Error, Result};

use crate::request::AuthorizedRequest;

pub(crate) enum Operation {
    Begin(Box<Plan>, String),
    Continue(u64),
    Abandon(u64),
}

pub(crate) fn admit(request: &AuthorizedRequest) -> Result {
    if !request.may_act() {
        return Err(Error::Forbidden {
            actor: request.actor.name.clone(),
        });
    }
    Ok(())
}

/// Planning counts a selection exactly, which can be slow, so it requires the same access as executing.
pub(crate) async fn plan(request: &AuthorizedRequest, action: Action) -> Result<Plan> {
    admit(request)?;
    request.admin.plan(action).await
}

/// Runs in a separate task, so that a closed browser tab or a proxy timeout does not interrupt the action.
pub(crate) async fn act(request: &AuthorizedRequest, operation: Operation) -> Result<ActionRecord> {
    let (site, admin, actor) = (
        request.site.clone(),
        request.admin.clone(),
        request.actor.clone(),
    );
    let done = tokio::spawn(async move {
        let record = match operation {
            Operation::Begin(plan, reason) => admin.act(*plan, &actor, &reason).await,
            Operation::Continue(number) => admin.continue_action(number, &actor).await,
            Operation::Abandon(number) => admin.abandon_action(number, &actor).await,
        };
        record.inspect(|_| site.has_changed())
    });
    done.await.map_err(|error| {
        Error::store(
            "the action was interrupted: check its progress in the audit log",
            Some(error.into()),
        )
    })?
}
