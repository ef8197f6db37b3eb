//! What is sent. Everything about an event follows from its number.

use relaybus::Event;
use serde::{Deserialize, Serialize};

/// The names of the services, which are also their groups and the destinations that they receive from.
pub(super) const PAYMENTS: &str = "payments";
pub(super) const LEDGER: &str = "ledger";
/// The bytes that the broker takes. No transport is told.
pub(super) const SIZE_LIMIT: usize = 100_000;
/// The span that an event is published in, and the one that its route sends it in.
pub(super) const PUBLISH_SPAN: &str = "00000000000000aa";
pub(super) const SEND_SPAN: &str = "00000000000000bb";

#[derive(Event, Serialize, Deserialize)]
#[event("exchange.requested.v1", key = key)]
pub(super) struct Requested {
    pub(super) key: String,
    pub(super) number: i64,
    padding: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("exchange.booked.v1", key = key)]
pub(super) struct Booked {
    pub(super) key: String,
    pub(super) number: i64,
}

pub(super) fn request(number: i64) -> Requested {
    let size = if is_too_large(number) {
        SIZE_LIMIT * 3 / 2
    } else {
        100
    };
    Requested {
        key: key(number),
        number,
        padding: "x".repeat(size),
    }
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

pub(super) fn traceparent(number: i64, span: &str) -> String {
    format!("00-{:032x}-{span}-01", number + 1)
}
