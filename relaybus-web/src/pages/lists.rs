//! The list pages: deliveries, blocked keys, workers and search results.

use std::collections::BTreeSet;

use maud::{Html, html};
use relaybus::Result;
use relaybus::admin::words::{number, shell_word, time};
use relaybus::admin::{
    Action, Count, DeadLetters, DeliveryId, DeliveryStatus, EventView, HandlerId, HeldKey,
    NeedKind, Overview, PauseTarget, Worker, WorkerState,
};
use relaybus::clock::Timestamp;
use relaybus::event::OrderingKey;

use crate::request::{AuthorizedRequest, KEY_OF, ROWS, SCAN_TIMEOUT, key_parameter};
use crate::view::frame::Page;
use crate::view::parts::{
    Mood, button, card, choice, key_link, more, needs, or_dash, pills, short, slots, state,
    status_state,
};
use crate::view::tables::{self, cell, error_of, table};

/// Held keys and ended workers on a page.
const FEW: usize = 20;
/// The parameters of the list of deliveries, which are also the options of `relaybus list`.
const FILTERS: [&str; 8] = [
    "status", "since", "until", "handler", "key", "type", "error", "message",
];

fn filter_form(request: &AuthorizedRequest) -> Html {
    html! {
        form.filters.row id="filter" action=(request.to("/deliveries")) {
            @for name in FILTERS.into_iter().chain([KEY_OF]).filter(|name| *name != "message") {
                @if let Some(value) = request.text(name) { input type="hidden" name=(name) value=(value); }
            }
            label.field { "Error contains" input name="message" value=[request.text("message")]; }
            button.btn { "Filter" }
        }
    }
}

pub(super) fn unfinished_scan() -> Html {
    html! { p.body.soft { "Nothing has matched so far, but the search is not finished. Continue on the next page." } }
}

pub(super) async fn deliveries(request: &AuthorizedRequest) -> Result<Page> {
    // The list is not cached, so its actions must cover more than the overview has seen.
    let now: Timestamp = request.admin.now().await?;
    let query = request.deliveries(now).await?;
    let page = request
        .admin
        .deliveries_within(&query, ROWS, SCAN_TIMEOUT)
        .await?;
    let statuses = [
        ("", "unfinished"),
        ("pending", "pending"),
        ("retrying", "retrying"),
        ("processing", "processing"),
        ("dead", "dead"),
    ];
    let handlers: BTreeSet<&HandlerId> = page.items.iter().map(|one| one.id.handler()).collect();
    let has_actions: bool = query.retrying || query.status == Some(DeliveryStatus::Dead);
    let actions: Html =
        html! { @if !page.items.is_empty() { (super::bulk::card_for(request, &query, now)) } };
    let body = html! {
        div.filters {
            (choice(request, "status", &statuses))
            (choice(request, "since", &[("", "any time"), ("1h", "last hour"), ("24h", "last day")]))
            (pills(request, &["handler", "key", KEY_OF, "type", "error", "message", "until"]))
            @if query.key.is_some() { a.pill href=(request.for_same_key("/timeline")) { "Timeline of this key" } }
            @if has_actions && query.handler.is_none() {
                @for id in handlers { a.pill href=(request.but("handler", id)) { "only " b { (id) } } }
            }
        }
        // The card of the actions has its own filter field. A second one could be mistaken for it.
        @if crate::view::is_empty(&actions) { (filter_form(request)) }
        div.stack {
            (actions)
            div.card {
                @if page.items.is_empty() && page.next.is_some() {
                    (unfinished_scan())
                } @else if page.items.is_empty() && query.status.is_none() && query.error.is_none() {
                    p.body.soft { "No unfinished deliveries match. " a.btn.small href=(request.but("status", "dead")) { "Look among the dead letters" } }
                } @else {
                    (tables::deliveries(request, &page.items, now))
                }
            }
        }
        (more(request, "after", page.next))
    };
    let mut command = "relaybus list".to_owned();
    for name in FILTERS {
        let value: Option<&str> = match name {
            "key" => query.key.as_ref().map(|key| key.as_str()),
            _ => request.text(name),
        };
        command.extend(value.map(|value| format!(" --{name}={}", shell_word(value))));
    }
    let order: &str = if query.status == Some(DeliveryStatus::Dead)
        || query.error.is_some() && !query.retrying
    {
        "Grouped by handler and error group, with the newest dead letter first."
    } else if query.key.is_some() {
        "Grouped by handler, in the order in which they run."
    } else {
        "Grouped by handler, with the earliest due time first. Deliveries that wait behind their key may come last."
    };
    Ok(Page::new("Deliveries", command, body).lead(cell(order)))
}

