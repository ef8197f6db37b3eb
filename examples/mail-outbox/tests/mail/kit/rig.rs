//! One test's database, with the ways to use it: in this process, through the CLI, and through worker processes.

use std::process::{Command, Output};
use std::thread;
use std::time::Duration;

use clap::Parser;
use mail_outbox::{
    Entry, HANDLER, Job, JobRef, JobState, Key, Kind, NewJob, Outbox, StoreOptions, WorkOptions,
};
use mongodb::bson::{RawDocumentBuf, doc};
use mongodb::{Client, Database};
use relaybus::admin::{Action, Actor, Admin, DeliveryId, Explanation};
use relaybus::clock::Timestamp;
use relaybus::event::EventId;
use relaybus::store::{EventStore, PurgeRequest};
use relaybus_servers::mongodb::SERVICE;
use relaybus_servers::{Folder, Process};
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};

use super::{DAY, ShiftedClock, eventually, job};

const TEMPLATES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/templates");

/// Default flags that keep the tests fast. A test's own flags override them.
const FAST: &str = "--poll 100ms --retry-delay 1ms --smtp-timeout 5m";

pub(crate) struct Rig {
    pub(crate) options: StoreOptions,
    /// An outbox for enqueueing and inspecting jobs. It sends no mail.
    pub(crate) outbox: Outbox,
    /// The clock of `outbox` and of the workers in this process. MongoDB uses its server's clock instead.
    pub(crate) clock: ShiftedClock,
    pub(crate) mongodb: Option<Database>,
    pub(crate) folder: Folder,
}

pub(crate) fn on_both_stores(test: impl AsyncFn(&Rig) + Sync) {
    thread::scope(|scope| {
        let named = |name: &str| thread::Builder::new().name(name.to_owned());
        named("sqlite")
            .spawn_scoped(scope, || on_sqlite(&test))
            .unwrap();
        named("mongodb")
            .spawn_scoped(scope, || on_mongodb(&test))
            .unwrap();
    });
}

pub(crate) fn on_sqlite(test: impl AsyncFn(&Rig)) {
    run(false, test);
}

pub(crate) fn on_mongodb(test: impl AsyncFn(&Rig)) {
    run(true, test);
}

fn run(is_mongodb: bool, test: impl AsyncFn(&Rig)) {
    // Background tasks run on the worker threads, so a test may block its own thread while it waits for a process.
    let runtime: Runtime = Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let rig: Rig = Rig::empty(is_mongodb).await;
        rig.outbox.setup().await.unwrap();
        test(&rig).await;
        rig.close().await;
    });
}

/// Parses the flags of `work`, with the defaults of the CLI.
pub(crate) fn work_options(smtp: &str, flags: &str) -> WorkOptions {
    #[derive(Parser)]
    #[command(args_override_self = true)]
    struct Work {
        #[command(flatten)]
        options: WorkOptions,
    }
    let fixed: [&str; 5] = ["work", "--smtp", smtp, "--templates", TEMPLATES];
    Work::parse_from(fixed.into_iter().chain(flags.split_whitespace())).options
}

impl Rig {
    /// Returns a database that has not been set up.
    pub(crate) async fn empty(is_mongodb: bool) -> Self {
        let folder: Folder = Folder::new("mail").unwrap();
        let mut store: String = format!("sqlite://{}/mail.db", folder.path().display());
        let mut mongodb: Option<Database> = None;
        if is_mongodb {
            let server = SERVICE.shared().unwrap();
            let (hosts, query) = server.split_once('?').unwrap_or((&server, ""));
            let name = folder.path().file_name().unwrap().display();
            store = format!("{}/{name}?{query}", hosts.trim_end_matches('/'));
            mongodb = Client::with_uri_str(&store)
                .await
                .unwrap()
                .default_database();
        }
        let options = StoreOptions {
            store,
            namespace: "mail".to_owned(),
            seal_keys: None,
        };
        let clock = ShiftedClock::default();
        let outbox: Outbox = Outbox::open(&options, None, clock.clone()).await.unwrap();
        Self {
            options,
            outbox,
            clock,
            mongodb,
            folder,
        }
    }

    pub(crate) async fn close(self) {
        self.outbox.bus().stop().await.unwrap();
        if let Some(database) = &self.mongodb {
            database.drop().await.unwrap();
        }
    }

    pub(crate) async fn enqueue(&self, job: NewJob) -> String {
        let enqueue = self
            .outbox
            .bus()
            .transaction(async |tx| self.outbox.enqueue(tx, &job).await);
        let enqueued = enqueue.await.unwrap();
        assert!(!enqueued.duplicate, "`{}` is a duplicate", job.key);
        enqueued.id
    }

    /// Opens a worker in this process. It does nothing until the test starts or drains its bus.
    pub(crate) async fn worker(&self, smtp: &str, flags: &str) -> Outbox {
        let work: WorkOptions = work_options(smtp, &format!("{FAST} {flags}"));
        Outbox::open(&self.options, Some(&work), self.clock.clone())
            .await
            .unwrap()
    }

    /// Lets a new worker run all due jobs, and stops it.
    pub(crate) async fn drain(&self, smtp: &str, flags: &str) {
        let worker: Outbox = self.worker(smtp, flags).await;
        worker.bus().drain().await.unwrap();
        worker.bus().stop().await.unwrap();
    }

    /// Runs a new worker until a job has reached `state`, and stops it.
    pub(crate) async fn work_until(
        &self,
        smtp: &str,
        flags: &str,
        id: &str,
        state: JobState,
    ) -> Job {
        let worker: Outbox = self.worker(smtp, flags).await;
        worker.bus().start().await.unwrap();
        let job: Job = self.wait_for(id, state).await;
        worker.bus().stop().await.unwrap();
        job
    }

