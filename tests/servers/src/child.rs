//! A worker or another program that a test starts. A server is a [`Process`](crate::Process) instead.

use std::io::Result;
use std::ops::{Deref, DerefMut};
use std::process::{Child, Command, Stdio};

/// A [`Child`] that is killed on drop, as by `kill -9`.
///
/// Its standard input is a pipe. A program that exits at the end of its input therefore also ends when the test is killed.
#[derive(Debug)]
pub struct ChildProcess(Child);

impl ChildProcess {
    /// Starts `command` with a pipe as its standard input.
    pub fn spawn(command: &mut Command) -> Result<Self> {
        command.stdin(Stdio::piped()).spawn().map(Self)
    }

    /// Whether the process has ended. Does not block.
    pub fn has_exited(&mut self) -> bool {
        !matches!(self.0.try_wait(), Ok(None))
    }

    /// Requests a graceful shutdown by closing the input, and waits for the exit.
    ///
    /// # Panics
    /// When the process fails, or still runs after ten minutes.
    #[cfg(feature = "tokio")]
    pub async fn stop(mut self) {
        drop(self.0.stdin.take());
        let wait = crate::wait::Wait::at_most(std::time::Duration::from_secs(600));
        wait.until("the process exits", async || self.has_exited())
            .await;
        let status = self.0.wait();
        assert!(
            status.as_ref().is_ok_and(|status| status.success()),
            "{status:?}"
        );
    }
}

impl Deref for ChildProcess {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for ChildProcess {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        // These calls fail only if the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
