//! Handlers that take a trait object as their state.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use relaybus::{Event, MemoryStore, RelayBus, State, consumer, handlers};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("trait_objects.signed_up.v1")]
struct SignedUp {}

trait Mailer: Send + Sync {
    fn send(&self);
}

#[derive(Default)]
struct Counter(AtomicUsize);

impl Mailer for Counter {
    fn send(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[consumer(SignedUp, id = "trait_objects.welcome")]
async fn welcome(mailer: State<dyn Mailer>) {
    mailer.send();
}

#[tokio::test]
async fn a_handler_gets_the_provided_trait_object() {
    let counter = Arc::new(Counter::default());
    let bus = RelayBus::builder(MemoryStore::new())
        .provide_shared::<dyn Mailer>(counter.clone())
        .handlers(handlers![welcome])
        .build()
        .unwrap();
    bus.publish_detached(SignedUp {}).await.unwrap();
    bus.drain().await.unwrap();
    assert_eq!(counter.0.load(Ordering::Relaxed), 1);
}

#[test]
fn providing_a_concrete_type_instead_of_a_trait_object_fails_with_a_hint() {
    let builder = RelayBus::builder(MemoryStore::new())
        .provide(Counter::default())
        .handlers(handlers![welcome]);
    let error = builder.build().unwrap_err().to_string();
    assert!(error.contains(".provide_shared::<dyn Mailer>("), "{error}");
}
