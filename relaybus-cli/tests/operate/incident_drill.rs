//! The setup of an incident drill: a service has failed, a release has renamed a handler, and a key is blocked.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::admin::{Action, Actor, DeadLetters, HandlerId, NeedKind};
use relaybus::bus::RelayBusBuilder;
use relaybus::retry::{Attempts, RetryOverrides};
use relaybus::store::EventStore;
use relaybus::{BoxError, DispatcherOptions, Envelope, Event, EventBatch, Handler, RelayBus};
use relaybus_servers::wait::Wait;
use relaybus_servers::{Folder, programs, tools};
use relaybus_stores::SqliteStore;
use relaybus_stores::sqlite::Durability;
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;

use crate::blocker::Blocker;

pub(crate) const HOSTILE: &str =
    "--x'\"\\ $(touch pwned)`id` <img src=x onerror=alert(1)>\u{1b}[2J\u{9b}\r\n\u{202e}שלום&#";
pub(crate) const SECRET: &str = "correcthorse";

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct Placed {
    note: String,
    password: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("product.changed.v1")]
struct Changed {}

#[derive(Event, Serialize, Deserialize)]
#[event("customer.updated.v1", key = customer)]
struct Updated {
    customer: String,
    revision: usize,
    email: String,
}

/// The services that handlers call.
#[derive(Default)]
struct World {
    is_back: AtomicBool,
    calls: Mutex<Vec<String>>,
}

impl World {
    fn call(
        &self,
        what: String,
        error: Option<String>,
    ) -> std::future::Ready<Result<(), BoxError>> {
        if let Some(error) = error.filter(|_| !self.is_back.load(Ordering::SeqCst)) {
            return std::future::ready(Err(error.into()));
        }
        self.calls.lock().unwrap().push(what);
        std::future::ready(Ok(()))
    }
}

type Configure<S> = fn(RelayBusBuilder<S>) -> RelayBusBuilder<S>;

pub(crate) struct Evening {
    pub(crate) bus: RelayBus,
    pub(crate) runtime: Runtime,
    world: Arc<World>,
    variables: Vec<(&'static str, String)>,
    pub(crate) folder: Folder,
}

impl Evening {
    pub(crate) fn on_sqlite() -> Self {
        Self::in_a_file(|builder| builder)
    }

    /// An evening on SQLite whose handlers have no subscriptions, and can therefore miss events.
    pub(crate) fn without_subscriptions() -> Self {
        Self::in_a_file(|builder| builder.durable_subscriptions(false))
    }

    fn in_a_file(configure: Configure<SqliteStore>) -> Self {
        let variables = vec![("RELAYBUS_STORE", "orders.db".to_owned())];
        Self::configured(variables, configure, async |folder| {
            SqliteStore::builder(folder.join("orders.db"))
                .durability(Durability::Normal)
                .build()
                .await
                .unwrap()
        })
    }

