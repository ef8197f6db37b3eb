//! Measures how long the deliveries of a killed worker wait, with default options except for a long lease.
//!
//! Workers are processes of the program `takeover-worker`. They write to one journal when a handler starts and ends;
//! the test kills, freezes and starts them, publishes, and reads the journal.

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use relaybus::store::{AnyStore, lane_of};
use relaybus::{BoxError, DispatcherOptions, Envelope, Event, Handler, HandlerContext, RelayBus};
use relaybus_servers::ChildProcess;
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

use crate::crash::Journal;
use crate::database::{StoreOptions, TestDatabase, open};

/// An event whose first attempt can be slow.
#[derive(Event, Clone, Debug, Serialize, Deserialize)]
#[event("takeover.job.v1", key = key)]
struct Job {
    name: String,
    key: String,
    /// How long its first attempt takes; later ones take no time.
    first_ms: u64,
}

/// How often the test reads the journal.
const LOOK: Duration = Duration::from_millis(10);
/// The timeout for every wait in these tests.
const WAIT_TIMEOUT: Duration = Duration::from_secs(45);
/// Far longer than a test waits, so only the detection of a dead worker can end its session in time.
const LEASE: Duration = Duration::from_secs(600);
/// The number of handler calls that a worker runs concurrently.
const SLOTS: usize = 10;

fn bus(
    store: AnyStore,
    dispatches: bool,
    journal: &Path,
    process: &str,
) -> Result<RelayBus, BoxError> {
    let (journal, process) = (Arc::new(Journal::open(journal)?), process.to_owned());
    let handler = move |event: Envelope<Job>, context: HandlerContext| {
        let (journal, process, job) = (Arc::clone(&journal), process.clone(), event.payload);
        async move {
            journal.write(&format_args!("{process} starts {}", job.name));
            if context.attempt() == 1 && !context.redelivered() {
                // sleep: real processes take real time.
                tokio::time::sleep(Duration::from_millis(job.first_ms)).await;
            }
            journal.write(&format_args!("{process} ends {}", job.name));
        }
    };
    let options = DispatcherOptions::default()
        .enabled(dispatches)
        .lease(LEASE);
    let bus = RelayBus::builder(store)
        .source("takeover")
        .dispatcher(options)
        .handler(Handler::new("jobs", handler));
    Ok(bus.build()?)
}

/// The entry point of a worker: `<address> <schema> <journal> <name>`. The process exits when its standard input
/// closes, so it never outlives the test.
pub fn main_of_process(arguments: &[String]) -> Result<(), BoxError> {
    let [address, schema, journal, name] = arguments else {
        return Err("usage: takeover-worker <address> <schema> <journal> <name>".into());
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let store = open(address, schema, StoreOptions::default()).await?;
        let bus = bus(store, true, journal.as_ref(), name)?;
        bus.start().await?;
        Journal::open(journal.as_ref())?.write(&format_args!("{name} works"));
        let _ = tokio::task::spawn_blocking(|| {
            std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink())
        })
        .await;
        std::process::exit(3)
    })
}

/// A worker. It is killed when this is dropped.
#[derive(Debug)]
pub struct Worker {
    name: String,
    child: ChildProcess,
}

impl Worker {
    fn signal(&self, signal: Signal) {
        let process = Pid::from_child(&self.child);
        kill_process(process, signal).expect("the worker is there");
    }

    /// Kills the worker with `SIGKILL`, and returns the time of the kill.
    pub fn kill(mut self) -> Instant {
        self.signal(Signal::KILL);
        let killed = Instant::now();
        let _ = self.child.wait();
        killed
    }

    /// Freezes the worker until [`Worker::go_on`].
    pub fn stop(&self) {
        self.signal(Signal::STOP);
    }

    /// Resumes a frozen worker.
    pub fn go_on(&self) {
        self.signal(Signal::CONT);
    }
}

