//! Publishers cache the version number of the durable subscriptions. These tests cover the cache's cost, and a publish
//! that stalls until the cache has expired.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use relaybus::store::EventStore;
use relaybus::{DispatcherOptions, Event, Handler, RelayBus};
use relaybus_stores::MongoStore;
use serde::{Deserialize, Serialize};

use crate::kit::{Place, at, batch, count, fresh, proxied_client, until, url};
use crate::proxy::reads_meta;
use crate::subscribers::subscribe;

#[derive(Event, Serialize, Deserialize)]
#[event("note.v1")]
struct Note {}

fn publisher(store: &MongoStore) -> RelayBus<MongoStore> {
    let builder =
        RelayBus::builder(store.clone()).dispatcher(DispatcherOptions::default().enabled(false));
    builder
        .handler(Handler::raw("own", [Note::TYPE], |_, _| async {}))
        .build()
        .unwrap()
}

#[tokio::test]
async fn a_publish_sends_one_insert_while_the_subscription_cache_refreshes_in_the_background() {
    let place = Place::new();
    let (store, proxy) = place.proxied().await;
    let bus = publisher(&store);
    let reads = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&reads);
    proxy.harm(move |_, command| {
        counted.fetch_add(usize::from(reads_meta(command)), Ordering::Relaxed);
        None
    });
    for _ in 0..50 {
        bus.publish_detached(Note {}).await.unwrap();
    }
    let (sent, read) = (proxy.names(), reads.load(Ordering::Relaxed));
    // The first publish also asks for the database user.
    assert_eq!(sent[0], "connectionStatus");
    assert_eq!(sent.len() - read, 1 + 50, "{sent:?}");
    assert!(read < 50, "{read} reads");
    until("it is renewed without a publish", async || {
        reads.load(Ordering::Relaxed) > read + 1
    })
    .await;
}

#[tokio::test]
async fn a_stalled_publish_creates_a_delivery_for_a_handler_that_subscribed_meanwhile() {
    for in_transaction in [false, true] {
        let place = Place::new();
        let (store, proxy) = place.proxied().await;
        let bus = publisher(&store);
        let mut options = Some(place.options());
        proxy.harm(move |name, _| {
            let options = options.take_if(|_| name == "insert")?;
            let register = async move {
                let other = options.connect(url()).await.unwrap();
                subscribe(&other, "new").await;
                other.parts().subscriptions.advance_version().await.unwrap();
            };
            // Block the publisher's runtime, so that its insert reaches the server after the subscription is stored.
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let thread = std::thread::spawn(move || {
                runtime.enable_all().build().unwrap().block_on(register)
            });
            thread.join().unwrap();
            None
        });
        let receipt = if in_transaction {
            let mut transaction = bus.begin().await.unwrap();
            let receipt = bus
                .publish(transaction.store_transaction(), Note {})
                .id("1")
                .await
                .unwrap();
            transaction.commit().await.unwrap();
            receipt
        } else {
            bus.publish_detached(Note {}).await.unwrap()
        };
        let stored = store
            .parts()
            .admin
            .locate(&receipt.id)
            .await
            .unwrap()
            .unwrap();
        assert_eq!((stored.deliveries.len(), receipt.is_known()), (2, false));
    }
}

/// In production, reads lose their connections when the driver abandons a frozen primary.
#[tokio::test]
async fn a_publish_survives_a_lost_connection_during_each_of_its_reads() {
    let place = Place::new();
    place.store().await;
    let (client, proxy) = proxied_client(&place.url).await;
    let store = place.options().with_client(client).unwrap();
    let (database, mut reads) = (place.name.clone(), vec!["hello", "find"]);
    proxy.harm(move |name, command| {
        let is_of_store: bool = command.get_str("$db").ok() == Some(&database);
        let index: usize = reads.iter().position(|read| is_of_store && *read == name)?;
        reads.remove(index);
        Some(crate::proxy::Fault::LostAnswer)
    });
    let mut batch = batch(fresh(1), at(0));
    batch.subscriptions_version = Some(0);
    store.parts().outbox.append_alone(&batch).await.unwrap();
    assert_eq!(count(&store, "relaybus_outbox").await, 1);
}
