//! Prints the progress bar, and the final report as a table or as JSON.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::io::{IsTerminal, Write, stdout};
use std::time::{Duration, Instant};

use relaybus::admin::words::shell_word;
use relaybus::store::DeliveryRecord;
use relaybus::{BoxError, observe::ErrorInfo};
use serde::Serialize;

use crate::check::handler_of;
use crate::tables::{Rows, Tables};

/// Prints a line. Unlike `println!`, it does not panic if standard output is closed.
pub fn say(line: impl Display) {
    let _ = writeln!(stdout(), "{line}");
}

/// The error with its causes, in one line.
pub fn with_causes(error: BoxError) -> String {
    match error.downcast::<relaybus::Error>() {
        Ok(error) => ErrorInfo::of(&error).message,
        Err(error) => error.to_string(),
    }
}

/// Shows progress as a bar on a terminal, and otherwise as one line per second.
#[derive(Debug)]
pub struct Progress {
    is_terminal: bool,
    /// The width of the longest line so far. Lines are erased with this many spaces, because the classic Windows
    /// console does not support escape sequences.
    columns: usize,
    shown: Instant,
}

/// The width of the progress bar, in characters.
const WIDTH: usize = 40;

impl Progress {
    pub fn start() -> Self {
        Self {
            is_terminal: stdout().is_terminal(),
            columns: 0,
            shown: Instant::now(),
        }
    }

    /// Prints the progress, unless the last update was very recent.
    pub fn show(&mut self, done: usize, total: usize, what: impl Display) {
        let pause = Duration::from_millis(if self.is_terminal { 50 } else { 1000 });
        if self.shown.elapsed() < pause && done < total {
            return;
        }
        self.shown = Instant::now();
        if self.is_terminal {
            let filled = (done * WIDTH)
                .checked_div(total)
                .unwrap_or(WIDTH)
                .min(WIDTH);
            let bar = "#".repeat(filled) + &".".repeat(WIDTH - filled);
            let line = format!("[{bar}] {what}");
            self.columns = self.columns.max(line.len());
            let _ = write!(stdout(), "\r{line:0$}", self.columns).and_then(|()| stdout().flush());
        } else {
            say(what);
        }
    }

    /// Removes the bar.
    pub fn end(self) {
        if self.is_terminal {
            let _ = write!(stdout(), "\r{}\r", " ".repeat(self.columns));
        }
    }
}

/// The result of a run.
#[derive(Debug, Serialize)]
pub struct Report {
    pub store: String,
    /// The number of events that all runs on this store have imported.
    pub events: usize,
    /// Events that this run imported.
    pub imported: usize,
    /// The number of completed or dead-lettered deliveries per handler, over all runs.
    pub deliveries: BTreeMap<String, usize>,
    /// The number of retries, over all runs.
    pub retries: i64,
    /// The number of deliveries that failed permanently.
    pub dead_letters: usize,
    pub workers: usize,
    pub lost_workers: usize,
    pub seconds: f64,
    /// The throughput of this run.
    pub deliveries_per_second: f64,
    /// The median time from storing an event to starting its handler, in this run.
    pub latency_median_ms: Option<f64>,
    /// The 99th percentile of the time from storing an event to starting its handler.
    pub latency_p99_ms: Option<f64>,
    /// The problems that the final check found.
    pub problems: Vec<String>,
}

impl Report {
    /// Builds the report from the rows that the tables held before and after the run.
    pub fn new(
        store: &str,
        before: &Rows,
        after: &Rows,
        dead: &[DeliveryRecord],
        took: Duration,
    ) -> Self {
        // Keep the highest attempt number of each delivery, because a delivery may be logged twice after a crash.
        let mut attempts: BTreeMap<(&str, &str), i64> = BTreeMap::new();
        for row in &after.log {
            let attempt = attempts.entry((&row.handler, &row.event_id)).or_default();
            *attempt = row.attempt.max(*attempt);
        }
        for record in dead {
            let delivery = (record.id.handler().as_str(), record.id.event_id().as_str());
            attempts.insert(delivery, record.attempts.into());
        }
        let mut deliveries = BTreeMap::new();
        for (handler, _) in attempts.keys() {
            *deliveries
                .entry(handler_of(handler).to_owned())
                .or_default() += 1;
        }
        let handled = after.log.get(before.log.len()..).unwrap_or_default();
        let mut latencies: Vec<i64> = handled
            .iter()
            .filter(|row| row.attempt == 1)
            .map(|row| row.latency)
            .collect();
        latencies.sort_unstable();
        let seconds = took.as_secs_f64();
        Self {
            store: store.to_owned(),
            events: after.webhooks.len(),
            imported: after.webhooks.len() - before.webhooks.len(),
            deliveries,
            retries: attempts.values().map(|attempts| attempts - 1).sum(),
            dead_letters: dead.len(),
            workers: 0,
            lost_workers: 0,
            seconds: rounded(seconds),
            deliveries_per_second: rounded(as_f64(handled.len()) / seconds),
            latency_median_ms: percentile(&latencies, 50),
            latency_p99_ms: percentile(&latencies, 99),
            problems: Vec::new(),
        }
    }