pub(super) async fn keys(request: &AuthorizedRequest, overview: &Overview) -> Result<Page> {
    let page = request
        .admin
        .held_keys(
            request.handler("handler").await?.as_ref(),
            request.text("after"),
            FEW,
        )
        .await?;
    let columns = [
        ("Key", ""),
        ("Handler", "handler wide"),
        ("Waiting", "num stacked"),
        ("Attempts", "num wide"),
        ("Cause", "stacked"),
        ("Action", "num stacked"),
    ];
    let rows = page.items.iter().map(|held| {
        let (first, (cause, remedy)) = (&held.first, cause(held, overview.read_at));
        // A pause holds the key's first delivery too.
        let waiting = held.behind + Count::Exact((held.is_paused && first.status == DeliveryStatus::Pending).into());
        [
            html! {
                a.name href=(request.to_delivery(&first.id)) { (short(&held.key, 60)) } (error_of(first))
                span.narrow.mono { (first.id.handler()) }
            },
            html! { span.mono { (first.id.handler()) } },
            html! { a href=(request.to_key(&first.id, &held.key)) { (waiting) span.narrow.inline { " waiting" } } },
            cell(first.attempts),
            cause,
            html! { @if let Some(remedy) = remedy { (button(request, &remedy)) } },
        ]
    });
    // These problems lead to the actions on many keys at once.
    let parks = |id: &HandlerId| {
        page.items
            .iter()
            .any(|held| held.first.is_parked && held.first.id.handler() == id)
    };
    let related = overview.needs.iter().filter(|need| {
        need.kind == NeedKind::Paused
            || need.kind == NeedKind::Dead && need.handler.as_ref().is_some_and(parks)
    });
    let body = html! {
        div.stack {
            div.card { (table("Blocked keys", "No keys are blocked.", columns, rows)) }
            (needs(request, related))
        }
        (more(request, "after", page.next.as_ref()))
    };
    Ok(Page::new("Blocked keys", "relaybus keys", body).lead(cell(
        "Events with these ordering keys are waiting behind a dead letter that parks the key, or behind a delivery that is failing, slow, paused or not due yet.",
    )))
}

/// What a blocked key waits for, and the action that ends the wait.
fn cause(held: &HeldKey, now: Timestamp) -> (Html, Option<Action>) {
    let (first, delivery) = (&held.first, held.first.id.clone());
    if first.is_parked {
        let requeue = Action::requeue(DeadLetters::one(&delivery));
        (state(Mood::Dead, "parked"), Some(requeue))
    } else if held.is_paused {
        let (handler, key) = (delivery.handler().clone(), Some(held.key.clone()));
        (
            state(Mood::Paused, "paused"),
            Some(Action::Resume(PauseTarget { handler, key })),
        )
    } else if first.session.is_some() {
        (state(Mood::Waiting, "running"), None)
    } else {
        let next: &str = if first.attempts > 0 { "retry" } else { "due" };
        let cause = html! { (next) " at " span.nowrap { (time(first.due_at, now)) } };
        // The delivery's page tells whether an early retry could crash a worker.
        (
            cause,
            (first.attempts == 0).then_some(Action::RunNow { delivery }),
        )
    }
}

pub(super) async fn workers(request: &AuthorizedRequest, overview: &Overview) -> Result<Page> {
    let (now, ended) = (overview.read_at, request.admin.ended_workers(FEW).await?);
    let sessions = overview.workers.iter().flat_map(|worker| &worker.sessions).map(|session| {
        [
            html! { span.mono { (session.owner) } div.muted { (short(session.handlers.join(", "), 200)) } },
            html! {
                @if session.expires_at > now { span.narrow.inline { "leased until " } (time(session.expires_at, now)) } @else { "expired" }
                " " (button(request, &Action::EndSession { session: session.owner.clone() }))
            },
        ]
    });
    let sessions = table(
        "Sessions",
        "No sessions.",
        [("Session", ""), ("Leased until", "num stacked")],
        sessions,
    );
    let body = html! {
        div.stack {
            div.card { (worker_table("Workers", &overview.workers, now)) }
            (card("Sessions", html! {}, sessions))
            (card("Past workers", html! {}, worker_table("Workers that stopped or died", &ended, now)))
        }
    };
    Ok(Page::new("Workers", "relaybus workers", body))
}

