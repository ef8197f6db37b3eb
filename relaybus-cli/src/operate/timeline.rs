//! Prints the timers and events of one ordering key, page by page.

use std::io::{Write, stderr};
use std::time::Duration;

use relaybus::admin::words::{number, time};
use relaybus::admin::{Admin, Timeline, TimelineEvent};
use relaybus::clock::{Clock, SystemClock, Timestamp};
use relaybus::event::OrderingKey;

use super::output::Output;
use super::text::Text;
use crate::outcome::{Failure, Outcome};

/// The time between two lines of progress.
const REPORT_EVERY: Duration = Duration::from_secs(2);

/// Runs `relaybus timeline`. With `--json`, it prints one line per page that has results.
pub(super) async fn print(
    admin: &Admin,
    key: &OrderingKey,
    out: &Output,
) -> Result<Outcome, Failure> {
    let (clock, now): (SystemClock, Timestamp) = (SystemClock::default(), admin.now().await?);
    let (mut after, mut scanned, mut has_results): (Option<String>, u64, bool) = (None, 0, false);
    let mut report_at: Duration = clock.monotonic() + REPORT_EVERY;
    loop {
        let page: Timeline = admin.timeline(key, after.as_deref()).await?;
        if !page.events.is_empty() || !page.timers.is_empty() {
            has_results = true;
            out.show(&page, lines(&page, now))?;
        }
        (after, scanned) = (page.next, scanned + page.scanned);
        if after.is_none() || out.is_closed.get() {
            break;
        }
        if clock.monotonic() >= report_at {
            drop(writeln!(
                stderr(),
                "Still searching: {} events read",
                number(scanned)
            ));
            report_at = clock.monotonic() + REPORT_EVERY;
        }
    }
    if has_results {
        return Ok(Outcome::Clean);
    }
    out.show(
        &Timeline::default(),
        Text::of(format!("No stored event or timer has the key {key}.")),
    )?;
    Ok(Outcome::Found)
}

fn lines(page: &Timeline, now: Timestamp) -> Text {
    let mut text = Text::default();
    for timer in &page.timers {
        let event_type = timer
            .event_type
            .as_ref()
            .map_or("unreadable", |name| name.as_str());
        text.line(format!(
            "{}  {event_type}  is due from the timer {}",
            time(timer.due_at, now),
            timer.name
        ));
    }
    for one in &page.events {
        let TimelineEvent {
            event, deliveries, ..
        } = one;
        let erased: &str = if one.is_erased { "  erased" } else { "" };
        text.line(format!(
            "{}  {}  {}{erased}",
            time(event.stored_at, now),
            event.event_type,
            event.id
        ));
        for (handler, status) in one.statuses() {
            let status: &str = super::views::status_word(status);
            let own = deliveries.iter().find(|one| one.id.handler() == handler);
            let error = own
                .and_then(|one| one.error.as_ref())
                .map(|error| format!(": {}", error.message));
            text.line(format!(
                "    {handler}  {status}{}",
                error.unwrap_or_default()
            ));
        }
    }
    text
}
