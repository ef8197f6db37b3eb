//! The list of pending timers.

use maud::{Html, html};
use relaybus::Result;
use relaybus::admin::words::time;
use relaybus::admin::{Action, NeedKind, Overview, Timer};
use relaybus::clock::Timestamp;

use crate::request::{AuthorizedRequest, ROWS};
use crate::view::frame::Page;
use crate::view::parts::{button, key_link, more, needs, short};
use crate::view::tables::{cell, table};

pub(super) async fn page(request: &AuthorizedRequest, overview: &Overview) -> Result<Page> {
    let page = request.admin.timers(request.text("after"), ROWS).await?;
    let body = html! {
        div.stack {
            (needs(request, overview.needs.iter().filter(|need| need.kind == NeedKind::Timer)))
            div.card { (list(request, &page.items, overview.read_at)) }
        }
        (more(request, "after", page.next))
    };
    Ok(Page::new("Timers", "relaybus timers", body).lead(cell(
        "Events that are not published yet, with the earliest due time first.",
    )))
}

pub(super) fn list(request: &AuthorizedRequest, timers: &[Timer], now: Timestamp) -> Html {
    let rows = timers.iter().map(|timer| {
        let event_type = timer.event_type.as_ref();
        let event_type: &str = event_type.map_or("unreadable", |known| known.as_str());
        let key: Html = key_link(request, timer.key.as_ref(), None, 60);
        [
            html! { span.name { (short(&timer.name, 60)) } },
            html! {
                span.mono { (event_type) }
                @if timer.key.is_some() { span.narrow.muted { "key " (key) } }
            },
            key,
            html! {
                span.narrow.inline { "due " } (time(timer.due_at, now))
                " " (button(request, &Action::cancel_timer(&timer.name)))
            },
        ]
    });
    let columns = [
        ("Name", ""),
        ("Event type", "word stacked"),
        ("Key", "word wide"),
        ("Due (UTC)", "num stacked"),
    ];
    table("Pending timers", "No pending timers.", columns, rows)
}
