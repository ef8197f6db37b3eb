//! How the benchmark starts a peer for the headline workload.
//!
//! The command is `<program> headline <url> <mode> <events> <keys> Orders|Webhooks`. The peer prints `ready`
//! when it has prepared its tables, and waits for a line on its standard input. The modes are:
//!
//! - `publish` then publishes the events and prints the seconds that this took.
//! - `fill` inserts the backlog before it prints `ready`, and does nothing afterwards.
//! - `handle` then handles events until the benchmark ends the process.
//! - `combined` is like `publish`, but also handles events from before `ready` until the benchmark ends the
//!   process. It answers a second line with its latencies. obix does not implement it, and Gears implements only it.
//!
//! Gears takes the name of its profile in place of `headline`.

use std::error::Error;

use super::arrivals::take_observed;
use super::publishers::Traffic;

pub(crate) type Failure = Box<dyn Error + Send + Sync>;

/// The size of the connection pool, which is the default of relaybus.
pub(crate) const POOL_SIZE: u32 = 16;

const USAGE: &str =
    "usage: <program> headline <url> publish|fill|handle|combined <events> <keys> Orders|Webhooks";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Mode {
    Publish,
    Fill,
    Handle,
    Combined,
}

/// The command-line arguments.
pub(crate) struct Request {
    pub(crate) url: String,
    pub(crate) mode: Mode,
    pub(crate) events: usize,
    pub(crate) keys: usize,
    pub(crate) traffic: Traffic,
}

impl Request {
    pub(crate) fn read() -> Result<Self, Failure> {
        let arguments: Vec<String> = std::env::args().skip(2).collect();
        let [url, mode, events, keys, traffic] = arguments.as_slice() else {
            return Err(USAGE.into());
        };
        let mode: Mode = match mode.as_str() {
            "publish" => Mode::Publish,
            "fill" => Mode::Fill,
            "handle" => Mode::Handle,
            "combined" => Mode::Combined,
            _ => return Err(USAGE.into()),
        };
        Ok(Self {
            url: url.clone(),
            mode,
            events: events.parse()?,
            keys: keys.parse()?,
            traffic: match traffic.as_str() {
                "Orders" => Traffic::Orders,
                "Webhooks" => Traffic::Webhooks,
                _ => return Err(USAGE.into()),
            },
        })
    }
}

/// Prints `ready` and waits until the benchmark starts the measurement.
pub(crate) fn wait_for_start() -> Result<(), Failure> {
    println!("ready");
    std::io::stdin().read_line(&mut String::new())?;
    Ok(())
}

/// Prints the publishers' `seconds`, and the latencies when the benchmark asks for them. The workers keep running.
#[allow(dead_code, reason = "obix does not run the combined phase")]
pub(crate) async fn report(seconds: f64) -> Result<(), Failure> {
    println!("{seconds}");
    // This blocks only the main thread, on which no worker runs.
    std::io::stdin().read_line(&mut String::new())?;
    println!("{}", serde_json::to_string(&take_observed())?);
    std::future::pending().await
}
