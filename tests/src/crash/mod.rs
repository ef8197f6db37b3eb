//! The crash test: real worker and publisher processes share one database, and are killed and frozen at random. The
//! database server is restarted too.
//!
//! [`run`] is the parent. It starts processes of the `crash-worker` program ([`main_of_process`]), injects faults
//! chosen by a seed, lets the backlog drain, and checks the guarantees. The seed also selects a subset of the optional
//! features.
//!
//! # Evidence that is independent of the database
//!
//! - *The plan*: each transaction is a pure function of the seed, the publisher and a number, so the parent knows what
//!   it would have written.
//! - *The answers*: each publisher records in its own file when it begins a transaction, and then the outcome. Writes
//!   to a file survive a kill, so they need no `fsync`.
//! - *The journal*: one file to which all processes append lines, which therefore have one order. Workers record when a
//!   handler starts and ends. The parent records each fault before it injects it.
//!
//! Only the order of commits is taken from the database, and from a table of the application rather than of the bus.

mod base;
mod chaos;
mod clock;
mod combined;
mod events;
mod evidence;
mod faults;
mod fleet;
mod handlers;
mod journal;
mod operator;
mod plan;
mod publisher;
mod timers;
mod verdict;
#[cfg(test)]
mod verdict_tests;
mod worker;

use std::path::{Path, PathBuf};
use std::time::Duration;

use relaybus::{BoxError, DispatcherOptions, RelayBus, RetryPolicy, bus::RelayBusBuilder};

use crate::sim::features::Features;
pub use base::Base;
pub use chaos::{Report, run};
pub use journal::{Journal, lines};

/// Length of a worker's lease.
const LEASE: Duration = Duration::from_secs(2);
/// Poll interval of a worker.
const POLL: Duration = Duration::from_millis(300);

/// The settings of one crash test run.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The executable of the child processes: see [`main_of_process`].
    pub program: PathBuf,
    /// The seed for the publishers' plans and the injected faults.
    pub seed: u64,
    /// How long faults are injected.
    pub duration: Duration,
    /// The number of worker processes.
    pub workers: u32,
    /// Members of the replica set, for a database that has one.
    pub servers: usize,
    /// Whether MongoDB is a sharded cluster with a slow shard, whose chunks keep moving.
    pub is_sharded: bool,
    /// Whether to keep the files of a test run that went well.
    pub keep: bool,
}

impl Settings {
    /// Reads `RELAYBUS_CRASH_SEED`, `RELAYBUS_CRASH_SECONDS` and `RELAYBUS_CRASH_KEEP`. The defaults are a random seed
    /// and `seconds`.
    ///
    /// # Errors
    /// When the seed or the duration is not an integer.
    pub fn from_environment(
        program: PathBuf,
        seconds: u64,
        workers: u32,
    ) -> Result<Self, BoxError> {
        let seed = match number("RELAYBUS_CRASH_SEED")? {
            Some(seed) => seed,
            None => fastrand::u64(0..1_000_000),
        };
        let duration = Duration::from_secs(number("RELAYBUS_CRASH_SECONDS")?.unwrap_or(seconds));
        let keep = std::env::var_os("RELAYBUS_CRASH_KEEP").is_some();
        Ok(Self {
            program,
            seed,
            duration,
            workers,
            servers: 1,
            is_sharded: false,
            keep,
        })
    }
}

fn number(variable: &str) -> Result<Option<u64>, BoxError> {
    let Ok(text) = std::env::var(variable) else {
        return Ok(None);
    };
    let number = text
        .parse()
        .map_err(|_| format!("`{variable}` is `{text}`, expected a whole number"))?;
    Ok(Some(number))
}

/// The optional features that `seed` enables. Each is likely to be enabled, because the test tries only one seed per
/// store.
fn features(seed: u64) -> Features {
    Features::draw(seed, 67)
}

