//! Compiles the fixes that error messages about publishing and transactions suggest.

#![allow(dead_code, reason = "these forms only need to compile")]

use std::sync::Arc;

use relaybus::bus::IsSerializationFailure;
use relaybus::memory::MemoryTransaction;
use relaybus::{AnyTransaction, Error, Event, MemoryStore, RelayBus, Result, State, catalog, transaction};
use serde::{Deserialize, Serialize};

type Bus = RelayBus<MemoryStore>;

#[derive(Clone, Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct OrderPlaced {}

#[catalog]
enum Orders {
    Placed(OrderPlaced),
}

async fn publish_the_enum(bus: &Bus, event: Orders, value: Orders) -> Result {
    bus.for_catalog::<Orders>().publish_all_detached([value]).await?;
    bus.transaction(async |tx| -> Result {
        bus.for_catalog::<Orders>().publish_all(tx, [event]).await?;
        Ok(())
    })
    .await
}

async fn publish_after_begin(bus: &Bus) -> Result {
    let mut tx = bus.begin().await?;
    bus.publish(tx.store_transaction(), OrderPlaced {}).await?;
    tx.commit().await
}

#[transaction(isolation = "repeatable read", attempts = 5)]
async fn place(_: &mut MemoryTransaction) -> Result {
    Ok(())
}

async fn open_or_join(owned: Arc<Bus>, borrowed: &Arc<Bus>, state: State<Bus>, tx: &mut AnyTransaction) -> Result {
    place(&*owned).await?;
    place(&**borrowed).await?;
    place(&*state).await?;
    place(tx.connection::<MemoryTransaction>()?).await
}

struct Counter(u32);

impl Counter {
    #[transaction(isolation = "serializable", attempts = 1)]
    async fn once(&mut self, _: &mut MemoryTransaction, count: &mut u32) -> Result {
        self.0 += std::mem::take(count);
        Ok(())
    }

    #[transaction(isolation = "serializable")]
    async fn consuming(&self, tx: &mut MemoryTransaction, bus: &Bus, event: OrderPlaced) -> Result<&Self> {
        bus.publish(tx, event).await?;
        Ok(self)
    }
}

#[transaction(isolation = "serializable")]
async fn with_the_trait<E: From<Error> + IsSerializationFailure + Send>(_: &mut MemoryTransaction) -> Result<(), E> {
    Ok(())
}

#[transaction(isolation = "serializable")]
async fn with_a_standard_error(_: &mut MemoryTransaction) -> Result<(), Arc<Error>> {
    Ok(())
}

#[transaction]
async fn allowed_without_an_import(_: &mut MemoryTransaction) -> Result {
    #[allow_external_call(reason = "the client sends nothing")]
    reqwest::get("").await;
    Ok(())
}
