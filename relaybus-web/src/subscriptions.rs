//! Reads durable subscriptions together with the live workers that run them, for both the pages and the API.

use relaybus::Result;
use relaybus::admin::{Admin, HandlerId, Subscription, Worker};
use serde::Serialize;

#[derive(Serialize)]
pub(crate) struct SubscriptionView {
    #[serde(flatten)]
    pub(crate) subscription: Subscription,
    /// The ids of the live workers that run the handler for this event type.
    pub(crate) workers: Vec<String>,
}

/// Reads the subscriptions of one handler, or of all handlers.
pub(crate) async fn read(
    admin: &Admin,
    workers: &[Worker],
    handler: Option<&HandlerId>,
) -> Result<Vec<SubscriptionView>> {
    let mut subscriptions: Vec<Subscription> = admin.subscriptions().await?;
    subscriptions.retain(|one| handler.is_none_or(|id| one.handler == *id));
    let views = subscriptions.into_iter().map(|subscription| {
        let running = workers.iter().filter(|worker| runs(worker, &subscription));
        SubscriptionView {
            workers: running.map(|worker| worker.id.clone()).collect(),
            subscription,
        }
    });
    Ok(views.collect())
}

/// A worker without a report is assumed to take every event type of its handlers.
fn runs(worker: &Worker, subscription: &Subscription) -> bool {
    let report = worker.report.as_ref();
    worker.runs(&subscription.handler)
        && report
            .and_then(|report| report.handlers.get(&subscription.handler))
            .is_none_or(|report| report.policy.events.contains(&subscription.event_type))
}
