//! Lists pending timers.

use relaybus::admin::words::time;
use relaybus::admin::{Admin, Timer};
use relaybus::clock::Timestamp;
use relaybus::store::EventStore;
use relaybus::store::operate::Page;

use super::arguments::Options;
use super::output::Output;
use super::suggestions::in_prose;
use super::text::{self, Column, Text};
use super::{store, views};
use crate::outcome::Failure;

const NOT_SET_UP: &str = "This store has no timers. To add them, build the store with `timers(true)`, or run `relaybus setup --timers`.";

/// Runs `relaybus timers`.
pub(super) async fn list(
    options: &Options,
    after: Option<&str>,
    limit: usize,
    out: &Output,
) -> Result<(), Failure> {
    let opened = store::open(options).await?;
    let admin: Admin = store::verified(opened.clone(), options).await?;
    let (page, now): (Page<Timer>, Timestamp) =
        (admin.timers(after, limit).await?, admin.now().await?);
    if !opened.parts().admin.has_timers().await? {
        return out.show(&page, Text::of(in_prose(NOT_SET_UP)));
    }
    let columns = ["NAME", "DUE (UTC)", "EVENT TYPE", "KEY"].map(Column::Name);
    let rows = page.items.iter().map(|timer| {
        let (event_type, key) = (timer.event_type.as_ref(), timer.key.as_ref());
        [
            timer.name.clone(),
            time(timer.due_at, now),
            event_type.map_or_else(|| "unreadable".to_owned(), ToString::to_string),
            key.map_or_else(|| "-".to_owned(), ToString::to_string),
        ]
    });
    let table: Text = text::table(columns, rows, out.width, "No pending timers.");
    out.show(&page, views::with_more(table, page.next.as_deref()))
}
