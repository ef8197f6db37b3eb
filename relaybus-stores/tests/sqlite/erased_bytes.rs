//! Erased text is gone from the file itself, and not only from its tables.

use std::path::Path;

use relaybus::admin::{Action, Actor};
use relaybus::bus::{RetainPayloads, RetentionOptions};
use relaybus::event::OrderingKey;
use relaybus::{Envelope, Error, Event, Handler, RelayBus};
use relaybus_servers::wait::until;
use relaybus_stores::SqliteStore;

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("order.placed.v1", key = buyer)]
struct Order {
    buyer: u32,
    text: String,
}

async fn builder(path: &Path) -> relaybus::bus::RelayBusBuilder<SqliteStore> {
    let store = SqliteStore::builder(path).durability(crate::kit::durability());
    let store = store.timers(true).completion_history(true).build().await;
    let handler = Handler::new("h", |order: Envelope<Order>, _| async move {
        match order.payload.text.starts_with("dead") {
            true => Err(Error::non_retryable(order.payload.text)),
            false => Ok(()),
        }
    });
    RelayBus::builder(store.unwrap()).handler(handler)
}

/// Every third text needs overflow pages.
fn order(buyer: u32, kind: &str) -> Order {
    let secret: String = format!(" secret-{buyer}-");
    let text: String = kind.to_owned() + &secret.repeat([1, 20, 2_000][buyer as usize % 3]);
    Order { buyer, text }
}

fn buyers_in(path: &Path) -> Vec<u32> {
    let file: String = String::from_utf8_lossy(&std::fs::read(path).unwrap()).into_owned();
    Vec::from_iter((0..20).filter(|buyer| file.contains(&format!("secret-{buyer}-"))))
}

#[tokio::test]
async fn an_erasure_overwrites_events_errors_and_timers() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("bus.db");
    let bus = builder(&path).await.build().unwrap();
    bus.start().await.unwrap();
    for buyer in 0..20 {
        for kind in ["done", "dead", "waiting"] {
            bus.publish_detached(order(buyer, kind)).await.unwrap();
        }
        let timer = bus.publish_detached(order(buyer, "timer")).delay("1h");
        timer.timer(format!("reminder-{buyer}")).await.unwrap();
    }
    bus.until_idle().await.unwrap();
    for buyer in 0..19 {
        let key = OrderingKey::new(buyer.to_string()).unwrap();
        let (admin, erase) = (bus.admin(), Action::erase_key(key).discard_work());
        let plan = admin.plan(erase).await.unwrap();
        admin.act(plan, &Actor::new("maria"), "").await.unwrap();
    }
    bus.stop().await.unwrap();
    assert_eq!(buyers_in(&path), [19]);
}

#[tokio::test]
async fn retention_overwrites_the_payloads_that_it_erases() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("bus.db");
    let retention = RetentionOptions::default().payloads(RetainPayloads::Dead);
    let bus = builder(&path).await.retention(retention).build().unwrap();
    bus.start().await.unwrap();
    for buyer in 0..20 {
        bus.publish_detached(order(buyer, "done")).await.unwrap();
    }
    until("the payloads are erased", async || {
        bus.purge_expired().await.unwrap();
        let mut reader = bus.store().reader().await.unwrap();
        let left = sqlx::query("SELECT 1 FROM relaybus_events WHERE payload LIKE '%secret%'");
        left.fetch_optional(&mut *reader).await.unwrap().is_none()
    })
    .await;
    bus.stop().await.unwrap();
    assert_eq!(buyers_in(&path), [0; 0]);
}
