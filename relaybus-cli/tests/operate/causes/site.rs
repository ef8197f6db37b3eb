//! The environment of one incident: a database, worker processes, a publisher without handlers, and
//! an operator's shell.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use relaybus::clock::VirtualClock;
use relaybus::observe::ErrorInfo;
use relaybus::store::EventStore;
use relaybus::{DeadLettered, Envelope, Error, Handler, RelayBus};
use relaybus_servers::{Process, postgres};
use relaybus_tests::database::{StoreOptions, TestDatabase};
use serde_json::Value;
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{ConnectOptions, Connection, Executor, PgConnection};
use tokio::runtime::Runtime;

use super::worker::{Job, OLD, ROLE, WORK};
use crate::browser::browse_with;
use crate::incident_drill::until;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Store {
    Sqlite,
    Postgres,
    MongoDb,
}

/// A callback that ends a transaction which the test holds open.
type Release = Box<dyn FnOnce(&mut Site)>;

pub(super) struct Site {
    workers: Vec<Process>,
    publisher: RelayBus,
    runtime: Runtime,
    variables: Vec<(&'static str, String)>,
    /// The name of the running test. Worker processes are started by re-executing this test.
    test: String,
    /// The ids of the events that must be handled.
    published: Vec<String>,
    handlers: Vec<&'static str>,
    is_supervised: bool,
    keeps_publishing: bool,
    release: Option<Release>,
    database: TestDatabase,
}

impl Site {
    pub(super) fn new(store: Store, test: &str) -> Self {
        let runtime = Runtime::new().unwrap();
        let database = match store {
            Store::Sqlite => TestDatabase::sqlite(),
            // Use a separate database, or this store would also report the lock waits of other tests.
            Store::Postgres => {
                TestDatabase::postgres_database_on(&postgres::SERVICE.shared().unwrap())
            }
            Store::MongoDb => TestDatabase::mongodb(),
        };
        let publisher: RelayBus = runtime.block_on(async {
            let store = database.open_with(StoreOptions::default()).await;
            store.setup().await.unwrap();
            RelayBus::builder(store)
                .source("api")
                .transaction_timeout("10m")
                .build()
                .unwrap()
        });
        let mut variables = vec![
            ("RELAYBUS_STORE", database.address().to_owned()),
            ("RELAYBUS_ACTOR", "maria".to_owned()),
        ];
        if store != Store::Sqlite {
            variables.push(("RELAYBUS_SCHEMA", database.name().to_owned()));
        }
        Self {
            workers: Vec::new(),
            publisher,
            runtime,
            variables,
            test: test.to_owned(),
            published: Vec::new(),
            handlers: vec![WORK],
            is_supervised: false,
            keeps_publishing: false,
            release: None,
            database,
        }
    }

    /// Runs a play of `browser.mjs` on the site's dashboard.
    pub(super) fn browse(&self, play: &str, text: &str) {
        let mut cli = Command::new(env!("CARGO_BIN_EXE_relaybus"));
        cli.envs(self.variables.clone());
        browse_with(cli, self.database.folder(), [play, "on", text]);
    }

    /// Sets a timer of the key `acme` that has been due for an hour. A server uses its own clock, so there it is due in a second.
    pub(super) fn set_an_overdue_timer(&self, name: &str) {
        self.runtime.block_on(async {
            let options = StoreOptions {
                timers: true,
                ..StoreOptions::default()
            };
            let store = self.database.open_with(options).await;
            store.setup().await.unwrap();
            let earlier: SystemTime = SystemTime::now() - Duration::from_secs(3_600);
            let bus = RelayBus::builder(store).clock(VirtualClock::starting_at(earlier.into()));
            let bus = bus.build().unwrap();
            let publish = bus.publish_detached(job(Some("acme"), ""));
            publish.delay("1s").timer(name).await.unwrap();
        });
    }

    /// Makes a dead letter of the key `acme`, whose `DeadLettered` event has been handled.
    pub(super) fn announce_a_death(&self) {
        self.runtime.block_on(async {
            let reject = async |_: Envelope<Job>, _| {
                Err::<(), _>(Error::non_retryable("the account is closed"))
            };
            let bus = RelayBus::builder(self.database.open().await)
                .handler(Handler::new(WORK, reject))
                .handler(Handler::new(
                    "alerts",
                    |_: Envelope<DeadLettered>, _| async {},
                ));
            let bus: RelayBus = bus.build().unwrap();
            bus.drain().await.unwrap();
            bus.publish_detached(job(Some("acme"), "")).await.unwrap();
            assert_eq!(bus.drain().await.unwrap(), 2);
            bus.stop().await.unwrap();
        });
    }

