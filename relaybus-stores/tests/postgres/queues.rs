//! Tenant queues: how many rows a claim reads, and which queue an event published from SQL joins.

use std::sync::{Arc, Mutex};

use relaybus::store::EventStore;
use relaybus::{DispatcherOptions, Envelope, Event, Handler, RelayBus};
use relaybus_stores::PostgresStore;
use serde::{Deserialize, Serialize};

use crate::admin_kit::Desk;
use crate::kit::{at, options};
use crate::parked::rows_read;
use crate::tenants::{BACKLOG, claim_small, fill, worker};

#[tokio::test]
async fn claiming_for_one_tenant_does_not_read_another_tenants_backlog() {
    let mut desk = Desk::new().await;
    desk.run("ALTER TABLE @deliveries SET (autovacuum_enabled = off)")
        .await;
    let named = options().application_name(&desk.schema.name);
    let builder = PostgresStore::with_options(named)
        .schema(&desk.schema.name)
        .scheduling(true);
    let store = builder.clone().build().unwrap();
    store.complete_setup().await.unwrap();
    fill(&store).await;
    store.parts().backend.close().await.unwrap();
    let before: i64 = rows_read(&mut desk).await;
    let mut worker = worker(builder.build().unwrap()).await;
    claim_small(&mut worker).await;
    let store = Arc::clone(worker.store());
    worker.close(at(3)).await;
    store.parts().backend.close().await.unwrap();
    let read: i64 = rows_read(&mut desk).await - before;
    assert!((100..i64::from(BACKLOG) / 4).contains(&read), "{read}");
}

#[derive(Event, Serialize, Deserialize)]
#[event("mail.v1", priority = "low")]
struct Mail(u32);

#[tokio::test]
async fn the_sql_function_takes_the_priority_and_the_tenant_from_the_headers() {
    let (desk, sent) = (Desk::new().await, Arc::<Mutex<Vec<u32>>>::default());
    let keep = Arc::clone(&sent);
    let send = Handler::new("send", move |mail: Envelope<Mail>, _| {
        keep.lock().unwrap().push(mail.payload.0);
        async {}
    });
    let store = desk.schema.builder().scheduling(true).build().unwrap();
    let by_hand = DispatcherOptions::default().enabled(false).concurrency(1);
    let bus = RelayBus::builder(store)
        .durable_subscriptions(true)
        .dispatcher(by_hand)
        .handler(send)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    desk.run(
        "SELECT @publish('mail.v1', to_json(n), headers => json_build_object('relaybus-priority', p, 'relaybus-tenant', t))
         FROM (VALUES (5, 'low', 'a'), (2, 'normal', 'a'), (4, 'normal', 'a'), (3, 'normal', 'b'), (1, 'High', 'b')) v(n, p, t)",
    )
    .await;
    bus.drain().await.unwrap();
    assert_eq!(*sent.lock().unwrap(), [1, 2, 3, 4, 5]);
    bus.stop().await.unwrap();
}
