//! A service with an API process that has no handlers, and two versions of a worker.
//!
//! Version 1 has the handler `ledger` for [`Opened`]. In version 2, `ledger` also takes [`Closed`], and the new handler
//! `audit` takes both types with a backfill. The processes write what they publish and handle to one journal.
//! A `cron` process only publishes a recurring event every second. A `stuck` process never finishes a call.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use relaybus::clock::Timestamp;
use relaybus::recurring::{CatchUp, Recurring, cron};
use relaybus::store::operate::AdminStore;
use relaybus::store::{AnyStore, EventStore, Intercepted, Interceptor, Outbox};
use relaybus::{Backfill, BoxError, DispatcherOptions, Envelope, Event, Handler, RelayBus, Result};
use rustix::process::{Signal, getpid, kill_process};
use serde::{Deserialize, Serialize};

use crate::crash::{Journal, lines};
use crate::database::{StoreOptions, open};

/// The number of ordering keys. An event's key is its number modulo this.
pub const KEYS: u32 = 10;

/// The event type that both versions handle.
#[derive(Event, Debug, Serialize, Deserialize)]
#[event("account.opened.v1", key = key)]
pub struct Opened {
    key: u32,
    /// Identifies the event in a test.
    pub number: u32,
}

/// The event type that only version 2 handles.
#[derive(Event, Debug, Serialize, Deserialize)]
#[event("account.closed.v1", key = key)]
pub struct Closed {
    key: u32,
    number: u32,
}

/// Creates an `Opened` event whose payload has this number.
#[must_use]
pub fn opened(number: u32) -> Opened {
    let key = number % KEYS;
    Opened { key, number }
}

/// Creates a `Closed` event whose payload has this number.
#[must_use]
pub fn closed(number: u32) -> Closed {
    let key = number % KEYS;
    Closed { key, number }
}

/// Reads the `number` field from the payload of an `Opened` or `Closed` event.
#[must_use]
pub fn number_of(event: &Envelope) -> u32 {
    serde_json::from_str::<Opened>(event.payload.as_str()).map_or(u32::MAX, |event| event.number)
}

/// Calls `bus.start`, and retries if it times out on MongoDB while waiting for the transactions of other tests.
///
/// # Errors
/// Any other error of `start`.
pub async fn start<S: EventStore>(bus: &RelayBus<S>) -> Result {
    loop {
        match bus.start().await {
            Err(error) if error.to_string().contains("of the MongoDB session") => {}
            started => return started,
        }
    }
}

/// The numbers that the journal has under `label`, in the order in which they were written.
#[must_use]
pub fn numbers(journal: &Path, label: &str) -> Vec<u32> {
    let number = |line: &String| {
        let mut words = line.rsplit(' ');
        let number: u32 = words.next()?.parse().ok()?;
        (words.next()? == label).then_some(number)
    };
    lines(journal).iter().filter_map(number).collect()
}

/// The entry point of a child process: `<address> <name> <journal> <role> <number>`. For the role `api`, `number` is
/// the first event to publish. For `v2`, it is the backfill step at which the process kills itself. The process exits
/// when its standard input closes.
pub fn main_of_process(arguments: &[String]) -> Result<(), BoxError> {
    let [address, name, journal, role, number] = arguments else {
        return Err(
            "usage: deployment-member <address> <name> <journal> api|v1|v2|limited|stuck|cron <number>"
                .into(),
        );
    };
    let (journal, number): (&Path, u32) = (journal.as_ref(), number.parse()?);
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime
        .worker_threads(2)
        .enable_all()
        .build()?
        .block_on(async {
            let store = open(address, name, StoreOptions::SMALL_POOL).await?;
            let input = tokio::task::spawn_blocking(|| {
                std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink())
            });
            if role == "limited" {
                return crate::limited::work(store, journal, input).await;
            }
            if role == "stuck" {
                return hang_in_calls(store, journal, input).await;
            }
            if role == "api" {
                return publish(store, journal, number, || input.is_finished()).await;
            }
            if role == "cron" {
                let every_second =
                    Recurring::new("second", cron!("* * * * * *", "UTC"), |_| opened(0))
                        .catch_up(CatchUp::All);
                let bus = RelayBus::builder(store)
                    .source(format!("cron-{}", std::process::id()))
                    .recurring(every_second)
                    .build()?;
                start(&bus).await?;
                Journal::open(journal)?.write(&format_args!("started {}", std::process::id()));
                input.await??;
                return Ok(());
            }
            let worker = worker(
                Doomed::new(
                    store.clone(),
                    Doom {
                        admin: store.parts().admin.clone(),
                        steps: number,
                    },
                ),
                journal,
                role == "v2",
            )?;
            start(&worker).await?;
            Journal::open(journal)?.write(&format_args!("started {}", std::process::id()));
            input.await??;
            worker.stop().await?;
            Ok(())
        })
}

