//! Telling dispatchers that something may be due: commits of this store at once, those of others
//! through the folder.
//!
//! Invariant: a wake-up is a hint. Nothing is lost without it; the poll finds everything.
//!
//! Every commit of any process writes the file's log (`-wal`), so the folder's change events report
//! them all, the application's own transactions included. The log is deleted and made again, so the
//! folder is watched and not the file. Each is a reason to look whether others have made something
//! due (`foreign_commits`): at the first event at once, then once in [`MERGE`], and again after each
//! quiet time of [`LATE`]. Only that wakes.
//!
//! macOS and Windows may report a write only when the file is closed or flushed, and the log stays
//! open. There, the store also checks every [`UNREPORTED`].

use std::ffi::OsString;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use notify::{EventKind, RecommendedWatcher, RecursiveMode, Watcher};
use relaybus::store::{WakeUp, WatchGuard, Watchers};
use tokio::sync::Notify;

use super::foreign_commits::Others;
use crate::background::{AbortOnDrop, instant, passed_since, pause, spawn, within};
use crate::machine::IS_LINUX;

/// Change events within this time are one look.
const MERGE: Duration = Duration::from_millis(2);

/// After each of these quiet times there is one more look: the event tells of the write to the
/// log, and what it commits can be seen a moment later, which is long where the writer has to wait
/// for its disk or for a processor.
const LATE: [Duration; 3] = [
    Duration::from_millis(100),
    Duration::from_millis(300),
    Duration::from_secs(2),
];

/// How often the store checks for commits that the system has not reported. A check is one read without the write lock.
const UNREPORTED: Duration = Duration::from_millis(100);

/// Drops all change events, so that `cargo xtask release platforms` tests the worst case of other systems.
const DROPS_EVENTS: bool = cfg!(target_os = "linux") && !IS_LINUX;

/// Watches the folder and passes its changes on, as long as it lives.
struct FolderWatch {
    _watcher: RecommendedWatcher,
    _task: AbortOnDrop,
}

/// Adds `wake` to the store's commits and, where the system allows it, to the folder's changes.
pub(super) fn watch(watchers: &Watchers, path: &Path, wake: WakeUp, others: Others) -> WatchGuard {
    let folder = watch_folder(path, Arc::clone(&wake), others);
    Box::new((watchers.add(wake), folder.map(Mutex::new)))
}

/// Whether folders can be watched here: the system may be out of watches.
pub(super) fn can_watch(path: &Path) -> bool {
    let ignore = |_: notify::Result<notify::Event>| {};
    let Some(folder) = path.parent() else {
        return false;
    };
    notify::recommended_watcher(ignore)
        .is_ok_and(|mut watcher| watcher.watch(folder, RecursiveMode::NonRecursive).is_ok())
}

fn watch_folder(path: &Path, wake: WakeUp, mut others: Others) -> Option<FolderWatch> {
    let (folder, mut log) = (path.parent()?, OsString::from(path.file_name()?));
    log.push("-wal");
    let changed = Arc::new(Notify::new());
    let signal = Arc::clone(&changed);
    let mut rested_at = instant();
    let mut watcher = notify::recommended_watcher(move |event: notify::Result<notify::Event>| {
        // An error may mean that events were lost: a wake-up too many costs one empty claim.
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
            // While this thread sleeps, the system merges the events of further writes. It then passes on the queued
            // events without sleeping again.
            if passed_since(rested_at) > MERGE / 10 {
                #[allow(clippy::disallowed_methods, reason = "the watcher's own thread")]
                std::thread::sleep(MERGE);
                rested_at = instant();
            }
        }
    })
    .ok()?;
    watcher.watch(folder, RecursiveMode::NonRecursive).ok()?;
    let task = spawn(async move {
        let mut quiet = LATE.len();
        loop {
            let change = match LATE.get(quiet) {
                _ if !IS_LINUX => within(UNREPORTED, changed.notified()).await,
                Some(&time) => within(time, changed.notified()).await,
                None => {
                    changed.notified().await;
                    Some(())
                }
            };
            quiet = change.map_or(quiet + 1, |()| 0);
            others.wake(&wake).await;
            pause(MERGE).await;
        }
    });
    Some(FolderWatch {
        _watcher: watcher,
        _task: task,
    })
}
