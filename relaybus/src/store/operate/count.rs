//! Counts that say how good they are, so that nobody has to read a whole table.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Entries that a bounded count reads.
pub const COUNTED: u64 = 10_000;

/// How far to count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Counting {
    /// Exactly below [`COUNTED`]; from there on as well as the store knows without reading.
    #[default]
    Bounded,
    /// Everything, however long that takes.
    Exact,
    /// Only whether there is any.
    Any,
}

impl Counting {
    /// Entries that a store reads for one count.
    #[must_use]
    pub fn limit(self) -> u64 {
        match self {
            Self::Bounded => COUNTED,
            Self::Exact => u64::MAX,
            Self::Any => 1,
        }
    }
}

/// How many there are. It prints as `1,826`, `~2,400,000` or `10,000+`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", content = "count", rename_all = "camelCase")]
pub enum Count {
    /// All were counted.
    Exact(u64),
    /// The database's estimate.
    About(u64),
    /// Counting ended here.
    AtLeast(u64),
}

impl Count {
    /// The result of counting no further than `limit`.
    #[must_use]
    pub fn up_to(found: u64, limit: u64) -> Self {
        if found < limit {
            Self::Exact(found)
        } else {
            Self::AtLeast(limit)
        }
    }

    /// The number, however good it is.
    #[must_use]
    pub fn number(self) -> u64 {
        let (Self::Exact(number) | Self::About(number) | Self::AtLeast(number)) = self;
        number
    }

    /// Whether none was found.
    #[must_use]
    pub fn is_zero(self) -> bool {
        self.number() == 0
    }
}

impl Default for Count {
    fn default() -> Self {
        Self::Exact(0)
    }
}

impl std::ops::Add for Count {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        let sum = self.number().saturating_add(other.number());
        match (self, other) {
            (Self::Exact(_), Self::Exact(_)) => Self::Exact(sum),
            (Self::About(_), _) | (_, Self::About(_)) => Self::About(sum),
            _ => Self::AtLeast(sum),
        }
    }
}

impl std::iter::Sum for Count {
    fn sum<I: Iterator<Item = Self>>(counts: I) -> Self {
        counts.fold(Self::default(), std::ops::Add::add)
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = self.number().to_string();
        for place in (1..text.len().saturating_sub(2)).rev().step_by(3) {
            text.insert(place, ',');
        }
        match self {
            Self::Exact(_) => {}
            Self::About(_) => text.insert(0, '~'),
            Self::AtLeast(_) => text.push('+'),
        }
        f.pad(&text)
    }
}