    pub(super) fn dump(&self) -> String {
        self.runtime.block_on(self.database.dump())
    }

    fn file(&self, name: &str) -> PathBuf {
        self.database.folder().join(name)
    }

    fn lines(&self, file: &str) -> Vec<String> {
        let text: String = std::fs::read_to_string(self.file(file)).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    pub(super) fn set(&self, fault: &str) {
        std::fs::write(self.file(fault), "").unwrap();
    }

    pub(super) fn clear(&self, fault: &str) {
        std::fs::remove_file(self.file(fault)).unwrap();
    }

    /// Starts a worker process with `traits` as its options (see `worker::ROLE`), and returns its process id.
    pub(super) fn start(&mut self, traits: &[&str]) -> u32 {
        self.is_supervised |= traits.contains(&"supervised");
        self.handlers.extend(traits.contains(&OLD).then_some(OLD));
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args(["--exact", &self.test, "--nocapture"])
            .envs(self.variables.clone())
            .env(ROLE, traits.join(" "));
        let process: Process = Process::start(command, self.database.folder()).unwrap();
        let id: u32 = process.id().unwrap();
        until(|| {
            self.lines("started")
                .contains(&id.to_string())
                .then_some(())
                .ok_or_else(|| process.output())
        });
        until(|| {
            let all = self
                .runtime
                .block_on(self.publisher.admin().subscriptions());
            let is_ready: bool = all.unwrap().iter().all(|one| one.is_ready);
            is_ready.ok_or_else(|| process.output())
        });
        self.workers.push(process);
        id
    }

    pub(super) fn stop_workers(&mut self) {
        self.set("stop");
        for mut worker in std::mem::take(&mut self.workers) {
            until(|| {
                (!worker.is_running())
                    .then_some(())
                    .ok_or_else(|| worker.output())
            });
        }
        self.clear("stop");
    }

    pub(super) fn kill_the_last_worker(&mut self) {
        self.keeps_publishing = false;
        self.workers.pop().unwrap().kill();
    }

    pub(super) fn freeze_workers(&self) {
        self.workers.iter().for_each(|one| one.freeze().unwrap());
    }

    pub(super) fn thaw_workers(&self) {
        self.workers.iter().for_each(|one| one.thaw().unwrap());
    }

    pub(super) fn keep_publishing(&mut self) {
        self.keeps_publishing = true;
    }

    /// Restarts crashed workers and publishes more events, if the incident is configured to do so.
    pub(super) fn keep_going(&mut self) {
        for worker in &mut self.workers {
            if self.is_supervised && !worker.is_running() {
                worker.restart().unwrap();
            }
        }
        if self.keeps_publishing && self.published.len() < 400 {
            self.publish(10, None, "");
        }
        // sleep: leaves CPU time for the other incident tests, which run in parallel.
        std::thread::sleep(std::time::Duration::from_millis(700));
    }

    /// Publishes `count` events, and returns the id of the last one.
    pub(super) fn publish(&mut self, count: usize, key: Option<&str>, fault: &str) -> String {
        for _ in 0..count {
            let id: String = format!("job-{}", self.published.len());
            let publish = self
                .publisher
                .publish_detached(job(key, fault))
                .id(id.as_str());
            self.runtime.block_on(publish.into_future()).unwrap();
            self.published.push(id);
        }
        self.published.last().unwrap().clone()
    }

    pub(super) fn publish_for_tomorrow(&self, count: usize) {
        for _ in 0..count {
            let publish = self.publisher.publish_detached(job(None, "")).delay("1d");
            self.runtime.block_on(publish.into_future()).unwrap();
        }
    }

    /// Locks the application's table, and returns the id of the server process that holds the lock.
    pub(super) fn lock_invoices(&mut self) -> i32 {
        let (connection, process) = self.runtime.block_on(async {
            let mut connection: PgConnection = PgConnection::connect(self.database.address())
                .await
                .unwrap();
            for sql in ["CREATE TABLE invoices (id serial)", "BEGIN; LOCK invoices"] {
                connection.execute(sql).await.unwrap();
            }
            let process = sqlx::query_scalar("SELECT pg_backend_pid()")
                .fetch_one(&mut connection)
                .await;
            (connection, process.unwrap())
        });
        self.release = Some(Box::new(|site| {
            site.runtime.block_on(connection.close()).unwrap()
        }));
        process
    }

    pub(super) fn lock_the_file(&mut self) {
        let file = SqliteConnectOptions::new().filename(self.database.address());
        let mut connection = self.runtime.block_on(file.connect()).unwrap();
        self.runtime
            .block_on(connection.execute("BEGIN IMMEDIATE"))
            .unwrap();
        self.release = Some(Box::new(|site| {
            site.runtime.block_on(connection.close()).unwrap()
        }));
    }

    /// Locks an ordering key by publishing in a transaction that stays open. A second publisher then times out on the
    /// lock, and a third keeps waiting.
    pub(super) fn contend_for_a_key(&mut self) {
        let publish = |bus: RelayBus, id: &'static str| async move {
            let inner: RelayBus = bus.clone();
            bus.transaction(async move |tx| inner.publish(tx, job(Some("acme"), "")).id(id).await)
                .await
        };
        let open = self.runtime.block_on(async {
            let mut open = self.publisher.begin().await.unwrap();
            let first = self
                .publisher
                .publish(open.store_transaction(), job(Some("acme"), ""));
            first.id("first").await.unwrap();
            let impatient =
                RelayBus::builder(self.publisher.store().clone()).transaction_timeout("2s");
            let error: Error = publish(impatient.build().unwrap(), "late")
                .await
                .unwrap_err();
            let message: String = ErrorInfo::of(&error).message;
            assert!(
                message.contains("waited for an ordering key") && message.contains("\"acme\""),
                "{message}"
            );
            open
        });
        let waiting = self
            .runtime
            .spawn(publish(self.publisher.clone(), "second"));
        self.published
            .extend(["first", "second"].map(str::to_owned));
        self.release = Some(Box::new(|site| {
            site.runtime.block_on(open.commit()).unwrap();
            site.runtime.block_on(waiting).unwrap().unwrap();
        }));
    }

