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
        let running = workers
            .iter()
            .filter(|worker| worker.takes(&subscription.handler, &subscription.event_type));
        SubscriptionView {
            workers: running.map(|worker| worker.id.clone()).collect(),
            subscription,
        }
    });
    Ok(views.collect())
}
