//! Parses the command-line options.

use std::path::PathBuf;

pub const HELP: &str = "\
Imports webhooks into a store as events, runs the handlers, and checks the result.

Usage: cargo run -p quickstart [-- OPTIONS]

  --file PATH    webhooks to import, one JSON object per line: {\"type\": .., \"payload\": ..}
                 [default: 91 built-in sample webhooks]
  --store URL    the store to use, one of:
                   sqlite://path
                   memory:
                   postgres://user:password@host/database (needs `--features postgres`)
                   mongodb://host/database?replicaSet=name (needs `--features mongodb`)
                 [default: sqlite://quickstart.db, or sqlite://quickstart-web.db with --web]
  --times N      import the file N times [default: 1]
  --workers N    run the handlers in N separate worker processes [default: 0, in this process]
  --json         print the report as one JSON object, on the last line
  --web          serve the dashboard and keep importing the file until Ctrl-C
  --metrics ADDR serve this process's Prometheus metrics at ADDR until Ctrl-C (needs `--features metrics`)
  --help         print this help";

/// The environment variable that passes the store URL to a worker. The URL may contain a password, and other users can
/// read a process's command line.
pub const WORKER_STORE: &str = "QUICKSTART_WORKER_STORE";

/// The parsed options, which [`HELP`] describes.
#[derive(Clone, Debug)]
pub struct Options {
    pub file: Option<PathBuf>,
    pub store: String,
    pub metrics: Option<String>,
    pub times: usize,
    pub workers: usize,
    pub json: bool,
    pub web: bool,
    pub help: bool,
    /// An internal flag that marks a child process started by `--workers`.
    pub worker: bool,
}

impl Options {
    /// Reads the arguments of the process.
    pub fn read(mut arguments: impl Iterator<Item = String>) -> Result<Self, String> {
        let mut options = Self {
            file: None,
            store: "sqlite://quickstart.db".to_owned(),
            metrics: None,
            times: 1,
            workers: 0,
            json: false,
            web: false,
            help: false,
            worker: false,
        };
        let mut has_store = false;
        while let Some(argument) = arguments.next() {
            let mut value = || {
                arguments
                    .next()
                    .ok_or(format!("`{argument}` needs a value: see `--help`"))
            };
            match argument.as_str() {
                "--file" => options.file = Some(value()?.into()),
                "--store" => (options.store, has_store) = (value()?, true),
                "--metrics" if cfg!(feature = "metrics") => options.metrics = Some(value()?),
                "--times" => options.times = number(&argument, &value()?, 1)?,
                "--workers" => options.workers = number(&argument, &value()?, 0)?,
                "--web" => options.web = true,
                "--json" => options.json = true,
                "--help" | "-h" => options.help = true,
                "--worker" => options.worker = true,
                _ => return Err(format!("`{argument}` is not an option: see `--help`")),
            }
        }
        if options.worker
            && !has_store
            && let Ok(store) = std::env::var(WORKER_STORE)
        {
            options.store = store;
        }
        // Use a separate file, because pausing or discarding in the dashboard would fail the next normal run's check.
        if options.web && !has_store {
            options.store = "sqlite://quickstart-web.db".to_owned();
        }
        if options.workers > 0 && options.store == "memory:" {
            return Err("`memory:` cannot be shared between processes: omit `--workers`, or use `sqlite://path`".into());
        }
        Ok(options)
    }
}

fn number(option: &str, value: &str, min: usize) -> Result<usize, String> {
    match value.parse() {
        Ok(number) if (min..=100_000).contains(&number) => Ok(number),
        _ => Err(format!(
            "`{option} {value}` is invalid: expected a number from {min} to 100000"
        )),
    }
}
