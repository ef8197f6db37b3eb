//! The timers and events of one ordering key, with the action that erases them.

use std::cmp::Reverse;

use maud::{Html, html};
use relaybus::Result;
use relaybus::admin::words::{number, shell_word, time};
use relaybus::admin::{Action, DeliveryId, Overview, Timeline, TimelineEvent};
use relaybus::clock::Timestamp;
use relaybus::event::OrderingKey;

use super::actions::progress_of;
use super::lists::unfinished_scan;
use crate::request::{AuthorizedRequest, KEY_OF, ROWS, SCAN_TIMEOUT};
use crate::view::frame::Page;
use crate::view::parts::{card, delivery_state, more, plan_link, short, status_state};
use crate::view::tables::{cell, error_of, table};

pub(super) async fn page(request: &AuthorizedRequest, overview: &Overview) -> Result<Page> {
    if request.text("key").is_none() && request.text(KEY_OF).is_none() {
        let lead = html! { "Enter an ordering key, such as a customer’s id, to list or erase its timers and events." };
        return Ok(
            Page::new("Timeline", "relaybus timeline KEY", key_field(request))
                .lead(lead)
                .still(),
        );
    }
    let (key, now) = (request.needed_key().await?, overview.read_at);
    let found: Timeline = scan(request, &key).await?;
    let columns = [
        ("Event", ""),
        ("Handlers", "stacked"),
        ("Stored", "num stacked"),
    ];
    let rows = found
        .events
        .iter()
        .filter(|one| !one.is_folded())
        .map(|one| row(request, one, now));
    let erased: Option<String> = found.erased_events(now);
    let no_rows: &str = match (&erased, request.text("after")) {
        (None, None) => {
            "No stored event has this key. Its events may have been purged, or it is misspelt."
        }
        _ => "No further events have this key.",
    };
    let progress = html! { @if found.next.is_some() && found.scanned > 0 { "searched " (number(found.scanned)) " events for this page" } };
    let body = html! {
        (key_field(request))
        div.stack {
            @if let Some(record) = &found.erasure {
                div.warning { "An erasure of this key is unfinished: " (progress_of(request, record, now)) }
            }
            @if !found.timers.is_empty() { (card("Timers", html! {}, super::timers::list(request, &found.timers, now))) }
            (card("Events", progress, if found.events.is_empty() && found.next.is_some() {
                unfinished_scan()
            } else {
                html! {
                    @if erased.is_none() || !found.events.iter().all(TimelineEvent::is_folded) {
                        (table("The key’s events, newest first", no_rows, columns, rows))
                    }
                    @if let Some(line) = &erased { p.body.soft { (line) "." } }
                }
            }))
        }
        (more(request, "after", found.next))
    };
    let command = format!("relaybus timeline -- {}", shell_word(key.as_str()));
    let lead =
        html! { "The timers and stored events with the key " bdi.mono { (short(&key, 300)) } "." };
    // The field may hold another key by now, so the button names its own.
    let label: String = format!("Erase the key {}…", short(&key, 40).trim_end_matches('…'));
    let erase = html! { @if request.may_act() { (plan_link(request, &Action::erase_key(key), "danger erase", &label)) } };
    Ok(Page::new("Timeline", command, body)
        .lead(lead)
        .tools(erase)
        .still())
}

fn key_field(request: &AuthorizedRequest) -> Html {
    html! {
        form.filters.row action=(request.to("/timeline")) {
            label.field { "Ordering key" input name="key" required value=[request.text("key")]; }
            button.btn { "Show" }
        }
    }
}

/// Continues the scan until it has filled a page, or its time is up.
async fn scan(request: &AuthorizedRequest, key: &OrderingKey) -> Result<Timeline> {
    let deadline = tokio::time::Instant::now() + SCAN_TIMEOUT;
    let mut found: Timeline = request.admin.timeline(key, request.text("after")).await?;
    while found.next.is_some()
        && found.events.len() + found.timers.len() < ROWS
        && tokio::time::Instant::now() < deadline
    {
        let later: Timeline = request.admin.timeline(key, found.next.as_deref()).await?;
        found.timers.extend(later.timers);
        found.events.extend(later.events);
        (found.scanned, found.next) = (found.scanned + later.scanned, later.next);
    }
    found.events.sort_by_key(|one| Reverse(one.event.stored_at));
    Ok(found)
}

fn row(request: &AuthorizedRequest, one: &TimelineEvent, now: Timestamp) -> [Html; 3] {
    let event = &one.event;
    [
        html! {
            span.name { (short(&event.id, 60)) } @if one.is_erased { span.muted { " erased" } }
            div.muted { (event.event_type) }
            @for delivery in &one.deliveries { (error_of(delivery)) }
        },
        html! {
            div.row {
                @for (handler, status) in one.statuses() {
                    a.pill href=(request.to_delivery(&DeliveryId::new(handler.clone(), event.id.clone()))) {
                        (handler) " "
                        @match one.deliveries.iter().find(|own| own.id.handler() == handler) {
                            None => (status_state(status)),
                            own => (delivery_state(own)),
                        }
                    }
                }
            }
        },
        cell(time(event.stored_at, now)),
    ]
}
