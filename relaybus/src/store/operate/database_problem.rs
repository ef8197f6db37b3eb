//! A problem of the database itself, which a store reports to operators.

/// A condition of the database that needs an operator, such as a transaction that holds back vacuum.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DatabaseProblem {
    /// A one-line summary that names the cause.
    pub headline: String,
    /// The effect and the fix, in full sentences, with code between backticks.
    pub detail: String,
}

/// Not public API. Who waits for a lock that a transaction has held for long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiters {
    /// Workers, which cannot write to the store's tables.
    Workers,
    /// The publishers of an ordering key.
    Publishers,
    /// Connections that use one of the application's tables or rows, and may belong to handlers.
    Application,
}

impl DatabaseProblem {
    /// Creates a problem. Everyone who may view the dashboard sees both texts, so they must not contain secrets.
    #[must_use]
    pub fn new(headline: impl Into<String>, detail: impl Into<String>) -> Self {
        Self {
            headline: headline.into(),
            detail: detail.into(),
        }
    }
}
