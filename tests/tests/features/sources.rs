//! Services and processes that have not named their source, and messages that state none.

use std::sync::{Arc, Mutex};

use relaybus::clock::Timestamp;
use relaybus::codec::{Codec, Message, PlainJson, fixed, from_header};
use relaybus::store::EventStore;
use relaybus::transport::ReceiveOutcome;
use relaybus::{Envelope, Event, Handler, RelayBus, Route};
use relaybus_testing::InMemoryTransport;
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::{Opened, closed, opened};

pub(crate) async fn a_route_sends_unnamed_events_under_its_own_source(database: &TestDatabase) {
    database.open().await.setup().await.unwrap();
    let broker = InMemoryTransport::new("broker");
    let relay = async || {
        RelayBus::builder(database.open().await)
            .transport(Arc::new(broker.clone()))
            .route(Route::to("broker", "accounts").event::<Opened>())
    };
    let error = relay().await.build().unwrap_err().to_string();
    assert!(error.contains("`.source("), "{error}");
    let relay = relay().await.source("accounts").build().unwrap();
    relay.drain().await.unwrap();

    let api = RelayBus::builder(database.open().await).build().unwrap();
    api.publish_detached(opened(0)).id("1").await.unwrap();
    for source in ["sql", "import"] {
        let other = RelayBus::builder(database.open().await).source(source);
        let other = other.build().unwrap();
        other.publish_detached(opened(0)).id(source).await.unwrap();
    }
    relay.drain().await.unwrap();
    let sent = broker.published_to("accounts");
    assert_eq!(
        Vec::from_iter(sent.iter().map(|one| (&*one.source, one.id.as_str()))),
        [
            ("accounts", "1"),
            ("accounts/sql", "sql"),
            ("import", "import")
        ]
    );

    // A service may receive from a destination that it sends to.
    let receiver = RelayBus::builder(database.open().await).source("accounts");
    let receiver = receiver.build().unwrap();
    for event in sent {
        let outcome = receiver.receive(event).await.unwrap();
        assert_eq!(outcome, ReceiveOutcome::Duplicate);
    }
}

pub(crate) async fn naming_a_source_makes_no_old_id_new(database: &TestDatabase) {
    database.open().await.setup().await.unwrap();
    let unnamed = RelayBus::builder(database.open().await).build().unwrap();
    let named = RelayBus::builder(database.open().await).source("accounts");
    let named = named.build().unwrap();
    let is_known = async |bus: &RelayBus<_>, id: &str, number| {
        let published = bus.publish_detached(opened(number)).id(id).await;
        published.unwrap().is_known()
    };
    assert!(!is_known(&unnamed, "old", 1).await);
    assert!(is_known(&named, "old", 2).await);
    let other_type = named.publish_detached(closed(1)).id("old").await;
    assert!(!other_type.unwrap().is_known());

    // A rolling deployment, or a rollback.
    assert!(!is_known(&named, "new", 1).await);
    assert!(is_known(&unnamed, "new", 1).await);
    assert!(
        !is_known(&unnamed, "new", 2).await,
        "it may be another service's"
    );
}

/// The receiver has no handlers, and runs before the service's first worker.
pub(crate) async fn messages_of_two_destinations_may_share_their_ids(database: &TestDatabase) {
    database.open().await.setup().await.unwrap();
    let receiver = RelayBus::builder(database.open().await).build().unwrap();
    let codec = PlainJson::typed_by(fixed(Opened::TYPE.as_str())).id(from_header("id"));
    let bodies = [0, 1].map(|number| serde_json::to_string(&opened(number)).unwrap());
    for (topic, body) in ["a", "b", "mirror.a", "mirror.b"]
        .into_iter()
        .zip(bodies.iter().cycle())
    {
        let message = Message::kafka(topic)
            .with_body(body.as_str())
            .with_header("id", "1")
            .with_timestamp(Timestamp::from_micros(0));
        let event = codec.decode(&message).unwrap();
        receiver.receive(event).await.unwrap();
    }

    let handled: Arc<Mutex<Vec<String>>> = Arc::default();
    let sources = Arc::clone(&handled);
    let handler = Handler::new("h", move |event: Envelope<Opened>, _| {
        sources.lock().unwrap().push(event.source.to_string());
        async {}
    });
    let worker = RelayBus::builder(database.open().await).handler(handler);
    worker.build().unwrap().drain().await.unwrap();
    handled.lock().unwrap().sort();
    assert_eq!(*handled.lock().unwrap(), ["a", "b"]);
}
