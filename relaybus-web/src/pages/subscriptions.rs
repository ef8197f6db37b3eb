//! The subscriptions page, and the card on a handler's page with the forms to backfill and to unsubscribe.

use maud::{Html, html};
use relaybus::Result;
use relaybus::admin::words::{counted, time};
use relaybus::admin::{Action, Count, HandlerId, Overview, Subscription};
use relaybus::clock::Timestamp;

use crate::request::AuthorizedRequest;
use crate::subscriptions::{self, SubscriptionView};
use crate::view::frame::Page;
use crate::view::parts::{Mood, button, card, plan_link, state, update_form};
use crate::view::tables::{cell, table};

const NO_SUBSCRIPTIONS: &str = "No subscriptions. A worker subscribes its handlers when it starts.";

pub(super) async fn page(request: &AuthorizedRequest, overview: &Overview) -> Result<Page> {
    let views: Vec<SubscriptionView> =
        subscriptions::read(&request.admin, &overview.workers, None).await?;
    let columns = [
        ("Handler and event type", ""),
        ("State", "wide"),
        ("Live workers", "wide"),
        ("Last seen", "num wide"),
        ("Actions", "num"),
    ];
    let rows = views.iter().map(|view| {
        let subscription: &Subscription = &view.subscription;
        let id: &HandlerId = &subscription.handler;
        [
            html! {
                a.name href=(request.to("/handlers").with("id", id)) { (id) }
                div.mono.muted { (subscription.event_type) }
                span.narrow { (readiness(subscription)) " " (workers(view)) }
            },
            readiness(subscription),
            workers(view),
            cell(time(subscription.seen_at, overview.read_at)),
            html! { @if overview.totals.workers > 0 { (row_action(request, view)) } },
        ]
    });
    let body = html! { div.card { (table("Subscriptions", NO_SUBSCRIPTIONS, columns, rows)) } };
    Ok(
        Page::new("Subscriptions", "relaybus subscriptions", body).lead(cell(
            "A subscribed handler gets every event of these types, whichever process publishes it, even while no worker runs the handler.",
        )),
    )
}

/// A subscription can be removed only while no worker runs it, and only the CLI backfills a route.
fn row_action(request: &AuthorizedRequest, view: &SubscriptionView) -> Html {
    let handler: HandlerId = view.subscription.handler.clone();
    let action: Action = if view.workers.is_empty() {
        Action::Unsubscribe {
            handler,
            event_type: Some(view.subscription.event_type.clone()),
            discard: false,
        }
    } else if handler.is_route() {
        return html! {};
    } else {
        Action::Backfill {
            handler,
            since: None,
        }
    };
    button(request, &action)
}

/// The card for the page of the handler `id`. It is empty if the handler has no subscriptions.
pub(super) fn of_handler(
    request: &AuthorizedRequest,
    id: &HandlerId,
    views: &[SubscriptionView],
    now: Timestamp,
) -> Html {
    if views.is_empty() {
        return html! {};
    }
    let columns = [
        ("Event type", ""),
        ("State", "wide"),
        ("Live workers", "wide"),
        ("Last seen", "num"),
    ];
    let rows = views.iter().map(|view| {
        let subscription: &Subscription = &view.subscription;
        [
            html! {
                span.name { (subscription.event_type) }
                span.narrow { (readiness(subscription)) " " (workers(view)) }
            },
            readiness(subscription),
            workers(view),
            cell(time(subscription.seen_at, now)),
        ]
    });
    let body = html! {
        (table("Subscriptions of this handler", NO_SUBSCRIPTIONS, columns, rows))
        @if request.may_act() { (backfill_form(request, id)) (unsubscribe_form(request, id, views)) }
    };
    card("Subscriptions", html! {}, body)
}

fn backfill_form(request: &AuthorizedRequest, id: &HandlerId) -> Html {
    html! {
        @if !id.is_route() {
            form.body.row.below id="backfill" action=(request.to("/plan")) {
                input type="hidden" name="backfill" value=(id);
                (since_field(None))
                button.btn { "Backfill…" }
            }
        }
    }
}

fn since_field(since: Option<Timestamp>) -> Html {
    html! {
        label.field {
            "Only events since (optional)"
            input name="since" size="28" placeholder="7d or 2026-01-01T14:00:00Z" value=[since];
        }
    }
}

/// Offers only the subscriptions that no worker runs.
fn unsubscribe_form(
    request: &AuthorizedRequest,
    id: &HandlerId,
    views: &[SubscriptionView],
) -> Html {
    let idle: Vec<&SubscriptionView> = views
        .iter()
        .filter(|view| view.workers.is_empty())
        .collect();
    html! {
        @if !idle.is_empty() {
            form.body.row.below id="unsubscribe" action=(request.to("/plan")) {
                input type="hidden" name="unsubscribe" value=(id);
                label.field {
                    "Event type"
                    select name="type" {
                        @if idle.len() == views.len() { option value="" { "all types" } }
                        @for view in &idle { option { (view.subscription.event_type) } }
                    }
                }
                label.choice { input type="checkbox" name="discard" value="true"; "Also delete pending deliveries and dead letters" }
                button.btn.danger { "Unsubscribe…" }
            }
        }
    }
}

/// Lets the operator change the options of a planned action, which creates a new plan.
pub(super) fn plan_options(request: &AuthorizedRequest, action: &Action) -> Html {
    match action {
        Action::GiveUp { release: false, .. } | Action::GiveUpRetries { release: false, .. } => {
            html! {
                div.body.below { (plan_link(request, &action.clone().release(), "", "Also let later events run…")) }
            }
        }
        Action::Backfill { handler, since } => html! {
            (update_form(request, action, since_field(*since)))
            div.body.below { (plan_link(request, &Action::SkipBackfill { handler: handler.clone() }, "", "Skip the past events…")) }
        },
        Action::Unsubscribe {
            handler,
            event_type,
            discard,
        } => {
            let other = Action::Unsubscribe {
                handler: handler.clone(),
                event_type: event_type.clone(),
                discard: !discard,
            };
            html! {
                div.body.below {
                    (plan_link(request, &other, "", if *discard { "Keep the deliveries…" } else { "Also discard the deliveries…" }))
                }
            }
        }
        Action::EraseKey { types, discard, .. } => html! {
            @let types = Vec::from_iter(types.iter().map(|name| name.as_str())).join(", ");
            (update_form(request, action, html! {
                label.field { "Only these event types" input name="type" size="28" placeholder="all types" value=(types); }
            }))
            @if !discard { div.body.below { (plan_link(request, &action.clone().discard_work(), "", "Also delete unfinished work…")) } }
        },
        _ => html! {},
    }
}

fn readiness(subscription: &Subscription) -> Html {
    let mood: Mood = match subscription.is_ready {
        true => Mood::Well,
        false => Mood::Waiting,
    };
    state(mood, subscription.state())
}

fn workers(view: &SubscriptionView) -> Html {
    match view.workers.len() as u64 {
        0 => state(Mood::Dead, "no worker"),
        count => cell(counted(Count::Exact(count), "worker", "workers")),
    }
}
