//! Finds and kills processes that outlive their step, such as a worker that a failing test did not stop.
//!
//! Each child gets a mark in its environment, which its descendants inherit. A marked process that still runs after the
//! step is a leftover if its executable is in the target folder. Other programs, such as a compiler cache that Cargo
//! started, are left running. On systems without `/proc`, no leftovers are found.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::workspace;

/// How long a process may take to end after the step that started it.
pub(crate) const GRACE: Duration = Duration::from_millis(300);

/// The environment variable that carries the mark.
const VARIABLE: &str = "RELAYBUS_XTASK_RUN";

/// A value of [`VARIABLE`] that identifies one child and its descendants.
pub(crate) struct Mark(String);

impl Mark {
    /// A mark that no other child has.
    pub(crate) fn unique() -> Self {
        static CHILDREN: AtomicUsize = AtomicUsize::new(0);
        Self(format!(
            "{}-{}",
            std::process::id(),
            CHILDREN.fetch_add(1, Ordering::Relaxed)
        ))
    }

    /// The value of [`VARIABLE`] that `.ci/run` sets for `cargo test`.
    pub(crate) fn of_cargo_test() -> Self {
        Self("cargo-test".to_owned())
    }

    /// Sets [`VARIABLE`] on a command, so that its descendant processes can be found later.
    pub(crate) fn put_on(&self, command: &mut Command) {
        command.env(VARIABLE, &self.0);
    }

    /// Kills the leftover processes, and returns their names and ids.
    pub(crate) fn stop_all(&self) -> Vec<String> {
        if self.find().is_empty() {
            return Vec::new();
        }
        std::thread::sleep(GRACE);
        let left = self.find();
        for (id, _) in &left {
            // `kill` fails if the process has exited meanwhile, which is harmless.
            let _ = Command::new("kill")
                .args(["-KILL", id])
                .stderr(Stdio::null())
                .status();
        }
        left.into_iter()
            .map(|(id, program)| format!("{program} (process {id})"))
            .collect()
    }

    fn find(&self) -> Vec<(String, String)> {
        let mark = format!("{VARIABLE}={}", self.0);
        let target = workspace::target();
        let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
        processes
            .filter_map(|process| {
                let id = process.file_name().into_string().ok()?;
                let program = fs::read_link(process.path().join("exe")).ok()?;
                let environment = fs::read(process.path().join("environ")).ok()?;
                let name = program.file_name()?.to_string_lossy().into_owned();
                let counts =
                    id.parse::<u32>().is_ok() && is_ours(&program, &environment, &target, &mark);
                counts.then_some((id, name))
            })
            .collect()
    }
}

fn is_ours(program: &Path, environment: &[u8], target: &Path, mark: &str) -> bool {
    program.starts_with(target)
        && environment
            .split(|&byte| byte == 0)
            .any(|entry| entry == mark.as_bytes())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::is_ours;

    /// A leftover process runs a workspace executable and has the marker variable in its environment.
    #[test]
    fn leftover_process_detection_ignores_unrelated_processes() {
        let target = Path::new("/project/target");
        let worker = Path::new("/project/target/debug/worker");
        let marked = b"PATH=/bin\0RELAYBUS_XTASK_RUN=7\0".as_slice();
        let mark = "RELAYBUS_XTASK_RUN=7";
        assert!(is_ours(worker, marked, target, mark));
        assert!(!is_ours(worker, marked, target, "RELAYBUS_XTASK_RUN=71"));
        assert!(!is_ours(worker, b"PATH=/bin\0", target, mark));
        assert!(!is_ours(Path::new("/usr/bin/cache"), marked, target, mark));
    }
}
