//! A running program of the previous release, controlled through its standard input.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, LazyLock, Mutex};

use relaybus_servers::ChildProcess;

use crate::{PREVIOUS, compile, until};

/// The test program, compiled once against the previous release.
pub(crate) static PROGRAM: LazyLock<PathBuf> =
    LazyLock::new(|| compile::program(PREVIOUS, "programs/program.rs"));

/// The process is killed when this value is dropped.
pub(crate) struct Process {
    child: ChildProcess,
    printed: Arc<Mutex<HashMap<String, u64>>>,
}

impl Process {
    pub(crate) fn start(arguments: &[&str]) -> Self {
        Self::of(&PROGRAM, arguments)
    }

    /// Runs a command that ends by itself, and checks that it succeeds.
    pub(crate) async fn run(arguments: &[&str]) {
        let mut child: ChildProcess = Self::start(arguments).child;
        until(arguments[0], async || child.try_wait().unwrap().is_some()).await;
        assert!(child.wait().unwrap().success(), "{arguments:?}");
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
        assert_eq!(status, None, "release {PREVIOUS} exited with an error");
        self.printed.lock().unwrap().get(line).copied().unwrap_or(0)
    }

    /// Requests a graceful shutdown and checks that it succeeds.
    pub(crate) async fn stop(self) {
        self.child.stop().await;
    }
}
