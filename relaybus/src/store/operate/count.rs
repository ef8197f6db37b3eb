//! Counts that state their own precision, so that a store need not scan a whole table.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The number of entries at which a store stops counting, unless an admin query asks for an exact count. The limit
/// keeps the query fast on a large backlog.
pub const COUNTED: u64 = 10_000;

/// How precisely a store counts deliveries for an admin query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Counting {
    /// Counts exactly up to [`COUNTED`] entries. For larger numbers, the store returns an estimate or a lower
    /// bound.
    #[default]
    Bounded,
    /// Counts every entry, however long that takes.
    Exact,
    /// Only checks whether there is at least one entry.
    Any,
}

impl Counting {
    /// Returns the maximum number of entries that a store reads when it counts deliveries with this precision.
    #[must_use]
    pub fn limit(self) -> u64 {
        match self {
            Self::Bounded => COUNTED,
            Self::Exact => u64::MAX,
            Self::Any => 1,
        }
    }
}

/// A count that is exact, an estimate or a lower bound. These are displayed as `1,826`, `~2,400,000` and `10,000+`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "is", content = "count", rename_all = "camelCase")]
pub enum Count {
    /// An exact count.
    Exact(u64),
    /// An estimate by the database.
    About(u64),
    /// A lower bound: the store stopped counting at this number.
    AtLeast(u64),
}

impl Count {
    /// Creates a `Count` from a query that counted `found` rows and was allowed to read at most `limit`. The count is
    /// exact if `found` is below `limit`, and a lower bound otherwise.
    #[must_use]
    pub fn up_to(found: u64, limit: u64) -> Self {
        Self::among(found.min(limit), found, limit)
    }

    /// Like [`up_to`](Self::up_to), for a query that found `matches` among the `read` rows.
    #[must_use]
    pub fn among(matches: u64, read: u64, limit: u64) -> Self {
        if read < limit {
            Self::Exact(matches)
        } else {
            Self::AtLeast(matches)
        }
    }

    /// Returns the number, regardless of its precision.
    #[must_use]
    pub fn number(self) -> u64 {
        let (Self::Exact(number) | Self::About(number) | Self::AtLeast(number)) = self;
        number
    }

    /// Returns whether the count is zero.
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
