//! A fair lock for writers, the gate: whose turn it is to write, across the processes on one file.
//!
//! SQLite's own lock waiting starves: of three saturated writers one gets nearly everything. Before
//! each of its transactions a store locks a file beside the database (`flock`, released by the
//! kernel when a process dies).
//!
//! A lock alone is not fair either: whoever leaves is running and takes it again before the one who
//! waits has woken up. So there are two: only who holds the *queue* may wait for the *gate*, and it
//! lets the queue go when it has the gate. Whoever leaves the gate finds the queue held by the
//! next, and comes at best second.
//!
//! Within a process all wait in one row, as long as SQLite would wait: who left it earlier would ask
//! SQLite every now and then, against those who take the lock at once. Of the handlers'
//! transactions only one is in that row, so however many there are, whoever else writes (the
//! application, a renewal) waits for one of them.
//!
//! A worker also takes breaks for connections that do not use the gate: see `breaks`. If other processes are waiting at
//! the gate, it holds the gate during its break. Their handlers then keep asking for the gate for [`OWN_PATIENCE`], so that
//! none fills the break, and let the other writers of their process pass meanwhile.
//!
//! Invariant: the gate is fairness, never correctness. Whoever does not get it within
//! [`PATIENCE`], or the process's own turn within [`OWN_PATIENCE`], goes on without it and meets SQLite's own lock, so that a stopped process that
//! holds the gate stops nobody.
//!
//! Interleavings: a waiter that gives up may still be granted the lock by the kernel later; the
//! thread that waits for it hands it to whoever wants it then, or unlocks at once. While that
//! thread waits, the process asks for no lock beside it: both are of one descriptor, and the kernel
//! would grant the second. On Windows, a second lock through one handle waits for the first forever, so
//! the process releases the queue before its thread locks it.

use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::breaks::Breaks;
use crate::background::{instant, passed_since, within};
use crate::sqlite::files::beside;
use crate::sqlite::neighbours::Neighbours;
use crate::sqlite::options::BUSY_TIMEOUT;

/// How long a writer waits for the gate before it goes on without it.
const PATIENCE: Duration = Duration::from_millis(250);
/// How long it waits for others of its own process, and a handler's transaction for others of its kind.
const OWN_PATIENCE: Duration = BUSY_TIMEOUT;
/// How long a writer waits for the gate while an earlier wait that was given up has not ended: somebody is stopped, or keeps a
/// long transaction open.
const SHORT_PATIENCE: Duration = Duration::from_millis(20);
/// The file that is locked, beside the database.
const GATE_SUFFIX: &str = ".relaybus-gate";
/// The file whose lock is the right to wait.
const QUEUE_SUFFIX: &str = ".relaybus-queue";

/// Who wants to write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// A handler's transaction.
    Handler,
    /// The store's own work, such as a dispatch cycle or a purge.
    Background,
    /// A caller that is waiting, such as a publisher. It takes no breaks.
    Other,
}

/// The gate of one store.
#[derive(Debug)]
pub(crate) struct FairLock {
    /// One at a time within the process, first come first served.
    turn: Arc<Semaphore>,
    /// Which of the handlers' transactions may wait for that.
    handlers: Arc<Semaphore>,
    opened: Mutex<Option<Opened>>,
    paths: [PathBuf; 2],
    /// Whether the last writer found another process at the gate.
    is_contended: AtomicBool,
    breaks: Arc<Breaks>,
}

/// The files, and the thread that waits for their locks: it ends when the gate is dropped.
#[derive(Debug)]
struct Opened {
    files: Arc<Files>,
    thread: mpsc::Sender<Arc<Files>>,
}

#[derive(Debug)]
struct Files {
    gate: File,
    queue: File,
    waiting: Mutex<Waiting>,
}

#[derive(Debug, Default)]
struct Waiting {
    /// Since when the thread has been waiting for a lock, if it is.
    since: Option<Instant>,
    /// Who gets it.
    wanted: Option<oneshot::Sender<Locked>>,
}

/// The locked file. Dropping it unlocks, wherever it is dropped: a grant that nobody takes
/// opens the gate again.
#[derive(Debug)]
struct Locked(Arc<Files>);

impl Drop for Locked {
    fn drop(&mut self) {
        let _ = self.0.gate.unlock();
    }
}

/// The right to write now. Dropping it opens the gate.
#[derive(Debug)]
pub(crate) struct Pass {
    _locked: Option<Locked>,
    _turn: Option<OwnedSemaphorePermit>,
    _handler: Option<OwnedSemaphorePermit>,
    role: Role,
    since: Instant,
    breaks: Arc<Breaks>,
}

impl Pass {
    /// Records that SQLite has granted the write lock. Until now, other connections could take it.
    pub(crate) fn has_begun(&mut self) {
        self.breaks.wanted();
        self.since = instant();
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.breaks.released(match self.role {
            Role::Handler | Role::Background => passed_since(self.since),
            Role::Other => Duration::ZERO,
        });
    }
}

async fn acquire(turn: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
    match Arc::clone(turn).try_acquire_owned() {
        Ok(permit) => Some(permit),
        Err(_) => within(OWN_PATIENCE, Arc::clone(turn).acquire_owned())
            .await
            .and_then(Result::ok),
    }
}