/// Runs a transactional `ledger` whose calls never return, until `stopped`.
async fn hang_in_calls(store: AnyStore, path: &Path, stopped: impl Future) -> Result<(), BoxError> {
    let journal = Journal::open(path)?;
    let ledger = Handler::transactional::<Opened, _>("ledger", move |event, _, _| {
        journal.write(&format_args!("began {}", event.payload.number));
        Box::pin(std::future::pending())
    });
    let bus = RelayBus::builder(store)
        .dispatcher(DispatcherOptions::default().concurrency(2).lease("4s"))
        .handler(ledger)
        .build()?;
    start(&bus).await?;
    stopped.await;
    Ok(())
}

/// Publishes events in transactions. Once version 2 of the worker has started, every third event is a `Closed`.
async fn publish(
    store: AnyStore,
    path: &Path,
    first: u32,
    is_over: impl Fn() -> bool,
) -> Result<(), BoxError> {
    let (bus, journal) = (
        RelayBus::builder(store).source("api").build()?,
        Journal::open(path)?,
    );
    start(&bus).await?;
    for number in (first..).take_while(|_| !is_over()) {
        let mut transaction = bus.begin().await?;
        if number % 3 == 0 && path.with_extension("closing").exists() {
            bus.publish(transaction.store_transaction(), closed(number))
                .await?;
        } else {
            bus.publish(transaction.store_transaction(), opened(number))
                .await?;
        }
        transaction.commit().await?;
        journal.write(&format_args!("published {number}"));
        // sleep: steady traffic that leaves processor time for the workers.
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    Ok(())
}

fn worker(store: Doomed, journal: &Path, is_new: bool) -> Result<RelayBus<Doomed>, BoxError> {
    let journal = Arc::new(Journal::open(journal)?);
    let handler = |id: &'static str, types: &[relaybus::event::EventType]| {
        let journal = Arc::clone(&journal);
        Handler::raw(id, types, move |event, _| {
            journal.write(&format_args!("{id} {}", number_of(&event)));
            async {}
        })
    };
    let builder = RelayBus::builder(store).source("worker");
    let builder = if is_new {
        let both = [Opened::TYPE, Closed::TYPE];
        builder
            .handler(handler("ledger", &both))
            .handler(handler("audit", &both).backfill(Backfill::All))
    } else {
        builder.handler(handler("ledger", &[Opened::TYPE]))
    };
    Ok(builder.build()?)
}

/// A store that kills its process with `SIGKILL` after `steps` steps of an admin action, such as a backfill. 0 means
/// never.
type Doomed = Intercepted<AnyStore, Doom>;

struct Doom {
    admin: Arc<dyn AdminStore>,
    steps: u32,
}

impl Interceptor for Doom {
    /// An admin action calls this before each of its steps, so the kill happens here.
    async fn server_time(&self, inner: &dyn Outbox) -> relaybus::Result<Option<Timestamp>> {
        if self.steps > 0 {
            let records = self.admin.records(None, 1).await?;
            if records
                .iter()
                .any(|record| !record.is_finished && record.steps >= self.steps)
            {
                kill_process(getpid(), Signal::KILL).unwrap();
            }
        }
        inner.server_time().await
    }
}
