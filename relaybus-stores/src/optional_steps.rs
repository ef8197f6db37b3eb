//! Runs the steps of `setup` that the code can work without, such as index builds, in the background.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use relaybus::__private::Escaped;
use relaybus::Result;
use relaybus::observe::ErrorInfo;
use relaybus::store::operate::DatabaseProblem;
use tokio::sync::oneshot;

use crate::background::{AbortOnDrop, lock, spawn, timeout};

/// How long `setup` waits for the optional upgrade steps, such as index builds, before it leaves them to run in the
/// background. On a small store they finish within this time, so the upgrade is complete even if the process exits soon
/// afterwards.
const GRACE: Duration = Duration::from_secs(2);

/// How much of a schema upgrade `setup` waits for before it returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// Return as soon as this release can use the store, and build missing indexes in the background.
    Usable,
    /// Return only when the optional upgrade steps, such as index builds, are applied too.
    Complete,
}

/// The background task that applies the schema upgrade steps that a store can work without, such as index builds.
#[derive(Debug, Default)]
pub(crate) struct OptionalSteps(Mutex<Option<AbortOnDrop>>);

impl OptionalSteps {
    /// Starts the optional upgrade `steps` in the background, unless an earlier call's steps are still running, and
    /// waits briefly for them. If they fail or take long, a warning names the `missing` indexes.
    pub(crate) async fn start(
        &self,
        missing: &[String],
        steps: impl Future<Output = Result<()>> + Send + 'static,
    ) {
        let (running, ended) = oneshot::channel::<()>();
        let missing_indexes: Option<String> = listed(missing);
        let logged = async move {
            let _running = running;
            if let Err(error) = steps.await {
                tracing::warn!(
                    missing_indexes,
                    error = %Escaped(&ErrorInfo::of(&error).message),
                    "the store is usable, but its upgrade is incomplete: run `relaybus setup` as its owner, on a direct connection"
                );
            }
        };
        self.task().get_or_insert_with(|| spawn(logged));
        if timeout(GRACE, ended).await.is_none() {
            tracing::warn!(
                missing_indexes = listed(missing),
                "the upgrade continues in the background, and is interrupted if the store closes: to wait for it, call `complete_setup` or run `relaybus setup`"
            );
        }
    }

    pub(crate) fn cancel(&self) {
        self.task().take();
    }

    fn task(&self) -> MutexGuard<'_, Option<AbortOnDrop>> {
        let mut task = lock(&self.0);
        task.take_if(|task| task.is_finished());
        task
    }
}

/// The value of the log field `missing_indexes`, which is left out if no index is missing.
pub(crate) fn listed(missing: &[String]) -> Option<String> {
    (!missing.is_empty()).then(|| missing.join(", "))
}

/// The problem that `relaybus status` reports for the `missing` indexes, or `None` if the list is empty.
pub(crate) fn index_problem(missing: &[String]) -> Option<DatabaseProblem> {
    let headline = format!("Missing or invalid indexes: {}", missing.join(", "));
    let detail = "Some queries are slow without them. Run `relaybus setup` as the store's owner. It builds them while \
        the services keep running, or waits for a build that has already begun.";
    (!missing.is_empty()).then(|| DatabaseProblem::new(headline, detail))
}
