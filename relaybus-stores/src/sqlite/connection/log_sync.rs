//! Syncs the write-ahead log after the write lock has been released, so that concurrent commits share a sync. With
//! `Durability::Grouped`, SQLite does not sync at a commit, so other connections can read that commit before it is durable.
//!
//! **Invariant:** nothing that the bus acknowledges, hands to a handler or reports as done depends on a commit that a power
//! failure can undo. The store first waits for a sync that *began after* it wrote or read. That sync covers the earlier commits
//! of every process, and SQLite recovers the log in order. These wait:
//! - Every commit of the store, even one that wrote nothing, because its caller may have found a duplicate. The exception is a
//!   dispatch cycle that only renews its lease, or finds nothing to claim for transactional handlers.
//! - A claim that returns deliveries, the lookup of a lease, and admin queries, on which `wait_for` and `until_idle` rely.
//! - A duplicate in the application's own transaction, whose commit does not sync unless it has written.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | A waiter is cancelled | One thread makes all syncs, so no waiter depends on another. |
//! | A sync fails | Linux may have dropped the pages, and a later sync would succeed without them. All later waits and commits fail. |
//! | Another descriptor gets that error first | The thread keeps its descriptor open, because a new one would miss the error. |
//! | A checkpoint reuses or deletes the log | SQLite has synced those commits in the database first. The thread opens the new log. |
//! | A store with `Full` reads such a commit | It waits too while the *marker* file exists. It checks for the marker after its read, and a grouped store creates the marker before its first commit. |
//! | A grouped store is killed before its sync | The marker stays. A store with `Full` removes it after a sync, and only while it holds the lock file that grouped stores share. |

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, mpsc};

use tokio::sync::{OnceCell, oneshot};

use super::files::{beside, is_linked, open_lock_file, thread_name};
use crate::background::{lock, spawn_blocking};
use crate::sqlite::options::Durability;

const MARKER_SUFFIX: &str = ".relaybus-grouped";
const LOCK_SUFFIX: &str = ".relaybus-grouped-lock";

type Waiter = oneshot::Sender<Result<(), SyncFailed>>;

/// One store's syncs of the log.
#[derive(Debug)]
pub(crate) struct LogSync {
    database: Arc<PathBuf>,
    marker: PathBuf,
    durability: Durability,
    shared_lock: OnceCell<File>,
    /// Dropping this ends the thread.
    thread: Mutex<Option<mpsc::Sender<Waiter>>>,
    failure: Arc<OnceLock<SyncFailed>>,
}

/// A sync has failed, so the commits that waited for it are in doubt.
#[derive(Clone, Debug)]
pub(crate) struct SyncFailed {
    cause: Arc<io::Error>,
    /// False if the sync could not begin, so that a later one can still succeed.
    pub(crate) is_lasting: bool,
}

impl SyncFailed {
    fn new(cause: io::Error, is_lasting: bool) -> Self {
        let cause: Arc<io::Error> = Arc::new(cause);
        Self { cause, is_lasting }
    }

    pub(crate) fn of(error: &sqlx::Error) -> Option<&Self> {
        std::error::Error::source(error)?.downcast_ref()
    }
}

impl From<SyncFailed> for sqlx::Error {
    fn from(failure: SyncFailed) -> Self {
        Self::Configuration(Box::new(failure))
    }
}

impl std::fmt::Display for SyncFailed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.cause.fmt(f)
    }
}

impl std::error::Error for SyncFailed {}

impl LogSync {
    pub(crate) fn new(database: Arc<PathBuf>, durability: Durability) -> Self {
        Self {
            marker: beside(&database, MARKER_SUFFIX),
            database,
            durability,
            shared_lock: OnceCell::new(),
            thread: Mutex::default(),
            failure: Arc::default(),
        }
    }

    /// Must succeed before each commit. A grouped store creates the marker before its first.
    pub(crate) async fn before_commit(&self) -> sqlx::Result<()> {
        if self.durability == Durability::Grouped {
            let marked = self.shared_lock.get_or_try_init(async || {
                let (lock_path, marker) =
                    (beside(&self.database, LOCK_SUFFIX), self.marker.clone());
                let marked = spawn_blocking(move || -> io::Result<File> {
                    let file: File = open_lock_file(&lock_path)?;
                    file.lock_shared()?;
                    open_lock_file(&marker).map(|_| file)
                });
                marked.await?
            });
            marked
                .await
                .map_err(|error| SyncFailed::new(error, false))?;
        }
        self.check()
    }