/// A store, its workers' journal, and a bus that only publishes.
#[derive(Debug)]
pub struct Stage {
    program: PathBuf,
    journal: PathBuf,
    bus: RelayBus,
    /// The database that all workers share.
    pub database: TestDatabase,
}

/// How long deliveries waited.
#[derive(Clone, Copy, Debug, Default)]
pub struct Waited {
    /// The longest wait of new events in lanes that had no delivery in flight.
    pub idle: Duration,
    /// The longest wait of the interrupted deliveries, and of new events in their lanes.
    pub busy: Duration,
}

impl Stage {
    /// Sets up the store, and starts the publishing bus.
    pub async fn new(program: PathBuf, database: TestDatabase) -> Result<Self, BoxError> {
        let journal = database.folder().join("journal");
        let store = database.open_with(StoreOptions::default()).await;
        let bus = bus(store, false, &journal, "publisher")?;
        bus.start().await?;
        Ok(Self {
            program,
            journal,
            bus,
            database,
        })
    }

    /// Starts a worker, and waits until its bus is running.
    pub async fn worker(&self, name: &str) -> Result<Worker, BoxError> {
        let mut command = Command::new(&self.program);
        command
            .args([self.database.address(), self.database.name()])
            .arg(&self.journal)
            .arg(name);
        let worker = Worker {
            name: name.to_owned(),
            child: ChildProcess::spawn(&mut command)?,
        };
        self.until(|lines| lines.contains(&format!("{name} works")))
            .await?;
        Ok(worker)
    }

    async fn publish(
        &self,
        names: impl IntoIterator<Item = String>,
        first: Duration,
    ) -> Result<(), BoxError> {
        let first_ms = u64::try_from(first.as_millis())?;
        let jobs: Vec<Job> = names
            .into_iter()
            .map(|name| Job {
                key: name.clone(),
                name,
                first_ms,
            })
            .collect();
        self.bus.publish_all_detached(jobs).await?;
        Ok(())
    }

    /// Fills every slot of a worker with a slow job, and waits until all have started.
    ///
    /// # Errors
    /// When the wait times out.
    pub async fn occupy(&self, worker: &Worker, first: Duration) -> Result<(), BoxError> {
        self.publish(slow(), first).await?;
        self.until(|lines| {
            slow().all(|name| lines.contains(&format!("{} starts {name}", worker.name)))
        })
        .await
    }

    /// Publishes events for 200 new keys, and measures how long after `since` they and the interrupted jobs finish.
    ///
    /// # Errors
    /// When the wait times out.
    pub async fn measure(&self, since: Instant) -> Result<Waited, BoxError> {
        let fresh = || (0..200).map(|number| format!("fresh-{number}"));
        self.publish(fresh(), Duration::ZERO).await?;
        let busy: HashSet<u8> = slow().map(|name| lane_of(&name)).collect();
        let mut left: BTreeMap<String, bool> = fresh()
            .chain(slow())
            .map(|name| (name.clone(), busy.contains(&lane_of(&name))))
            .collect();
        let mut waited = Waited::default();
        self.until(|lines| {
            let ended: HashSet<&str> = lines
                .iter()
                .filter_map(|line| Some(line.split_once(" ends ")?.1))
                .collect();
            left.retain(|name, busy| {
                let is_left = !ended.contains(name.as_str());
                if is_left {
                    *(if *busy {
                        &mut waited.busy
                    } else {
                        &mut waited.idle
                    }) = since.elapsed() + LOOK;
                }
                is_left
            });
            left.is_empty()
        })
        .await
        .map_err(|error| format!("{error}\nleft: {left:?}"))?;
        Ok(waited)
    }

    /// Waits until all slow jobs have ended, and returns how often each was started.
    ///
    /// # Errors
    /// When the wait times out.
    pub async fn starts(&self) -> Result<Vec<usize>, BoxError> {
        let has = |lines: &[String], what: &str, name: &str| {
            lines
                .iter()
                .filter(|line| line.ends_with(&format!(" {what} {name}")))
                .count()
        };
        self.until(|lines| slow().all(|name| has(lines, "ends", &name) > 0))
            .await?;
        let lines = crate::crash::lines(&self.journal);
        Ok(slow().map(|name| has(&lines, "starts", &name)).collect())
    }

