//! Priorities and tenants that cannot work.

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

fn main() {}
