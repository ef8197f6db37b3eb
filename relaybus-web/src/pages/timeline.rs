//! The timers and events of one ordering key, with the action that erases them.

use maud::{Markup, html};
use relaybus::Result;
use relaybus::admin::words::{number, shell_word, time};
use relaybus::admin::{Action, DeliveryId, Overview, Timeline, TimelineEvent};
use relaybus::clock::Timestamp;
use relaybus::event::OrderingKey;

use super::lists::unfinished_scan;
use crate::request::{AuthorizedRequest, ROWS, SCAN_TIMEOUT};
use crate::view::frame::Page;
use crate::view::parts::{button, card, more, short, status_state};
use crate::view::tables::{cell, error_of, table};

pub(super) async fn page(request: &AuthorizedRequest, overview: &Overview) -> Result<Page> {
    let (key, now) = (request.needed_key().await?, overview.read_at);
    let found: Timeline = scan(request, &key).await?;
    let columns = [
        ("Event", ""),
        ("Handlers", "stacked"),
        ("Stored", "num stacked"),
    ];
    let rows = found.events.iter().map(|one| row(request, one, now));
    let progress = html! { @if found.next.is_some() { "searched " (number(found.scanned)) " events for this page" } };
    let body = html! {
        div.filters { (button(request, &Action::erase_key(key.clone()))) }
        div.stack {
            @if !found.timers.is_empty() { (card("Timers", html! {}, super::timers::list(request, &found.timers, now))) }
            (card("Events", progress, if found.events.is_empty() && found.next.is_some() {
                unfinished_scan()
            } else {
                table("The key’s events, newest first", "No further events have this key.", columns, rows)
            }))
        }
        (more(request, "after", found.next))
    };
    let command = format!("relaybus timeline -- {}", shell_word(key.as_str()));
    let lead =
        html! { "The timers and stored events with the key " bdi.mono { (short(&key, 300)) } "." };
    Ok(Page::new("Timeline", command, body).lead(lead).still())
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
    Ok(found)
}

fn row(request: &AuthorizedRequest, one: &TimelineEvent, now: Timestamp) -> [Markup; 3] {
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
                        (handler) " " (status_state(status))
                    }
                }
            }
        },
        cell(time(event.stored_at, now)),
    ]
}
