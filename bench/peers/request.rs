//! How the benchmark starts a peer for the headline workload.
//!
//! The command is `<program> headline <url> publish|fill|handle <events> <keys>`. The peer prints `ready`
//! when it has prepared its tables, and waits for a line on its standard input.
//!
//! - `publish` then publishes the events and prints the seconds that this took.
//! - `fill` inserts the backlog before it prints `ready`, and does nothing afterwards.
//! - `handle` then handles events until the benchmark ends the process.

use std::error::Error;

pub(crate) type Failure = Box<dyn Error + Send + Sync>;

/// The size of the connection pool, which is the default of relaybus.
pub(crate) const POOL_SIZE: u32 = 16;

const USAGE: &str = "usage: <program> headline <url> publish|fill|handle <events> <keys>";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Mode {
    Publish,
    Fill,
    Handle,
}

/// The command-line arguments.
pub(crate) struct Request {
    pub(crate) url: String,
    pub(crate) mode: Mode,
    pub(crate) events: usize,
    pub(crate) keys: usize,
}

impl Request {
    pub(crate) fn read() -> Result<Self, Failure> {
        let arguments: Vec<String> = std::env::args().skip(2).collect();
        let [url, mode, events, keys] = arguments.as_slice() else {
            return Err(USAGE.into());
        };
        let mode: Mode = match mode.as_str() {
            "publish" => Mode::Publish,
            "fill" => Mode::Fill,
            "handle" => Mode::Handle,
            _ => return Err(USAGE.into()),
        };
        Ok(Self {
            url: url.clone(),
            mode,
            events: events.parse()?,
            keys: keys.parse()?,
        })
    }
}

/// Prints `ready` and waits until the benchmark starts the measurement.
pub(crate) fn wait_for_start() -> Result<(), Failure> {
    println!("ready");
    std::io::stdin().read_line(&mut String::new())?;
    Ok(())
}
