//! The ways in which application code can end a transaction of sqlx behind the store's back.

pub(crate) const CANCELLED: &str = "a cancelled nested `begin`";

pub(crate) const WAYS: &[&str] = &[
    "ROLLBACK",
    "COMMIT",
    "ROLLBACK; BEGIN",
    "COMMIT; BEGIN",
    CANCELLED,
];

/// Ends the transaction of a connection in one of the [`WAYS`].
macro_rules! end {
    ($connection:expr, $way:expr) => {
        if $way == crate::early_ends::CANCELLED {
            // Cancel a nested `begin` midway. Try again if it finished before it could be cancelled.
            while futures_util::FutureExt::now_or_never(sqlx::Connection::begin(&mut *$connection))
                .is_some()
            {}
        } else {
            // SQLite rejects the `COMMIT`, and rolls back instead.
            drop(sqlx::raw_sql($way).execute(&mut *$connection).await);
        }
    };
}
pub(crate) use end;
