//! A service with default options and a handler in trouble: `busy_service fill|work <store> <trouble>`.
//!
//! `fill` stores the backlog and exits. `work` prints `ready`, and exits when its standard input closes. For each line `<kind> <id>`
//! of input, it publishes an event or begins a background task, and prints `published <id>`. A measured call prints a line when it starts.

use std::fs::File;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{LazyLock, Once};
use std::time::Duration;

use relaybus::admin::{Action, Actor, HandlerId};
use relaybus::retry::{Attempts, RetryOverrides};
use relaybus::store::EventStore;
use relaybus::{BoxError, Envelope, Event, EventBatch, Handler, HandlerContext, RelayBus};
use relaybus_stores::mongodb::MongoOptions;
use relaybus_stores::sqlite::Durability;
use relaybus_stores::{PostgresStore, SqliteStore};
use serde::{Deserialize, Serialize};

type Result<T = ()> = std::result::Result<T, BoxError>;

pub(crate) const BACKLOGGED: &str = "a backlog of 2,000 calls of 500 ms";
pub(crate) const KEYED: &str = "the same backlog on 50 keys";
pub(crate) const SLOW: &str = "the same events, and calls of 10 s";
pub(crate) const BACKFILLING: &str = "a backfill of 2,000 calls of 500 ms";
pub(crate) const FAILING: &str = "2,000 calls that fail after 500 ms";
/// The [`BACKLOGGED`] scenario with the handler `charge`, which needs retries, instead of the handler `invoice`.
pub(crate) const BESIDE_A_RETRY: &str = "a backlog beside a retry";
pub(crate) const STEADY: &str = "calls of 800 ms beside eight handlers of 150 ms";
pub(crate) const HALF_BUSY: &str = "three attempts beside five busy slots";
pub(crate) const FULLY_BUSY: &str = "six attempts beside a backlog of 15 s calls";
pub(crate) const FAILING_EVENTS: &str = "events that fail on every worker";

/// The default poll interval.
pub(crate) const POLL: Duration = Duration::from_secs(1);
/// A worker prints `busy` when the handler `mail` first occupies this many of the worker's ten slots.
pub(crate) const BUSY_SLOTS: usize = 7;
const BACKLOG: usize = 2_000;
const KEYS: usize = 50;
/// The id of the orders that `invoice` rejects.
const INVALID: &str = "invalid";

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct Order {
    id: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("mail.requested.v1")]
struct Mail {}

#[derive(Event, Serialize, Deserialize)]
#[event("reply.requested.v1", key = thread)]
struct Reply {
    thread: String,
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [role, url, trouble] = &arguments[..] else {
        return Err("usage: busy_service fill|work <store> <trouble>".into());
    };
    if url.starts_with("postgres") {
        run(role, PostgresStore::builder(url).build()?, trouble).await
    } else if url.starts_with("mongodb") {
        run(role, MongoOptions::new().connect(url).await?, trouble).await
    } else {
        let builder = SqliteStore::builder(url).durability(Durability::Normal);
        run(role, builder.build().await?, trouble).await
    }
}

async fn run(role: &str, store: impl EventStore, trouble: &str) -> Result {
    let mut builder = RelayBus::builder(store);
    // The backfill scenario publishes without handlers, so that its events have no deliveries yet.
    if (role, trouble) != ("fill", BACKFILLING) {
        builder = builder.durable_subscriptions(trouble == BACKFILLING);
        for handler in handlers(trouble) {
            builder = builder.handler(handler);
        }
    }
    let bus = builder.build()?.any();
    match role {
        "fill" => fill(&bus, trouble).await?,
        _ => work(&bus).await?,
    }
    // The MongoDB driver can panic if a client is dropped while the runtime shuts down.
    std::process::exit(0)
}

async fn fill(bus: &RelayBus, trouble: &str) -> Result {
    bus.store().setup().await?;
    if [SLOW, STEADY, FAILING_EVENTS].contains(&trouble) {
        return Ok(());
    }
    for _ in 0..BACKLOG / KEYS {
        let mut mails = EventBatch::new();
        for thread in (0..KEYS).map(|key| key.to_string()) {
            match trouble {
                KEYED => mails.push(&Reply { thread }),
                _ => mails.push(&Mail {}),
            }
        }
        bus.publish_all_detached(mails).await?;
    }
    Ok(())
}

