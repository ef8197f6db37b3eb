//! The README's program. It writes `shop.db` in the current folder, confirms one order, and runs until Ctrl-C.

use relaybus::{BoxError, Event, RelayBus, catalog, consumer};

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("order.placed.v1", key = id)]
struct OrderPlaced {
    id: String,
}

#[catalog]
enum OrderEvents {
    OrderPlaced(OrderPlaced),
}

#[consumer(OrderPlaced, id = "billing.invoice", transactional)]
async fn invoice(order: OrderPlaced, tx: &mut sqlx::SqliteConnection) -> sqlx::Result<()> {
    sqlx::query("INSERT INTO invoices VALUES (?)")
        .bind(&order.id)
        .execute(tx)
        .await?;
    println!("order {} is confirmed", order.id);
    Ok(()) // the invoice is written exactly once
}

relaybus::module! { name: billing, consumes: [OrderEvents], handlers: [invoice] }

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let store = relaybus_stores::SqliteStore::open("shop.db").await?;
    let bus = RelayBus::builder(store).module::<billing>().build()?;
    bus.start().await?;
    bus.transaction(async |tx| -> Result<(), BoxError> {
        let sql = "CREATE TABLE IF NOT EXISTS orders (id TEXT); CREATE TABLE IF NOT EXISTS invoices (id TEXT);
                   INSERT INTO orders VALUES ('o-1')";
        sqlx::raw_sql(sql).execute(tx.connection()).await?;
        bus.publish(tx, OrderPlaced { id: "o-1".into() }).await?;
        Ok(()) // the order and the event are committed together or not at all
    })
    .await?;
    tokio::signal::ctrl_c().await?; // handlers run in the background until Ctrl-C
    bus.stop().await?;
    Ok(())
}