    pub(super) fn release_locks(&mut self) {
        self.release.take().unwrap()(self);
    }

    /// Runs a shell command and returns its output. Accepts exit code 1, which means that the CLI found a problem or
    /// had nothing to do.
    fn sh(&self, line: &str) -> String {
        let programs: &Path = Path::new(env!("CARGO_BIN_EXE_relaybus")).parent().unwrap();
        let mut shell = Command::new("/bin/sh");
        let output = shell
            .args(["-c", line])
            .envs(self.variables.clone())
            .env("PATH", programs)
            .output()
            .unwrap();
        assert!(
            matches!(output.status.code(), Some(0 | 1)),
            "{line}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    }

    pub(super) fn says(&self, line: &str, text: &str) -> Result<(), String> {
        let printed: String = self.sh(line);
        printed.contains(text).then_some(()).ok_or(printed)
    }

    /// Returns the store's problems in the CLI's JSON format, without the cost of starting the CLI.
    pub(super) fn problems(&self) -> Vec<Value> {
        let problems = self
            .runtime
            .block_on(self.publisher.admin().needs())
            .unwrap();
        problems
            .iter()
            .map(|one| serde_json::to_value(one).unwrap())
            .collect()
    }

    /// Runs a suggested command. If the command is read-only, also runs the commands that its output suggests.
    pub(super) fn follow(&self, line: &str) {
        match line.split(' ').collect::<Vec<&str>>()[1..] {
            ["status"] => {}
            ["workers", ..] | ["handlers" | "explain" | "dead", _] => {
                let printed: String = self.sh(line);
                let suggested = printed
                    .lines()
                    .map(str::trim)
                    .filter(|line| line.starts_with("relaybus "));
                suggested.for_each(|line| self.follow(line));
            }
            ["end-session", _] => {
                self.sh(&format!("{line} --yes"));
                // Wait until another worker has taken over the deliveries, as the CLI advises.
                until(|| self.says("relaybus list --status processing", "No deliveries"));
            }
            _ => _ = self.sh(&format!("{line} --yes")),
        }
    }

    /// Runs the waiting retries now. `status` does not report a few retries as a problem, and with
    /// an ordinary retry policy they would run automatically.
    pub(super) fn run_retries(&self) {
        let totals = self
            .runtime
            .block_on(self.publisher.admin().overview())
            .unwrap()
            .totals;
        if !totals.retrying.is_zero() {
            self.sh(&format!("relaybus run-now {WORK} --yes"));
        }
    }

    pub(super) fn has_handled_everything(&self) -> Result<(), String> {
        self.handlers.iter().try_for_each(|handler| {
            let handled: Vec<String> = self.lines(handler);
            let missing = self.published.iter().find(|id| !handled.contains(id));
            missing.map_or(Ok(()), |id| Err(format!("{handler} has not handled {id}")))
        })
    }
}

fn job(key: Option<&str>, fault: &str) -> Job {
    Job {
        key: key.map(str::to_owned),
        fault: fault.to_owned(),
    }
}
