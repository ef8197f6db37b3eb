//! Compiles the fixes that error messages about handlers and modules suggest.

#![allow(dead_code, reason = "no handler is called")]

use std::collections::HashMap;
use std::sync::Mutex;

use relaybus::catalog::HandlerResult;
use relaybus::memory::MemoryTransaction;
use relaybus::{
    Envelope, Event, HandlerContext, MemoryStore, RelayBus, Result, State, catalog, consumer, consumers, handlers,
};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

#[derive(Event, Serialize, Deserialize)]
#[event("payment.due.v1")]
struct PaymentDue {}

#[catalog]
enum Orders {
    OrderPlaced(OrderPlaced),
}

#[catalog]
enum Timers {
    PaymentDue(PaymentDue),
}

#[consumer(OrderPlaced, transactional)]
async fn bill(_: &OrderPlaced, tx: &mut MemoryTransaction, bus: State<RelayBus<MemoryStore>>) -> Result {
    bus.publish(tx, PaymentDue {}).await.map(drop)
}

#[consumer(PaymentDue)]
async fn remind(_: PaymentDue) {}

relaybus::module! { name: pub with_timers, consumes: [Orders, Timers], handlers: [bill, remind] }
relaybus::module! { name: without_timers, consumes: [Orders::{OrderPlaced}], handlers: [bill] }

#[test]
fn a_private_events_handler_can_be_registered_inside_or_outside_a_module() {
    let builder = || RelayBus::builder(MemoryStore::new());
    builder().module::<with_timers>().build().unwrap();
    builder().module::<without_timers>().handlers(handlers![remind]).build().unwrap();
}

/// A handler whose `State` and error types come from other crates.
#[consumer(OrderPlaced)]
async fn price(_: OrderPlaced, prices: State<HashMap<String, u32>>) -> Result<(), String> {
    prices.get("book").map(drop).ok_or(reqwest::Client).map_err(|error| format!("{error:?}"))
}

#[consumer(OrderPlaced, global_concurrency = 3, global_rate = "1/m", timeout = false, retry(attempts = "infinite"))]
async fn limited(_: OrderPlaced) {}

#[consumer(OrderPlaced, concurrency = 4, global_rate = "5/10s", order = "replay", timeout = "250ms")]
async fn paced(_: OrderPlaced) {}

#[consumer(OrderPlaced, retry(attempts = 5, initial_delay = "2s", factor = 2.0, max_delay = "7d"))]
async fn retried(_: OrderPlaced) {}

#[consumer(OrderPlaced, batch = 100, transactional)]
async fn batched(_: OrderPlaced) {}

/// Another crate's type in a wrapper, with mutable state behind a lock.
#[derive(Default)]
struct Journal(Mutex<Vec<u8>>);

#[consumers(companion = Entries)]
impl Journal {
    #[consumer(Orders)]
    async fn record(&self, _: &Orders) {
        if let Ok(mut entries) = self.0.lock() {
            entries.push(1);
        }
    }
}

#[consumers(Orders, transactional, prefix = "journal")]
impl OrdersTxHandlers<MemoryTransaction> for Journal {
    async fn on_order_placed(
        &self,
        _: &Envelope<OrderPlaced>,
        _: &mut MemoryTransaction,
        _: &HandlerContext,
    ) -> HandlerResult {
        Ok(())
    }
}

#[consumers(Timers, companion = JournalTimers)]
impl TimersHandlers for Journal {
    async fn on_payment_due(&self, _: &Envelope<PaymentDue>, _: &HandlerContext) -> HandlerResult {
        Ok(())
    }
}

#[test]
fn a_bus_accepts_the_handlers_that_errors_suggest() {
    RelayBus::builder(MemoryStore::new())
        .transaction_timeout("30s")
        .provide(HashMap::<String, u32>::new())
        .provide(Journal::default())
        .handlers(handlers![price, limited, paced, retried, batched, Entries, Journal, JournalTimers])
        .build()
        .unwrap();
}
