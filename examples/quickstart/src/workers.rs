//! `--workers`: starts copies of this program that only run the handlers, on the same store.

use std::any::Any;
use std::fs::{File, TryLockError};
use std::io::Read;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use relaybus::{BoxError, RelayBus};

use crate::options::WORKER_STORE;
use crate::report::say;
use crate::without_password;

type Result<T = (), E = BoxError> = std::result::Result<T, E>;

/// The worker processes. They exit when this process exits, even if it is killed: see [`work`].
#[derive(Debug, Default)]
pub struct Workers {
    running: Vec<Child>,
    pub started: usize,
    pub lost: usize,
}

impl Workers {
    /// Starts `count` workers on a store.
    pub fn start(count: usize, store: &str) -> Result<Self> {
        let mut workers = Self {
            started: count,
            ..Self::default()
        };
        for _ in 0..count {
            let mut command = Command::new(std::env::current_exe()?);
            let worker = command
                .arg("--worker")
                .env(WORKER_STORE, store)
                .stdin(Stdio::piped())
                .spawn()?;
            say(format_args!("worker {} started", worker.id()));
            workers.running.push(worker);
        }
        Ok(workers)
    }

    /// Counts and reports the workers that have exited unexpectedly. The other workers take over their deliveries
    /// automatically.
    pub fn reap_exited(&mut self) -> Result {
        let mut running = Vec::new();
        for mut worker in self.running.drain(..) {
            match worker.try_wait()? {
                None => running.push(worker),
                Some(status) => {
                    self.lost += 1;
                    say(format_args!(
                        "worker {} exited unexpectedly ({status})",
                        worker.id()
                    ));
                }
            }
        }
        self.running = running;
        Ok(())
    }

    pub fn have_all_exited(&self) -> bool {
        self.running.is_empty()
    }

    /// Asks the workers to stop and waits for them.
    pub async fn stop(self) -> Result {
        for mut worker in self.running {
            drop(worker.stdin.take());
            for _ in 0..MAX_STOP_POLLS {
                if worker.try_wait()?.is_some() {
                    break;
                }
                tokio::time::sleep(STOP_POLL_INTERVAL).await;
            }
            // Kill the worker in case it did not stop in time.
            worker.kill()?;
            worker.wait()?;
        }
        Ok(())
    }
}

/// How many times `stop` checks whether a worker has exited before killing it.
const MAX_STOP_POLLS: u32 = 500;
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A guard that releases the import lock on drop.
pub type Lock = Box<dyn Any + Send>;

/// Takes a lock that prevents concurrent imports into one store, which would conflict and distort each other's reports.
/// The lock is released when this process exits, even if it is killed.
pub async fn lock_import(store: &str) -> Result<Option<Lock>> {
    #[cfg(feature = "postgres")]
    if crate::postgres::is_url(store) {
        let connection = crate::postgres::lock(store)
            .await?
            .ok_or_else(|| store_in_use(store))?;
        return Ok(Some(Box::new(connection)));
    }
    let Some(path) = lock_file_prefix(store) else {
        return Ok(None);
    };
    let path = format!("{path}.quickstart-lock");
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(&path);
    let file = file.map_err(|error| {
        format!("`{path}` cannot be opened ({error}): make its directory writable")
    })?;
    match file.try_lock() {
        Ok(()) => Ok(Some(Box::new(file))),
        Err(TryLockError::WouldBlock) => Err(store_in_use(store)),
        Err(TryLockError::Error(error)) => {
            Err(format!("`{path}` cannot be locked: {error}").into())
        }
    }
}

fn lock_file_prefix(store: &str) -> Option<String> {
    // MongoDB has no lock that is released when a process dies, so use a lock file in the current directory.
    if store.starts_with("mongodb:") {
        return Some("mongodb".to_owned());
    }
    let path = store
        .strip_prefix("sqlite://")
        .or(store.strip_prefix("sqlite:"));
    path.map(str::to_owned)
}

fn store_in_use(store: &str) -> BoxError {
    let store = without_password(store);
    format!(
        "another quickstart is using `{store}`: wait for it to finish, or pass a different `--store`"
    )
    .into()
}

/// The main function of a worker. Runs the handlers until the parent closes the worker's standard input or exits.
pub async fn work(bus: &RelayBus) -> Result {
    bus.start().await?;
    tokio::task::spawn_blocking(|| std::io::stdin().read(&mut [0])).await??;
    bus.stop().await?;
    Ok(())
}