    /// Starts `mail-outbox work`, and waits until it runs.
    pub(crate) fn worker_process(&self, name: &str, smtp: &str, flags: &str) -> Process {
        let mut command: Command =
            self.command(&["work", "--smtp", smtp, "--templates", TEMPLATES]);
        command.args(flags.split_whitespace());
        let folder = self.folder.path().join(name);
        let mut process: Process = Process::start(command, &folder).unwrap();
        let log = || std::fs::read_to_string(folder.join("output")).unwrap_or_default();
        process
            .wait_until(|| log().contains("the worker has started"))
            .unwrap();
        process
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(std::env::var("CARGO_BIN_EXE_mail-outbox").unwrap());
        command.env_clear().env("MAIL_STORE", &self.options.store);
        command
            .current_dir(env!("CARGO_MANIFEST_DIR"))
            .args(arguments);
        command
    }

    /// Runs a command that must succeed, and returns its result.
    pub(crate) fn cli(&self, arguments: &[&str]) -> Value {
        let output: Output = self.command(arguments).output().unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// Runs a command that must fail, and returns its error message.
    pub(crate) fn cli_error(&self, arguments: &[&str]) -> String {
        let output: Output = self.command(arguments).output().unwrap();
        let message: String = String::from_utf8(output.stderr).unwrap();
        assert!(
            matches!(output.status.code(), Some(1 | 2)),
            "{}: {message}",
            output.status
        );
        message
    }

    pub(crate) async fn get(&self, id: &str) -> Job {
        self.outbox.get(id).await.unwrap()
    }

    pub(crate) async fn wait_for(&self, id: &str, state: JobState) -> Job {
        let what: String = format!("the job is {state:?}");
        eventually(&what, async || self.get(id).await.state == state).await;
        self.get(id).await
    }

    pub(crate) async fn entries(&self, id: &str) -> Vec<Entry> {
        self.outbox.audit(id).await.unwrap().entries
    }

    pub(crate) async fn kinds(&self, id: &str) -> Vec<Kind> {
        self.entries(id)
            .await
            .iter()
            .map(|entry| entry.kind)
            .collect()
    }

    pub(crate) async fn job_ref(&self, id: &str) -> JobRef {
        self.entries(id).await.pop().unwrap().job
    }

    pub(crate) async fn key(&self, id: &str) -> Option<Key> {
        self.outbox
            .tables()
            .key(&self.job_ref(id).await)
            .await
            .unwrap()
    }

    pub(crate) async fn explain(&self, id: &str) -> Explanation {
        self.outbox
            .bus()
            .admin()
            .explain(&delivery_id(id))
            .await
            .unwrap()
    }

    /// Makes a delayed job due.
    pub(crate) async fn run_now(&self, id: &str) {
        self.act(Action::RunNow {
            delivery: delivery_id(id),
        })
        .await;
    }

    /// Takes the lease away from the worker that runs a job, without telling that worker.
    pub(crate) async fn end_lease(&self, id: &str) {
        let session: String = self.explain(id).await.delivery.unwrap().session.unwrap();
        self.act(Action::EndSession { session }).await;
    }

    async fn act(&self, action: Action) {
        let admin: Admin = self.outbox.bus().admin();
        let plan = admin.plan(action).await.unwrap();
        admin.act(plan, &Actor::new("test"), "").await.unwrap();
    }

    /// Purges jobs with the default retention, as if `elapsed` had passed since the test started.
    pub(crate) async fn purge_at(&self, elapsed: Duration) {
        let defaults: WorkOptions = work_options("smtp://127.0.0.1", "");
        if self.mongodb.is_none() {
            // The SQLite store never purges its newest event.
            let newest: String = format!("newest{}", elapsed.as_secs());
            self.enqueue(NewJob {
                delay: Some(100 * DAY),
                ..job(&newest)
            })
            .await;
            let clock = ShiftedClock::default();
            clock.advance(elapsed);
            let worker: Outbox = Outbox::open(&self.options, Some(&defaults), clock)
                .await
                .unwrap();
            worker.bus().purge_expired().await.unwrap();
            worker.bus().stop().await.unwrap();
            return;
        }
        // The test cannot move the clock of a MongoDB server, so it computes the cutoffs itself.
        let now: Timestamp = self
            .outbox
            .bus()
            .admin()
            .now()
            .await
            .unwrap()
            .after(elapsed);
        let mut request = PurgeRequest::new(100);
        request.completed_before = Some(now.before(defaults.retain_completed));
        request.dead_before = Some(now.before(defaults.retain_failed));
        while self
            .outbox
            .bus()
            .store()
            .parts()
            .retention
            .purge(&request)
            .await
            .unwrap()
            .more
        {}
    }

    /// Returns whether `text` occurs anywhere in the SQLite files or in the MongoDB documents.
    pub(crate) async fn database_contains(&self, text: &str) -> bool {
        let mut bytes: Vec<u8> = Vec::new();
        if let Some(database) = &self.mongodb {
            for name in database.list_collection_names().await.unwrap() {
                let collection = database.collection::<RawDocumentBuf>(&name);
                let mut cursor = collection.find(doc! {}).await.unwrap();
                while cursor.advance().await.unwrap() {
                    bytes.extend(cursor.current().as_bytes());
                }
            }
        } else {
            // Reading the files in this process would release its SQLite locks.
            let mut cat = Command::new("cat");
            cat.current_dir(self.folder.path())
                .args(["mail.db", "mail.db-wal"]);
            bytes = cat.output().unwrap().stdout;
        }
        assert!(!bytes.is_empty());
        String::from_utf8_lossy(&bytes).contains(text)
    }
}

fn delivery_id(id: &str) -> DeliveryId {
    DeliveryId::new(HANDLER, EventId::new(id).unwrap())
}
