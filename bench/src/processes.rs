//! Benchmarks with several processes, and whether the writers of one SQLite file get equal shares.
//!
//! The processes are this program again, started with a hidden argument; each waits for a line on
//! its standard input, and answers with one line of JSON.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use relaybus::{BoxError, Event, RelayBus, store::EventStore as _};
use serde::{Deserialize, Serialize};

use crate::figures::{Figure, Outcome};
use crate::runtime::runtime;

/// The argument that makes this program one of the processes.
pub(crate) const PROCESS: &str = "--process";

#[derive(Event, Serialize, Deserialize)]
#[event("bench.ping.v1")]
struct Ping {
    number: u64,
}

/// What a writer answers.
#[derive(Debug, Serialize, Deserialize)]
struct Written {
    transactions: u64,
    longest_wait_ms: f64,
}

/// One of the processes: `<role> <path> <milliseconds>`.
pub(crate) fn process(arguments: &[String]) -> Result<(), BoxError> {
    #[cfg(feature = "postgres")]
    if let [role, url] = arguments {
        return crate::postgres::process(role, url);
    }
    let [role, path, millis] = arguments else {
        return Err("expected a role, a path and milliseconds".into());
    };
    let time = Duration::from_millis(millis.parse()?);
    runtime()?.block_on(async {
        match role.as_str() {
            "publisher" => write(Path::new(path), time, Duration::ZERO).await,
            "holder" => write(Path::new(path), time, Duration::from_millis(1)).await,
            "stamper" => crate::wake_up::publish(Path::new(path), time).await,
            other => Err(format!("`{other}` is not a role").into()),
        }
    })
}

/// Says that it is ready, and waits for the word.
pub(crate) fn rendezvous() -> Result<(), BoxError> {
    println!("ready");
    std::io::stdin().lock().read_line(&mut String::new())?;
    Ok(())
}

/// The same, while other tasks go on.
#[cfg(feature = "postgres")]
pub(crate) async fn rendezvous_async() -> Result<(), BoxError> {
    tokio::task::spawn_blocking(|| rendezvous().map_err(|error| error.to_string())).await??;
    Ok(())
}

/// Transactions back to back, each with one event and open for `hold`.
async fn write(path: &Path, time: Duration, hold: Duration) -> Result<(), BoxError> {
    let bus = RelayBus::builder(relaybus_stores::SqliteStore::open(path).await?).build()?;
    let (mut transactions, mut longest) = (0, Duration::ZERO);
    // The first one opens connections and prepares statements.
    for warm in [true, false] {
        if !warm {
            rendezvous()?;
        }
        let until = Instant::now() + if warm { Duration::ZERO } else { time };
        loop {
            let began = Instant::now();
            let mut transaction = bus.begin().await?;
            if !warm {
                longest = longest.max(began.elapsed());
            }
            let held = Instant::now();
            bus.publish(
                transaction.store_transaction(),
                Ping {
                    number: transactions,
                },
            )
            .await?;
            // As a transaction that has something to compute: a sleep could take longer than
            // it was asked to.
            while held.elapsed() < hold {
                std::hint::spin_loop();
            }
            transaction.commit().await?;
            transactions += u64::from(!warm);
            if Instant::now() >= until {
                break;
            }
        }
    }
    println!(
        "{}",
        serde_json::to_string(&Written {
            transactions,
            longest_wait_ms: longest.as_secs_f64() * 1e3
        })?
    );
    bus.store().parts().backend.close().await?;
    Ok(())
}

pub(crate) fn now_micros() -> u64 {
    let since: Duration = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

/// A process that was started. It ends with its standard input at the latest.
pub(crate) struct Started {
    child: Child,
    input: Option<ChildStdin>,
    output: BufReader<ChildStdout>,
}

impl Started {
    pub(crate) fn new(role: &str, path: &Path, time: Duration) -> Result<Self, BoxError> {
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args([PROCESS, role])
            .arg(path)
            .arg(time.as_millis().to_string());
        Self::of(command)
    }

    /// This program in another role.
    #[cfg(feature = "postgres")]
    pub(crate) fn with(role: &str, argument: &str) -> Result<Self, BoxError> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args([PROCESS, role, argument]);
        Self::of(command)
    }

    /// Starts a program that says `ready` when it is.
    pub(crate) fn of(mut command: Command) -> Result<Self, BoxError> {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let output = BufReader::new(child.stdout.take().ok_or("the process has no output")?);
        let mut started = Self {
            input: child.stdin.take(),
            child,
            output,
        };
        if started.line()?.trim() != "ready" {
            return Err(format!(
                "`{}` did not print `ready`",
                command.get_program().display()
            )
            .into());
        }
        Ok(started)
    }

    fn line(&mut self) -> Result<String, BoxError> {
        let mut line = String::new();
        self.output.read_line(&mut line)?;
        Ok(line)
    }

    /// Sends the line that the process waits for.
    pub(crate) fn go(&mut self) -> Result<(), BoxError> {
        let input = self.input.as_mut().ok_or("the process has no input")?;
        Ok(input.write_all(b"go\n")?)
    }

    /// Sends one line of JSON, and reads one in return.
    pub(crate) fn ask<T: serde::de::DeserializeOwned>(
        &mut self,
        request: &impl Serialize,
    ) -> Result<T, BoxError> {
        let input = self.input.as_mut().ok_or("the process has no input")?;
        writeln!(input, "{}", serde_json::to_string(request)?)?;
        match self.line()?.as_str() {
            "" => Err("the process ended without an answer".into()),
            line => Ok(serde_json::from_str(line)?),
        }
    }

    pub(crate) fn answer<T: serde::de::DeserializeOwned>(mut self) -> Result<T, BoxError> {
        let line = self.line()?;
        self.child.wait()?;
        Ok(serde_json::from_str(&line)?)
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Eight processes that write without a pause: the smallest share, the longest wait.
pub(crate) fn fairness(time: Duration) -> Outcome {
    let mut figures = Vec::new();
    for (role, what) in [
        ("holder", "transactions of 1 ms"),
        ("publisher", "transactions with one event"),
    ] {
        let folder = tempfile::tempdir()?;
        let path = folder.path().join("bench.db");
        runtime()?.block_on(async {
            let store = relaybus_stores::SqliteStore::open(&path).await?;
            store.setup().await?;
            store.parts().backend.close().await
        })?;
        let mut writers = (0..8)
            .map(|_| Started::new(role, &path, time))
            .collect::<Result<Vec<_>, BoxError>>()?;
        for writer in &mut writers {
            writer.go()?;
        }
        let written = writers
            .into_iter()
            .map(Started::answer)
            .collect::<Result<Vec<Written>, BoxError>>()?;
        let total: u64 = written.iter().map(|written| written.transactions).sum();
        let least = written
            .iter()
            .map(|written| written.transactions)
            .min()
            .unwrap_or(0);
        let longest = written
            .iter()
            .map(|written| written.longest_wait_ms)
            .fold(0.0, f64::max);
        let named = |figure: &str| format!("sqlite: 8 processes, {what}: {figure}");
        figures.push(Figure::rate(
            &named("all together"),
            total as f64 / time.as_secs_f64(),
        ));
        figures.push(Figure::new(
            &named("smallest share / mean"),
            least as f64 * 8.0 / total.max(1) as f64,
            "share",
        ));
        figures.push(Figure::new(&named("longest wait"), longest, "ms"));
    }
    Ok(figures)
}
