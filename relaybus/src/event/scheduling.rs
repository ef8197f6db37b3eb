//! An event's priority and tenant, which decide how soon its deliveries start.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::key::KeyValue;
use crate::error::{Error, Result};
use crate::event::Headers;

/// The header that holds an event's [`Priority`].
pub const PRIORITY_HEADER: &str = "relaybus-priority";
/// The header that holds an event's tenant.
pub const TENANT_HEADER: &str = "relaybus-tenant";
/// The number of leading characters that identify a tenant. An index entry must stay small.
pub const TENANT_LENGTH: usize = 200;

/// How soon an event's deliveries start, compared with other deliveries of the same handler.
///
/// A worker that runs low-priority deliveries can take one poll interval to notice a new normal one.
///
/// When you enable scheduling, SQLite gives the stored deliveries the priority and the tenant of their events.
/// PostgreSQL leaves them in the default queue, with normal priority and no tenant. So does MongoDB, unless they were
/// published with a priority or a tenant. Without scheduling, `build` rejects a handler of an event type that declares
/// either.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Priority {
    /// Takes the next free slot, whatever its tenant.
    High,
    /// The default. Tenants take turns.
    #[default]
    Normal,
    /// Runs when nothing else is due, or when it has waited for more than a minute. Tenants take turns.
    Low,
}

impl Priority {
    /// Returns `high`, `normal` or `low`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::High => "high",
            Self::Normal => "normal",
            Self::Low => "low",
        }
    }
}

impl fmt::Display for Priority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

#[cfg(feature = "schema")]
impl schemars::JsonSchema for Priority {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Priority".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({ "type": "string", "enum": ["high", "normal", "low"] })
    }
}

/// Ignores case and surrounding spaces.
impl FromStr for Priority {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let name = text.trim_matches(' ');
        [Self::High, Self::Normal, Self::Low]
            .into_iter()
            .find(|priority| priority.as_str().eq_ignore_ascii_case(name))
            .ok_or_else(|| {
                Error::configuration(format!(
                    "`{}` is not a priority: use `high`, `normal` or `low`",
                    text.escape_debug()
                ))
            })
    }
}

/// The priority and the tenant of an event, as [`Event::scheduling`](super::Event::scheduling) returns them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Scheduling {
    /// The event's priority.
    pub priority: Priority,
    /// The event's tenant, if it has one.
    pub tenant: Option<String>,
}

impl Scheduling {
    /// Creates the scheduling of an event without a tenant.
    #[must_use]
    pub fn new(priority: Priority) -> Self {
        Self {
            priority,
            tenant: None,
        }
    }

    /// Sets the tenant. An empty text means no tenant, and only the first [`TENANT_LENGTH`] characters are kept.
    #[must_use]
    pub fn tenant(mut self, tenant: &(impl KeyValue + ?Sized)) -> Self {
        let text = tenant.key_text().filter(|text| !text.is_empty());
        self.tenant = text.map(|text| text.chars().take(TENANT_LENGTH).collect());
        self
    }

    /// Reads the scheduling from an event's headers. A missing or unknown priority is normal.
    #[must_use]
    pub fn of(headers: &Headers) -> Self {
        let priority = headers
            .get(PRIORITY_HEADER)
            .and_then(|text| text.parse().ok());
        Self::new(priority.unwrap_or_default()).tenant(&headers.get(TENANT_HEADER))
    }

    /// Adds this scheduling to `headers`. It replaces both headers, because applications copy headers from one event
    /// to the next.
    pub(crate) fn write_to(&self, headers: &Headers) -> Result<Headers> {
        let others = headers.iter().filter(|(name, _)| *name != TENANT_HEADER);
        let tenant = self.tenant.as_deref().map(|tenant| (TENANT_HEADER, tenant));
        Headers::new(
            others
                .chain([(PRIORITY_HEADER, self.priority.as_str())])
                .chain(tenant),
        )
    }
}
