//! Tables. A narrow screen leaves out the columns of the classes `wide`, `wider` and `widest`; the first link of a row opens all of it.
//!
//! On a narrow screen, a table with `stacked` columns shows the cells of each row one below the other.

use maud::{Html, html};
use relaybus::admin::words::{number, rough_span, span, time};
use relaybus::admin::{Count, Delivery, HandlerState, HandlerView, Overview};
use relaybus::clock::Timestamp;

use super::charts::spark;
use super::parts::{Mood, delivery_state, empty, handler_state, or_dash, short, slots, state};
use crate::request::{AuthorizedRequest, Link, key_parameter};

/// `columns` are titles with the classes of their cells. Without rows there is the good `news`.
pub(crate) fn table<const N: usize>(
    caption: &str,
    news: &str,
    columns: [(&str, &str); N],
    rows: impl Iterator<Item = [Html; N]>,
) -> Html {
    let mut rows = rows.peekable();
    if rows.peek().is_none() {
        return empty(news);
    }
    html! {
        table {
            caption { (caption) }
            thead { tr { @for (title, class) in columns { th scope="col" class=(class) { (title) } } } }
            tbody {
                @for row in rows { tr { @for (cell, (_, class)) in row.iter().zip(columns) { td class=(class) { (cell) } } } }
            }
        }
    }
}

pub(crate) fn cell(value: impl std::fmt::Display) -> Html {
    html! { (value) }
}

pub(crate) fn handlers(request: &AuthorizedRequest, overview: &Overview, most: usize) -> Html {
    let columns = [
        ("Handler", ""),
        ("State", "wide"),
        ("Waiting", "num"),
        ("Retrying", "num"),
        ("Dead", "num"),
        ("Oldest", "num wide"),
        ("Last hour", "widest"),
        ("Per minute", "num wider"),
        ("Run time p95", "num widest"),
        ("Failed", "num wide"),
        ("Running", "num wider"),
    ];
    let rows = overview.handlers.iter().map(|view| {
        let (queue, id) = (&view.queue, &view.queue.handler);
        let oldest = or_dash(
            queue
                .oldest_due_at
                .map(|at| rough_span(overview.read_at.since(at))),
        );
        [
            html! {
                a.name href=(request.to("/handlers").with("id", id)) { (id) }
                span.sub { (events(view)) }
                span.narrow { (handler_state(view)) }
            },
            handler_state(view),
            cell(queue.waiting),
            count_link(
                view.retrying,
                request
                    .to("/deliveries")
                    .with("status", "retrying")
                    .with("handler", id),
            ),
            count_link(queue.dead, request.to("/dead").with("handler", id)),
            html! { span.care[view.state != HandlerState::Running] { (oldest) } },
            spark(&overview.figures, id, "l-run", |figure| figure.handled),
            cell(number(view.per_minute)),
            cell(or_dash(view.recent.run.quantile(0.95).map(span))),
            cell(or_dash(
                view.recent
                    .failing()
                    .map(|share| format!("{:.1} %", share * 100.0)),
            )),
            slots(view.running, view.slots),
        ]
    });
    let extras = request.site.extras.borrow();
    let idle = extras.idle_handlers.iter().map(|id| {
        let label: Html = state(Mood::Dead, HandlerState::NoWorker.as_str());
        let mut row = ["", "", "0", "0", "0", "–", "", "0", "–", "–", "–"].map(cell);
        row[0] = html! { a.name href=(request.to("/handlers").with("id", id)) { (id) } span.narrow { (label) } };
        row[1] = label;
        row
    });
    table(
        "Handlers with their state, backlog, rate and run time",
        "No handlers have workers, subscriptions or deliveries.",
        columns,
        rows.chain(idle).take(most),
    )
}

fn count_link(count: Count, link: Link) -> Html {
    html! { @if count.is_zero() { (count) } @else { a.care href=(link) { (count) } } }
}

fn events(view: &HandlerView) -> String {
    match view.policy.as_ref().map(|policy| policy.events.as_slice()) {
        None | Some([]) => String::new(),
        Some([only]) => only.to_string(),
        Some([first, more @ ..]) => format!("{first} and {} more", more.len()),
    }
}

pub(crate) fn deliveries(
    request: &AuthorizedRequest,
    deliveries: &[Delivery],
    now: Timestamp,
) -> Html {
    let columns = [
        ("Event", ""),
        ("Handler", "handler wide"),
        ("Key", "wide"),
        ("Status", ""),
        ("Attempts", "num wide"),
        ("Due or dead at", "num wide"),
    ];
    let filter = |(name, value): (&str, &str), text: &str| {
        let list = request.to("/deliveries").with(name, value);
        html! { a.mono href=(if request.path == "/deliveries" { request.but(name, value) } else { list }) { (short(text, 40)) } }
    };
    let only = |name: &str, value: &str| filter((name, value), value);
    let rows = deliveries.iter().map(|delivery| {
        let by_key = key_parameter(delivery.key.as_ref(), Some(delivery.id.event_id()));
        let key: Option<Html> = delivery.key.as_ref().map(|key| filter(by_key, key.as_str()));
        [
            html! {
                a.name href=(request.to_delivery(&delivery.id)) { (short(delivery.id.event_id(), 36)) }
                span.sub { (only("type", delivery.event_type.as_str())) }
                (error_of(delivery))
                span.narrow { (only("handler", delivery.id.handler().as_str())) }
                @if let Some(key) = &key { span.narrow { span.muted { "key " } (key) } }
            },
            only("handler", delivery.id.handler().as_str()),
            key.unwrap_or_else(|| cell("–")),
            delivery_state(Some(delivery)),
            cell(delivery.attempts),
            cell(time(delivery.died_at.unwrap_or(delivery.due_at), now)),
        ]
    });
    table("Deliveries", "No deliveries match.", columns, rows)
}

pub(crate) fn error_of(delivery: &Delivery) -> Html {
    html! { @if let Some(error) = &delivery.error { span.sub.error { (short(&error.message, 90)) } } }
}
