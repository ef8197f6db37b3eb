//! The card that lists the schedules of recurring events.

use maud::{Html, html};
use relaybus::admin::RecurringSchedule;
use relaybus::admin::words::time;
use relaybus::clock::Timestamp;

use crate::view::parts::card;
use crate::view::tables::{cell, table};

const TITLE: &str = "Recurring events";

/// Returns nothing if there are no schedules.
pub(super) fn of(schedules: &[RecurringSchedule], now: Timestamp) -> Html {
    let tick = |at: Option<Timestamp>| at.map_or_else(|| cell("never"), |at| cell(time(at, now)));
    let rows = schedules.iter().map(|schedule| {
        let when = html! { code { (schedule.expression) } " " span.muted { (schedule.time_zone) } };
        [
            html! {
                span.name { (schedule.name) }
                span.narrow { (when) }
                span.narrow.muted { "last: " (tick(schedule.last_tick)) }
            },
            when,
            cell(schedule.event_type.as_str()),
            tick(schedule.last_tick),
            if schedule.is_stopped(now) {
                cell("stopped")
            } else {
                tick(schedule.next_tick)
            },
        ]
    });
    let columns = [
        ("Name", ""),
        ("Schedule", "wide"),
        ("Event type", "wide"),
        ("Last (UTC)", "num wide"),
        ("Next (UTC)", "num date"),
    ];
    html! { @if !schedules.is_empty() { (card(TITLE, html! {}, table(TITLE, "", columns, rows))) } }
}