fn worker_table(caption: &str, workers: &[Worker], now: Timestamp) -> Html {
    let rows = workers.iter().map(|worker| {
        let mood = match worker.state {
            WorkerState::Alive => Mood::Well,
            WorkerState::Gone => Mood::Dead,
            WorkerState::Stopped => Mood::Paused,
        };
        let report = worker.report.as_ref();
        [
            html! {
                span.name { (worker.id) }
                @if let Some(report) = report {
                    div.muted {
                        "version " (or_dash(report.version.as_ref())) ", process " (report.process) " on " (report.host)
                        ", started " (time(report.started_at, now)) ", last seen " (time(report.seen_at, now))
                    }
                }
            },
            state(mood, worker.state.as_str()),
            report.map_or_else(|| cell("–"), |report| slots(report.running, report.slots)),
        ]
    });
    table(
        caption,
        "No workers.",
        [("Worker", ""), ("State", ""), ("Running", "num")],
        rows,
    )
}

pub(super) async fn find(request: &AuthorizedRequest, overview: &Overview) -> Result<Page> {
    let (text, now) = (
        request.text("q").unwrap_or_default().trim(),
        overview.read_at,
    );
    let found = request
        .admin
        .find_within(text, request.text("after"), SCAN_TIMEOUT)
        .await?;
    let rows = found.events.iter().map(|event| {
        let ids: Vec<DeliveryId> = event.handlers.iter().map(|handler| DeliveryId::new(handler.clone(), event.id.clone())).collect();
        let status = |id: &DeliveryId| found.statuses.get(id).copied();
        let key: Html = key_link(request, event.key.as_ref(), Some(&event.id), 40);
        let open: Option<&DeliveryId> = ids.iter().min_by_key(|id| status(id) == Some(DeliveryStatus::Completed));
        [
            html! {
                a.name href=[open.map(|id| request.to_delivery(id))] { (short(&event.id, 60)) } @if event.is_erased { span.muted { " erased" } } span.sub { (event.event_type) }
                span.narrow.muted { (event.event_type) ", stored " (time(event.stored_at, now)) }
                @if event.key.is_some() { span.narrow.muted { "key " (key) } }
            },
            html! { div.row { @for id in &ids { a.pill href=(request.to_delivery(id)) { (id.handler()) " " (status_state(status(id))) } } } },
            key,
            cell(time(event.stored_at, now)),
        ]
    });
    let columns = [
        ("Event", ""),
        ("Handlers", "stacked"),
        ("Key", "wide"),
        ("Stored", "num wide"),
    ];
    let typed: Option<OrderingKey> = OrderingKey::new(text).ok();
    let is_named = |event: &&EventView| {
        let (id, text) = (event.id.as_str().to_lowercase(), text.to_lowercase());
        id.starts_with(&text) || text.contains(&id)
    };
    let of_key = found.events.iter().find(|event| event.key == typed);
    let (name, value) = match of_key.or(found.events.first().filter(is_named)) {
        Some(event) => key_parameter(event.key.as_ref(), Some(&event.id)),
        None => key_parameter(typed.as_ref(), None),
    };
    let searched = html! {
        @if let Some(at) = found.searched_back_to {
            "searched " (number(found.searched))
            @if found.is_newest_first { ", back to " (time(at, now)) } @else { ", not in order of time" }
        }
    };
    let body = html! {
        div.filters {
            @for id in &found.handlers { a.pill href=(request.to("/handlers").with("id", id)) { "handler " b { (id) } } }
            a.pill href=(request.to("/timeline").with(name, value)) { @if value.is_empty() { "Timeline of a key" } @else { "Timeline of this key" } }
        }
        div.stack {
            @if !found.deliveries.is_empty() { (card("Deliveries with this key", html! {}, tables::deliveries(request, &found.deliveries, now))) }
            (card("Events", searched, if found.events.is_empty() && found.next.is_some() {
                unfinished_scan()
            } else {
                table("Matching events", "No events were found.", columns, rows)
            }))
        }
        @if found.next.is_some() && !found.is_newest_first { p.after.soft { "Newer and older events may match too." } }
        (more(request, "after", found.next))
    };
    Ok(Page::new(
        "Find",
        format!("relaybus find -- {}", shell_word(text)),
        body,
    )
    .still())
}
