//! Finds the database's error among the causes of a handler's error.

use std::error::Error;

use sqlx::error::DatabaseError;

/// The database's error, if `cause` is sqlx's error or the source of one. A wrapper such as `anyhow::Error` hides the
/// type of the error inside it, but not its source.
pub(crate) fn database_error<'e>(
    cause: &'e (dyn Error + 'static),
) -> Option<&'e dyn DatabaseError> {
    match cause.downcast_ref::<sqlx::Error>() {
        Some(error) => error.as_database_error(),
        None => Some(&**cause.downcast_ref::<Box<dyn DatabaseError>>()?),
    }
}
