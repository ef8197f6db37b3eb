//! Authentication: decides whether a request is allowed, and which actor it belongs to.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::extract::ConnectInfo;
use axum::http::header::{AUTHORIZATION, COOKIE};
use axum::http::request::Parts;
use base64::prelude::{BASE64_STANDARD, Engine};
use relaybus::admin::{Actor, Level};
use subtle::ConstantTimeEq;

type Identify = dyn Fn(&Parts) -> Option<Actor> + Send + Sync;

/// The authentication method for a dashboard.
///
/// Every authenticated user has full access, unless [`Access::at_most`] or the user's [`Actor`] sets a lower
/// level. An empty password or token never authenticates anyone.
#[doc(alias("auth", "authentication", "login"))]
#[derive(Clone)]
pub struct Access {
    identify: Arc<Identify>,
    /// Whether browsers should prompt for a user name and password.
    pub(crate) asks: bool,
}

impl Access {
    /// Uses your own authentication middleware. The middleware must insert a value of type `T` into the request's
    /// extensions, and that value is converted to the [`Actor`]. Requests without such a value are rejected.
    #[must_use]
    pub fn from_extension<T: Into<Actor> + Clone + Send + Sync + 'static>() -> Self {
        Self::by(|request| request.extensions.get::<T>().cloned().map(Into::into))
    }

    /// Requires HTTP Basic authentication with this user name and password. Basic authentication sends the
    /// password unencrypted, so serve the dashboard over TLS.
    pub fn basic(name: impl Into<String>, password: impl Into<String>) -> Self {
        let (name, password) = (name.into(), password.into());
        let secret = BASE64_STANDARD.encode(format!("{name}:{password}"));
        let access = Self::by(move |request| {
            let is_right =
                !password.is_empty() && is_secret(credentials(request, "basic")?, &secret);
            is_right.then(|| Actor::new(&name))
        });
        Self {
            asks: true,
            ..access
        }
    }

    /// Requires the header `Authorization: Bearer <token>`, which suits scripts and other API clients. The audit log
    /// records the actions of these clients under the user name `token`.
    pub fn bearer(token: impl Into<String>) -> Self {
        let token = token.into();
        Self::by(move |request| {
            is_secret(credentials(request, "bearer")?, &token).then(|| Actor::new("token"))
        })
    }

    /// Takes the user name from this request header, which an authenticating reverse proxy sets. Call
    /// [`HeaderAccess::only_from`] on the result to specify the proxy's address.
    pub fn header(name: impl Into<String>) -> HeaderAccess {
        HeaderAccess(name.into())
    }

    /// Limits the users of this authentication method to the access level `level`.
    #[must_use]
    pub fn at_most(self, level: Level) -> Self {
        Self {
            asks: self.asks,
            ..Self::by(move |request| Some(self.actor(request)?.at_most(level)))
        }
    }

    /// Combines two authentication methods. A request that `self` does not authenticate is passed to `other`.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self {
            asks: self.asks || other.asks,
            ..Self::by(move |request| self.actor(request).or_else(|| other.actor(request)))
        }
    }

    pub(crate) fn by(identify: impl Fn(&Parts) -> Option<Actor> + Send + Sync + 'static) -> Self {
        Self {
            identify: Arc::new(identify),
            asks: false,
        }
    }

    pub(crate) fn actor(&self, request: &Parts) -> Option<Actor> {
        (self.identify)(request)
    }
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access").finish_non_exhaustive()
    }
}

/// An incomplete authentication method that takes the user name from a request header. Any client could send that
/// header, so you must name your trusted reverse proxy with [`HeaderAccess::only_from`] to get a usable [`Access`].
#[derive(Clone, Debug)]
pub struct HeaderAccess(String);

impl HeaderAccess {
    /// Trusts the header that carries the user name only on connections from the address `proxy`. Serve your router
    /// with `into_make_service_with_connect_info::<SocketAddr>()`. Otherwise the peer address is unknown, and every
    /// request is rejected.
    #[must_use]
    pub fn only_from(self, proxy: IpAddr) -> Access {
        Access::by(move |request| {
            let ConnectInfo(peer) = request.extensions.get::<ConnectInfo<SocketAddr>>()?;
            // A second one is the client's own, which the proxy has not removed.
            let is_single = request.headers.get_all(&self.0).iter().count() == 1;
            let name = header(request, &self.0).filter(|name| is_single && !name.is_empty())?;
            (peer.ip().to_canonical() == proxy.to_canonical()).then(|| Actor::new(name))
        })
    }
}

pub(crate) fn is_secret(given: &str, secret: &str) -> bool {
    !secret.is_empty() && given.as_bytes().ct_eq(secret.as_bytes()).into()
}

pub(crate) fn header<'a>(request: &'a Parts, name: &str) -> Option<&'a str> {
    std::str::from_utf8(request.headers.get(name)?.as_bytes()).ok()
}

pub(crate) fn credentials<'a>(request: &'a Parts, scheme: &str) -> Option<&'a str> {
    let (given, credentials) = header(request, AUTHORIZATION.as_str())?.split_once(' ')?;
    given.eq_ignore_ascii_case(scheme).then_some(credentials)
}

pub(crate) fn cookie<'a>(request: &'a Parts, name: &str) -> Option<&'a str> {
    let lines = request.headers.get_all(COOKIE).iter();
    let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs
        .flat_map(std::str::from_utf8)
        .find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}
