//! The handler id, which is stored with every delivery and must therefore stay the same across releases.

use crate::error::{Error, Result};
use crate::text::{Text, text_newtype};

text_newtype! {
    /// The id under which a handler's deliveries are stored, such as `shipping.ship`.
    ///
    /// The id of a route has the form `relaybus.transport:<transport>:<destination>`.
    HandlerId
}

/// Longest handler id, in bytes.
const MAX_HANDLER_ID: usize = 255;

crate::text::deserialize_with!(HandlerId, HandlerId::new);

/// The beginning of the id of every route.
pub(crate) const ROUTE_PREFIX: &str = "relaybus.transport:";

impl HandlerId {
    /// Returns whether this is the id of a route, which sends events to a broker.
    #[must_use]
    pub fn is_route(&self) -> bool {
        self.as_str().starts_with(ROUTE_PREFIX)
    }

    /// Whether both are routes to one transport whose destinations are among `names`, the names of the event types of `new`.
    pub(crate) fn is_former_route_of<'a>(
        &self,
        new: &Self,
        names: impl Iterator<Item = &'a str>,
    ) -> bool {
        let names: Vec<&str> = names.collect();
        let [old, new] = [self, new].map(|id| {
            let id = id.as_str().strip_prefix(ROUTE_PREFIX)?;
            names
                .iter()
                .find_map(|name| id.strip_suffix(name)?.strip_suffix(':'))
        });
        old.is_some() && old == new
    }

    /// Validates and creates a handler id.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` if the id is empty, is longer than 255 bytes, or contains a `#` or a control
    /// character.
    pub fn new(id: impl Into<String>) -> Result<Self> {
        let id = id.into();
        if id.is_empty()
            || id.len() > MAX_HANDLER_ID
            || id.chars().any(|c| c == '#' || c.is_control())
        {
            let shown: String = id.chars().take(64).filter(|c| !c.is_control()).collect();
            return Err(Error::configuration(format!(
                "`{shown}` is not a handler id: use 1 to {MAX_HANDLER_ID} bytes without `#` and control characters, such as `shipping.ship`"
            )));
        }
        Ok(Self(id.into()))
    }

    /// Creates an id from a static string without validating it. The macros use this for ids that they have checked at
    /// compile time.
    #[must_use]
    pub const fn from_static(id: &'static str) -> Self {
        Self(Text::Static(id))
    }
}
