//! Compile error for `#[derive(Event)]`: invalid priorities and tenants.

use relaybus::Event;
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("mail.keyed.v1", key = account, priority = "high")]
struct Keyed {
    account: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("mail.urgent.v1", priority = "urgent")]
struct Urgent;

#[derive(Event, Serialize, Deserialize)]
#[event("mail.sent.v1", tenant = acount)]
struct Sent {
    account: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("mail.number.v1", priority = 100)]
struct Number {
    account: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("mail.negative.v1", priority = -1)]
struct Negative {
    account: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("mail.unquoted.v1", priority = high)]
struct Unquoted {
    account: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("mail.variant.v1", priority = Priority::High)]
struct Variant {
    account: String,
}

fn main() {}