    /// Prints the report as a table or as one line of JSON. Fails if standard output cannot be written.
    pub fn print(&self, json: bool) -> Result<(), BoxError> {
        let text = if json {
            serde_json::to_string(self)?
        } else {
            self.to_string()
        };
        let written = writeln!(stdout(), "{text}").and_then(|()| stdout().flush());
        written.map_err(|error| format!("the report cannot be written: {error}").into())
    }

    /// Prints why a successful run has retries and dead letters, and how to see the dead letters.
    pub fn explain_failures(&self, url: &str, tables: &Tables) {
        if self.retries > 0 || self.dead_letters > 0 {
            say("\nThe retries and dead letters are deliberate:");
            say("`announce` fails some first attempts, and `archive` rejects large payloads.");
        }
        if self.dead_letters > 0 {
            say(format_args!(
                "To see the dead letters, {}",
                instructions(url, tables)
            ));
        }
    }
}

/// How to list the dead letters. A server's URL is never shown, because it can contain a password.
fn instructions(url: &str, tables: &Tables) -> String {
    const RUN: &str = "run:\n  cargo run -p relaybus-cli -- dead";
    match tables {
        Tables::Memory(_) => {
            "run the quickstart without `--store memory:`, which keeps nothing.".to_owned()
        }
        Tables::Sqlite if cfg!(windows) => format!("{RUN} --store \"{url}\""),
        Tables::Sqlite => format!("{RUN} --store {}", shell_word(url)),
        #[cfg(feature = "postgres")]
        Tables::Postgres => format!("set RELAYBUS_STORE to the store's URL and {RUN}"),
        // Pass the database with `--schema`, because the URL may not include it.
        #[cfg(feature = "mongodb")]
        Tables::Mongodb(collections) => format!(
            "set RELAYBUS_STORE to the store's URL and {RUN} --schema {}",
            shell_word(collections.database_name())
        ),
    }
}

/// Returns a percentile of `sorted`, converted from microseconds to milliseconds.
fn percentile(sorted: &[i64], percent: usize) -> Option<f64> {
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted
        .get(rank - 1)
        .map(|micros| rounded(Duration::from_micros(micros.unsigned_abs()).as_secs_f64() * 1e3))
}

fn rounded(value: f64) -> f64 {
    (value * 1e3).round() / 1e3
}

fn as_f64(count: usize) -> f64 {
    u32::try_from(count).map_or(f64::INFINITY, f64::from)
}

impl Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let milliseconds =
            |value: Option<f64>| value.map_or("-".to_owned(), |value| format!("{value:.1} ms"));
        writeln!(
            f,
            "events         {:>10}  ({} imported by this run)",
            self.events, self.imported
        )?;
        for (handler, deliveries) in &self.deliveries {
            writeln!(f, "  {handler:<12} {deliveries:>10}  deliveries")?;
        }
        writeln!(f, "retries        {:>10}", self.retries)?;
        writeln!(f, "dead letters   {:>10}", self.dead_letters)?;
        if self.workers > 0 {
            writeln!(
                f,
                "workers        {:>10}  ({} lost)",
                self.workers, self.lost_workers
            )?;
        }
        writeln!(
            f,
            "rate           {:>10.0}  deliveries/s for {:.1} s",
            self.deliveries_per_second, self.seconds
        )?;
        writeln!(
            f,
            "latency median {:>10}  from commit to handler",
            milliseconds(self.latency_median_ms)
        )?;
        writeln!(
            f,
            "latency p99    {:>10}",
            milliseconds(self.latency_p99_ms)
        )?;
        match self.problems.len() {
            0 => write!(
                f,
                "checked: every event took effect once, in order within its repository"
            ),
            problems => write!(
                f,
                "CHECK FAILED: {problems} problems, for example: {}",
                self.problems.first().map_or("", |p| p)
            ),
        }
    }
}