/// A builder for a bus without a dispatcher. It registers every handler, so that publishing creates their deliveries.
async fn bus<B: Base>(folder: &Path, seed: u64) -> Result<RelayBusBuilder<B>, BoxError> {
    let builder: RelayBusBuilder<B> = B::ledger(bus_without_handlers(folder, seed).await?);
    Ok(
        combined::register(builder, features(seed), folder).handlers(relaybus::handlers![
            handlers::audit,
            handlers::chore,
            handlers::note,
            handlers::flaky,
            handlers::refuse,
            handlers::replay,
            handlers::poison
        ]),
    )
}

async fn bus_without_handlers<B: Base>(
    folder: &Path,
    seed: u64,
) -> Result<RelayBusBuilder<B>, BoxError> {
    let builder = RelayBus::builder(B::open(folder, seed).await?)
        .source("crash")
        .clock(clock::WallClock::of(folder))
        .retry(RetryPolicy {
            attempts: None,
            initial_delay: Duration::from_millis(5),
            factor: 2.0,
            max_delay: Duration::from_millis(200),
        })
        .dispatcher(DispatcherOptions::default().enabled(false));
    Ok(features(seed).configure(builder))
}

/// The entry point of a child process: `<store> worker|publisher <folder> <slot> <process> <seed>`. The process exits
/// when its standard input closes, so it never outlives the parent.
pub fn main_of_process(arguments: &[String]) -> Result<(), BoxError> {
    let [store, role, folder, slot, process, seed] = arguments else {
        return Err(
            "usage: crash-worker <store> worker|publisher <folder> <slot> <process> <seed>".into(),
        );
    };
    std::thread::spawn(|| {
        let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
        std::process::exit(3);
    });
    let me = Process {
        folder: PathBuf::from(folder),
        slot: slot.parse()?,
        number: process.parse()?,
        seed: seed.parse()?,
    };
    match store.as_str() {
        relaybus_stores::SqliteStore::NAME => work_as::<relaybus_stores::SqliteStore>(role, &me),
        #[cfg(feature = "postgres")]
        relaybus_stores::PostgresStore::NAME => {
            work_as::<relaybus_stores::PostgresStore>(role, &me)
        }
        #[cfg(feature = "mongodb")]
        relaybus_stores::MongoStore::NAME => work_as::<relaybus_stores::MongoStore>(role, &me),
        other => Err(format!("`{other}` is not a store of this program").into()),
    }
}

fn work_as<B: Base>(role: &str, me: &Process) -> Result<(), BoxError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;
    match role {
        "worker" => runtime.block_on(worker::work::<B>(me)),
        "publisher" => runtime.block_on(publisher::publish::<B>(me)),
        other => Err(format!("`{other}` is not a role: use `worker` or `publisher`").into()),
    }
}

/// How long to keep trying to start a bus. A failover during startup takes long on a busy machine.
const STARTING: Duration = Duration::from_secs(200);

/// Builds a bus with `make` and starts it, retrying if the start fails.
async fn started<B: Base>(
    make: impl AsyncFn() -> Result<RelayBus<B>, BoxError>,
) -> Result<RelayBus<B>, BoxError> {
    let began = std::time::Instant::now();
    loop {
        let bus = make().await?;
        match bus.start().await {
            Ok(_) => return Ok(bus),
            Err(error) if began.elapsed() > STARTING => return Err(error.into()),
            Err(_) => tokio::time::sleep(POLL).await,
        }
    }
}

/// How many sessions the worker of this number opens.
fn sessions_of(process: u32) -> u8 {
    1 + u8::from(process.is_multiple_of(2))
}

/// The identity of a child process.
#[derive(Clone, Debug)]
struct Process {
    folder: PathBuf,
    /// The process's position in the fleet, which its replacement inherits.
    slot: u32,
    /// A number that is unique to this process.
    number: u32,
    seed: u64,
}

impl Process {
    /// A random number generator that is seeded for this process.
    fn chance(&self) -> fastrand::Rng {
        fastrand::Rng::with_seed(self.seed ^ (u64::from(self.number) << 32))
    }
}
