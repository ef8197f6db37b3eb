//! Compile error for `#[consumer]`: a batch handler cannot take `&HandlerContext`.

use relaybus::{Event, HandlerContext, consumer};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

#[consumer(OrderPlaced, batch = 100)]
async fn ship(_: &[OrderPlaced], _: &HandlerContext) {}

fn main() {}