async fn work(bus: &RelayBus) -> Result {
    bus.start().await?;
    println!("ready");
    for line in std::io::stdin().lines() {
        let line = line?;
        let (kind, id) = line.split_once(' ').ok_or("expected `<kind> <id>`")?;
        let order = Order { id: id.to_owned() };
        match kind {
            "order" => drop(bus.publish_detached(order).await?),
            "keyed" => drop(bus.publish_detached(order).key(id).await?),
            "backfill" => drop(tokio::spawn(backfill(bus.clone()))),
            "invalid" => drop(tokio::spawn(publish_invalid_orders(bus.clone()))),
            _ => return Err(format!("unknown kind `{kind}`").into()),
        }
        println!("published {id}");
    }
    Ok(())
}

async fn backfill(bus: RelayBus) {
    let (admin, actor) = (bus.admin(), Actor::new("test"));
    let (handler, since) = (HandlerId::from_static("mail"), None);
    let plan = admin.plan(Action::Backfill { handler, since }).await;
    admin
        .act(plan.unwrap(), &actor, "new handler")
        .await
        .unwrap();
}

async fn publish_invalid_orders(bus: RelayBus) {
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / 40);
    loop {
        ticks.tick().await;
        let id = INVALID.to_owned();
        bus.publish_detached(Order { id }).await.unwrap();
    }
}

fn handlers(trouble: &str) -> Vec<Handler> {
    match trouble {
        BESIDE_A_RETRY => vec![mail(trouble), charge()],
        STEADY => (0..8).map(quick).chain([mail(trouble)]).collect(),
        HALF_BUSY => vec![mail(trouble).concurrency(5), webhook(3)],
        FULLY_BUSY => vec![mail(trouble), webhook(6)],
        FAILING_EVENTS => vec![invoice()],
        _ => vec![mail(trouble), invoice()],
    }
}

fn invoice() -> Handler {
    Handler::new("invoice", async |event: Envelope<Order>, _| -> Result {
        if event.payload.id == INVALID {
            println!("failed");
            return Err("the customer has no address".into());
        }
        println!("handled {}", event.payload.id);
        Ok(())
    })
}

fn quick(number: usize) -> Handler {
    Handler::new(format!("quick-{number}"), |_: Envelope<Order>, _| {
        tokio::time::sleep(Duration::from_millis(150)) // sleep: this is the call's work
    })
}

/// A handler that always fails on the first worker to call it. The workers share their working directory.
fn webhook(attempts: u32) -> Handler {
    static IS_BROKEN: LazyLock<bool> = LazyLock::new(|| File::create_new("broken").is_ok());
    let call = async |event: Envelope<Order>, context: HandlerContext| -> Result {
        if !*IS_BROKEN {
            println!("handled {}", event.payload.id);
            return Ok(());
        }
        println!("failed");
        if context.is_last_attempt() {
            println!("dead");
        }
        Err("this worker lacks the secret".into())
    };
    Handler::new("webhook", call).retry(RetryOverrides {
        attempts: Some(Attempts::Limited(attempts)),
        ..RetryOverrides::NONE
    })
}

/// A handler that fails twice, and succeeds at its third and last attempt.
fn charge() -> Handler {
    let call = async |_: Envelope<Order>, context: HandlerContext| -> Result {
        println!("attempt {}", context.attempt());
        if context.is_last_attempt() {
            return Ok(());
        }
        Err("the bank is unavailable".into())
    };
    Handler::new("charge", call).retry(RetryOverrides {
        attempts: Some(Attempts::Limited(3)),
        ..RetryOverrides::NONE
    })
}

fn mail(trouble: &str) -> Handler {
    let (call, fails) = (Duration::from_millis(500), trouble == FAILING);
    match trouble {
        SLOW => Handler::new("mail", move |_: Envelope<Order>, _| send(20 * call, fails)),
        STEADY => Handler::new("mail", move |event: Envelope<Order>, _| {
            println!("handled {}", event.payload.id);
            send(Duration::from_millis(800), fails)
        }),
        HALF_BUSY | FULLY_BUSY => {
            Handler::new("mail", move |_: Envelope<Mail>, _| send(30 * call, fails))
        }
        KEYED => Handler::new("mail", move |_: Envelope<Reply>, _| send(call, fails)),
        _ => Handler::new("mail", move |_: Envelope<Mail>, _| send(call, fails)),
    }
}

async fn send(duration: Duration, fails: bool) -> Result {
    static RUNNING: AtomicUsize = AtomicUsize::new(0);
    static BUSY: Once = Once::new();
    let running = RUNNING.fetch_add(1, Ordering::SeqCst) + 1;
    println!("mail holds {running}");
    if running >= BUSY_SLOTS {
        BUSY.call_once(|| println!("busy"));
    }
    tokio::time::sleep(duration).await; // sleep: this is the slow call
    RUNNING.fetch_sub(1, Ordering::SeqCst);
    if fails {
        return Err("the mail provider is unavailable".into());
    }
    Ok(())
}
