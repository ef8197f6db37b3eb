//! Wakes the dispatchers when deliveries may have become due. This store's own commits wake them directly. The commits
//! of other writers are detected by watching the database's directory.
//!
//! Invariant: a wake-up is only a hint. If one is lost, the next poll finds the deliveries.
//!
//! Every commit of any process writes to the write-ahead log (`-wal`), so file system notifications report all commits,
//! including the application's. SQLite deletes and recreates the log, so the store watches the directory instead of the
//! file. A notification only triggers a check of whether another writer has made deliveries due (`foreign_commits`),
//! and that check decides whether to wake. It runs immediately after the first notification, and then at most once per
//! [`DEBOUNCE`]. When the notifications stop, it is repeated after each delay in [`RECHECK_DELAYS`].
//!
//! macOS and Windows may report a write only when the file is closed or flushed, and the log stays
//! open. There, the store also checks every [`FALLBACK_POLL_INTERVAL`].

pub(super) mod foreign_commits;

use std::ffi::OsString;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use notify::{EventKind, RecommendedWatcher, RecursiveMode, Watcher};
use relaybus::store::{WakeUp, WatchGuard, Watchers};
use tokio::sync::Notify;

use self::foreign_commits::{ForeignCommits, OwnCommits};
use super::connection::Connections;
use super::sql::Sql;
use crate::background::{AbortOnDrop, elapsed_since, instant, sleep, spawn, timeout};
use crate::machine::IS_LINUX;

/// File system notifications within this interval are combined into one check for commits.
const DEBOUNCE: Duration = Duration::from_millis(2);

/// After the last file system notification, the store checks for commits again after each of these delays. A
/// notification reports the write to the log, but the commit becomes visible only afterwards. That can take long if the
/// writer waits for the disk or for a CPU.
const RECHECK_DELAYS: [Duration; 3] = [
    Duration::from_millis(100),
    Duration::from_millis(300),
    Duration::from_secs(2),
];

/// How often the store polls for commits outside Linux, where a write may cause no file system notification. Each poll
/// is one read without the write lock.
const FALLBACK_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Whether to ignore all file system notifications. This is true only when `cargo xtask release platforms` runs on
/// Linux and simulates the worst case of other systems, where only polling finds other writers' commits.
const DROPS_EVENTS: bool = cfg!(target_os = "linux") && !IS_LINUX;

/// The dispatchers to wake, and the record of this store's own commits.
#[derive(Debug)]
pub(crate) struct Wakeups {
    connections: Arc<Connections>,
    watchers: Watchers,
    own_commits: Arc<OwnCommits>,
    can_watch: bool,
}

impl Wakeups {
    pub(crate) fn new(connections: Arc<Connections>) -> Self {
        Self {
            watchers: Watchers::default(),
            own_commits: Arc::default(),
            can_watch: can_watch(connections.path()),
            connections,
        }
    }

    pub(crate) fn watchers(&self) -> &Watchers {
        &self.watchers
    }

    pub(crate) fn own_commits(&self) -> &Arc<OwnCommits> {
        &self.own_commits
    }

    pub(crate) fn can_watch(&self) -> bool {
        self.can_watch
    }

    /// Registers `wake` for this store's commits and, if the directory can be watched, for those of other writers.
    pub(crate) async fn watch(&self, sql: &Sql, wake: WakeUp) -> WatchGuard {
        let detector = ForeignCommits::new(
            self.connections.readers().clone(),
            sql.fixed.commit_counters.clone(),
            Arc::clone(&self.own_commits),
        )
        .await;
        let folder = watch_folder(self.connections.path(), Arc::clone(&wake), detector);
        Box::new((self.watchers.add(wake), folder.map(Mutex::new)))
    }
}

/// Watches the database's directory for commits of other writers, until it is dropped.
type FolderWatch = (RecommendedWatcher, AbortOnDrop);

/// Whether the database's directory can be watched. This can fail, for example at the system's limit of inotify
/// watches.
fn can_watch(path: &Path) -> bool {
    let ignore = |_: notify::Result<notify::Event>| {};
    let Some(folder) = path.parent() else {
        return false;
    };
    notify::recommended_watcher(ignore)
        .is_ok_and(|mut watcher| watcher.watch(folder, RecursiveMode::NonRecursive).is_ok())
}

fn watch_folder(path: &Path, wake: WakeUp, mut detector: ForeignCommits) -> Option<FolderWatch> {
    let (folder, mut log) = (path.parent()?, OsString::from(path.file_name()?));
    log.push("-wal");
    let changed = Arc::new(Notify::new());
    let signal = Arc::clone(&changed);
    let mut rested_at = instant();
    let mut watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
        // React to writes to SQLite's write-ahead log, and to `need_rescan`, which means that notifications were lost.
        // Errors from the watcher are ignored.
        let concerns = event.is_ok_and(|event| {
            let kind = matches!(
                event.kind,
                EventKind::Modify(_) | EventKind::Create(_) | EventKind::Other
            );
            kind && (event.need_rescan()
                || event
                    .paths
                    .iter()
                    .any(|path| path.file_name() == Some(&log)))
        });
        if concerns && !DROPS_EVENTS {
            signal.notify_one();
            // Debounce by sleeping: the operating system meanwhile merges the notifications of further writes. Those
            // queued notifications arrive right after the sleep, and must not each cause another sleep. So sleep only
            // if the previous sleep has not just ended.
            if elapsed_since(rested_at) > DEBOUNCE / 10 {
                #[allow(clippy::disallowed_methods, reason = "the watcher's own thread")]
                std::thread::sleep(DEBOUNCE);
                rested_at = instant();
            }
        }
    })
    .ok()?;
    watcher.watch(folder, RecursiveMode::NonRecursive).ok()?;
    let task = spawn(async move {
        let mut quiet = RECHECK_DELAYS.len();
        loop {
            let change = match RECHECK_DELAYS.get(quiet) {
                _ if !IS_LINUX => timeout(FALLBACK_POLL_INTERVAL, changed.notified()).await,
                Some(&time) => timeout(time, changed.notified()).await,
                None => {
                    changed.notified().await;
                    Some(())
                }
            };
            quiet = change.map_or(quiet + 1, |()| 0);
            if detector.has_foreign_commit().await {
                wake();
            }
            sleep(DEBOUNCE).await;
        }
    });
    Some((watcher, task))
}
