//! The bus must call a wrapper around a store, and not bypass it through the store's precompiled code.

use std::sync::Mutex;

use relaybus::store::{Intercepted, Interceptor, Part};
use relaybus::{Event, RelayBus, consumer, handlers};
use relaybus_stores::sqlite::SqliteTransaction;

use crate::kit::Fixture;

struct Recording {
    calls: Mutex<Vec<&'static str>>,
}

impl Recording {
    #[track_caller]
    fn assert_called(&self, operations: &[&str]) {
        let calls = std::mem::take(&mut *self.calls.lock().unwrap());
        for operation in operations {
            assert!(calls.contains(operation), "no {operation} in {calls:?}");
        }
    }
}

impl Interceptor for Recording {
    async fn call<'a, T: Send + 'a>(
        &'a self,
        _: Part,
        operation: &'static str,
        work: impl Future<Output = relaybus::Result<T>> + Send + 'a,
    ) -> relaybus::Result<T> {
        self.calls.lock().unwrap().push(operation);
        work.await
    }
}

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("wrapper.tested.v1")]
struct Tested {}

#[consumer(Tested, id = "wrapper.handle", transactional)]
async fn handle(_: Tested, _: &mut SqliteTransaction) {}

#[tokio::test]
async fn publishing_and_dispatching_do_not_bypass_a_store_wrapper() {
    let fixture = Fixture::new().await;
    let store = Intercepted::new(
        fixture.store.clone(),
        Recording {
            calls: Mutex::default(),
        },
    );
    let bus = RelayBus::builder(store)
        .handlers(handlers![handle])
        .build()
        .unwrap();

    bus.transaction(async |tx| bus.publish(tx, Tested {}).await)
        .await
        .unwrap();
    bus.store().assert_called(&["begin", "append"]);

    bus.any().publish_detached(Tested {}).await.unwrap();
    bus.store().assert_called(&["append_alone"]);

    assert_eq!(bus.drain().await.unwrap(), 2);
    bus.store().assert_called(&["turn", "begin", "complete_in"]);

    bus.start().await.unwrap();
    bus.stop().await.unwrap();
    bus.store().assert_called(&["setup", "close"]);
}
