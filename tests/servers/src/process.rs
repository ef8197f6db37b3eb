//! A server's process, with all that it starts: killed, frozen and started again at will.
//!
//! It is a process group of its own. Beside it a shell reads a pipe until this process closes its
//! end, which happens in every death, and then kills the group.

use std::fs::{self, File};
use std::io::{Error, Result};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::machine::run;
use crate::wait::Wait;

/// How long a server may take to start or to stop, on a busy machine.
const PATIENCE: Duration = Duration::from_secs(180);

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
    /// Starts `command` in `folder`, which is made, and where the file `output` gets what it prints.
    ///
    /// # Errors
    /// When it cannot be started.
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

    /// Kills it if it runs, and starts the same command again.
    ///
    /// # Errors
    /// When it cannot be started.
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

    /// Asks `ready` until it says yes.
    ///
    /// # Errors
    /// With the end of the output, when the process ends first or minutes have passed.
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

    /// The first link that it prints, at the end of a line.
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

    /// Whether it has not ended; a frozen one has not.
    pub fn is_running(&mut self) -> bool {
        self.group
            .as_mut()
            .is_some_and(|group| matches!(group.leader.try_wait(), Ok(None)))
    }

    /// Ends it by `SIGKILL`.
    pub fn kill(&mut self) {
        if let Some(mut group) = self.group.take() {
            // Waiting closes the pipe. These fail only for a process that is gone.
            let _ = group.keeper.wait();
            let _ = group.leader.kill();
            let _ = group.leader.wait();
        }
    }

    /// Ends it by `SIGTERM`, and waits for that.
    ///
    /// # Errors
    /// When it does not run, or does not end.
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

    /// Halts it by `SIGSTOP`: its connections stay open, and nothing is answered.
    ///
    /// # Errors
    /// When it does not run.
    pub fn freeze(&self) -> Result<()> {
        self.signal("STOP")
    }

    /// Lets a frozen one go on.
    ///
    /// # Errors
    /// When it does not run.
    pub fn thaw(&self) -> Result<()> {
        self.signal("CONT")
    }

    /// What it has printed, in all its lives.
    pub fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.output).unwrap_or_default()).into_owned()
    }

    fn signal(&self, name: &str) -> Result<()> {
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

/// Whether `condition` comes to hold within [`PATIENCE`].
pub(crate) fn eventually(mut condition: impl FnMut() -> bool) -> bool {
    let wait = Wait::at_most(PATIENCE).every(Duration::from_millis(50));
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
    fn what_a_server_started_is_frozen_and_ends_with_it() {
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
        assert!(eventually(|| is(") T")));
        process.thaw().unwrap();
        assert!(eventually(|| is(") S")));
        drop(process);
        assert!(eventually(|| is(") Z")));
    }

    #[test]
    fn a_server_that_ends_at_its_start_is_quoted() {
        let folder = Folder::new("process").unwrap();
        let error = shell("echo no room >&2", &folder)
            .wait_until(|| false)
            .unwrap_err();
        assert_eq!(error.to_string(), "`sh`: has ended\nno room");
    }
}
