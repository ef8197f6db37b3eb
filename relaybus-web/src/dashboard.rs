//! The dashboard builder. Its type parameter records whether authentication has been configured.

use std::net::SocketAddr;

use axum::Router;
use relaybus::admin::{Actor, Admin, Level};
use relaybus::store::EventStore;
use relaybus::{RelayBus, Result};

use crate::access::Access;
use crate::request::normal_prefix;
use crate::routes;
use crate::server::Server;
use crate::site::{Settings, Site};

/// A builder for the dashboard. See [the crate documentation](crate) for an example.
///
/// The type parameter `A` becomes [`Access`] when you call [`Dashboard::access`]. Only then can you build the
/// router.
#[derive(Debug)]
#[must_use]
pub struct Dashboard<A = ()> {
    settings: Settings,
    access: A,
}

impl Dashboard {
    /// Creates a dashboard that inspects and changes a store through `admin`. No user gets a higher access level than
    /// `admin` has, and the fields that `admin` redacts are redacted for all users.
    pub fn new(admin: Admin) -> Self {
        let environment = std::env::var("RELAYBUS_ENV").ok();
        let settings = Settings {
            admin,
            hosts: Vec::new(),
            base_path: None,
            trace_link: None,
            environment,
            bus: None,
            has_sign_in_link: false,
        };
        Self {
            settings,
            access: (),
        }
    }

    /// Sets the authentication method.
    #[doc(alias("auth", "authentication"))]
    pub fn access(self, access: Access) -> Dashboard<Access> {
        Dashboard {
            settings: self.settings,
            access,
        }
    }

    /// Binds a standalone server to a loopback address, without requiring a password. [`Server::link`] returns a
    /// single-use link that signs one browser in as `actor`.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if `address` is not a loopback address or cannot be bound.
    ///
    /// # Cancel safety
    /// Dropping the future has no side effects.
    pub async fn listen_locally(mut self, address: SocketAddr, actor: Actor) -> Result<Server> {
        self.settings.has_sign_in_link = true;
        Server::with_link(address, actor, |access| self.access(access).router()).await
    }
}

impl<A> Dashboard<A> {
    /// Adds host names that browsers may use to reach the dashboard. Requests for other host names are rejected,
    /// to prevent DNS rebinding attacks. `localhost` and IP addresses are always allowed.
    #[doc(alias = "allowed_hosts")]
    pub fn hosts(mut self, hosts: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.settings
            .hosts
            .extend(hosts.into_iter().map(Into::into));
        self
    }

    /// Sets the path prefix that a reverse proxy removes from requests, such as `/shop`, so that links include it. By
    /// default, the prefix is taken from the header `X-Forwarded-Prefix`. Do not include the path at which you nest
    /// the router.
    #[doc(alias("prefix", "proxy"))]
    pub fn base_path(mut self, prefix: impl AsRef<str>) -> Self {
        self.settings.base_path = Some(normal_prefix(prefix.as_ref()));
        self
    }

    /// Redacts additional payload and header fields. See [`Admin::hide`] for how the names are matched.
    #[doc(alias = "redact")]
    pub fn hide(mut self, fields: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.settings.admin = self.settings.admin.hide(fields);
        self
    }

    /// Disables all actions that change the store, for every user.
    pub fn read_only(mut self) -> Self {
        self.settings.admin = self.settings.admin.at_most(Level::Read);
        self
    }

    /// Sets the URL template for links to your tracing UI. `{trace_id}` in the template is replaced by the
    /// event's trace id. By default, no trace links are shown.
    pub fn trace_link(mut self, address: impl Into<String>) -> Self {
        self.settings.trace_link = Some(address.into());
        self
    }

    /// Sets the environment label that is shown on every page, such as `production`. Defaults to the environment
    /// variable `RELAYBUS_ENV`.
    pub fn environment(mut self, name: impl Into<String>) -> Self {
        self.settings.environment = Some(name.into());
        self
    }

    /// Makes the `/health` and `/ready` endpoints report the health and readiness of `bus`. By default, they
    /// report only whether the store is reachable.
    #[doc(alias("health_check", "readiness"))]
    pub fn probes(mut self, bus: &RelayBus<impl EventStore>) -> Self {
        self.settings.bus = Some(bus.any());
        self
    }
}

impl Dashboard<Access> {
    /// Builds the axum router, which you can nest under any path. With `Router::nest_service`, the overview is also
    /// served at that path with a final slash, which `Router::nest` does not route.
    pub fn router<S: Clone + Send + Sync + 'static>(self) -> Router<S> {
        routes::router(Site::new(self.settings, self.access))
    }

    /// Binds a standalone server to `address`, which may be reachable from other machines. The server does not
    /// use TLS.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if `address` cannot be bound.
    ///
    /// # Cancel safety
    /// Dropping the future has no side effects.
    pub async fn listen(self, address: SocketAddr) -> Result<Server> {
        Server::bind(address, self.router()).await
    }
}
