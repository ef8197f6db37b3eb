//! Runs the conformance tests that all transports share against Kafka.

use std::sync::Mutex;
use std::time::Duration;

use rdkafka::Message as _;
use rdkafka::producer::FutureRecord;
use relaybus::codec::Message;
use relaybus_servers::Kafka;
use relaybus_testing::transport_suite::TransportFactory;
use relaybus_transports::kafka::KafkaTransport;

use crate::kit::{Cluster, WAIT_TIMEOUT, unique};

relaybus_testing::transport_contract! {
    mod kafka;
    factory = Factory { groups: unique("contract"), own: Mutex::default() };
}

struct Factory {
    groups: String,
    /// A dedicated broker for the outage case. The case only disconnects it, because a restart could exceed the timeout
    /// on a busy machine. `outages.rs` tests a killed broker.
    own: Mutex<Option<Kafka>>,
}

impl Factory {
    fn cluster(&self) -> Cluster {
        let own = self.own.lock().unwrap();
        own.as_ref()
            .map_or_else(Cluster::shared, |kafka| Cluster(kafka.proxied_brokers()))
    }
}

impl TransportFactory for Factory {
    type Transport = KafkaTransport;

    async fn create(&self, group: &str) -> KafkaTransport {
        self.cluster()
            .member(&format!("{}-{group}", self.groups))
            .build()
            .unwrap()
    }

    async fn destination(&self, name: &str) -> String {
        if name == "away" {
            *self.own.lock().unwrap() = Some(Kafka::start().unwrap());
        }
        self.cluster().topic(3, &[]).await
    }

    async fn put(&self, destination: &str, message: Message<'_>) {
        let mut record = FutureRecord::to(destination);
        (record.key, record.payload) = (message.key.as_deref(), message.body.as_deref());
        self.cluster().put(record).await;
    }

    async fn dead_letters(&self, destination: &str, _group: &str) -> Vec<Vec<u8>> {
        let records = self.cluster().records(&format!("{destination}.dead")).await;
        records
            .iter()
            .map(|record| record.payload().unwrap().to_vec())
            .collect()
    }

    async fn stop_broker(&self) {
        self.own.lock().unwrap().as_ref().unwrap().proxy().refuse();
    }

    async fn start_broker(&self) {
        self.own.lock().unwrap().as_ref().unwrap().proxy().resume();
    }

    fn patience(&self) -> Duration {
        WAIT_TIMEOUT / 2
    }
}
