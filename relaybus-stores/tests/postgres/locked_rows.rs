//! An operator changes a delivery in a SQL client, and leaves the transaction open.

use std::sync::Arc;

use relaybus::admin::Admin;
use relaybus::{Envelope, Event, Handler, RelayBus};
use relaybus_servers::wait::until;
use tokio::sync::Semaphore;

use crate::admin_kit::Desk;

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("note.v1")]
struct Note {}

#[tokio::test]
async fn the_overview_names_the_process_that_locks_a_failing_delivery() {
    let desk = Desk::new().await;
    let (called, gate) = (Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(0)));
    let own = (called.clone(), gate.clone());
    let handler = Handler::new("h", move |_: Envelope<Note>, _| {
        let (called, gate) = own.clone();
        async move {
            called.add_permits(1);
            drop(gate.acquire().await);
            Err::<(), _>(std::io::Error::other("it failed"))
        }
    });
    let bus = RelayBus::builder(desk.store.clone()).handler(handler);
    let bus = bus.build().unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(Note {}).await.unwrap();
    drop(called.acquire().await);

    let update = "BEGIN; UPDATE @deliveries SET available_at = now()";
    let mut holder = desk.run(update).await;
    let process = sqlx::query_scalar("SELECT pg_backend_pid()").fetch_one(&mut holder);
    let process: i32 = process.await.unwrap();
    gate.close();

    let expected: String = format!(
        "A transaction in process {process} holds a lock on a row of table {}.relaybus_deliveries",
        desk.schema.name
    );
    let admin = Admin::over(desk.store.clone());
    until(&expected, async || {
        format!("{:?}", admin.needs().await).contains(&expected)
    })
    .await;
    drop(holder);
    bus.stop().await.unwrap();
}
