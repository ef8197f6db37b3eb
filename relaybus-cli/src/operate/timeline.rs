//! Prints the timers and events of one ordering key.

use std::cmp::Reverse;
use std::io::{Write, stderr};
use std::time::Duration;

use relaybus::admin::words::{number, time};
use relaybus::admin::{Admin, Timeline, TimelineEvent};
use relaybus::clock::{Clock, SystemClock, Timestamp};
use relaybus::event::OrderingKey;

use super::output::Output;
use super::text::{Text, Tone};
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
    let (mut all, mut has_results): (Timeline, bool) = (Timeline::default(), false);
    let mut report_at: Duration = clock.monotonic() + REPORT_EVERY;
    loop {
        let mut page: Timeline = admin.timeline(key, all.next.as_deref()).await?;
        let has_any: bool =
            !page.events.is_empty() || !page.timers.is_empty() || page.erasure.is_some();
        has_results |= has_any;
        (all.next, all.scanned) = (page.next.clone(), all.scanned + page.scanned);
        if !out.is_json {
            // A later page can have newer events, so the text waits for all of them.
            for one in &mut page.events {
                (one.event.payload, one.event.headers) = Default::default();
            }
            all.events.append(&mut page.events);
            all.timers.append(&mut page.timers);
            all.erasure = all.erasure.or(page.erasure);
        } else if has_any {
            out.json(&page)?;
        }
        if all.next.is_none() || out.is_closed.get() {
            break;
        }
        if clock.monotonic() >= report_at {
            let read: String = match all.scanned {
                0 => "reading the timers".to_owned(),
                count => format!("{} events read", number(count)),
            };
            drop(writeln!(stderr(), "Still searching: {read}"));
            report_at = clock.monotonic() + REPORT_EVERY;
        }
    }
    if !has_results {
        let text = format!(
            "No stored event or timer has the key {key}. Its events may have been purged, or it is misspelt."
        );
        return out
            .show(&Timeline::default(), Text::of(text))
            .map(|()| Outcome::Found);
    }
    all.events.sort_by_key(|one| Reverse(one.event.stored_at));
    if !out.is_json {
        out.text(&lines(&all, now))?;
    }
    Ok(Outcome::Clean)
}

fn lines(page: &Timeline, now: Timestamp) -> Text {
    let mut text = Text::default();
    if let Some(record) = &page.erasure {
        text.toned(
            Tone::Trouble,
            format!(
                "An erasure of this key is unfinished: {}. If it no longer runs:",
                record.outcome
            ),
        );
        text.toned(
            Tone::Command,
            format!("  relaybus actions continue {}", record.number),
        );
    }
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
    for one in page.events.iter().filter(|one| !one.is_folded()) {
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
            let own = deliveries.iter().find(|one| one.id.handler() == handler);
            let status: &str = own.map_or(super::views::status_word(status), super::tables::status);
            let error = own
                .and_then(|one| one.error.as_ref())
                .map(|error| format!(": {}", error.message));
            text.line(format!(
                "    {handler}  {status}{}",
                error.unwrap_or_default()
            ));
        }
    }
    if let Some(line) = page.erased_events(now) {
        text.line(line);
    }
    text
}
