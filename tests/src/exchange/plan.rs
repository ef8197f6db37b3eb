//! The events that both services send. An event's key, size and trace are derived from its number.

use std::ops::Range;

use relaybus::trace::TRACEPARENT;
use relaybus::{Event, EventBatch, RelayBus, Result};
use serde::{Deserialize, Serialize};

/// Each service's name is also the name of its consumer group and of the destination that it receives from.
pub(super) const PAYMENTS: &str = "payments";
pub(super) const LEDGER: &str = "ledger";
/// The broker's message size limit in bytes. The transports are not configured with it.
pub(super) const SIZE_LIMIT: usize = 100_000;
/// The id of the span in which an event is published.
const PUBLISH_SPAN: &str = "00000000000000aa";
/// The id of the span in which a route sends the event.
pub(super) const SEND_SPAN: &str = "00000000000000bb";
const EVENTS_A_TRACE: i64 = 50;

/// The event that `payments` sends.
#[derive(Event, Serialize, Deserialize)]
#[event("exchange.paid.v1", key = key)]
pub(super) struct Paid {
    key: String,
    pub(super) number: i64,
    padding: String,
}

/// The event that `ledger` sends.
#[derive(Event, Serialize, Deserialize)]
#[event("exchange.booked.v1", key = key)]
pub(super) struct Booked {
    key: String,
    pub(super) number: i64,
    padding: String,
}

pub(super) fn paid(number: i64) -> Paid {
    Paid {
        key: key(number),
        number,
        padding: padding(number),
    }
}

pub(super) fn booked(number: i64) -> Booked {
    Booked {
        key: key(number),
        number,
        padding: padding(number),
    }
}

/// Publishes the events with these numbers. An oversized event uses its number as its id, to identify its dead letter.
pub(super) async fn publish<E: Event>(
    bus: &RelayBus,
    numbers: Range<i64>,
    event: fn(i64) -> E,
) -> Result {
    let sort = |number: &i64| (number / EVENTS_A_TRACE, is_too_large(*number));
    for stretch in Vec::from_iter(numbers).chunk_by(|one, next| sort(one) == sort(next)) {
        let first = stretch[0];
        if is_too_large(first) {
            bus.publish_detached(event(first))
                .id(first.to_string())
                .await?;
        } else {
            let batch = stretch
                .iter()
                .copied()
                .map(event)
                .fold(EventBatch::new(), EventBatch::with);
            bus.publish_all_detached(batch)
                .header(TRACEPARENT, traceparent(first, PUBLISH_SPAN))
                .await?;
        }
    }
    Ok(())
}

/// Half of the events have one of five keys.
pub(super) fn key(number: i64) -> String {
    format!(
        "account-{}",
        number % if number % 2 == 0 { 10 } else { 200 }
    )
}

pub(super) fn is_too_large(number: i64) -> bool {
    number % 331 == 100
}

fn padding(number: i64) -> String {
    "x".repeat(if is_too_large(number) {
        SIZE_LIMIT * 3 / 2
    } else {
        100
    })
}

pub(super) fn traceparent(number: i64, span: &str) -> String {
    format!("00-{:032x}-{span}-01", number / EVENTS_A_TRACE + 1)
}
