//! Plans and executes admin actions, for both the pages and the API.

use std::time::Duration;

use relaybus::__private::Escaped;
use relaybus::admin::{Action, ActionRecord, Plan};
use relaybus::{Error, Result};
use tokio::sync::oneshot;

use crate::request::{AuthorizedRequest, ROWS};

/// How long a page waits for an action that scans the store before it shows the progress instead.
const SCAN_WAIT: Duration = Duration::from_secs(1);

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
    for handler in action.handlers() {
        request.require_known(handler).await?;
    }
    request.admin.plan(action).await
}

/// Whether the action reads all stored events, which can take minutes.
pub(crate) fn scans(action: &Action) -> bool {
    matches!(
        action,
        Action::Backfill { .. } | Action::BackfillAgain { .. } | Action::EraseKey { .. }
    )
}

/// Does the same as [`act`], but returns the unfinished record of a scan that takes long, which continues, and of an
/// erasure that waits for the operator.
pub(crate) async fn act_for_page(
    request: &AuthorizedRequest,
    operation: Operation,
) -> Result<ActionRecord> {
    let action: Action = match &operation {
        Operation::Begin(plan, _) => plan.action.clone(),
        Operation::Continue(number) => request.admin.action(*number).await?.action,
        Operation::Abandon(_) => return act(request, operation).await,
    };
    let mut done = std::pin::pin!(act(request, operation));
    if !scans(&action) {
        return done.await;
    }
    loop {
        let error: Option<Error> = match tokio::time::timeout(SCAN_WAIT, &mut done).await {
            Ok(Ok(record)) => return Ok(record),
            ended => ended.ok().and_then(Result::err),
        };
        let mut recent = request.admin.actions(None, ROWS).await?.into_iter();
        let own = recent.find(|record| !record.is_finished && record.action == action);
        if let Some(record) = own.filter(|record| error.is_none() || record.stall.is_some()) {
            request.site.has_changed();
            return Ok(record);
        }
        error.map_or(Ok(()), Err)?;
    }
}

/// Runs in a separate task, so that a closed browser tab or a proxy timeout does not interrupt the action.
pub(crate) async fn act(request: &AuthorizedRequest, operation: Operation) -> Result<ActionRecord> {
    let (site, admin, actor) = (
        request.site.clone(),
        request.admin.clone(),
        request.actor.clone(),
    );
    let (sender, done) = oneshot::channel::<Result<ActionRecord>>();
    tokio::spawn(async move {
        let record = match operation {
            Operation::Begin(plan, reason) => admin.act(*plan, &actor, &reason).await,
            Operation::Continue(number) => admin.continue_action(number, &actor).await,
            Operation::Abandon(number) => admin.abandon_action(number, &actor).await,
        };
        // An error is logged only if no request is waiting for it any more.
        if let Err(Err(error)) = sender.send(record.inspect(|_| site.has_changed())) {
            tracing::warn!(error = %Escaped(&error), "an admin action failed: check its progress in the audit log");
        }
    });
    done.await.map_err(|error| {
        Error::store(
            "the action was interrupted: check its progress in the audit log",
            Some(error.into()),
        )
    })?
}
