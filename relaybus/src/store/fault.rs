//! Errors caused by the database. An attempt that fails with one may not count toward the attempt limit.

/// The category of an error that was caused by the database rather than by the handler. See
/// [`Backend::fault_in`](super::Backend::fault_in).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreFault {
    /// The transaction was rolled back because of a serialization failure or a deadlock with another transaction. A
    /// retry is expected to succeed.
    #[doc(alias = "deadlock", alias = "serialization failure")]
    Conflict,
    /// The connection was lost, or an operation that normally works failed in the database. A handler can also
    /// cause such an error itself, in which case the error recurs on every attempt.
    Broken,
    /// The store has confirmed, independently of this error, that the database is currently unavailable for the
    /// operation.
    Unavailable,
    /// The database aborted the transaction without a conflict. A failover does that once. A handler that outlasts
    /// the database's limit for transactions meets it on every attempt.
    Aborted,
}
