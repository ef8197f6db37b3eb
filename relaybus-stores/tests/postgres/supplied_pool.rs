//! What becomes of the store's own connections when the application closes the pool that it has supplied.

use std::sync::Arc;

use relaybus::{DispatcherOptions, Envelope, Event, Handler, RelayBus};
use relaybus_stores::PostgresStore;
use serde::{Deserialize, Serialize};
use sqlx::PgPool;
use tokio::sync::Barrier;

use crate::admin_kit::Desk;
use crate::kit::{Schema, options};

#[derive(Event, Serialize, Deserialize)]
#[event("note.v1")]
struct Note {}

/// `#[sqlx::test]` closes its pool like this before it drops the database.
/// A handler that is already running still completes its delivery.
#[tokio::test]
async fn closing_a_supplied_pool_closes_the_stores_connections_too() {
    for has_running_call in [false, true] {
        let (schema, steps) = (Schema::new(), Arc::new(Barrier::new(2)));
        let pool = PgPool::connect_lazy_with(options().application_name(&schema.name));
        let store = PostgresStore::with_pool(pool.clone())
            .schema(&schema.name)
            .build()
            .unwrap();
        let in_handler: Arc<Barrier> = Arc::clone(&steps);
        let handler = Handler::new("h", move |_: Envelope<Note>, _| {
            let steps: Arc<Barrier> = Arc::clone(&in_handler);
            async move {
                steps.wait().await;
                steps.wait().await;
            }
        });
        let rare_polls = DispatcherOptions::default()
            .poll_interval("10m")
            .lease("1h");
        let bus = RelayBus::builder(store.clone())
            .dispatcher(rare_polls)
            .handler(handler)
            .build()
            .unwrap();
        let desk = Desk { store, schema };
        bus.start().await.unwrap();
        bus.until_idle().await.unwrap();
        if has_running_call {
            bus.publish_detached(Note {}).await.unwrap();
            steps.wait().await;
        }
        pool.close().await;
        if has_running_call {
            steps.wait().await;
        }
        desk.until(0, "true").await;
        desk.run("DO $$ BEGIN ASSERT NOT EXISTS (TABLE @deliveries) AND NOT EXISTS (TABLE @sessions); END $$").await;
        bus.publish_detached(Note {}).await.unwrap();
        assert_eq!(bus.statistics().await.unwrap().pending, 1);
        bus.stop().await.unwrap();
    }
}
