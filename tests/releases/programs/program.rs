//! A program built from the archived sources of the previous release: `program <command> <store>`.
//!
//! The store is the path of a SQLite file, a `postgres://` URL, or a `mongodb://` URL that names a
//! database. `work` and `publish` exit when their standard input closes.

mod backfills;
mod features;
mod marks;
mod records;
mod vocabulary;
mod writer;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use relaybus::store::EventStore;
use relaybus::{BoxError, DispatcherOptions, Envelope, Event, Handler, RelayBus};
use relaybus_stores::mongodb::MongoOptions;
use relaybus_stores::{PostgresStore, SqliteStore};
use serde::{Deserialize, Serialize};

type Result<T = ()> = std::result::Result<T, BoxError>;

const TAKEOVER_MARGIN: Duration = Duration::from_millis(500);

static HANG: AtomicBool = AtomicBool::new(false);

#[derive(Event, Serialize, Deserialize)]
#[event("account.changed.v1", key = account)]
struct Changed {
    account: String,
    round: u64,
}

/// The effect of handling a `Changed`. It commits together with the completion of the delivery.
#[derive(Event, Serialize, Deserialize)]
#[event("change.applied.v1", key = journal)]
struct Applied {
    journal: String,
    round: u64,
    worker: String,
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [command, url, name @ ..] = &arguments[..] else {
        return Err(
            "usage: program work|publish|interrupt-backfills|finish-backfill|write-data|write-features|dump <store> [worker or handler]"
                .into(),
        );
    };
    if command == "write-features" {
        return write_features(url).await;
    }
    let (name, history) = (name.concat(), command == "write-data");
    if url.starts_with("postgres") {
        let builder = PostgresStore::builder(url).takeover_margin(TAKEOVER_MARGIN);
        run(command, builder.completion_history(history).build()?, name).await
    } else if url.starts_with("mongodb") {
        let options = MongoOptions::new().takeover_margin(TAKEOVER_MARGIN);
        let store = options.completion_history(history).connect(url).await?;
        if command == "dump" {
            return writer::dump_mongodb(store.db()).await;
        }
        run(command, store, name).await
    } else {
        let builder = SqliteStore::builder(url).completion_history(history);
        run(command, builder.build().await?, name).await
    }
}

async fn write_features(url: &str) -> Result {
    if url.starts_with("postgres") {
        let builder = PostgresStore::builder(url)
            .table_prefix(vocabulary::PREFIX)
            .scheduling(true);
        let open = async || Ok(builder.clone().build()?);
        let publish_from_sql = async || {
            let call: &str = "SELECT features_publish('account.changed.v1', '{}', key => 'sql', id => 'from-sql')";
            sqlx::query(call)
                .execute(builder.clone().build()?.pool())
                .await?;
            Ok(())
        };
        features::write(open, publish_from_sql).await
    } else if url.starts_with("mongodb") {
        let options: MongoOptions = MongoOptions::new()
            .collection_prefix(vocabulary::PREFIX)
            .scheduling(true);
        features::write(
            async || Ok(options.clone().connect(url).await?),
            async || Ok(()),
        )
        .await
    } else {
        let builder = || {
            SqliteStore::builder(url)
                .table_prefix(vocabulary::PREFIX)
                .scheduling(true)
        };
        features::write(async || Ok(builder().build().await?), async || Ok(())).await
    }
}

async fn run(command: &str, store: impl EventStore + Clone, name: String) -> Result {
    match command {
        "work" => work(store, name).await,
        "publish" => publish(store).await,
        "interrupt-backfills" => {
            let _publisher: RelayBus = backfills::publish_notes(store.clone()).await?;
            backfills::interrupt(store, "declared").await?;
            // The MongoDB driver can panic if a client is dropped while the runtime shuts down.
            std::process::exit(0)
        }
        "finish-backfill" => {
            backfills::finish(store, &name).await?;
            std::process::exit(0)
        }
        "write-data" => writer::write(store).await,
        _ => Err(format!("unknown command `{command}`").into()),
    }
}

/// Handles events and prints `handled` for each. After any line of input, the next handler prints
/// `hanging` and stops between its effect and its commit.
async fn work(store: impl EventStore + Clone, name: String) -> Result {
    let journal = publisher::<Applied>(store.clone(), "record")?;
    let apply = Handler::transactional("apply", move |event: Envelope<Changed>, tx, _| {
        let (journal, worker) = (journal.clone(), name.clone());
        Box::pin(async move {
            let applied = Applied {
                journal: format!("journal of {}", event.payload.account),
                round: event.payload.round,
                worker,
            };
            journal.publish(tx, applied).await?;
            if HANG.swap(false, Ordering::SeqCst) {
                println!("hanging");
                std::future::pending::<()>().await;
            }
            println!("handled");
            Ok(())
        })
    });
    let options = DispatcherOptions::default().concurrency(2);
    let bus = RelayBus::builder(store)
        .transaction_timeout("60s")
        .dispatcher(options.lease("3s").poll_interval("50ms"))
        .handler(apply)
        .build()?;
    bus.start().await?;
    for _ in std::io::stdin().lines() {
        HANG.store(true, Ordering::SeqCst);
    }
    bus.stop().await?;
    Ok(())
}

/// Publishes one event for each line `<account> <round>` of input and prints `published`.
async fn publish(store: impl EventStore) -> Result {
    let bus = publisher::<Changed>(store, "apply")?;
    bus.start().await?;
    for line in std::io::stdin().lines() {
        let line = line?;
        let (account, round) = line.split_once(' ').ok_or("expected `<account> <round>`")?;
        let (account, round) = (account.to_owned(), round.parse()?);
        bus.publish_detached(Changed { account, round }).await?;
        println!("published");
    }
    bus.stop().await?;
    Ok(())
}

/// A bus that stores deliveries for `handler` and does not run them.
fn publisher<E: Event>(store: impl EventStore, handler: &str) -> Result<RelayBus> {
    let bus = RelayBus::builder(store)
        .transaction_timeout("60s")
        .dispatcher(DispatcherOptions::default().enabled(false))
        .handler(Handler::new(handler, async |_: Envelope<E>, _| {}));
    Ok(bus.build()?.any())
}
