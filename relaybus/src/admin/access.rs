//! Who asks or acts, and what they may.

use serde::Serialize;

/// What somebody may do. Each level has those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Level {
    /// See figures, ids, keys and the patterns of errors.
    Look,
    /// Read payloads, headers and whole errors, and search in payloads.
    Read,
    /// Carry out actions.
    Act,
}

/// A person or program that acts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Actor {
    /// The name in the record of actions.
    pub name: String,
    /// What they may do.
    pub level: Level,
}

impl Actor {
    /// Somebody who may act.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            level: Level::Act,
        }
    }

    /// The same, who may do no more than `level`.
    #[must_use]
    pub fn at_most(mut self, level: Level) -> Self {
        self.level = self.level.min(level);
        self
    }
}
