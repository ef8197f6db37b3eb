//! The factory trait through which the suite creates transports and controls their broker.

use std::future::Future;
use std::time::Duration;

use relaybus::codec::Message;
use relaybus::transport::Transport;

/// Creates the transports that the contract tests run against. All of them must use the same broker.
///
/// Each test creates a new factory and drops it afterwards, even if the test failed.
pub trait TransportFactory: Send + Sync + 'static {
    /// The transport under test.
    type Transport: Transport;

    /// Creates a transport that is not connected yet. `group` is its consumer group: transports in the same group
    /// divide the incoming messages between them.
    fn create(&self, group: &str) -> impl Future<Output = Self::Transport> + Send;

    /// Creates an empty destination, such as a topic, for the exclusive use of this test. Returns the destination's
    /// full name, which starts with `name`.
    fn destination(&self, name: &str) -> impl Future<Output = String> + Send;

    /// Sends a raw message to `destination`, to simulate a producer that does not use relaybus.
    fn put(&self, destination: &str, message: Message<'_>) -> impl Future<Output = ()> + Send;

    /// Returns the bodies of the messages from `destination` that the consumer group `group` dead-lettered, because
    /// they could not be decoded or could never be stored.
    fn dead_letters(
        &self,
        destination: &str,
        group: &str,
    ) -> impl Future<Output = Vec<Vec<u8>>> + Send;

    /// Stops the broker, to simulate an outage.
    fn stop_broker(&self) -> impl Future<Output = ()> + Send;

    /// Restarts the broker with its data intact.
    fn start_broker(&self) -> impl Future<Output = ()> + Send;

    /// The timeout for a message to arrive, or for a transport to connect. Defaults to 30 s.
    fn patience(&self) -> Duration {
        Duration::from_secs(30)
    }
}
