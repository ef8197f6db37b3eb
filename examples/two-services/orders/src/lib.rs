//! The orders service: it publishes `OrderPlaced` and `OrderCancelled`, and handles `OrderShipped`.

use std::path::Path;
use std::sync::Arc;

use contracts::{OrderCancelled, OrderEvents, OrderPlaced, OrderShipped};
use relaybus::catalog::CatalogRoute;
use relaybus::{
    BoxError, DispatcherOptions, RelayBus, Route, bus::RelayBusBuilder, consumer, produce,
    store::EventStore, transport::Transport,
};
use relaybus_stores::SqliteStore;
use relaybus_stores::sqlite::SqliteTransaction;

type Result<T = (), E = BoxError> = std::result::Result<T, E>;

relaybus::module! {
    name: pub orders,
    consumes: [OrderEvents::{OrderShipped}],
    produces: [OrderEvents::{OrderPlaced, OrderCancelled}],
    handlers: [mark_shipped],
}

/// Marks an order as shipped, unless it was cancelled in the meantime.
#[consumer(OrderShipped, id = "orders.mark_shipped", transactional)]
async fn mark_shipped(event: OrderShipped, tx: &mut SqliteTransaction) -> Result {
    let update = "UPDATE orders SET status = 'shipped' WHERE id = ? AND status = 'placed'";
    sqlx::query(update)
        .bind(event.order_id)
        .execute(&mut **tx)
        .await?;
    Ok(())
}

/// Returns the route that sends this service's events to the broker. The service fails to start without it.
pub fn route() -> CatalogRoute<OrderEvents> {
    Route::catalog(
        produce::<OrderEvents>().only::<(OrderPlaced, OrderCancelled)>(),
        "wire",
    )
    .destination("two-services.orders")
}

/// Configures the service's bus, except for its route, so that a test can leave the route out.
pub fn builder(store: SqliteStore, transport: Arc<dyn Transport>) -> RelayBusBuilder<SqliteStore> {
    RelayBus::builder(store)
        .source("orders")
        .module::<orders>()
        .transport(transport)
        .receive_from("wire", ["two-services.shipments"])
        .dispatcher(DispatcherOptions::default().poll_interval("100ms"))
}

/// The running orders service.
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
        let store = SqliteStore::open(directory.join("orders.db")).await?;
        let bus = builder(store, transport).route(route()).build()?;
        // Create the service's table in the store's database before any handler runs.
        bus.store().setup().await?;
        let create =
            "CREATE TABLE IF NOT EXISTS orders (id TEXT PRIMARY KEY, status TEXT NOT NULL) STRICT";
        bus.transaction(async |tx| -> Result {
            sqlx::query(create).execute(&mut **tx).await?;
            Ok(())
        })
        .await?;
        bus.start().await?;
        Ok(Self { bus })
    }

    /// Places an order. Its row and its event commit in one transaction.
    pub async fn place(&self, order_id: &str, product: &str) -> Result {
        // This view of the bus can publish only these two events. Any other event is a compile error.
        let events = self
            .bus
            .for_catalog::<OrderEvents>()
            .only::<(OrderPlaced, OrderCancelled)>();
        let event = OrderPlaced {
            order_id: order_id.to_owned(),
            product: product.to_owned(),
        };
        self.bus
            .transaction(async |tx| -> Result {
                let insert = "INSERT INTO orders (id, status) VALUES (?, 'placed')";
                sqlx::query(insert)
                    .bind(order_id)
                    .execute(&mut **tx)
                    .await?;
                events.publish(tx, event).await?;
                Ok(())
            })
            .await
    }

    /// Cancels an order, even if it has already been shipped.
    pub async fn cancel(&self, order_id: &str) -> Result {
        let events = self.bus.for_catalog::<OrderEvents>();
        self.bus
            .transaction(async |tx| -> Result {
                let update = "UPDATE orders SET status = 'cancelled' WHERE id = ?";
                sqlx::query(update)
                    .bind(order_id)
                    .execute(&mut **tx)
                    .await?;
                events
                    .publish(
                        tx,
                        OrderCancelled {
                            order_id: order_id.to_owned(),
                        },
                    )
                    .await?;
                Ok(())
            })
            .await
    }

    /// Counts the orders that have this status and an id that starts with `prefix`.
    pub async fn count(&self, prefix: &str, status: &str) -> Result<i64> {
        let query = "SELECT COUNT(*) FROM orders WHERE status = ? AND instr(id, ?) = 1";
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
