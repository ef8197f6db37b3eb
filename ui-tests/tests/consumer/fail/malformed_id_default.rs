//! Compile error for `#[consumer]`: the default id, which is the function's path, contains `#`.

use relaybus::Event;
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

mod r#type {
    use relaybus::consumer;

    #[consumer(super::OrderPlaced)]
    async fn ship(_: super::OrderPlaced) {}
}

fn main() {}
