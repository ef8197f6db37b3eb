//! Signs of life: a locked file for each session, so that a dead process need not be waited for.
//!
//! The kernel unlocks the file when its process ends, however that happens, and at no other time: a
//! process that is stopped or slow keeps its lock. So a session whose file can be locked is dead
//! for certain, and is taken over whatever its lease says. A sign only shortens a lease. A session
//! that has expired is taken over with its file locked or not.
//!
//! Order: the file is locked before the row of the session is written, and is there no longer
//! than the row. Nobody locks it for this session a second time, so what was once found
//! unlocked stays dead.
//!
//! Where there is no sign, the lease decides: the file was deleted, cannot be read or locked, or
//! the session has a name without a random part. Who looks never creates a file. A session that was
//! dropped without being closed keeps its lock as long as its store lives, for its handlers may
//! still run; so does a child that was forked without `exec`. Both are late, not wrong.

use std::collections::{BTreeSet, HashMap};
use std::ffi::OsString;
use std::fs::{File, OpenOptions, TryLockError};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// What the file is called behind the name of the database; the random part of the owner follows.
const SUFFIX: &str = ".relaybus-session-";
/// Digits of that part.
const RANDOM: usize = 32;

/// The signs of the sessions on one file.
#[derive(Debug)]
pub(crate) struct Signs {
    /// The name of each up to the random part.
    stem: OsString,
    /// Those of this store's own sessions, by their ids.
    held: Mutex<HashMap<i64, Sign>>,
}

/// A locked file.
#[derive(Debug)]
pub(crate) struct Sign {
    _locked: File,
    path: PathBuf,
}

impl Signs {
    pub(crate) fn new(database: &Path) -> Self {
        let mut stem = database.as_os_str().to_owned();
        stem.push(SUFFIX);
        Self {
            stem,
            held: Mutex::default(),
        }
    }

    /// Where the file of this owner is, if it has one.
    fn path_of(&self, owner: &str) -> Option<PathBuf> {
        let random = owner.get(owner.len().checked_sub(RANDOM)?..)?;
        let mut path = self.stem.clone();
        path.push(random);
        random
            .bytes()
            .all(|byte| byte.is_ascii_hexdigit())
            .then(|| path.into())
    }

    /// Locks a new file; `None` when that is not possible.
    pub(crate) fn begin(&self, owner: &str) -> Option<Sign> {
        let path = self.path_of(owner)?;
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .open(&path)
            .ok()?;
        if file.try_lock().is_err() {
            let _ = std::fs::remove_file(&path);
            return None;
        }
        locked_here().insert(path.clone());
        Some(Sign {
            _locked: file,
            path,
        })
    }

    /// Keeps the sign of a session that was opened.
    pub(crate) fn keep(&self, session: i64, sign: Sign) {
        self.lock().insert(session, sign);
    }

    /// The row of this store's session is gone.
    pub(crate) fn end(&self, session: i64) {
        if let Some(sign) = self.lock().remove(&session) {
            sign.end();
        }
    }

    /// The row of another's session is gone.
    pub(crate) fn remove(&self, owner: &str) {
        if let Some(path) = self.path_of(owner) {
            let _ = std::fs::remove_file(path);
        }
    }

    /// Whether the process of this session is certainly dead.
    pub(crate) fn is_dead(&self, owner: &str) -> bool {
        matches!(self.look(owner), Some(Ok(())))
    }

    /// Whether it certainly lives.
    pub(crate) fn is_alive(&self, owner: &str) -> bool {
        matches!(self.look(owner), Some(Err(TryLockError::WouldBlock)))
    }

    /// Whether it lives, or has no file that could show it.
    pub(crate) fn may_be_alive(&self, owner: &str) -> bool {
        self.path_of(owner).is_none() || self.is_alive(owner)
    }

    /// Whether it certainly lives, in another process.
    pub(crate) fn is_alive_elsewhere(&self, owner: &str) -> bool {
        let is_here = |path: PathBuf| locked_here().contains(&path);
        !self.path_of(owner).is_some_and(is_here) && self.is_alive(owner)
    }

    /// Tries to lock its file, if it has one. Several may look at once: their locks are shared, and
    /// end with this call.
    fn look(&self, owner: &str) -> Option<Result<(), TryLockError>> {
        let file = self.path_of(owner).and_then(|path| File::open(path).ok());
        file.map(|file| file.try_lock_shared())
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<i64, Sign>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Sign {
    /// The file goes first: one that is there and not locked is a dead session's.
    pub(crate) fn end(self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

impl Drop for Sign {
    fn drop(&mut self) {
        locked_here().remove(&self.path);
    }
}

/// The files that any store of this process has locked.
fn locked_here() -> MutexGuard<'static, BTreeSet<PathBuf>> {
    static PATHS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    PATHS.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWNER: &str = "orders-0123456789abcdef0123456789abcdef";

    #[test]
    fn a_session_is_dead_when_its_file_is_there_and_not_locked() {
        let folder = tempfile::tempdir().unwrap();
        let signs = Signs::new(&folder.path().join("bus.db"));
        let is_known = |signs: &Signs| signs.is_dead(OWNER) || signs.is_alive(OWNER);
        assert!(!is_known(&signs), "it has no file");
        let sign = signs.begin(OWNER).unwrap();
        assert!(signs.is_alive(OWNER) && !signs.is_dead(OWNER));
        assert!(signs.begin(OWNER).is_none(), "a name is used once");
        let path = sign.path.clone();
        drop(sign);
        assert!(signs.is_dead(OWNER), "its process has ended");
        signs.remove(OWNER);
        assert!(!path.exists() && !signs.is_dead(OWNER));
        for owner in [
            "worker-1",
            "",
            "é0123456789abcdef0123456789abcde",
            "../../0123456789abcdef0123456789",
        ] {
            assert!(signs.begin(owner).is_none(), "`{owner}` has no random part");
        }
    }
}
