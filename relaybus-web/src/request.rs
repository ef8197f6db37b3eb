//! An authenticated request: its actor, its query parameters, and helpers for building links.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequestParts, OriginalUri};
use axum::http::header::WWW_AUTHENTICATE;
use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use relaybus::admin::{Actor, Admin, Deliveries, DeliveryId, DeliveryStatus, HandlerId, Level};
use relaybus::clock::Timestamp;
use relaybus::event::{EventId, OrderingKey};
use relaybus::{Error, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::access::{cookie, header};
use crate::guard;
use crate::input::{self, Moment};
use crate::pages::PATHS;
use crate::site::Site;

/// Rows of a list.
pub(crate) const ROWS: usize = 50;
/// How long a request goes on scanning for a list or a search, before it offers to continue.
pub(crate) const SCAN_TIMEOUT: Duration = Duration::from_secs(5);
/// The parameter that lets a request name a handler that has never run.
pub(crate) const ALLOW_UNKNOWN: &str = "allowUnknownHandler";
/// The parameter that stands for a key which is too long for an address. It has the id of an event with that key.
pub(crate) const KEY_OF: &str = "keyOf";
/// The longest key in a link. Percent-encoding can triple it.
const MAX_KEY_BYTES: usize = 512;
/// The longest packed action in an address. Proxies commonly accept 8 KiB for the whole address.
pub(crate) const MAX_ACTION_BYTES: usize = 4_096;

pub(crate) struct AuthorizedRequest {
    pub(crate) site: Arc<Site>,
    pub(crate) actor: Actor,
    /// The admin handle, restricted to the actor's access level.
    pub(crate) admin: Admin,
    /// The prefix that a proxy has removed, the path that the dashboard is nested under, and the one below it.
    prefix: String,
    base: String,
    pub(crate) path: String,
    query: Vec<(String, String)>,
    /// The fields of a posted form. They are read like parameters, but links do not repeat them.
    pub(crate) form: Vec<(String, String)>,
    /// The path and the query of the page that sent the request.
    referer: Option<String>,
    pub(crate) theme: Option<&'static str>,
}

impl FromRequestParts<Arc<Site>> for AuthorizedRequest {
    type Rejection = Response;

    async fn from_request_parts(request: &mut Parts, site: &Arc<Site>) -> Result<Self, Response> {
        guard::check(request, &site.settings.hosts).map_err(IntoResponse::into_response)?;
        let actor = site.access.actor(request).ok_or_else(|| {
            let challenge = if site.access.asks {
                "Basic realm=\"relaybus\", charset=\"UTF-8\""
            } else {
                "Bearer"
            };
            (
                StatusCode::UNAUTHORIZED,
                [(WWW_AUTHENTICATE, challenge)],
                "Sign in to see this dashboard.",
            )
                .into_response()
        })?;
        let path = request.uri.path();
        let whole = request
            .extensions
            .get::<OriginalUri>()
            .map_or(path, |uri| uri.path());
        let forwarded = || header(request, "x-forwarded-prefix").map(normal_prefix);
        let mut own = Self {
            prefix: site
                .settings
                .base_path
                .clone()
                .or_else(forwarded)
                .unwrap_or_default(),
            site: site.clone(),
            admin: site.settings.admin.clone().at_most(actor.level),
            actor,
            base: whole.strip_suffix(path).unwrap_or(whole).to_owned(),
            path: path.to_owned(),
            query: parameters(request.uri.query().unwrap_or_default()),
            form: Vec::new(),
            referer: header(request, "referer")
                .and_then(|from| Some(from.parse::<Uri>().ok()?.path_and_query()?.to_string())),
            theme: ["light", "dark"]
                .into_iter()
                .find(|theme| cookie(request, "relaybus-theme") == Some(theme)),
        };
        if own.text(ALLOW_UNKNOWN) == Some("true") {
            own.admin = own.admin.allow_unknown_handlers();
        }
        Ok(own)
    }
}

impl AuthorizedRequest {
    pub(crate) fn may_act(&self) -> bool {
        self.admin.level() == Level::Act
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.query
            .iter()
            .chain(&self.form)
            .find(|(given, _)| given == name)
            .map(|(_, value)| value.as_str())
    }

    /// A parameter that JSON has as a string or as a number.
    pub(crate) fn value<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        let read = |text: &str| {
            serde_json::from_value(text.into())
                .or_else(|error| serde_json::from_str(text).map_err(|_| error))
        };
        self.text(name).map(read).transpose().map_err(|error| {
            Error::configuration(format!("the parameter `{name}` is invalid: {error}"))
        })
    }

    pub(crate) fn needed<T: DeserializeOwned>(&self, name: &str) -> Result<T> {
        self.value(name)?.ok_or_else(|| unreadable(name))
    }

    pub(crate) fn duration(&self, name: &str) -> Result<Option<Duration>> {
        self.text(name).map(input::duration).transpose()
    }

    /// The parameter `since`, which is an age such as `7d` or a time.
    pub(crate) fn since(&self, now: Timestamp) -> Result<Option<Timestamp>> {
        self.text("since")
            .map(|text| Moment::parse(text)?.start(now))
            .transpose()
    }

    /// The parameter `key`, or the key that [`KEY_OF`] stands for.
    async fn key(&self) -> Result<Option<OrderingKey>> {
        let Some(id) = self.value::<EventId>(KEY_OF)? else {
            return self.value("key");
        };
        let event = self.admin.events(&[id]).await?.pop();
        let key = event.and_then(|event| event.key);
        key.map(Some).ok_or_else(|| unreadable(KEY_OF))
    }

    pub(crate) async fn needed_key(&self) -> Result<OrderingKey> {
        self.key().await?.ok_or_else(|| unreadable("key"))
    }

    /// A parameter that names a known handler.
    pub(crate) async fn handler(&self, name: &str) -> Result<Option<HandlerId>> {
        let Some(handler) = self
            .text(name)
            .map(|text| HandlerId::new(text.trim()))
            .transpose()?
        else {
            return Ok(None);
        };
        self.require_known(&handler).await?;
        Ok(Some(handler))
    }

    pub(crate) async fn require_known(&self, handler: &HandlerId) -> Result {
        let overview = self.site.overview().await.value;
        if overview.is_some_and(|overview| {
            overview
                .handlers
                .iter()
                .any(|view| view.queue.handler == *handler)
        }) {
            return Ok(());
        }
        self.admin.require_known(handler).await
    }

    pub(crate) async fn deliveries(&self, now: Timestamp) -> Result<Deliveries> {
        let mut query = Deliveries::default();
        query.handler = self.handler("handler").await?;
        query.key = self.key().await?;
        query.event_type = self.value("type")?;
        query.retrying = self.text("status") == Some("retrying");
        query.status = if query.retrying {
            Some(DeliveryStatus::Pending)
        } else {
            self.value("status").map_err(|_| Error::configuration("the parameter `status` is invalid: use `pending`, `retrying`, `processing` or `dead`"))?
        };
        query.error = self.value("error")?;
        query.message = self.text("message").map(str::to_owned);
        query.since = self.since(now)?;
        query.until = self
            .text("until")
            .map(|text| Moment::parse(text)?.end(now))
            .transpose()?;
        if query
            .since
            .zip(query.until)
            .is_some_and(|(since, until)| since > until)
        {
            return Err(Error::configuration(
                "`since` is later than `until`, so nothing can match: swap them",
            ));
        }
        query.after = self.value("after")?;
        Ok(query)
    }

    pub(crate) fn to(&self, path: &str) -> Link {
        let path: &str = if path == "/" && !self.base.is_empty() {
            ""
        } else {
            path
        };
        Link(format!("{}{}{path}", self.prefix, self.base))
    }

    /// The list of a handler's retries, dead letters or unfinished deliveries, or of those of one key. `event` has that
    /// key. Without it, the list of a long key also has the handler's other keys.
    pub(crate) fn to_list(&self, query: &Deliveries, event: Option<&EventId>) -> Link {
        let status: &str = match query.status {
            _ if query.retrying => "retrying",
            Some(DeliveryStatus::Dead) => "dead",
            _ => "",
        };
        let handler: &str = query.handler.as_ref().map_or("", HandlerId::as_str);
        let (name, key) = key_parameter(query.key.as_ref(), event);
        let list: Link = self.to("/deliveries").with("status", status);
        list.with("handler", handler).with(name, key)
    }

    /// The unfinished deliveries that have the handler of `id`, and `key`, which is the key of its event.
    pub(crate) fn to_key(&self, id: &DeliveryId, key: &OrderingKey) -> Link {
        let (name, key) = key_parameter(Some(key), Some(id.event_id()));
        let list: Link = self.to("/deliveries").with("handler", id.handler());
        list.with(name, key)
    }

    /// Another page for the key that this request names.
    pub(crate) fn for_same_key(&self, path: &str) -> Link {
        let with = |link: Link, name| link.with(name, self.text(name).unwrap_or_default());
        ["key", KEY_OF].into_iter().fold(self.to(path), with)
    }

    pub(crate) fn to_delivery(&self, id: &DeliveryId) -> Link {
        self.to("/delivery").with("id", id)
    }

    /// The page on which the operator began an action. It is never a plan, because an earlier plan can be wider than the
    /// one that the operator chose.
    pub(crate) fn back(&self) -> Option<&str> {
        self.text("back").filter(|back| self.is_way_back(back))
    }

    /// The same as [`Self::back`], or else the page that sent the request.
    pub(crate) fn origin(&self) -> Option<&str> {
        let referer = self.referer.as_deref();
        self.back()
            .or(referer.filter(|from| self.is_way_back(from)))
    }

    fn is_way_back(&self, address: &str) -> bool {
        self.page_at(address).is_some_and(|path| path != "/plan")
    }

    /// The path of the dashboard's page that has this address.
    pub(crate) fn page_at(&self, address: &str) -> Option<&'static str> {
        let is_there = |path: &&str| address.split('?').next() == Some(&self.to(path).0);
        let is_plain: bool = address.bytes().all(|byte| byte.is_ascii_graphic());
        PATHS.into_iter().find(is_there).filter(|_| is_plain)
    }

    /// The address of another step of the same action, which keeps the way back.
    pub(crate) fn onward(&self, path: &str) -> Link {
        self.to(path).with("back", self.back().unwrap_or_default())
    }

    /// This page from its beginning, with one parameter changed; an empty one is left out.
    pub(crate) fn but(&self, name: &str, value: impl Display) -> Link {
        let kept = self
            .query
            .iter()
            .filter(|(given, _)| given != name && given != "after");
        kept.fold(self.to(&self.path), |link, (name, value)| {
            link.with(name, value)
        })
        .with(name, value)
    }
}

