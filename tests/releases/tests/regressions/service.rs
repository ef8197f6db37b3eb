//! An ordinary service: `service setup|work|publish <store> [scheduling] [timers] [default-poll]`.
//!
//! This file is compiled against every compared release, so it may use only the API that they share. The store is the path of a
//! SQLite file, a `postgres://` URL, or a `mongodb://` URL that names a database.
//!
//! `work` and `publish` print `ready`, and exit when their standard input closes. For each line `<kind> <id>` of input, `publish`
//! commits one transaction and prints `published <id>`. A handler prints `handled <id>` when it succeeds.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use relaybus::store::EventStore;
use relaybus::{
    BoxError, DispatcherOptions, Envelope, Error, Event, EventBatch, Handler, RelayBus, RetryPolicy,
};
use relaybus_stores::mongodb::MongoOptions;
use relaybus_stores::sqlite::Durability;
use relaybus_stores::{MongoStore, PostgresStore, SqliteStore};
use serde::{Deserialize, Serialize};
use sqlx::sqlite::{SqliteConnectOptions, SqlitePool};

type Result<T = ()> = std::result::Result<T, BoxError>;

/// Long enough that waiting for a poll cannot be confused with a slow machine.
pub(crate) const POLL: Duration = Duration::from_secs(8);
/// The handler of the `long` event returns when this file appears in the working directory.
pub(crate) const END_OF_CALL: &str = "end-of-call";
/// How often a payment is retried or postponed.
const REPEATS: u64 = 3;
/// The delay of a retry or postponement. If it were shorter, a slow worker would find the event due again in its very
/// next claim.
const REPEAT_DELAY: Duration = Duration::from_millis(600);
/// The events of the blocked key. The first one is postponed for an hour.
const BLOCKED_EVENTS: usize = 1_000;
const BACKLOG: usize = 10_000;
const TENANTS: usize = 100;

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1", key = id)]
struct Order {
    id: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("payment.requested.v1", key = id)]
struct Payment {
    id: String,
    /// `paid`, `retried`, `postponed` or `blocked`.
    kind: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("export.requested.v1", key = id)]
struct Export {
    id: String,
    is_long: bool,
}

#[derive(Event, Serialize, Deserialize)]
#[event("mail.requested.v1", tenant = account)]
struct Mail {
    account: String,
}

/// Adds a no-op `timers` method for releases that lack it. In newer releases, the builder's real method takes
/// precedence.
trait WithoutTimers: Sized {
    fn timers(self, _: bool) -> Self {
        self
    }
}

impl<T> WithoutTimers for T {}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [role, url, options @ ..] = &arguments[..] else {
        return Err(
            "usage: service setup|work|publish <store> [scheduling] [timers] [default-poll]".into(),
        );
    };
    let [scheduling, timers]: [bool; 2] =
        ["scheduling", "timers"].map(|name| options.iter().any(|option| option == name));
    if url.starts_with("postgres") {
        let store = PostgresStore::builder(url)
            .scheduling(scheduling)
            .timers(timers)
            .build()?;
        let own = async |bus: &RelayBus<PostgresStore>, order: Order| {
            let mut tx = bus.store().pool().begin().await?;
            bus.publish(&mut tx, order).await?;
            Ok(tx.commit().await?)
        };
        run(role, store, scheduling, own).await
    } else if url.starts_with("mongodb") {
        let options = MongoOptions::new().scheduling(scheduling).timers(timers);
        let own = async |bus: &RelayBus<MongoStore>, order: Order| {
            let mut session = bus.store().client().start_session().await?;
            session.start_transaction().await?;
            bus.publish(&mut session, order).await?;
            Ok(session.commit_transaction().await?)
        };
        run(role, options.connect(url).await?, scheduling, own).await
    } else {
        let builder = SqliteStore::builder(url)
            .durability(Durability::Normal)
            .scheduling(scheduling)
            .timers(timers);
        let pool = SqlitePool::connect_lazy_with(SqliteConnectOptions::new().filename(url));
        let own = async |bus: &RelayBus<SqliteStore>, order: Order| {
            let mut tx = pool.begin_with("BEGIN IMMEDIATE").await?;
            bus.publish(&mut tx, order).await?;
            Ok(tx.commit().await?)
        };
        run(role, builder.build().await?, scheduling, own).await
    }
}

