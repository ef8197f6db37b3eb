//! The options of a dashboard. Its type tells whether it was said who may enter.

use std::net::SocketAddr;

use axum::Router;
use relaybus::admin::{Actor, Admin, Level};
use relaybus::store::EventStore;
use relaybus::{RelayBus, Result};

use crate::access::Access;
use crate::routes;
use crate::server::Server;
use crate::site::{Settings, Site};

/// A dashboard that is being put together; see [the crate](crate).
#[derive(Debug)]
#[must_use]
pub struct Dashboard<A = ()> {
    settings: Settings,
    access: A,
}

impl Dashboard {
    /// A dashboard over what `admin` sees and may do.
    pub fn new(admin: Admin) -> Self {
        let environment = std::env::var("RELAYBUS_ENV").ok();
        let settings = Settings {
            admin,
            hosts: Vec::new(),
            trace_link: None,
            environment,
            bus: None,
        };
        Self {
            settings,
            access: (),
        }
    }

    /// Says who may enter.
    pub fn access(self, access: Access) -> Dashboard<Access> {
        Dashboard {
            settings: self.settings,
            access,
        }
    }

    /// Listens on this machine alone. [`Server::link`] signs one browser in, as `actor`.
    ///
    /// # Errors
    /// `RELAYBUS_CONFIGURATION` when others could reach the address, or it cannot be listened on.
    ///
    /// # Cancel safety
    /// Dropping the future leaves nothing behind.
    pub async fn listen_locally(self, address: SocketAddr, actor: Actor) -> Result<Server> {
        Server::with_link(address, actor, |access| self.access(access).router()).await
    }
}

impl<A> Dashboard<A> {
    /// The names under which browsers reach it. `localhost` and IP addresses are always known.
    pub fn hosts(mut self, hosts: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.settings
            .hosts
            .extend(hosts.into_iter().map(Into::into));
        self
    }

    /// Hides more fields of payloads, as [`Admin::hide`].
    pub fn hide(mut self, fields: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.settings.admin = self.settings.admin.hide(fields);
        self
    }

    /// Nobody may act.
    pub fn read_only(mut self) -> Self {
        self.settings.admin = self.settings.admin.at_most(Level::Read);
        self
    }

    /// Where a trace is shown: an address with `{trace_id}` in it. Defaults to no link.
    pub fn trace_link(mut self, address: impl Into<String>) -> Self {
        self.settings.trace_link = Some(address.into());
        self
    }

    /// A word on every page, such as `production`. Defaults to `RELAYBUS_ENV`.
    pub fn environment(mut self, name: impl Into<String>) -> Self {
        self.settings.environment = Some(name.into());
        self
    }

    /// `/health` and `/ready` answer for this bus. By default they tell whether the store answers.
    pub fn probes(mut self, bus: &RelayBus<impl EventStore>) -> Self {
        self.settings.bus = Some(bus.any());
        self
    }
}

impl Dashboard<Access> {
    /// The router, to be nested under any path.
    pub fn router<S: Clone + Send + Sync + 'static>(self) -> Router<S> {
        routes::router(Site::new(self.settings, self.access))
    }

    /// Listens on any address, without TLS.
    ///
    /// # Errors
    /// `RELAYBUS_CONFIGURATION` when it cannot be listened on.
    ///
    /// # Cancel safety
    /// Dropping the future leaves nothing behind.
    pub async fn listen(self, address: SocketAddr) -> Result<Server> {
        Server::bind(address, self.router()).await
    }
}
