//! Compile error for `#[consumers]`: two methods of one block with the same id.

use relaybus::{Event, consumers};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

#[derive(Event, Serialize, Deserialize)]
#[event("order.shipped.v1")]
struct OrderShipped {}

struct Mail;

#[consumers]
impl Mail {
    #[consumer(OrderPlaced, id = "mail.notify")]
    async fn placed(&self, _: OrderPlaced) {}

    #[consumer(OrderShipped, id = "mail.notify")]
    async fn shipped(&self, _: OrderShipped) {}
}

fn main() {}
