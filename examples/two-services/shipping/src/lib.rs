//! The shipping service: it handles `OrderPlaced` and `OrderCancelled`, and
//! publishes `OrderShipped`.

use std::path::Path;
use std::sync::Arc;

use contracts::{OrderCancelled, OrderEvents, OrderPlaced, OrderShipped};
use relaybus::{
    BoxError, DispatcherOptions, HandlerContext, RelayBus, Route, State, bus::RelayBusBuilder,
    consumer, produce, store::EventStore, transport::Transport,
};
use relaybus_stores::SqliteStore;
use relaybus_stores::sqlite::SqliteTransaction;

type Result<T = (), E = BoxError> = std::result::Result<T, E>;

relaybus::module! {
    name: pub shipping,
    consumes: [OrderEvents::{OrderPlaced, OrderCancelled}],
    produces: [OrderEvents::{OrderShipped}],
    handlers: [ship, call_back],
}

/// Ships an order, unless it was already cancelled. The parcel's row, the `OrderShipped` event and the completion of
/// the delivery commit in one transaction.
#[consumer(OrderPlaced, id = "shipping.ship", transactional)]
async fn ship(
    event: OrderPlaced,
    context: &HandlerContext,
    tx: &mut SqliteTransaction,
    bus: State<RelayBus<SqliteStore>>,
) -> Result {
    // Handlers run independently, so the cancellation handler may already have inserted this row.
    let insert =
        "INSERT INTO parcels (order_id, status) VALUES (?, 'shipped') ON CONFLICT DO NOTHING";
    let inserted = sqlx::query(insert)
        .bind(&event.order_id)
        .execute(&mut **tx)
        .await?;
    if inserted.rows_affected() == 1 {
        let events = bus.for_catalog::<OrderEvents>().only::<(OrderShipped,)>();
        events
            .publish(
                tx,
                OrderShipped {
                    order_id: event.order_id,
                    carrier: "post".to_owned(),
                },
            )
            // After a restore of this database, the handler runs again. The same id lets `orders` drop the duplicate.
            .id(format!("{}/shipped", context.event_id()))
            .await?;
    }
    Ok(())
}

/// Marks an order's parcel as cancelled. If `ship` has not run yet, the row keeps it from shipping the order.
#[consumer(OrderCancelled, id = "shipping.call_back", transactional)]
async fn call_back(event: OrderCancelled, tx: &mut SqliteTransaction) -> Result {
    let upsert = "INSERT INTO parcels (order_id, status) VALUES (?, 'cancelled')
        ON CONFLICT (order_id) DO UPDATE SET status = 'cancelled'";
    sqlx::query(upsert)
        .bind(event.order_id)
        .execute(&mut **tx)
        .await?;
    Ok(())
}

/// Configures the service's bus.
pub fn builder(store: SqliteStore, transport: Arc<dyn Transport>) -> RelayBusBuilder<SqliteStore> {
    RelayBus::builder(store)
        .source("shipping")
        .module::<shipping>()
        .transport(transport)
        .receive_from("wire", ["two-services.orders"])
        .route(
            Route::catalog(produce::<OrderEvents>().only::<(OrderShipped,)>(), "wire")
                .destination("two-services.shipments"),
        )
        .dispatcher(DispatcherOptions::default().poll_interval("100ms"))
}

/// The running shipping service.
#[derive(Clone, Debug)]
pub struct Service {
    bus: RelayBus<SqliteStore>,
}

impl Service {
    /// Starts the service, with its database file in `directory`.
    ///
    /// # Errors
    /// Fails if the database cannot be opened, or if an event that the service produces has no route.
    pub async fn start(directory: &Path, transport: Arc<dyn Transport>) -> Result<Self> {
        let store = SqliteStore::open(directory.join("shipping.db")).await?;
        let bus = builder(store, transport).build()?;
        // Create the service's table in the store's database before any handler runs.
        bus.store().setup().await?;
        let create = "CREATE TABLE IF NOT EXISTS parcels (order_id TEXT PRIMARY KEY, status TEXT NOT NULL) STRICT";
        bus.transaction(async |tx| -> Result {
            sqlx::query(create).execute(&mut **tx).await?;
            Ok(())
        })
        .await?;
        bus.start().await?;
        Ok(Self { bus })
    }

    /// Counts the parcels that have this status and an order id that starts with `prefix`.
    pub async fn count(&self, prefix: &str, status: &str) -> Result<i64> {
        let query = "SELECT COUNT(*) FROM parcels WHERE status = ? AND instr(order_id, ?) = 1";
        Ok(sqlx::query_scalar(query)
            .bind(status)
            .bind(prefix)
            .fetch_one(&mut *self.bus.store().reader().await?)
            .await?)
    }

    /// Shuts the service down gracefully. See [`RelayBus::stop`].
    pub async fn stop(&self) -> Result {
        self.bus.stop().await?;
        Ok(())
    }
}
