//! The processes of one build of the service, and what they have printed.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use relaybus_servers::ChildProcess;
use relaybus_servers::wait::Wait;
use tempfile::TempDir;

use crate::service::POLL;

/// The processes are killed when this value is dropped.
pub(crate) struct Deployment {
    program: PathBuf,
    /// The store, and the service's options.
    pub(crate) arguments: Vec<String>,
    /// The running processes. The first one is the publisher.
    processes: Vec<ChildProcess>,
    /// The working directory of the processes.
    pub(crate) folder: TempDir,
    /// The times at which each line was printed.
    printed: Arc<Mutex<HashMap<String, Vec<Instant>>>>,
}

impl Deployment {
    pub(crate) fn new(program: &Path, store: String) -> Self {
        Self {
            program: program.to_owned(),
            arguments: vec![store],
            folder: tempfile::tempdir().unwrap(),
            processes: Vec::new(),
            printed: Arc::default(),
        }
    }

    pub(crate) fn spawn(&mut self, role: &str) {
        let mut command = Command::new(&self.program);
        command
            .arg(role)
            .args(&self.arguments)
            .current_dir(&self.folder);
        let mut child = ChildProcess::spawn(command.stdout(Stdio::piped())).unwrap();
        let (printed, output) = (Arc::clone(&self.printed), child.stdout.take().unwrap());
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                let mut printed = printed.lock().unwrap();
                printed.entry(line).or_default().push(Instant::now());
            }
        });
        self.processes.push(child);
    }

    /// Starts these processes together, and waits until they are ready.
    pub(crate) async fn start(&mut self, roles: &[&str]) {
        let ready: usize = self.count("ready") + roles.len();
        roles.iter().for_each(|role| self.spawn(role));
        until("the service is ready", async || {
            self.count("ready") == ready
        })
        .await;
    }

    /// Waits for a setup job, or for a graceful shutdown, and checks that it succeeds.
    pub(crate) async fn finish(&mut self) {
        for child in &mut self.processes {
            drop(child.stdin.take());
        }
        until("the service exits", async || self.has_exited()).await;
        for mut child in self.processes.drain(..) {
            assert!(child.wait().unwrap().success(), "{:?}", self.program);
        }
    }

    pub(crate) fn has_exited(&mut self) -> bool {
        let mut processes = self.processes.iter_mut();
        processes.all(ChildProcess::has_exited)
    }

    pub(crate) fn process_ids(&self) -> Vec<u32> {
        self.processes.iter().map(|child| child.id()).collect()
    }

    /// Returns when the event is committed.
    pub(crate) async fn publish(&mut self, kind: &str, id: &str) {
        writeln!(self.processes[0].stdin.as_mut().unwrap(), "{kind} {id}").unwrap();
        self.time_of(&format!("published {id}")).await;
    }

    /// Waits until these events are handled, and returns the longest commit-to-handler latency, in poll intervals.
    pub(crate) async fn longest_wait(&self, ids: &[String]) -> f64 {
        let mut longest: f64 = 0.0;
        for id in ids {
            let published: Instant = self.time_of(&format!("published {id}")).await;
            let handled: Instant = self.time_of(&format!("handled {id}")).await;
            longest = longest.max((handled - published).div_duration_f64(POLL));
        }
        longest
    }

    pub(crate) fn count(&self, line: &str) -> usize {
        self.printed.lock().unwrap().get(line).map_or(0, Vec::len)
    }

    /// The times at which `line` has been printed so far.
    pub(crate) fn times(&self, line: &str) -> Vec<Instant> {
        let printed = self.printed.lock().unwrap();
        printed.get(line).cloned().unwrap_or_default()
    }

    async fn time_of(&self, line: &str) -> Instant {
        let what: String = format!("{:?} prints `{line}`", self.program);
        until(&what, async || self.count(line) > 0).await;
        self.printed.lock().unwrap()[line][0]
    }
}

pub(crate) async fn until(what: &str, condition: impl AsyncFnMut() -> bool) {
    Wait::at_most(15 * POLL).until(what, condition).await;
}

pub(crate) async fn pause_until(time: Instant) {
    // sleep: the scenario drives real processes on a fixed schedule.
    tokio::time::sleep_until(time.into()).await;
}