    async fn until(&self, mut reached: impl FnMut(&[String]) -> bool) -> Result<(), BoxError> {
        let began = Instant::now();
        loop {
            let lines = crate::crash::lines(&self.journal);
            if reached(&lines) {
                return Ok(());
            }
            if began.elapsed() > WAIT_TIMEOUT {
                return Err(format!(
                    "it did not happen in {WAIT_TIMEOUT:?}; the journal ends with {:#?}",
                    lines.last()
                )
                .into());
            }
            // sleep: real processes take real time.
            tokio::time::sleep(LOOK).await;
        }
    }
}

fn slow() -> impl Iterator<Item = String> {
    (0..SLOTS).map(|number| format!("slow-{number}"))
}

/// A dedicated PostgreSQL server, which stops when its test ends.
#[cfg(feature = "postgres")]
#[derive(Debug)]
pub struct Server {
    cluster: relaybus_servers::cluster::Cluster,
    _keeper: relaybus_servers::cluster::Keeper,
}

/// A way to restart the server.
#[cfg(feature = "postgres")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A clean shutdown, followed by a start.
    Fast,
    /// An immediate shutdown, which is like a crash, followed by a start.
    Immediate,
    /// One backend is killed, which makes the server terminate all others.
    Backend,
}

#[cfg(feature = "postgres")]
impl Server {
    /// Makes and starts a server in a folder.
    ///
    /// # Errors
    /// When its programs are not there, or fail.
    pub fn start(folder: &Path) -> Result<Self, BoxError> {
        use std::os::unix::fs::PermissionsExt as _;

        use relaybus_servers::cluster::{Cluster, programs};
        const SETTINGS: &str =
            "fsync = off\nfull_page_writes = off\nshared_buffers = 32MB\nmax_connections = 100\n";
        let programs =
            programs().ok_or("no PostgreSQL is installed: run `cargo xtask services up` first")?;
        // The server's user needs access to this folder.
        std::fs::set_permissions(folder, std::fs::Permissions::from_mode(0o755))?;
        let cluster = Cluster::create(programs, &folder.join("server"), SETTINGS)?;
        let server = Self {
            _keeper: cluster.keeper()?,
            cluster,
        };
        server.cluster.start()?;
        Ok(server)
    }

    /// An empty schema on this server.
    #[must_use]
    pub fn database(&self) -> TestDatabase {
        TestDatabase::postgres_schema_on(&self.cluster.url())
    }

    /// Injects the fault, and returns how long the server was unavailable.
    ///
    /// # Errors
    /// When the server cannot be stopped or restarted.
    pub async fn harm(&self, fault: Fault) -> Result<Duration, BoxError> {
        use sqlx::{ConnectOptions as _, Row as _};
        let options: sqlx::postgres::PgConnectOptions = self.cluster.url().parse()?;
        let began = Instant::now();
        match fault {
            Fault::Fast => self.cluster.stop("fast")?,
            Fault::Immediate => self.cluster.stop("immediate")?,
            Fault::Backend => {
                let mut connection = options.connect().await?;
                let row = sqlx::raw_sql("SELECT pg_backend_pid()")
                    .fetch_one(&mut connection)
                    .await?;
                let process: i32 = row.try_get(0)?;
                let mut kill = relaybus_servers::cluster::as_server(Path::new("kill"));
                relaybus_servers::run(kill.args(["-9", &process.to_string()]))?;
                while sqlx::raw_sql("SELECT 1")
                    .execute(&mut connection)
                    .await
                    .is_ok()
                {}
            }
        }
        if fault != Fault::Backend {
            self.cluster.start()?;
        }
        while options.connect().await.is_err() {
            // sleep: real processes take real time.
            tokio::time::sleep(LOOK).await;
        }
        Ok(began.elapsed())
    }
}
