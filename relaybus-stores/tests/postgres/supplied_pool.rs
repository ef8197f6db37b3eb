//! A pool that the application supplies: its size, and what becomes of the store's own connections when it closes.

use std::sync::Arc;

use relaybus::{DispatcherOptions, Envelope, Event, Handler, RelayBus};
use relaybus_servers::wait::until;
use relaybus_stores::PostgresStore;
use serde::{Deserialize, Serialize};
use sqlx::PgPool;
use tokio::sync::{Barrier, Semaphore};

use crate::admin_kit::Desk;
use crate::kit::{Schema, options};
use crate::log::Warnings;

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

#[relaybus::consumer(Note, id = "gated", transactional)]
async fn gated(_: Note, _: &mut sqlx::PgConnection, gate: relaybus::State<Semaphore>) {
    drop(gate.acquire().await);
}

#[tokio::test]
async fn a_default_pool_causes_a_warning_only_once_handlers_have_exhausted_it() {
    let (schema, warnings, gate) = (
        Schema::new(),
        Warnings::collect(),
        Arc::new(Semaphore::new(0)),
    );
    let store = PostgresStore::with_pool(PgPool::connect_lazy_with(options())).schema(&schema.name);
    let bus = RelayBus::builder(store.build().unwrap()).provide_shared(gate.clone());
    let bus = bus.handlers(relaybus::handlers![gated]).build().unwrap();
    bus.start().await.unwrap();
    bus.until_idle().await.unwrap();
    assert_eq!(warnings.count("pool"), 0);
    bus.publish_all_detached([(); 10].map(|()| Note {}))
        .await
        .unwrap();
    // Ten handlers need 14 connections, of which a quarter is for waiting publishers and an eighth for the application.
    until("the size is named", async || {
        warnings.count("max_connections=14") == 1
    })
    .await;
    gate.close();
    bus.until_idle().await.unwrap();
    bus.stop().await.unwrap();
}
