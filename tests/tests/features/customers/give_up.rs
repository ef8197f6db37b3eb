//! `give-up` follows the handler's `on_dead`, unless the operator releases the key.

use std::sync::{Arc, Mutex};

use relaybus::admin::{Action, DeadLetters, DeliveryId, HandlerId};
use relaybus::{Envelope, Handler, OnDead, RelayBus};
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::start;

use super::{HookDue, act, hook, store};

pub(crate) async fn giving_up_keeps_the_order_of_a_handler_that_parks(database: &TestDatabase) {
    let handled: Arc<Mutex<Vec<String>>> = Arc::default();
    let worker = async || {
        let handler = |id: &'static str| {
            let handled = handled.clone();
            Handler::new(id, move |event: Envelope<HookDue>, _| {
                handled.lock().unwrap().push(format!("{id}#{}", event.id));
                async {}
            })
        };
        let builder = RelayBus::builder(store(database).await).handler(handler("parks"));
        builder
            .handler(handler("frees").on_dead(OnDead::Release))
            .build()
            .unwrap()
    };
    let of = |prefix: &str| -> String {
        let handled = handled.lock().unwrap();
        handled
            .iter()
            .filter_map(|one| one.strip_prefix(prefix))
            .collect()
    };
    let id = |handler, event: &str| {
        DeliveryId::new(HandlerId::from_static(handler), event.parse().unwrap())
    };
    // The operator learns the handlers' settings from the report of a worker that has stopped.
    let stopped: RelayBus = worker().await;
    start(&stopped).await.unwrap();
    stopped.stop().await.unwrap();
    let operator: RelayBus = RelayBus::builder(store(database).await).build().unwrap();
    let bus: RelayBus = worker().await;
    for event in ["a0", "a1", "a2", "b0", "b1", "b2", "c0", "c1", "c2"] {
        bus.publish_detached(hook(&event[..1], ""))
            .id(event)
            .await
            .unwrap();
    }

    for action in [
        Action::give_up(id("parks", "a0")),
        Action::give_up(id("parks", "b1")),
        Action::give_up(id("parks", "c0")).release(),
        Action::give_up(id("frees", "a0")),
    ] {
        assert_eq!(act(&operator, action).await.count, 1);
    }
    bus.drain().await.unwrap();
    let keys = || ["parks#a", "parks#b", "parks#c", "frees#a"].map(of);
    assert_eq!(keys(), ["", "0", "12", "12"]);
    let all = DeadLetters::of(HandlerId::from_static("parks"));
    assert_eq!(act(&operator, Action::requeue(all)).await.count, 3);
    bus.drain().await.unwrap();
    assert_eq!(keys(), ["012", "012", "120", "12"]);
}
