//! A problem of the database itself, which a store reports to operators.

/// A condition of the database that needs an operator, such as a transaction that holds back vacuum.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DatabaseProblem {
    /// A one-line summary that names the cause.
    pub headline: String,
    /// The effect and the fix, in full sentences, with code between backticks.
    pub detail: String,
    pub(crate) effect: Effect,
}

/// Not public API. What a [`DatabaseProblem`] does to the bus, which determines its rank among the other problems.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Workers cannot write to the store's tables.
    StopsWorkers,
    /// Publishers wait for an ordering key.
    StopsPublishers,
    /// Connections that may belong to handlers wait for one of the application's tables or rows.
    MayStopHandlers,
    /// The database works, but is getting larger or slower.
    Slows,
}

impl DatabaseProblem {
    /// Creates a problem. Everyone who may view the dashboard sees both texts, so they must not contain secrets.
    #[must_use]
    pub fn new(headline: impl Into<String>, detail: impl Into<String>) -> Self {
        Self {
            headline: headline.into(),
            detail: detail.into(),
            effect: Effect::Slows,
        }
    }

    /// Not public API.
    #[doc(hidden)]
    #[must_use]
    pub fn with_effect(self, effect: Effect) -> Self {
        Self { effect, ..self }
    }
}