impl FairLock {
    pub(crate) fn new(database: &Path, neighbours: Arc<Neighbours>) -> Self {
        Self {
            turn: Arc::new(Semaphore::new(1)),
            handlers: Arc::new(Semaphore::new(1)),
            opened: Mutex::new(None),
            paths: [GATE_SUFFIX, QUEUE_SUFFIX].map(|suffix| beside(database, suffix)),
            is_contended: AtomicBool::new(false),
            breaks: Arc::new(Breaks::new(neighbours)),
        }
    }

    /// Waits for the turn to write, at most about as long as [`OWN_PATIENCE`]. A handler first waits for the handlers
    /// before it, without a timeout.
    pub(crate) async fn enter(&self, role: Role) -> Pass {
        let handler = match role {
            Role::Handler => Arc::clone(&self.handlers).acquire_owned().await.ok(),
            Role::Background | Role::Other => None,
        };
        let takes_breaks: bool = role != Role::Other;
        if takes_breaks && !self.is_contended.load(Ordering::Relaxed) {
            // Outside the gate, a break does not delay the application's transactions.
            self.breaks.take().await;
        }
        let (turn, locked) = loop {
            let turn = acquire(&self.turn).await;
            self.breaks.wanted();
            // Without the process's own turn the file is locked by this very process: waiting for
            // it adds nothing.
            let locked = if turn.is_some() {
                self.lock_file().await
            } else {
                None
            };
            // Waiting for another process is no free time.
            self.breaks.released(Duration::ZERO);
            if locked.is_some() || role != Role::Handler || !self.is_worth_waiting() {
                break (turn, locked);
            }
        };
        if takes_breaks && self.is_contended.load(Ordering::Relaxed) {
            self.breaks.take().await;
        }
        Pass {
            _locked: locked,
            _turn: turn,
            _handler: handler,
            role,
            since: instant(),
            breaks: Arc::clone(&self.breaks),
        }
    }

    /// Whether a handler must keep waiting for the gate, because it could otherwise fill another process's break.
    fn is_worth_waiting(&self) -> bool {
        let opened = self.opened.lock().unwrap_or_else(PoisonError::into_inner);
        let since = opened.as_ref().and_then(|opened| {
            let waiting = opened.files.waiting.lock();
            waiting.unwrap_or_else(PoisonError::into_inner).since
        });
        self.breaks.are_needed() && since.is_some_and(|since| passed_since(since) < OWN_PATIENCE)
    }

    async fn lock_file(&self) -> Option<Locked> {
        let (wanted, mut granted) = oneshot::channel();
        let patience = {
            let mut opened = self.opened.lock().unwrap_or_else(PoisonError::into_inner);
            if opened.is_none() {
                *opened = Opened::new(&self.paths);
            }
            let Opened { files, thread } = opened.as_ref()?;
            let mut waiting = files.waiting.lock().unwrap_or_else(PoisonError::into_inner);
            if waiting.since.is_none() {
                let is_queued = files.queue.try_lock().is_ok();
                let is_free = is_queued && files.gate.try_lock().is_ok();
                self.is_contended.store(!is_free, Ordering::Relaxed);
                // Keeping the queue would overtake a process that the kernel has just woken for it.
                if is_queued {
                    let _ = files.queue.unlock();
                }
                if is_free {
                    return Some(Locked(Arc::clone(files)));
                }
                thread.send(Arc::clone(files)).ok()?;
            }
            waiting.wanted = Some(wanted);
            let is_first: bool = waiting.since.is_none();
            waiting.since.get_or_insert_with(instant);
            if is_first { PATIENCE } else { SHORT_PATIENCE }
        };
        match within(patience, &mut granted).await {
            Some(locked) => locked.ok(),
            // The grant may have come between the timeout and here.
            None => granted.try_recv().ok(),
        }
    }
}

impl Opened {
    /// Opens the files, at first use: the folder may not exist before.
    fn new([gate, queue]: &[PathBuf; 2]) -> Option<Self> {
        let open = |path| {
            OpenOptions::new()
                .read(true)
                .write(true)
                .create(true)
                .truncate(false)
                .open(path)
                .ok()
        };
        let files = Arc::new(Files {
            gate: open(gate)?,
            queue: open(queue)?,
            waiting: Mutex::default(),
        });
        let (thread, requests) = mpsc::channel::<Arc<Files>>();
        let started = std::thread::Builder::new()
            .name("relaybus-gate".to_owned())
            .spawn(move || {
                for files in requests {
                    wait_for_lock(&files);
                }
            });
        started.ok()?;
        Some(Self { files, thread })
    }
}

/// Waits for the lock and hands it to whoever wants it by then.
fn wait_for_lock(files: &Arc<Files>) {
    let queued = files.queue.lock().is_ok();
    let locked = files.gate.lock().is_ok().then(|| Locked(Arc::clone(files)));
    if queued {
        let _ = files.queue.unlock();
    }
    let mut waiting = files.waiting.lock().unwrap_or_else(PoisonError::into_inner);
    waiting.since = None;
    let wanted = waiting.wanted.take();
    drop(waiting);
    if let (Some(wanted), Some(locked)) = (wanted, locked) {
        // A grant that comes too late is dropped in the channel, which unlocks.
        let _ = wanted.send(locked);
    }
}
