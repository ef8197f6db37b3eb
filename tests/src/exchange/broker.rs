//! The interface through which the exchange test controls a broker.

use std::sync::Arc;

use relaybus::BoxError;
use relaybus::transport::Transport;
use relaybus_servers::{Process, Proxy};

pub(super) type Result<T = ()> = std::result::Result<T, BoxError>;

/// A dedicated broker for one test run, behind a proxy.
pub trait Broker: Sized {
    /// The broker's name on the command line of the service processes.
    const NAME: &'static str;

    /// Starts a broker and prepares it for both services.
    fn start() -> impl Future<Output = Result<Self>>;

    /// Creates this service's transport, with short timeouts and retry delays.
    fn transport(address: &str, service: &str) -> Result<Arc<dyn Transport>>;

    /// The address that transports connect to.
    fn address(&self) -> String;

    /// The proxy between the transports and the broker.
    fn proxy(&self) -> &Proxy;

    /// The broker's process.
    fn process(&mut self) -> &mut Process;

    /// Restarts the broker after a kill.
    fn restart(&mut self) -> Result;

    /// Makes the broker stop accepting messages.
    fn raise_alarm(&self) -> Result;

    /// Makes the broker accept messages again.
    fn clear_alarm(&self) -> Result;

    /// Revokes the services' permission to send.
    fn forbid(&self) -> Result;

    /// Restores the services' permission to send.
    fn allow(&self) -> Result;

    /// Deletes the topic or queue that this service receives from.
    fn delete(&self, service: &str) -> impl Future<Output = Result>;

    /// Recreates the deleted topic or queue, unless the transport does so itself.
    fn recreate(&self, service: &str) -> impl Future<Output = Result>;

    /// Sends this service a message that cannot be decoded as an event.
    fn put_junk(&self, service: &str, body: &str) -> impl Future<Output = Result>;

    /// The bodies of this service's dead letters at the broker. May omit those that an earlier call returned.
    fn dead_letters(&self, service: &str) -> impl Future<Output = Result<Vec<String>>>;
}