/// Runs the service in the given role. The callback `own` publishes an order in a transaction that the application
/// manages.
async fn run<S: EventStore>(
    role: &str,
    store: S,
    scheduling: bool,
    own: impl AsyncFn(&RelayBus<S>, Order) -> Result,
) -> Result {
    if role == "setup" {
        store.setup().await?;
        exit();
    }
    // A lease renewal also redistributes lanes, and would hide a wait for a poll. The long lease avoids renewals during
    // the scenario.
    let mut options = DispatcherOptions::default().lease("1h");
    if !std::env::args().any(|option| option == "default-poll") {
        options = options.poll_interval(POLL);
    }
    let mut builder = RelayBus::builder(store)
        .setup_store(false)
        .durable_subscriptions(true) // Releases before 0.12.0 do not subscribe by default.
        .dispatcher(options.enabled(role == "work"))
        .retry(RetryPolicy {
            initial_delay: REPEAT_DELAY,
            max_delay: REPEAT_DELAY,
            ..RetryPolicy::default()
        });
    for handler in handlers(scheduling) {
        builder = builder.handler(handler);
    }
    let bus: RelayBus<S> = builder.build()?;
    bus.start().await?;
    println!("ready");
    for line in std::io::stdin().lines() {
        let line: String = line?;
        match line.split_once(' ').ok_or("expected `<kind> <id>`")? {
            ("own", id) => own(&bus, Order { id: id.to_owned() }).await?,
            (kind, id) => publish(&bus.any(), kind, id.to_owned()).await?,
        }
        println!("published {}", line.rsplit(' ').next().unwrap_or_default());
    }
    bus.stop().await?;
    exit()
}

/// The MongoDB driver can panic if a client is dropped while the runtime shuts down.
fn exit() -> ! {
    std::process::exit(0)
}

async fn publish(bus: &RelayBus, kind: &str, id: String) -> Result {
    let is_long: bool = kind == "long";
    match kind {
        "order" => commit(bus, Order { id }).await,
        "paid" | "retried" | "postponed" => {
            let kind: String = kind.to_owned();
            commit(bus, Payment { id, kind }).await
        }
        "quick" | "long" => commit(bus, Export { id, is_long }).await,
        "delayed" => {
            let export = bus.publish_detached(Export { id, is_long });
            export.delay(REPEAT_DELAY).await?;
            Ok(())
        }
        "blocked" => {
            let kind: String = kind.to_owned();
            let (payment, mut payments) = (Payment { id, kind }, EventBatch::new());
            for _ in 0..BLOCKED_EVENTS {
                payments.push(&payment);
            }
            bus.publish_all_detached(payments).await?;
            Ok(())
        }
        "backlog" => {
            for _ in 0..BACKLOG / TENANTS {
                let mut mails = EventBatch::new();
                for tenant in 0..TENANTS {
                    let account: String = tenant.to_string();
                    mails.push(&Mail { account });
                }
                bus.publish_all_detached(mails).await?;
            }
            Ok(())
        }
        _ => Err(format!("unknown kind `{kind}`").into()),
    }
}

async fn commit(bus: &RelayBus, event: impl Event) -> Result {
    let publisher: RelayBus = bus.clone();
    bus.transaction(async move |tx| -> Result {
        publisher.publish(tx, event).await?;
        Ok(())
    })
    .await
}

fn handlers(scheduling: bool) -> Vec<Handler> {
    let orders = Handler::transactional("orders", |event: Envelope<Order>, _, _| {
        Box::pin(async move {
            println!("handled {}", event.payload.id);
            Ok(())
        })
    });
    let payments = Handler::new("payments", async |event: Envelope<Payment>, _| {
        pay(&event.payload)
    });
    let exports = Handler::new("exports", async |event: Envelope<Export>, _| {
        while event.payload.is_long && !Path::new(END_OF_CALL).exists() {
            tokio::time::sleep(POLL / 100).await; // sleep: this is the long call
        }
        println!("handled {}", event.payload.id);
    });
    let exports: Handler = exports.concurrency(1).timeout(10 * POLL);
    let mails = Handler::new("mails", async |_: Envelope<Mail>, _| {
        println!("handled mail");
    });
    let mut handlers: Vec<Handler> = vec![orders, payments, exports];
    handlers.extend(scheduling.then_some(mails));
    handlers
}

fn pay(payment: &Payment) -> Result {
    if payment.kind == "blocked" {
        println!("blocked");
        Err(Error::postponed(Duration::from_secs(3_600)).into())
    } else if payment.kind == "paid" || count_call(&payment.id)? > REPEATS {
        println!("handled {}", payment.id);
        Ok(())
    } else if payment.kind == "postponed" {
        Err(Error::postponed(REPEAT_DELAY).into())
    } else {
        Err("the bank is unavailable".into())
    }
}

/// Counts an event's handler calls in a file that both workers share. The attempt number would omit postponed calls.
fn count_call(id: &str) -> Result<u64> {
    let mut calls: File = File::options().create(true).append(true).open(id)?;
    calls.write_all(b".")?;
    Ok(calls.metadata()?.len())
}