    /// Returns once every commit that the caller has made or read is durable. With `Durability::Normal`, it returns at once.
    pub(crate) async fn wait(&self) -> sqlx::Result<()> {
        match self.durability {
            Durability::Grouped => {}
            Durability::Full if self.marker.exists() => {}
            Durability::Full | Durability::Normal => return self.check(),
        }
        let synced = self
            .request()
            .map_err(|error| SyncFailed::new(error, false))?;
        Ok(synced.await.map_err(|_| sqlx::Error::WorkerCrashed)??)
    }

    /// Fails if a sync has ever failed.
    fn check(&self) -> sqlx::Result<()> {
        Ok(self.failure.get().cloned().map_or(Ok(()), Err)?)
    }

    /// Ends the thread and closes its descriptor, once the current waiters have their sync.
    pub(crate) fn close(&self) {
        *lock(&self.thread) = None;
    }

    fn request(&self) -> io::Result<oneshot::Receiver<Result<(), SyncFailed>>> {
        let (waiter, synced) = oneshot::channel();
        match &mut *lock(&self.thread) {
            Some(thread) => drop(thread.send(waiter)),
            none => drop(none.insert(self.start()?).send(waiter)),
        }
        Ok(synced)
    }

    fn start(&self) -> io::Result<mpsc::Sender<Waiter>> {
        let (sender, waiters) = mpsc::channel::<Waiter>();
        let (database, failure) = (Arc::clone(&self.database), Arc::clone(&self.failure));
        let removes_marker: bool = self.durability == Durability::Full;
        // `neighbours` takes a descriptor of the log for the application's unless a thread of this name goes with it.
        let thread = std::thread::Builder::new().name(thread_name(&database));
        thread.spawn(move || {
            let mut log: Option<File> = None;
            while let Ok(first) = waiters.recv() {
                let group: Vec<Waiter> = std::iter::once(first).chain(waiters.try_iter()).collect();
                let exclusive = removes_marker.then(|| File::open(beside(&database, LOCK_SUFFIX)));
                let exclusive =
                    exclusive.and_then(|file| file.ok().filter(|file| file.try_lock().is_ok()));
                let opened =
                    reopen(&mut log, &database).map_err(|error| SyncFailed::new(error, false));
                if let Some(Err(error)) = log.as_ref().map(File::sync_data) {
                    failure.get_or_init(|| SyncFailed::new(error, true));
                }
                let synced = failure.get().cloned().map_or(opened, Err);
                if exclusive.is_some() && synced.is_ok() {
                    drop(std::fs::remove_file(beside(&database, MARKER_SUFFIX)));
                }
                for waiter in group {
                    let _ = waiter.send(synced.clone());
                }
            }
        })?;
        Ok(sender)
    }
}

/// Opens the log unless it is open and SQLite has not deleted it. SQLite takes no locks on this file, so closing it releases none.
fn reopen(log: &mut Option<File>, database: &Path) -> io::Result<()> {
    if !log.as_ref().is_some_and(is_linked) {
        *log = None;
        // Only Windows needs write access for a sync.
        let opened =
            (File::options().read(true).write(cfg!(windows))).open(beside(database, "-wal"));
        match opened {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            opened => *log = Some(opened?),
        }
    }
    Ok(())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use relaybus::store::EventStore;

    use super::*;
    use crate::SqliteStore;

    #[tokio::test]
    async fn the_descriptor_of_the_log_causes_no_breaks() {
        let folder = tempfile::tempdir().unwrap();
        let builder = SqliteStore::builder(folder.path().join("bus.db"));
        let store = builder
            .durability(Durability::Grouped)
            .build()
            .await
            .unwrap();
        store.setup().await.unwrap();
        store.db.connections.await_writes("write").await.unwrap();
        let neighbours = super::super::neighbours::Neighbours::new(store.path());
        let neighbours = Arc::new(neighbours);
        if let Some(search) = neighbours.search() {
            search.await.unwrap();
            assert!(!neighbours.has_others());
        }
    }
}
