//! Saves a group's results in `bench/results`, from which `cargo xtask bench-page` generates the
//! benchmark page. Every group uses the same JSON format.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use relaybus::BoxError;
use serde::Serialize;

/// When, where and on which commit a group ran.
#[derive(Debug, Serialize)]
pub(crate) struct Run {
    date: String,
    commit: String,
    machine: Machine,
}

#[derive(Debug, Serialize)]
struct Machine {
    /// The name and version of the database.
    server: String,
    system: String,
    processor: String,
    cores: usize,
    /// Whether other work was running when the group started.
    busy: bool,
}

/// The contents of a result file.
#[derive(Serialize)]
struct Saved<'a, F> {
    date: &'a str,
    commit: &'a str,
    rounds: usize,
    machine: &'a Machine,
    figures: &'a [F],
    notes: &'a [String],
}

impl Run {
    /// Describes a run that starts now. Waits for an idle machine first, except in a smoke run.
    pub(crate) fn start(server: String, smoke: bool) -> Self {
        let unknown = || "unknown".to_owned();
        let mut commit: String =
            output("git", &["rev-parse", "--short", "HEAD"]).unwrap_or_else(unknown);
        let changes: Option<String> = output(
            "git",
            &["status", "--porcelain", "--", "*.rs", "*.sql", "*.toml"],
        );
        if changes.is_some_and(|changes| !changes.is_empty()) {
            commit.push_str("-dirty");
        }
        Self {
            date: output("date", &["-u", "+%Y-%m-%d"]).unwrap_or_else(unknown),
            commit,
            machine: Machine::here(server, !smoke && !crate::effort::wait_until_idle()),
        }
    }

    /// Writes `bench/results/<file>.json`, replacing the previous run.
    pub(crate) fn save<F: Serialize>(
        &self,
        file: &str,
        rounds: usize,
        figures: &[F],
        notes: &[String],
    ) -> Result<(), BoxError> {
        let text: String = serde_json::to_string_pretty(&Saved {
            date: &self.date,
            commit: &self.commit,
            rounds: rounds.max(1),
            machine: &self.machine,
            figures,
            notes,
        })?;
        fs::create_dir_all(folder())?;
        fs::write(folder().join(format!("{file}.json")), text + "\n")?;
        println!("saved bench/results/{file}.json");
        Ok(())
    }
}

impl Machine {
    fn here(server: String, busy: bool) -> Self {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let processor = read("/proc/cpuinfo");
        let processor = processor
            .lines()
            .find_map(|line| line.strip_prefix("model name")?.split(':').nth(1));
        Self {
            server,
            system: read("/proc/version")
                .split_whitespace()
                .take(3)
                .collect::<Vec<_>>()
                .join(" "),
            processor: processor.unwrap_or("unknown").trim().to_owned(),
            cores: std::thread::available_parallelism().map_or(0, usize::from),
            busy,
        }
    }
}

/// The folder of the saved results.
pub(crate) fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("results")
}

/// Runs a program in the repository's root and returns its output, or `None` if it fails.
fn output(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program)
        .args(arguments)
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."))
        .output()
        .ok()?;
    let text: String = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    output.status.success().then_some(text)
}
