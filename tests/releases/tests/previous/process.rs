//! A running program of the previous release, controlled through its standard input.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, LazyLock, Mutex};

use relaybus_servers::ChildProcess;

use crate::{PREVIOUS, compile};

/// The test program, compiled once against the previous release.
pub(crate) static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| build("program.rs").unwrap());

/// Compiles `file` against the previous release. If that release's folder lacks the file, an earlier release's is used.
pub(crate) fn build(file: &str) -> Option<PathBuf> {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let version = |name: &str| -> Option<Vec<u32>> {
        name.split('.').map(|part| part.parse().ok()).collect()
    };
    let release = package
        .read_dir()
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .filter(|name| version(name).is_some() && version(name) <= version(&PREVIOUS))
        .filter(|name| package.join(name).join(file).exists())
        .max_by_key(|name| version(name))?;
    Some(compile::program(&PREVIOUS, &format!("{release}/{file}")))
}

/// The process is killed when this value is dropped.
pub(crate) struct Process {
    child: ChildProcess,
    printed: Arc<Mutex<HashMap<String, u64>>>,
}

impl Process {
    pub(crate) fn start(arguments: &[&str]) -> Self {
        Self::of(&PROGRAM, arguments)
    }

    pub(crate) fn of(program: &Path, arguments: &[&str]) -> Self {
        let mut command = Command::new(program);
        let mut child =
            ChildProcess::spawn(command.args(arguments).stdout(Stdio::piped())).unwrap();
        let printed: Arc<Mutex<HashMap<String, u64>>> = Arc::default();
        let (counts, output) = (Arc::clone(&printed), child.stdout.take().unwrap());
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                *counts.lock().unwrap().entry(line).or_default() += 1;
            }
        });
        Self { child, printed }
    }

    pub(crate) fn send(&mut self, line: &str) {
        writeln!(self.child.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    /// Returns how often the process has printed `line`, and fails if the process has exited.
    pub(crate) fn count(&mut self, line: &str) -> u64 {
        let status = self.child.try_wait().unwrap();
        assert_eq!(status, None, "release {} exited with an error", *PREVIOUS);
        self.printed.lock().unwrap().get(line).copied().unwrap_or(0)
    }

    /// Requests a graceful shutdown and checks that it succeeds.
    pub(crate) async fn stop(self) {
        self.child.stop().await;
    }
}
