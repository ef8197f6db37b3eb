//! Plans and executes admin actions, for both the pages and the API.

use relaybus::admin::{Action, ActionRecord, Plan};
use relaybus::{Error, Result};

use crate::visit::Visit;

pub(crate) enum Deed {
    Begin(Box<Plan>, String),
    Continue(u64),
    Abandon(u64),
}

pub(crate) fn admit(visit: &Visit) -> Result {
    if !visit.may_act() {
        return Err(Error::Forbidden {
            actor: visit.actor.name.clone(),
        });
    }
    Ok(())
}

/// Planning counts a selection exactly, which can be slow, so it requires the same access as executing.
pub(crate) async fn plan(visit: &Visit, action: Action) -> Result<Plan> {
    admit(visit)?;
    visit.admin.plan(action).await
}

/// Runs in a separate task, so that a closed browser tab or a proxy timeout does not interrupt the action.
pub(crate) async fn act(visit: &Visit, deed: Deed) -> Result<ActionRecord> {
    let (site, admin, actor) = (visit.site.clone(), visit.admin.clone(), visit.actor.clone());
    let done = tokio::spawn(async move {
        let record = match deed {
            Deed::Begin(plan, reason) => admin.act(*plan, &actor, &reason).await,
            Deed::Continue(number) => admin.continue_action(number, &actor).await,
            Deed::Abandon(number) => admin.abandon_action(number, &actor).await,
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
