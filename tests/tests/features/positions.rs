//! What the NATS transport asks of the receiver's store.

use std::sync::{Arc, OnceLock};

use relaybus::__private::{BoxFuture, Presence};
use relaybus::clock::Timestamp;
use relaybus::codec::{Binding, Message, Position};
use relaybus::transport::{Inbox, Received, SendRequest, Transport};
use relaybus::{Envelope, Handler, RelayBus, Result};
use relaybus_tests::database::TestDatabase;
use serde_json::json;

use crate::recurring::{DAY, prepare};

pub(crate) async fn a_transport_finds_its_positions_and_the_events_that_the_inbox_lacks(
    database: &TestDatabase,
) {
    let (now, broker) = (prepare(database).await, Arc::new(Broker::default()));
    let bus = RelayBus::builder(database.open().await)
        .handler(Handler::raw("audit", ["a.v1"], |_, _| async {}))
        .transport(broker.clone())
        .receive_from("broker", ["orders"])
        .drop_unhandled_messages(true)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    let inbox = broker.0.get().unwrap();
    let memory = inbox.__memory().unwrap();
    for (scope, position) in [("one", "old"), ("one", "Zoë"), ("two", "other")] {
        let saved = memory.save_positions(scope, vec![("orders.>".to_owned(), json!(position))]);
        saved.await.unwrap();
    }
    assert_eq!(memory.positions("one").await.unwrap(), [json!("Zoë")]);

    // These have one id, as after a stream has lost its tail. The second is stored under its alias.
    for payload in ["1", "2"] {
        let received = Received::new(at_position("a.v1", payload), "orders");
        inbox.receive(received).await.unwrap();
    }
    let (events, expected): (Vec<_>, Vec<_>) = [
        ("a.v1", "1", now, Presence::Stored),
        ("a.v1", "2", now, Presence::Stored),
        ("a.v1", "3", now.before(6 * DAY), Presence::Missing),
        ("a.v1", "3", now.before(8 * DAY), Presence::Expired),
        ("b.v1", "3", now, Presence::Ignored),
    ]
    .into_iter()
    .map(|(name, payload, at, presence)| ((at_position(name, payload), at), presence))
    .unzip();
    assert_eq!(memory.look_up(events).await.unwrap(), expected);
    bus.stop().await.unwrap();
}

fn at_position(event_type: &str, payload: &str) -> Envelope {
    let mut message = Message::new(Binding::Nats).with_timestamp(Timestamp::from_micros(1000));
    message.destination = "orders".into();
    message.position = Some(Position {
        partition: 0,
        offset: 1,
    });
    let id = message.broker_id().unwrap();
    message.event(&id, event_type, payload, None).unwrap()
}

/// Keeps the inbox that it gets.
#[derive(Default)]
struct Broker(OnceLock<Inbox>);

impl Transport for Broker {
    fn name(&self) -> &str {
        "broker"
    }

    fn publish<'a>(&'a self, _: SendRequest<'a>) -> BoxFuture<'a, Result> {
        Box::pin(async { Ok(()) })
    }

    fn subscribe<'a>(&'a self, _: &'a [String], inbox: Inbox) -> BoxFuture<'a, Result> {
        self.0.get_or_init(|| inbox);
        Box::pin(async { Ok(()) })
    }

    fn is_ready(&self) -> bool {
        true
    }

    fn close(&self) -> BoxFuture<'_, Result> {
        Box::pin(async { Ok(()) })
    }

    fn force_close(&self) {}
}
