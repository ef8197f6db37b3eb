//! Lists durable subscriptions together with the live workers that run them.

use relaybus::Result;
use relaybus::admin::words::time;
use relaybus::admin::{
    Action, Admin, Count, Figure, HandlerId, HandlerState, Queue, Subscription, Worker,
};
use serde::Serialize;
use serde_json::{Value, json};

use super::output::Output;
use super::suggestions;
use super::tables::Tables;
use super::text::Column::{Name, Number};
use super::text::{self, Text};
use crate::outcome::Failure;

#[derive(Serialize)]
pub(super) struct SubscriptionView {
    #[serde(flatten)]
    subscription: Subscription,
    /// The ids of the live workers that run the handler for this event type.
    workers: Vec<String>,
}

/// Runs `relaybus subscriptions`.
pub(super) async fn list(
    admin: &Admin,
    handler: Option<&HandlerId>,
    tables: Tables,
    out: &Output,
) -> Result<(), Failure> {
    let views: Vec<SubscriptionView> = read(admin, handler).await?;
    let text: Text = match handler {
        _ if !views.is_empty() => table(&views, tables),
        Some(id) => Text::of(format!(
            "{id} has no subscriptions: start a worker that has this handler."
        )),
        None => Text::of("No subscriptions. A worker subscribes its handlers when it starts."),
    };
    out.show(&views, text)
}

/// Runs `relaybus handlers <id>` for a handler that has no workers and no deliveries. The JSON has
/// the same fields as for any other handler.
pub(super) fn show_idle_handler(
    id: &HandlerId,
    views: &[SubscriptionView],
    tables: Tables,
    out: &Output,
) -> Result<(), Failure> {
    let unsubscribe = Action::Unsubscribe {
        handler: id.clone(),
        event_type: None,
        discard: false,
    };
    let mut text = Text::of(format!("{id} has no workers and no deliveries."));
    if !views.is_empty() {
        text = Text::of(format!(
            "{id} is subscribed, but has no workers and no deliveries."
        ));
        text.line("")
            .append(table(views, tables))
            .line("")
            .line(format!(
                "Start a worker that has it. Only if it was removed permanently, run `{}`.",
                suggestions::command(&unsubscribe.command())
            ));
    }
    let mut view: Value = json!({
        "state": HandlerState::NoWorker, "policy": null, "workers": [], "running": 0, "slots": 0,
        "perMinute": 0, "recent": Figure::default(), "pauses": [], "rateLimits": [], "heldKeys": [],
        "retrying": Count::Exact(0),
    });
    let queue: Value = serde_json::to_value(Queue::new(id.clone()))?;
    for (name, value) in queue.as_object().into_iter().flatten() {
        view[name] = value.clone();
    }
    out.show(&view, text)
}

/// Reads the subscriptions of one handler, or of all handlers.
pub(super) async fn read(
    admin: &Admin,
    handler: Option<&HandlerId>,
) -> Result<Vec<SubscriptionView>> {
    let mut subscriptions: Vec<Subscription> = admin.subscriptions().await?;
    subscriptions.retain(|one| handler.is_none_or(|id| one.handler == *id));
    if subscriptions.is_empty() {
        return Ok(Vec::new());
    }
    let workers: Vec<Worker> = admin.workers().await?;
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

pub(super) fn table(views: &[SubscriptionView], tables: Tables) -> Text {
    let columns = [
        Name("HANDLER"),
        Name("EVENT TYPE"),
        Name("STATE"),
        Number("LIVE WORKERS"),
        Name("LAST SEEN"),
    ];
    let rows = views.iter().map(|view| {
        let subscription: &Subscription = &view.subscription;
        [
            subscription.handler.to_string(),
            subscription.event_type.to_string(),
            subscription.state().to_owned(),
            view.workers.len().to_string(),
            time(subscription.seen_at, tables.now),
        ]
    });
    text::table(columns, rows, tables.width, "No subscriptions.")
}
