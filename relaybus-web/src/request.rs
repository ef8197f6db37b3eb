//! An authenticated request: its actor, its query parameters, and helpers for building links.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequestParts, OriginalUri};
use axum::http::StatusCode;
use axum::http::header::WWW_AUTHENTICATE;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use relaybus::admin::{Action, Actor, Admin, Deliveries, DeliveryId, Level};
use relaybus::clock::{Timestamp, parse_duration};
use relaybus::{Error, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::access::cookie;
use crate::guard;
use crate::site::Site;

/// Rows of a list.
pub(crate) const ROWS: usize = 50;

pub(crate) struct AuthorizedRequest {
    pub(crate) site: Arc<Site>,
    pub(crate) actor: Actor,
    /// The admin handle, restricted to the actor's access level.
    pub(crate) admin: Admin,
    /// The path that the dashboard is nested under, and the one below it.
    base: String,
    pub(crate) path: String,
    query: Vec<(String, String)>,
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
        let query = form_urlencoded::parse(request.uri.query().unwrap_or_default().as_bytes());
        Ok(Self {
            site: site.clone(),
            admin: site.settings.admin.clone().at_most(actor.level),
            actor,
            base: whole.strip_suffix(path).unwrap_or(whole).to_owned(),
            path: path.to_owned(),
            query: query
                .into_owned()
                .filter(|(_, value)| !value.is_empty())
                .collect(),
            theme: ["light", "dark"]
                .into_iter()
                .find(|theme| cookie(request, "relaybus-theme") == Some(theme)),
        })
    }
}

impl AuthorizedRequest {
    pub(crate) fn may_act(&self) -> bool {
        self.admin.level() == Level::Act
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.query
            .iter()
            .find(|(given, _)| given == name)
            .map(|(_, value)| value.as_str())
    }

    /// A parameter that JSON has as a string or as a number.
    pub(crate) fn value<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        let read = |text: &str| {
            serde_json::from_value(text.into()).or_else(|_| serde_json::from_str(text))
        };
        self.text(name)
            .map(read)
            .transpose()
            .map_err(|_| unreadable(name))
    }

    pub(crate) fn needed<T: DeserializeOwned>(&self, name: &str) -> Result<T> {
        self.value(name)?.ok_or_else(|| unreadable(name))
    }

    pub(crate) fn duration(&self, name: &str) -> Result<Option<Duration>> {
        self.text(name).map(parse_duration).transpose()
    }

    /// A parameter that is an age such as `7d`, or a timestamp such as `2026-01-01T14:00:00Z`.
    pub(crate) fn moment(&self, name: &str, now: Timestamp) -> Result<Option<Timestamp>> {
        let parse = |text: &str| -> Result<Timestamp> {
            if text.contains('-') {
                text.parse()
            } else {
                Ok(now.before(parse_duration(text)?).max(Timestamp::EPOCH))
            }
        };
        self.text(name).map(str::trim).map(parse).transpose()
    }

    pub(crate) fn deliveries(&self, now: Timestamp) -> Result<Deliveries> {
        let mut query = Deliveries::default();
        query.handler = self.value("handler")?;
        query.key = self.value("key")?;
        query.event_type = self.value("type")?;
        query.status = self.value("status")?;
        query.error = self.value("error")?;
        query.since = self
            .duration("since")?
            .map(|span| now.before(span).max(Timestamp::EPOCH));
        query.after = self.value("after")?;
        Ok(query)
    }

    pub(crate) fn to(&self, path: &str) -> Link {
        let is_base = path == "/" && !self.base.is_empty();
        Link(if is_base {
            self.base.clone()
        } else {
            format!("{}{path}", self.base)
        })
    }

    pub(crate) fn to_delivery(&self, id: &DeliveryId) -> Link {
        self.to("/delivery").with("id", id)
    }

    pub(crate) fn to_plan(&self, action: &Action) -> Link {
        self.to("/plan").with("action", packed(action))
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
