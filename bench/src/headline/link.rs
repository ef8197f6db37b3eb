//! Connects a contender to its server, through a proxy if the scenario counts or delays round trips.

use std::time::Duration;

use relaybus::BoxError;
use relaybus_servers::Proxy;

use super::Scenario;

/// The time that the latency scenarios add to each round trip.
const ADDED_LATENCY: Duration = Duration::from_millis(1);

/// The way from a contender to its server: direct, or through a proxy if the scenario needs one.
#[derive(Debug)]
pub(crate) struct Link {
    /// The URL that the contender connects to.
    pub(crate) url: String,
    proxy: Option<Proxy>,
}

impl Link {
    /// Opens a link to the server at `url`, which must name one host and its port.
    pub(crate) fn open(url: &str, scenario: Scenario) -> Result<Self, BoxError> {
        let delay: Duration = match scenario {
            Scenario::Unique
            | Scenario::Unanalyzed
            | Scenario::Backlog(_)
            | Scenario::ThousandKeys
            | Scenario::HotKey
            | Scenario::SlowSyncs
            | Scenario::Detached
            | Scenario::DetachedSlowSyncs
            | Scenario::NoKeys
            | Scenario::PerSecond(_)
            | Scenario::TwoPublishes
            | Scenario::PgBouncer
            | Scenario::Webhooks => {
                return Ok(Self {
                    url: url.to_owned(),
                    proxy: None,
                });
            }
            Scenario::UniqueLatency | Scenario::HotKeyLatency => ADDED_LATENCY,
            Scenario::RoundTrips => Duration::ZERO,
        };
        let server: &str = url
            .split('/')
            .nth(2)
            .and_then(|authority| authority.rsplit('@').next())
            .ok_or("the server's URL has no host")?;
        let proxy: Proxy = Proxy::with_latency(server, delay)?;
        Ok(Self {
            url: url.replacen(server, &format!("127.0.0.1:{}", proxy.port()), 1),
            proxy: Some(proxy),
        })
    }

    /// Returns the number of round trips since the previous call, or `None` for a direct link.
    pub(crate) fn take_round_trips(&self) -> Option<u64> {
        let proxy: &Proxy = self.proxy.as_ref()?;
        Some(proxy.take_round_trips() as u64)
    }
}
