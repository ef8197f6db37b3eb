//! Detects that the database file was deleted or replaced while it was open. The store would otherwise keep writing to
//! the unlinked file, and that data would be lost.

use relaybus::{Error, Result};

use super::Connections;
use super::files::identity;
use crate::background::lock;

impl Connections {
    pub(crate) fn remember_file(&self) {
        *lock(&self.file) = identity(&self.path);
    }

    /// Fails if the database file was deleted or replaced. If the store has not recorded the file's inode yet, this
    /// only checks that the file exists. Sweeps also check the file ([`Self::check_file`]), but a process without a
    /// dispatcher never sweeps. The store therefore calls this before it starts a write, so that such a process does
    /// not publish into an unlinked file. It costs one `stat` call.
    pub(crate) fn recheck_file(&self) -> Result<()> {
        if lock(&self.file).is_some() {
            return self.check_file();
        }
        if identity(&self.path).is_none() {
            return Err(Error::configuration(format!(
                "`{}` does not exist yet: call `bus.start()` or `store.setup()` first",
                self.path.display()
            )));
        }
        Ok(())
    }

    /// Fails if the file was deleted or replaced since its identity was recorded. SQLite itself would keep using the
    /// unlinked file.
    pub(crate) fn check_file(&self) -> Result<()> {
        let now = identity(&self.path);
        let mut file = lock(&self.file);
        match (*file, now) {
            (Some(then), Some(now)) if then == now => Ok(()),
            (None, Some(now)) => {
                *file = Some(now);
                Ok(())
            }
            _ => Err(Error::store(
                format!(
                    "`{}` was deleted or replaced while it was open: stop all processes that use it, put the correct file in place, and restart them",
                    self.path.display()
                ),
                None,
            )),
        }
    }
}
