//! A bus that receives from NATS, with a database that outlives it.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::bus::{RelayBusBuilder, RetentionOptions};
use relaybus::clock::Timestamp;
use relaybus::store::operate::Existing;
use relaybus::store::{EventStore, PurgeRequest, StateKind};
use relaybus::transport::Received;
use relaybus::{Handler, MemoryStore, RelayBus};
use relaybus_transports::nats::NatsTransport;
use serde_json::Value;

use crate::kit::{SUBJECT, Site, numbered, until};

/// A store, and the ids of the events that were handled with it.
#[derive(Clone, Default)]
pub(crate) struct Database {
    pub(crate) store: MemoryStore,
    handled: Arc<Mutex<Vec<String>>>,
    /// Whether every message is older than the retention.
    pub(crate) has_short_retention: bool,
}

pub(crate) struct Service {
    pub(crate) bus: RelayBus<MemoryStore>,
    pub(crate) transport: NatsTransport,
}

impl Database {
    pub(crate) fn bus(&self) -> RelayBusBuilder<MemoryStore> {
        let handled = self.handled.clone();
        let handler = Handler::raw("list", [numbered(0).event_type], move |event, _| {
            handled.lock().unwrap().push(event.id.to_string());
            async {}
        });
        let bus = RelayBus::builder(self.store.clone()).handler(handler);
        if self.has_short_retention {
            return bus.retention(RetentionOptions::default().completed(Duration::from_millis(1)));
        }
        bus
    }

    pub(crate) async fn start(&self, site: &Site, destination: &str) -> Service {
        let transport = site.options().build().unwrap();
        let bus = self.bus().transport(Arc::new(transport.clone()));
        let bus = bus.receive_from("nats", [destination]).build().unwrap();
        bus.start().await.unwrap();
        Service { bus, transport }
    }

    /// Runs a service until the consumer has nothing left and exactly these further events are handled, in order.
    pub(crate) async fn run(&self, site: &Site, numbers: Range<usize>) {
        let service = self.start(site, SUBJECT).await;
        self.expect(site, &service, numbers).await;
        service.bus.stop().await.unwrap();
        until("the pull has ended", || site.consumer()["num_waiting"] == 0).await;
    }

    pub(crate) async fn expect(
        &self,
        site: &Site,
        service: &Service,
        numbers: impl IntoIterator<Item = usize>,
    ) {
        site.until_acknowledged().await;
        // A member pulls only after it has compared the consumer with the inbox.
        until("the member pulls", || site.consumer()["num_waiting"] != 0).await;
        self.expect_handled(service, numbers).await;
    }

    pub(crate) async fn expect_handled(
        &self,
        service: &Service,
        numbers: impl IntoIterator<Item = usize>,
    ) {
        service.bus.drain().await.unwrap();
        let expected: Vec<String> = numbers.into_iter().map(|one| format!("e{one}")).collect();
        assert_eq!(std::mem::take(&mut *self.handled.lock().unwrap()), expected);
    }

    pub(crate) async fn until_handled(&self, count: usize) {
        until("the events are handled", || {
            self.handled.lock().unwrap().len() >= count
        })
        .await;
    }

    pub(crate) fn has_handled(&self, number: usize) -> bool {
        self.handled.lock().unwrap().contains(&format!("e{number}"))
    }

    /// Stores events without a position.
    pub(crate) async fn receive(&self, events: &[Received]) {
        let bus = self.bus().build().unwrap();
        for received in events {
            bus.receive(received.event.clone()).await.unwrap();
        }
    }

    /// The name and the content of the only position.
    pub(crate) async fn position(&self) -> (String, Value) {
        let state = &self.store.parts().state;
        let records = state.read_state(StateKind::Position, "").await.unwrap();
        let (name, body) = records
            .into_iter()
            .find(|(_, body)| body.contains("sequence"))
            .unwrap();
        (name, serde_json::from_str(&body).unwrap())
    }

    pub(crate) async fn replace_position(&self, name: &str, record: &Value) {
        let (state, body) = (&self.store.parts().state, record.to_string());
        let records = [(name, &*body)];
        let written = state.write_state(StateKind::Position, &records, Existing::Replace);
        written.await.unwrap();
    }

    /// Deletes the completed events, as retention does.
    pub(crate) async fn forget(&self) {
        let mut request = PurgeRequest::new(1000);
        request.completed_before = Some(Timestamp::MAX);
        self.store.parts().retention.purge(&request).await.unwrap();
    }
}
