//! Warns when the application's tables declare foreign keys that the store's connections do not enforce.

use std::sync::atomic::Ordering;

use sqlx::Row;

use crate::sqlite::encoding::args::Binds;
use crate::sqlite::inner::Inner;

impl Inner {
    /// Logs a warning if the file has foreign keys, which the store's connections do not enforce by default. It warns
    /// at most once, and only if the application has not set the option `foreign_keys`.
    pub(crate) async fn warn_about_foreign_keys(&self) {
        if self.builder.foreign_keys.is_some() || self.has_warned.load(Ordering::Relaxed) {
            return;
        }
        let statement = &self.sql.setup.table_with_foreign_key;
        let found = self.read_all(statement, Binds::default(), |row| {
            row.try_get::<String, _>(0)
        });
        if let Some(table) = found.await.unwrap_or_default().pop()
            && !self.has_warned.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(
                ?table,
                "the file has foreign keys, but the bus's transactions do not enforce them, so `ON DELETE CASCADE` does nothing there: \
                 open the store with `SqliteStore::builder(path).foreign_keys(true)`, or pass `false` to keep this behaviour without a warning"
            );
        }
    }
}