/// Parses a query string or a form. Empty fields are left out, and typed ones are trimmed. Spaces can be part of a key, an
/// event id or a cursor.
pub(crate) fn parameters(encoded: &str) -> Vec<(String, String)> {
    let pairs = form_urlencoded::parse(encoded.as_bytes()).map(|(name, value)| {
        let is_exact: bool = matches!(&*name, "key" | KEY_OF | "id" | "q" | "after");
        let value: &str = if is_exact { &value } else { value.trim() };
        (name.to_string(), value.to_owned())
    });
    pairs.filter(|(_, value)| !value.is_empty()).collect()
}

/// The name and value of the parameter that filters a list by `key`, which is the key of `event`.
pub(crate) fn key_parameter<'a>(
    key: Option<&'a OrderingKey>,
    event: Option<&'a EventId>,
) -> (&'static str, &'a str) {
    match key.map_or("", OrderingKey::as_str) {
        key if key.len() <= MAX_KEY_BYTES => ("key", key),
        _ => (KEY_OF, event.map_or("", EventId::as_str)),
    }
}

/// Returns a path prefix with one slash before each part. Other characters than those of a plain path are
/// percent-encoded, so that a link cannot lead to another site.
pub(crate) fn normal_prefix(prefix: &str) -> String {
    let encoded = |byte: u8| match byte {
        b'-'
        | b'_'
        | b'.'
        | b'~'
        | b'%'
        | b':'
        | b'@'
        | b'0'..=b'9'
        | b'a'..=b'z'
        | b'A'..=b'Z' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    let parts = prefix
        .trim()
        .split('/')
        .filter(|part| !matches!(*part, "" | "." | ".."));
    parts
        .map(|part| format!("/{}", part.bytes().map(encoded).collect::<String>()))
        .collect()
}

/// An address within the dashboard.
pub(crate) struct Link(pub(crate) String);

impl Link {
    pub(crate) fn with(self, name: &str, value: impl Display) -> Self {
        let value = value.to_string();
        if value.is_empty() {
            return self;
        }
        let pair = form_urlencoded::Serializer::new(String::new())
            .append_pair(name, &value)
            .finish();
        Self(format!(
            "{}{}{pair}",
            self.0,
            if self.0.contains('?') { '&' } else { '?' }
        ))
    }
}

impl Display for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// A value on its way through a form, which would change line breaks in its keys and ids.
pub(crate) fn packed(value: &impl Serialize) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(serde_json::to_vec(value).unwrap_or_default())
}

pub(crate) fn unpacked<T: DeserializeOwned>(name: &str, text: &str) -> Result<T> {
    let json = BASE64_URL_SAFE_NO_PAD
        .decode(text)
        .map_err(|_| unreadable(name))?;
    serde_json::from_slice(&json).map_err(|_| unreadable(name))
}

fn unreadable(name: &str) -> Error {
    Error::configuration(format!(
        "the parameter `{name}` is missing or invalid: use the dashboard's own links and forms"
    ))
}

pub(crate) fn status_of(error: &Error) -> StatusCode {
    match error {
        Error::Configuration { .. } => StatusCode::BAD_REQUEST,
        Error::Forbidden { .. } => StatusCode::FORBIDDEN,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}
