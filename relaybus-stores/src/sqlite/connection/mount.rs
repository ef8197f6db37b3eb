//! Handles a database file that is mounted without its folder. Its write-ahead log then ends with the container, and so
//! do the commits that no checkpoint has copied into the file.
//!
//! Invariant: the checkpoint at shutdown waits for no other connection, and does not leave the file half updated. Beside
//! a read transaction with an older snapshot, SQLite would copy only some pages, which corrupts the file once its log is
//! gone. The store therefore skips the checkpoint beside any reader. A reader that begins after that check sees all
//! commits, unless the application is still writing.

use std::path::Path;
use std::sync::Arc;

use sqlx::{ConnectOptions, Connection, Executor};

use super::neighbours::has_reader;
use crate::background::spawn_blocking;
use crate::sqlite::inner::Inner;

/// Warns and returns `true` if the file is a mount point. `path` must be absolute, without symbolic links.
pub(crate) fn warn_if_mounted(path: &Path) -> bool {
    // Only Linux has this list. A device number would not reveal a bind mount from the same file system.
    let mounts: Vec<u8> = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
    let mut listed: String = path.to_string_lossy().into_owned();
    for special in ['\\', ' ', '\t', '\n'] {
        listed = listed.replace(special, &format!("\\{:03o}", u32::from(special)));
    }
    let is_listed = |line: &str| line.split(' ').nth(4) == Some(&listed);
    let is_mounted: bool = String::from_utf8_lossy(&mounts).lines().any(is_listed);
    if is_mounted {
        tracing::warn!(
            ?path,
            "the database file is mounted alone, so the commits in its write-ahead log can be lost when the container ends: mount its folder instead"
        );
    }
    is_mounted
}

impl Inner {
    /// Copies the log into the file. SQLite does that itself only when the application's connections have closed too.
    pub(crate) async fn checkpoint(&self) -> sqlx::Result<()> {
        let path = Arc::clone(&self.path);
        if spawn_blocking(move || has_reader(&path))
            .await
            .is_ok_and(|found| found)
        {
            return Err(std::io::Error::other("a read transaction is open").into());
        }
        let mut connection = self.reader_options.connect().await?;
        connection.execute("PRAGMA wal_checkpoint(PASSIVE)").await?;
        connection.close().await
    }
}
