//! The timers of the previous release: `timers write|listing|fire <store>`. The other data comes from `program.rs`.
//!
//! `write` adds timers to the second store and prints them, and `listing` prints everything else in that store. `fire` fires the
//! timers of the default store until its standard input closes.

mod vocabulary;

use std::time::Duration;

use relaybus::admin::{Action, Actor};
use relaybus::clock::Timestamp;
use relaybus::event::Priority;
use relaybus::store::EventStore;
use relaybus::{BoxError, DispatcherOptions, Envelope, Handler, RelayBus};
use relaybus_stores::mongodb::MongoOptions;
use relaybus_stores::{PostgresStore, SqliteStore};

use vocabulary::{Call, Changed, Mail, Mirror, Secret};

type Result<T = ()> = std::result::Result<T, BoxError>;

const CENTURIES: Duration = Duration::from_secs(2_000 * 365 * 86_400);

#[tokio::main(worker_threads = 2)]
async fn main() -> Result {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [command, url] = &arguments[..] else {
        return Err("usage: timers write|listing|fire <store>".into());
    };
    let (prefix, scheduling) = match command.as_str() {
        "fire" => ("relaybus_", false),
        _ => (vocabulary::PREFIX, true),
    };
    if url.starts_with("postgres") {
        let builder = PostgresStore::builder(url)
            .table_prefix(prefix)
            .timers(true);
        run(command, builder.scheduling(scheduling).build()?).await
    } else if url.starts_with("mongodb") {
        let options = MongoOptions::new().collection_prefix(prefix).timers(true);
        run(command, options.scheduling(scheduling).connect(url).await?).await
    } else {
        let builder = SqliteStore::builder(url).table_prefix(prefix).timers(true);
        run(command, builder.scheduling(scheduling).build().await?).await
    }
}

async fn run(command: &str, store: impl EventStore) -> Result {
    let options = DispatcherOptions::default().enabled(false);
    let bus = RelayBus::builder(store)
        .source("setter")
        .sealer(Mirror)
        .dispatcher(options.poll_interval("50ms"))
        // This handler has no subscription, so a timer stores its id.
        .handler(Handler::new("callback", async |_: Envelope<Call>, _| {}))
        .build()?
        .any();
    match command {
        "write" => write(&bus).await?,
        "listing" => {
            for line in vocabulary::listing(&bus).await? {
                println!("{line}");
            }
        }
        "fire" => {
            bus.start().await?;
            std::io::stdin().lines().count();
            bus.stop().await?;
        }
        _ => return Err(format!("unknown command `{command}`").into()),
    }
    // The MongoDB driver can panic if a client is dropped while the runtime shuts down.
    std::process::exit(0)
}

/// The bus is never started, so the due timers stay pending.
async fn write(bus: &RelayBus) -> Result {
    bus.store().setup().await?;
    let set = |name: &str| {
        let publish = bus.publish_detached(Changed {}).key("trial");
        publish.correlation_id(name).timer(name)
    };
    // The due order of this key is neither the order of its names nor that of its first sets.
    set("moved").delay(CENTURIES).await?;
    let past: Timestamp = "2020-02-29T12:00:00.123Z".parse()?;
    let detailed = set("trial:Zoë 😀")
        .header("locale", "français")
        .causation_id("signup");
    detailed.occurred_at(past).at(past).await?;
    assert!(set("moved").delay("1ms").await?.replaced_timer());

    let word = "Zoë's \"word\" 😀".to_owned();
    bus.publish_detached(Secret { word })
        .timer("sealed")
        .await?;
    let (priority, account) = (Priority::High, "acmé".to_owned());
    bus.publish_detached(Mail { priority, account })
        .timer("scheduled")
        .await?;
    bus.publish_detached(Call {}).timer("unsubscribed").await?;

    set("later").delay(CENTURIES).await?;
    set("debounced")
        .delay(CENTURIES)
        .max_wait(CENTURIES)
        .await?;

    // This leaves an empty timer, and an action.
    set("cancelled").await?;
    let admin = bus.admin();
    let plan = admin.plan(Action::cancel_timer("cancelled")).await?;
    admin.act(plan, &Actor::new("maria"), "paid").await?;

    for timer in admin.timers(None, 100).await?.items {
        let fields = (timer.name, timer.event_type, timer.key, timer.due_at);
        println!("{}", serde_json::to_string(&fields)?);
    }
    Ok(())
}
