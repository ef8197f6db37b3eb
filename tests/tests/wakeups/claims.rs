//! The claims that a keyed event costs a worker that keeps up.

use std::sync::atomic::Ordering::SeqCst;

use relaybus::store::EventStore;
use relaybus::{DispatcherOptions, Envelope, Handler, RelayBus};
use relaybus_tests::database::TestDatabase;
use tokio::sync::watch;

use crate::traffic::{Sale, pause};
use crate::unpolled::{self, Unpolled};

const EVENTS: usize = 40;

/// Publishes events in groups of `group` for a plain and a transactional handler, and checks the claims per event.
async fn takes_one_claim<S: EventStore>(
    store: S,
    group: usize,
    publish: impl AsyncFn(&RelayBus<Unpolled<S>>, Sale),
) {
    let (first, mut calls) = watch::channel(0);
    let second = first.clone();
    let count = |calls: &watch::Sender<usize>| {
        calls.send_modify(|calls| *calls += 1);
        std::future::ready(relaybus::Result::<()>::Ok(()))
    };
    let bus = unpolled::builder(store, DispatcherOptions::default(), None)
        .handler(Handler::new("plain", move |_: Envelope<Sale>, _| {
            count(&first)
        }))
        .handler(Handler::transactional(
            "transactional",
            move |_: Envelope<Sale>, _, _| Box::pin(count(&second)),
        ))
        .build()
        .unwrap();
    unpolled::start(std::slice::from_ref(&bus)).await;
    for number in 0..2 * EVENTS {
        // The first half is the warm-up.
        if number == EVENTS {
            bus.store().claims.store(0, SeqCst);
        }
        publish(
            &bus,
            Sale {
                key: Some(number.to_string()),
                number,
            },
        )
        .await;
        if (number + 1).is_multiple_of(group) {
            let handled = calls.wait_for(|calls| *calls >= 2 * (number + 1));
            tokio::time::timeout(std::time::Duration::from_secs(60), handled)
                .await
                .unwrap()
                .unwrap();
            pause(25 * group as u64).await;
        }
    }
    let claims = bus.store().claims.load(SeqCst);
    println!("{claims} claims for {EVENTS} events");
    assert!(claims * 10 <= EVENTS * 12);
    bus.stop().await.unwrap();
}

async fn in_a_transaction_of_the_bus<S: EventStore>(bus: &RelayBus<S>, sale: Sale) {
    let published =
        bus.transaction(async |tx| -> relaybus::Result { bus.publish(tx, sale).await.map(drop) });
    published.await.unwrap();
}

#[cfg(feature = "postgres")]
#[tokio::test]
async fn a_keyed_event_takes_one_claim_on_postgres() {
    let server = crate::private_postgres();
    let database = TestDatabase::postgres_schema_on(server.address());
    let store = || {
        relaybus_stores::PostgresStore::builder(server.address())
            .schema(database.name())
            .build()
            .unwrap()
    };
    takes_one_claim(store(), 1, in_a_transaction_of_the_bus).await;
    let pool = sqlx::PgPool::connect(server.address()).await.unwrap();
    for group in [1, 2] {
        takes_one_claim(store(), group, async |bus, sale| {
            let mut tx = pool.begin().await.unwrap();
            bus.publish(&mut tx, sale).await.unwrap();
            tx.commit().await.unwrap();
        })
        .await;
    }
}

#[cfg(feature = "mongodb")]
#[tokio::test]
async fn a_keyed_event_takes_one_claim_on_mongodb() {
    let database = TestDatabase::mongodb();
    takes_one_claim(database.open().await, 1, in_a_transaction_of_the_bus).await;
}
