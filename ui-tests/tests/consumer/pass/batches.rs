//! A consumer can take a batch in every supported form, including through a type alias.

use relaybus::{AnyTransaction, Envelope, Event, consumer};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

type Orders = Vec<OrderPlaced>;

#[consumer(OrderPlaced, batch = 100)]
async fn slice(_: &[OrderPlaced]) {}

#[consumer(OrderPlaced, batch = 100)]
async fn alias(_: Orders) {}

#[consumer(OrderPlaced, batch = 100)]
async fn envelopes(_: &[Envelope<OrderPlaced>]) {}

#[consumer(OrderPlaced, transactional, batch = 100)]
async fn owned(_: Vec<Envelope<OrderPlaced>>, _: &mut AnyTransaction) {}

#[consumer(OrderPlaced, transactional, batch = 100)]
async fn shared(_: &OrderPlaced, _: &mut AnyTransaction) {}
