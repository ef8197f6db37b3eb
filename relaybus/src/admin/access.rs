//! Access levels, and the identity that an action is recorded under.

use serde::Serialize;

/// An access level for admin operations. From lowest to highest, the levels are `Look`, `Read` and `Act`. Each level
/// allows everything that the lower levels allow.
#[doc(alias("permission", "role"))]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Level {
    /// View-only access: metrics, ids, ordering keys and error patterns, but no payloads.
    Look,
    /// Read access: also payloads, headers and full error messages, and searching in payloads.
    Read,
    /// Full access: also running actions that change the store.
    Act,
}

/// The user or program that runs an admin action.
#[doc(alias("user", "principal"))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Actor {
    /// The name that is recorded in the audit log.
    pub name: String,
    /// The actor's access level.
    pub level: Level,
}

impl Actor {
    /// Creates an actor with full access ([`Level::Act`]).
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            level: Level::Act,
        }
    }

    /// Lowers the actor's access level to `level`. Has no effect if the actor's level is already lower.
    #[must_use]
    pub fn at_most(mut self, level: Level) -> Self {
        self.level = self.level.min(level);
        self
    }
}
