//! The list of pending timers.

use maud::html;
use relaybus::Result;
use relaybus::admin::words::time;
use relaybus::admin::{Action, NeedKind, Overview};

use crate::request::{AuthorizedRequest, ROWS};
use crate::view::frame::Page;
use crate::view::parts::{button, more, needs, or_dash, short};
use crate::view::tables::{cell, table};

pub(super) async fn page(request: &AuthorizedRequest, overview: &Overview) -> Result<Page> {
    let page = request.admin.timers(request.text("after"), ROWS).await?;
    let rows = page.items.iter().map(|timer| {
        let event_type = timer.event_type.as_ref();
        let event_type: &str = event_type.map_or("unreadable", |known| known.as_str());
        [
            html! { span.name { (short(&timer.name, 60)) } },
            html! {
                span.mono { (event_type) }
                @if let Some(key) = &timer.key { span.narrow.muted { "key " span.mono { (short(key, 60)) } } }
            },
            html! { span.mono { (short(or_dash(timer.key.as_ref()), 60)) } },
            html! {
                span.narrow.inline { "due " } (time(timer.due_at, overview.read_at))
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
    let body = html! {
        div.stack {
            (needs(request, overview.needs.iter().filter(|need| need.kind == NeedKind::Timer)))
            div.card { (table("Pending timers", "No pending timers.", columns, rows)) }
        }
        (more(request, "after", page.next))
    };
    Ok(Page::new("Timers", "relaybus timers", body).lead(cell(
        "Events that are not published yet, with the earliest due time first.",
    )))
}
