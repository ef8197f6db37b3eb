//! Liveness locks: each session locks a file, so that other workers detect a dead process without waiting for its lease
//! to expire.
//!
//! The kernel releases the lock when the process exits, for whatever reason. A frozen or slow process keeps its lock. A
//! session whose file can be locked is therefore certainly dead, and is taken over even if its lease is still valid.
//! Holding the lock does not extend a lease: an expired session is taken over anyway, although a live worker may first
//! get extra time to renew (see `grace` and `overdue`).
//!
//! Order: the file is locked before the session's row is inserted, and is deleted when the session is closed or taken
//! over. A session never locks its file a second time, so a session that was once found dead stays dead.
//!
//! Other workers fall back to waiting for the lease to expire if the session has no lock file, or if they cannot open
//! it or test its lock. Testing a lock never creates the file. A session that was dropped without being closed keeps
//! its lock as long as its store exists, because its handlers may still be running. A child process that was forked
//! without `exec` also keeps the lock. Both cases delay a takeover, but never cause a wrong one.

use std::collections::{BTreeSet, HashMap};
use std::ffi::OsString;
use std::fs::{File, OpenOptions, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use crate::background;
use crate::sqlite::connection::files::warn_if_denied;

/// A lock file's path is the database's path, this suffix, and the random part of the session's name.
const SUFFIX: &str = ".relaybus-session-";
/// The number of hexadecimal digits in the random part at the end of a session's name.
const RANDOM_SUFFIX_LEN: usize = 32;

/// The files that any store of this process has locked.
static LOCKED_HERE: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// Creates and checks the liveness locks of the sessions on one database file.
#[derive(Debug)]
pub(crate) struct LivenessLocks {
    /// The common prefix of the lock files' paths: the database's path followed by [`SUFFIX`].
    stem: OsString,
    /// The liveness locks of this store's own sessions, by session id.
    held: Mutex<HashMap<i64, LivenessLock>>,
}

/// One session's liveness lock: a file that stays locked until this value is dropped.
#[derive(Debug)]
pub(crate) struct LivenessLock {
    _locked: File,
    path: PathBuf,
}

impl LivenessLocks {
    pub(crate) fn new(database: &Path) -> Self {
        let mut stem = database.as_os_str().to_owned();
        stem.push(SUFFIX);
        Self {
            stem,
            held: Mutex::default(),
        }
    }

    /// Returns the path of the liveness lock file of the session named `owner`. The file is named after the random
    /// hexadecimal digits at the end of that name, so a name without them has no file, and gives `None`.
    fn path_of(&self, owner: &str) -> Option<PathBuf> {
        let random = owner.get(owner.len().checked_sub(RANDOM_SUFFIX_LEN)?..)?;
        let mut path = self.stem.clone();
        path.push(random);
        random
            .bytes()
            .all(|byte| byte.is_ascii_hexdigit())
            .then(|| path.into())
    }

    /// Creates and locks the file for a new session. Returns `None` if that is not possible.
    pub(crate) fn acquire(&self, owner: &str) -> Option<LivenessLock> {
        let path = self.path_of(owner)?;
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .open(&path)
            .map_err(|error| warn_if_denied(&path, &error))
            .ok()?;
        if file.try_lock().is_err() {
            let _ = std::fs::remove_file(&path);
            return None;
        }
        background::lock(&LOCKED_HERE).insert(path.clone());
        Some(LivenessLock {
            _locked: file,
            path,
        })
    }

    /// Stores the liveness lock of a newly opened session, so that it stays locked until [`Self::release`].
    pub(crate) fn keep(&self, session: i64, lock: LivenessLock) {
        background::lock(&self.held).insert(session, lock);
    }

    /// Deletes the lock file of one of this store's sessions, after that session was closed or lost.
    pub(crate) fn release(&self, session: i64) {
        if let Some(lock) = background::lock(&self.held).remove(&session) {
            lock.release();
        }
    }

    /// Deletes the lock file of a session that is being taken over.
    pub(crate) fn remove(&self, owner: &str) {
        if let Some(path) = self.path_of(owner) {
            let _ = std::fs::remove_file(path);
        }
    }

    /// Whether the process of this session is certainly dead.
    pub(crate) fn is_dead(&self, owner: &str) -> bool {
        matches!(self.try_lock_file(owner), Some(Ok(())))
    }

    /// Whether the process of this session is certainly alive, because it holds its liveness lock.
    pub(crate) fn is_alive(&self, owner: &str) -> bool {
        let attempt = self.try_lock_file(owner);
        matches!(attempt, Some(Err(TryLockError::WouldBlock)))
    }

    /// Whether the session's process may be alive. That is the case if the session holds its liveness lock. It is also
    /// the case if the session was opened without such a lock, because its state is then unknown.
    pub(crate) fn may_be_alive(&self, owner: &str) -> bool {
        self.path_of(owner).is_none() || self.is_alive(owner)
    }

    /// Whether a process other than this one holds the session's liveness lock.
    pub(crate) fn is_alive_elsewhere(&self, owner: &str) -> bool {
        let is_here = |path: PathBuf| background::lock(&LOCKED_HERE).contains(&path);
        !self.path_of(owner).is_some_and(is_here) && self.is_alive(owner)
    }

    /// Tries to lock the session's file, and returns `None` if there is no file to open. The lock is shared and is
    /// released on return, so concurrent checks do not disturb each other.
    fn try_lock_file(&self, owner: &str) -> Option<Result<(), TryLockError>> {
        let path = self.path_of(owner)?;
        let file = File::open(&path).map_err(|error| warn_if_denied(&path, &error));
        Some(file.ok()?.try_lock_shared())
    }
}

impl LivenessLock {
    /// Deletes the file before unlocking it, because an existing, unlocked file would look like a crashed session.
    pub(crate) fn release(self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

impl Drop for LivenessLock {
    fn drop(&mut self) {
        background::lock(&LOCKED_HERE).remove(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWNER: &str = "orders-0123456789abcdef0123456789abcdef";

    #[test]
    fn a_session_is_dead_when_its_file_is_there_and_not_locked() {
        let folder = tempfile::tempdir().unwrap();
        let locks = LivenessLocks::new(&folder.path().join("bus.db"));
        let is_known = |locks: &LivenessLocks| locks.is_dead(OWNER) || locks.is_alive(OWNER);
        assert!(!is_known(&locks), "it has no file");
        let lock = locks.acquire(OWNER).unwrap();
        assert!(locks.is_alive(OWNER) && !locks.is_dead(OWNER));
        assert!(locks.acquire(OWNER).is_none(), "a name is used once");
        let path = lock.path.clone();
        drop(lock);
        assert!(locks.is_dead(OWNER), "its process has ended");
        locks.remove(OWNER);
        assert!(!path.exists() && !locks.is_dead(OWNER));
        for owner in [
            "worker-1",
            "",
            "é0123456789abcdef0123456789abcde",
            "../../0123456789abcdef0123456789",
        ] {
            assert!(
                locks.acquire(owner).is_none(),
                "`{owner}` has no random part"
            );
        }
    }
}
