//! What the exchange needs of a broker.

use std::sync::Arc;

use relaybus::BoxError;
use relaybus::transport::Transport;
use relaybus_servers::{Process, Proxy};

pub(super) type Result<T = ()> = std::result::Result<T, BoxError>;

/// A broker of the run's own, behind a proxy. Its methods fail when its programs do.
pub trait Broker: Sized {
    /// Tells the processes of the services which one it is.
    const NAME: &'static str;
    /// Whether its transport promises the order of a key.
    const KEEPS_ORDER: bool;

    /// Starts one that is ready for both services.
    fn start() -> impl Future<Output = Result<Self>>;

    /// A transport of this service that is quick to notice and to retry.
    fn transport(address: &str, service: &str) -> Result<Arc<dyn Transport>>;

    /// Where transports connect.
    fn address(&self) -> String;

    /// What their connections go through.
    fn proxy(&self) -> &Proxy;

    /// Its process.
    fn process(&mut self) -> &mut Process;

    /// Starts it again after a kill.
    fn restart(&mut self) -> Result;

    /// Makes it take no messages.
    fn raise_alarm(&self) -> Result;

    /// Lets it take messages again.
    fn clear_alarm(&self) -> Result;

    /// Takes the right to send away from the services.
    fn forbid(&self) -> Result;

    /// Gives it back.
    fn allow(&self) -> Result;

    /// Deletes the topic or queue that this service receives from.
    fn delete(&self, service: &str) -> impl Future<Output = Result>;

    /// Makes it again, unless the transport does that.
    fn recreate(&self, service: &str) -> impl Future<Output = Result>;

    /// Sends this service a message that is no event.
    fn put_junk(&self, service: &str, body: &str) -> impl Future<Output = Result>;

    /// The bodies of this service's dead letters. Those that were given before may be left out.
    fn dead_letters(&self, service: &str) -> impl Future<Output = Result<Vec<String>>>;
}
