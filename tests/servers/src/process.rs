//! A server's process and its children, which a test can kill, freeze and restart.
//!
//! The server has its own process group. A watchdog shell waits for a pipe from this process to close, which happens
//! however this process ends, and then kills the group.

use std::fs::{self, File};
use std::io::{Error, Result};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::machine::run;
use crate::wait::Wait;

/// How long a server may take to start or to stop, on a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(180);

/// A program that runs in the foreground. It is killed when the value is dropped.
#[derive(Debug)]
pub struct Process {
    command: Command,
    output: PathBuf,
    group: Option<Group>,
}

#[derive(Debug)]
struct Group {
    leader: Child,
    keeper: Child,
}

impl Process {
    /// Creates `folder` and starts `command` in it. The command's output goes to the file `output` there.
    pub fn start(mut command: Command, folder: &Path) -> Result<Self> {
        fs::create_dir_all(folder)?;
        let output = folder.join("output");
        let file = File::options().create(true).append(true).open(&output)?;
        command.current_dir(folder).stdin(Stdio::null());
        command.stdout(file.try_clone()?).stderr(file);
        let mut process = Self {
            command,
            output,
            group: None,
        };
        process.restart()?;
        Ok(process)
    }

    /// Kills the process if it is running, and starts the same command again.
    pub fn restart(&mut self) -> Result<()> {
        self.kill();
        let mut leader = apart(&mut self.command)
            .spawn()
            .map_err(|error| self.failure(&error.to_string()))?;
        let keeper = apart(&mut Command::new("sh"))
            .args(["-c", "trap '' INT HUP TERM; cat; kill -KILL -$0"])
            .arg(leader.id().to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .inspect_err(|_| drop(leader.kill()))?;
        self.group = Some(Group { leader, keeper });
        Ok(())
    }

    /// The id of the process, unless it was killed.
    pub fn id(&self) -> Option<u32> {
        self.group.as_ref().map(|group| group.leader.id())
    }

    /// Polls `ready` until it returns `true`.
    ///
    /// # Errors
    /// When the process exits first or the wait times out. The error contains the end of the process's output.
    pub fn wait_until(&mut self, mut ready: impl FnMut() -> bool) -> Result<()> {
        if !eventually(|| !self.is_running() || ready()) {
            return Err(self.failure("does not get ready"));
        }
        if self.is_running() {
            Ok(())
        } else {
            Err(self.failure("has ended"))
        }
    }

    /// Waits until the process prints a line that ends with an HTTP URL, and returns the URL.
    ///
    /// # Errors
    /// As [`Self::wait_until`].
    pub fn wait_for_link(&mut self) -> Result<String> {
        let output = self.output.clone();
        let link = || {
            let text = fs::read_to_string(&output).ok()?;
            Some(text[text.find("http://")?..].split_once('\n')?.0.to_owned())
        };
        self.wait_until(|| link().is_some())?;
        Ok(link().unwrap_or_default())
    }

    /// Whether the process is still alive. A frozen process counts as alive.
    pub fn is_running(&mut self) -> bool {
        self.group
            .as_mut()
            .is_some_and(|group| matches!(group.leader.try_wait(), Ok(None)))
    }

    /// Kills the process group with `SIGKILL`.
    pub fn kill(&mut self) {
        if let Some(mut group) = self.group.take() {
            // `wait` closes the watchdog's pipe. These calls fail only if the process has already exited.
            let _ = group.keeper.wait();
            let _ = group.leader.kill();
            let _ = group.leader.wait();
        }
    }

    /// Sends `SIGTERM`, and waits for the process to exit.
    ///
    /// # Errors
    /// When the process is not running, or does not exit in time.
    pub fn stop(&mut self) -> Result<()> {
        self.signal("TERM")?;
        let ended = eventually(|| !self.is_running());
        self.kill();
        if ended {
            Ok(())
        } else {
            Err(self.failure("does not end"))
        }
    }

    /// Freezes the process with `SIGSTOP`. Its connections stay open, but it does not respond.
    pub fn freeze(&self) -> Result<()> {
        self.signal("STOP")?;
        // The other threads keep running until the one that got the signal is scheduled.
        if eventually(|| self.id().is_none_or(has_stopped)) {
            Ok(())
        } else {
            Err(self.failure("does not freeze"))
        }
    }

    /// Resumes a frozen process.
    pub fn thaw(&self) -> Result<()> {
        self.signal("CONT")
    }

    /// Everything that the process has printed, including before restarts.
    pub fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.output).unwrap_or_default()).into_owned()
    }

    pub(crate) fn signal(&self, name: &str) -> Result<()> {
        let group = self
            .group
            .as_ref()
            .ok_or_else(|| self.failure("does not run"))?;
        run(Command::new("sh").args(["-c", &format!("kill -{name} -{}", group.leader.id())]))
    }

    fn failure(&self, what: &str) -> Error {
        let output = self.output();
        let lines: Vec<&str> = output.lines().collect();
        let last = lines[lines.len().saturating_sub(30)..].join("\n");
        Error::other(format!(
            "`{}`: {what}\n{last}",
            self.command.get_program().display()
        ))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Gives a command a process group of its own, which the signals of the terminal do not reach.
pub(crate) fn apart(command: &mut Command) -> &mut Command {
    #[cfg(unix)]
    std::os::unix::process::CommandExt::process_group(command, 0);
    command
}

/// Whether all threads of a process have stopped or ended. Only Linux can tell, so it is always true elsewhere.
fn has_stopped(process: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{process}/task"));
    let mut statuses = (threads.into_iter().flatten().flatten())
        .filter_map(|thread| fs::read_to_string(thread.path().join("status")).ok());
    statuses.all(|status| status.contains("\nState:\tT") || status.contains("\nState:\tZ"))
}

/// Polls `condition`, and returns whether it became true before the timeout [`WAIT_TIMEOUT`].
pub(crate) fn eventually(mut condition: impl FnMut() -> bool) -> bool {
    let wait = Wait::at_most(WAIT_TIMEOUT).every(Duration::from_millis(50));
    wait.blocking(|| condition().then_some(()).ok_or(()))
        .is_ok()
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::{Command, Process, eventually, fs};
    use crate::machine::Folder;

    fn shell(script: &str, folder: &Folder) -> Process {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Process::start(command, folder.path()).unwrap()
    }

    #[test]
    fn child_processes_are_frozen_and_killed_with_their_server() {
        let folder = Folder::new("process").unwrap();
        let process = shell("tail -f /dev/null & echo $!; wait", &folder);
        assert!(eventually(|| process.output().ends_with('\n')));
        let stat = format!("/proc/{}/stat", process.output().trim());
        let is = |state| {
            fs::read_to_string(&stat)
                .unwrap_or_else(|_| ") Z".to_owned())
                .contains(state)
        };
        process.freeze().unwrap();
        assert!(super::has_stopped(process.id().unwrap()));
        assert!(!super::has_stopped(std::process::id()));
        assert!(eventually(|| is(") T")));
        process.thaw().unwrap();
        assert!(eventually(|| is(") S")));
        drop(process);
        assert!(eventually(|| is(") Z")));
    }

    #[test]
    fn a_startup_failure_includes_the_servers_output() {
        let folder = Folder::new("process").unwrap();
        let error = shell("echo no room >&2", &folder)
            .wait_until(|| false)
            .unwrap_err();
        assert_eq!(error.to_string(), "`sh`: has ended\nno room");
    }
}