    pub(crate) fn on<S: EventStore + Clone>(
        variables: Vec<(&'static str, String)>,
        open: impl AsyncFnOnce(&Path) -> S,
    ) -> Self {
        Self::configured(variables, |builder| builder, open)
    }

    fn configured<S: EventStore + Clone>(
        variables: Vec<(&'static str, String)>,
        configure: Configure<S>,
        open: impl AsyncFnOnce(&Path) -> S,
    ) -> Self {
        let (folder, runtime, world) = (
            Folder::new("evening").unwrap(),
            Runtime::new().unwrap(),
            Arc::default(),
        );
        let bus = runtime.block_on(async {
            let store = open(folder.path()).await;
            store.setup().await.unwrap();
            let old = service(RelayBus::builder(store.clone()), &world, "search.reindex");
            // Publish before the service's new version starts, or its renamed handler would be reported as missing
            // these events.
            old.publish_all_detached((0..18).map(|_| Changed {}).collect::<EventBatch>())
                .await
                .unwrap();
            let new = service(configure(RelayBus::builder(store)), &world, "search.index");
            new.start().await.unwrap();
            old.publish_all_detached((0..120).map(|_| placed("")).collect::<EventBatch>())
                .await
                .unwrap();
            for revision in 1..=8 {
                let id = format!("0193d2b{revision}-1c40-7c3a-9f55-2a41c0e7d8b1");
                old.publish_detached(updated("customer-8841", revision))
                    .id(id)
                    .await
                    .unwrap();
            }
            new
        });
        let evening = Self {
            bus,
            runtime,
            world,
            variables,
            folder,
        };
        evening.until_stuck(120, 1);
        evening
    }

    /// Adds a dead letter and a blocked key, with hostile text in their ids, keys, payloads and
    /// errors.
    pub(crate) fn turn_hostile(&self) {
        self.runtime.block_on(async {
            let dead = self
                .bus
                .publish_detached(placed(HOSTILE))
                .id(HOSTILE)
                .key(HOSTILE);
            dead.header("authorization", SECRET).await.unwrap();
            for revision in 1..=20 {
                self.bus
                    .publish_detached(updated(HOSTILE, revision))
                    .id(format!("{HOSTILE}{revision}"))
                    .await
                    .unwrap();
            }
        });
        self.until_stuck(121, 2);
    }

    /// Adds `count` dead letters, so that an action on them needs several steps.
    pub(crate) fn add_dead_letters(&self, count: u64) {
        let more: EventBatch = (0..count).map(|_| placed("")).collect();
        self.runtime
            .block_on(async { self.bus.publish_all_detached(more).await.unwrap() });
        until(|| {
            (self.dead() >= 120 + count)
                .then_some(())
                .ok_or(self.dead().to_string())
        });
    }

    pub(crate) fn is_on_mongodb(&self) -> bool {
        let mut variables = self.variables.iter();
        variables.any(|(name, value)| *name == "DATABASE_URL" && value.starts_with("mongodb"))
    }

    pub(crate) fn dead(&self) -> u64 {
        self.runtime.block_on(self.bus.statistics()).unwrap().dead
    }

    /// Starts to discard all dead letters on SQLite and makes the second step fail. Returns the
    /// number of the unfinished action.
    pub(crate) fn interrupt_a_discard(&self) -> u64 {
        let (admin, actor) = (self.bus.admin(), Actor::new("maria"));
        let _blocker = Blocker::sqlite_trigger(self, "SELECT RAISE(ABORT, 'interrupted')");
        self.runtime.block_on(async {
            let selection = DeadLetters::of(HandlerId::from_static("billing.invoice"));
            let plan = admin.plan(Action::Discard { selection }).await.unwrap();
            admin.act(plan, &actor, "on call").await.unwrap_err();
            let action = admin.actions(None, 1).await.unwrap().remove(0);
            assert_eq!((action.count, action.is_finished), (500, false));
            action.number
        })
    }

    pub(crate) fn calls(&self) -> usize {
        self.world.calls.lock().unwrap().len()
    }

    fn until_stuck(&self, dead: u64, keys: usize) {
        until(|| {
            let all = self.runtime.block_on(self.bus.admin().overview()).unwrap();
            let held: usize = all.handlers.iter().map(|view| view.held_keys.len()).sum();
            let is_stuck = (all.totals.dead.number(), held, all.versions.len()) == (dead, keys, 1);
            (is_stuck && all.needs.iter().any(|need| need.kind == NeedKind::NoWorker))
                .then_some(())
                .ok_or(format!("{:?}", all.needs))
        });
    }

    pub(crate) fn services_are_back(&self) {
        self.world.is_back.store(true, Ordering::SeqCst);
    }

    /// Waits until no delivery is left, then checks that each event was handled once and in key
    /// order.
    pub(crate) fn until_mended(&self) {
        until(|| {
            let left = self.runtime.block_on(self.bus.statistics()).unwrap();
            (left.pending + left.processing + left.dead == 0)
                .then_some(())
                .ok_or(format!("{left:?}"))
        });
        let calls = self.world.calls.lock().unwrap();
        let revisions: Vec<usize> = calls.iter().flat_map(|call| call.parse()).collect();
        assert_eq!((calls.len(), revisions), (120 + 18 + 8, (1..=8).collect()));
    }

    /// Builds a command whose environment has `relaybus` on the path and names the drill's store.
    pub(crate) fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let ours = Path::new(env!("CARGO_BIN_EXE_relaybus"))
            .parent()
            .unwrap()
            .display();
        let mut command = Command::new(program);
        command
            .current_dir(self.folder.path())
            .envs(self.variables.clone())
            .env("RELAYBUS_ACTOR", "maria");
        command
            .env("PATH", format!("{ours}:{}", std::env::var("PATH").unwrap()))
            .env_remove("BASH_ENV");
        command
    }

    /// Runs a shell command, asserts its exit code, and returns its output.
    #[track_caller]
    pub(crate) fn sh(&self, code: i32, line: &str) -> String {
        let output = self.command("bash").args(["-c", line]).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}\n{text}");
        text
    }
}

fn placed(note: &str) -> Placed {
    Placed {
        note: note.to_owned(),
        password: SECRET.to_owned(),
    }
}

fn updated(customer: &str, revision: usize) -> Updated {
    Updated {
        customer: customer.to_owned(),
        revision,
        email: "ada@example.org".to_owned(),
    }
}

fn service(
    builder: RelayBusBuilder<impl EventStore>,
    world: &Arc<World>,
    search: &str,
) -> RelayBus {
    let [tax, index, crm] = [(); 3].map(|()| world.clone());
    let invoice = Handler::new("billing.invoice", move |event: Envelope<Placed>, _| {
        let error = match event.payload.note.as_str() {
            "" => "tax service answered 503 Service Unavailable".to_owned(),
            note => format!(
                "{} is wrong {note}{}",
                event.payload.password,
                "x".repeat(1 << 20)
            ),
        };
        tax.call("invoice".into(), Some(error))
    });
    let sync = Handler::new("crm.sync", move |event: Envelope<Updated>, _| {
        let error = "CRM answered 409: contact is locked by import 5512";
        crm.call(
            event.payload.revision.to_string(),
            (event.payload.revision == 1).then(|| error.into()),
        )
    });
    // With jitter, a retry delay is a random fraction of this, and it must outlast the test.
    let long = Some(Duration::from_secs(3_000 * 86_400));
    let bus = builder
        .source("orders")
        .version("2.14.0")
        .dispatcher(DispatcherOptions::default().poll_interval("200ms"))
        .handler(
            invoice
                .on_dead(relaybus::OnDead::Release)
                .retry(RetryOverrides {
                    attempts: Some(Attempts::Limited(1)),
                    ..RetryOverrides::NONE
                }),
        )
        .handler(sync.retry(RetryOverrides {
            initial_delay: long,
            max_delay: long,
            ..RetryOverrides::NONE
        }))
        .handler(Handler::new(search, move |_: Envelope<Changed>, _| {
            index.call("index".into(), None)
        }));
    bus.build().unwrap().any()
}

#[track_caller]
pub(crate) fn until<T>(look: impl FnMut() -> Result<T, String>) -> T {
    let wait = Wait::at_most(Duration::from_secs(180)).every(Duration::from_millis(100));
    match wait.blocking(look) {
        Ok(found) => found,
        Err(seen) => panic!("{seen}"),
    }
}

pub(crate) fn installed(package: &str, name: &str) -> std::path::PathBuf {
    programs::ensure(package, "leave out the test `operate`", || {
        tools::on_path(name)
    })
    .unwrap()
}
