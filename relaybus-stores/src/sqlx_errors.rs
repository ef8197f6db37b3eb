//! Finds the database's error among the causes of a handler's error.

use std::error::Error;

use sqlx::error::DatabaseError;

/// Returns the database's error if `cause` is a `sqlx::Error`, or is the boxed database error that `sqlx::Error`
/// returns as its `source()`. The second case is needed because a wrapper such as `anyhow::Error` can hide the type of
/// the `sqlx::Error` inside it, while the chain of sources still leads to the database's error.
pub(crate) fn database_error<'e>(
    cause: &'e (dyn Error + 'static),
) -> Option<&'e dyn DatabaseError> {
    match cause.downcast_ref::<sqlx::Error>() {
        Some(error) => error.as_database_error(),
        None => Some(&**cause.downcast_ref::<Box<dyn DatabaseError>>()?),
    }
}
