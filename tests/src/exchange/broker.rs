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

    /// Starts one that is ready for both services.
    fn start() -> impl Future<Output = Result<Self>>;

    /// A transport of this service that keeps the order of keys, and is quick to notice and to retry.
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

    /// How many dead letters it has of this service.
    fn dead_letters(&self, service: &str) -> impl Future<Output = Result<i64>>;
}
