//! Runs the conformance tests that all transports share against NATS.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use relaybus::codec::Message;
use relaybus_servers::nats::request;
use relaybus_testing::transport_suite::TransportFactory;
use relaybus_transports::nats::NatsTransport;

use crate::kit::{ONE_NODE, Setup, Site, WAIT_TIMEOUT};

relaybus_testing::transport_contract! {
    mod nats;
    factory = Factory::new(ONE_NODE);
}

pub(crate) struct Factory(Mutex<Site>);

impl Factory {
    pub(crate) fn new(setup: Setup) -> Self {
        Self(Mutex::new(setup.start("")))
    }

    fn site(&self) -> MutexGuard<'_, Site> {
        self.0.lock().unwrap()
    }
}

impl TransportFactory for Factory {
    type Transport = NatsTransport;

    async fn create(&self, group: &str) -> NatsTransport {
        self.site().options().group(group).build().unwrap()
    }

    async fn destination(&self, name: &str) -> String {
        let subject = format!("{name}-events");
        self.site().nats.add_stream(&subject, &subject, "").unwrap();
        subject
    }

    async fn put(&self, destination: &str, message: Message<'_>) {
        let address = self.site().nats.address(0);
        request(&address, destination, b"", &message.body.unwrap()).unwrap();
    }

    async fn dead_letters(&self, _destination: &str, _group: &str) -> Vec<Vec<u8>> {
        let messages = self.site().messages("DEAD");
        messages.into_iter().map(|(_, body)| body).collect()
    }

    async fn stop_broker(&self) {
        let nats = &mut self.site().nats;
        (0..nats.nodes()).for_each(|node| nats.process(node).kill());
    }

    async fn start_broker(&self) {
        let nats = &mut self.site().nats;
        (0..nats.nodes()).for_each(|node| nats.restart(node).unwrap());
    }

    fn patience(&self) -> Duration {
        WAIT_TIMEOUT / 2
    }
}
