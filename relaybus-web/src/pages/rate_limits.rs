//! The card that lists the rate limits of some handlers.

use maud::{Html, html};
use relaybus::admin::words::{span, time};
use relaybus::admin::{Action, HandlerView};
use relaybus::clock::Timestamp;
use relaybus::store::operate::PauseTarget;

use crate::request::AuthorizedRequest;
use crate::view::parts::{button, card};
use crate::view::tables::{cell, table};

/// How many rate limits the card lists. A provider may limit thousands of tenants at once.
const SHOWN: usize = 50;

/// Returns nothing if the handlers have no rate limit.
pub(super) fn of(request: &AuthorizedRequest, handlers: &[HandlerView], now: Timestamp) -> Html {
    let limits = handlers.iter().flat_map(|view| &view.rate_limits);
    let count = limits.clone().count();
    let rows = limits.take(SHOWN).map(|limit| {
        let handler = limit.handler.clone();
        [
            html! { a.name href=(request.to("/handlers").with("id", &handler)) { (handler) } },
            cell(limit.tenant.as_deref().unwrap_or("all tenants")),
            html! { span.narrow.inline { "ends " } (time(limit.until, now)) ", in " (span(limit.until.since(now))) },
            button(request, &Action::Resume(PauseTarget { handler, key: None })),
        ]
    });
    let columns = [
        ("Handler", ""),
        ("Tenant", "stacked"),
        ("Ends", "num stacked"),
        ("End early", "num stacked"),
    ];
    let more = html! { @if count > SHOWN { span.muted { "The first " (SHOWN) " of " (count) } } };
    html! { @if count > 0 { (card("Rate limits", more, table("Rate limits", "", columns, rows))) } }
}
