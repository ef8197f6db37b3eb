//! The group `postgres-instructions`: the server's instructions for a publish, a claim and a completion, counted by
//! callgrind.
//!
//! A server process writes a profile before it parses a message, before it runs a `COMMIT`, and before it reports that
//! it is ready for the next query. Each profile counts the instructions since the previous one.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use relaybus::store::EventStore;
use relaybus::{BoxError, DispatcherOptions, EventBatch, RelayBus, consumer, handlers};
use relaybus_servers::{Folder, Started, postgres, programs};
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::WakeUpMode;
use sqlx::{Executor, PgConnection};

use super::headline::statements::insert_order;
use super::report::{Goal, Report};
use crate::figures::median;
use crate::headline::arrivals::{Arrivals, record_handled};
use crate::headline::bus::OrderPlaced;
use crate::headline::order::Order;

const CALLGRIND: &str = "valgrind --quiet --vgdb=no --tool=callgrind --dump-line=no \
    --dump-before=pg_parse_query --dump-before=EndTransactionBlock --dump-before=ReadyForQuery";
const SETTINGS: &str = "fsync = off\nautovacuum = off\n";
const RESET: &str = "DROP SCHEMA public CASCADE; CREATE SCHEMA public; \
    CREATE TABLE orders (id bigint PRIMARY KEY, customer text NOT NULL, amount bigint NOT NULL)";
const PUBLISHES: usize = 100;
const CLAIMS: usize = 20;
const COMPLETIONS: usize = 20;
const BATCH: usize = 100;

#[consumer(OrderPlaced, id = "instructions.single", transactional)]
async fn single(event: &OrderPlaced, _tx: &mut PgConnection) {
    record_handled(&event.order);
}

#[consumer(OrderPlaced, id = "instructions.batch", transactional, batch = 100)]
async fn batch(_: &[OrderPlaced], _tx: &mut PgConnection) {}

pub(super) async fn run() -> Result<Report, BoxError> {
    let profiles: Folder = Folder::new("callgrind")?;
    let server: Started = start_server(profiles.path())?;
    let (url, profiles): (&str, &Path) = (server.address(), profiles.path());
    let mut report: Report = Report::new("instructions");
    let count: f64 = publish(url, profiles).await?;
    report.figure("publish", count, "instructions", Goal::AtMost(470_000.0));
    for (job, size, most) in [("one", 1, 135_000.0), ("in a batch", BATCH, 19_000.0)] {
        for (way, by_id, goal) in [
            ("general", false, Goal::None),
            ("by id", true, Goal::AtMost(most)),
        ] {
            let count: f64 = complete(url, profiles, size, by_id).await?;
            report.figure(
                &format!("complete {job}: {way}"),
                count,
                "instructions",
                goal,
            );
        }
    }
    let count: f64 = claim(url, profiles).await?;
    report.figure("claim one", count, "instructions", Goal::None);
    Ok(report)
}

/// Starts a server whose `pg_ctl` runs it under callgrind.
fn start_server(folder: &Path) -> Result<Started, BoxError> {
    let is_installed = || relaybus_servers::run(Command::new("valgrind").arg("--version")).ok();
    programs::ensure("valgrind", "leave this group out", is_installed)
        .map_err(|error| error.to_string())?;
    let real: PathBuf = postgres::install().map_err(|error| error.to_string())?;
    let (own, real) = (folder.join("programs"), real.display());
    fs::create_dir_all(&own)?;
    let output = format!("--callgrind-out-file={}/profile.%p", folder.display());
    for (name, command) in [
        ("initdb", format!("{real}/initdb")),
        (
            "pg_ctl",
            format!("{real}/pg_ctl -p {}/postgres", own.display()),
        ),
        ("postgres", format!("{CALLGRIND} {output} {real}/postgres")),
    ] {
        fs::write(
            own.join(name),
            format!("#!/bin/sh\nexec {command} \"$@\"\n"),
        )?;
    }
    // The server may run as another user, who must run the programs and write the profiles.
    relaybus_servers::run(Command::new("chmod").args(["-R", "777"]).arg(folder))?;
    Ok(postgres::start(own, Folder::new("postgres")?, SETTINGS)?)
}

/// The instructions of a whole transaction that inserts an order and publishes its event.
async fn publish(url: &str, profiles: &Path) -> Result<f64, BoxError> {
    let bus: RelayBus<PostgresStore> = open(url, 1).await?;
    take_profiles(profiles)?;
    for order in Order::batches(PUBLISHES, PUBLISHES).flatten() {
        bus.transaction(async |tx| -> Result<(), BoxError> {
            insert_order(&order, tx).await?;
            bus.publish(tx, OrderPlaced::from(order.clone())).await?;
            Ok(())
        })
        .await?;
    }
    bus.store().parts().backend.close().await?;
    // Each transaction locks one key, so the profiles from one lock to the next make up a transaction.
    let written: Vec<String> = take_profiles(profiles)?;
    let transactions = written.split_inclusive(|text| text.contains("pg_advisory_xact_lock_int4"));
    let totals = transactions.map(|all| all.iter().map(|text| field(text, "totals")).sum());
    let totals: Vec<f64> = totals.collect();
    if totals.len() < PUBLISHES {
        return Err(format!("found {} publishes instead of {PUBLISHES}", totals.len()).into());
    }
    Ok(median(totals))
}

/// The instructions per delivery from the start of the message that completes them to its `COMMIT`. The store calls the
/// general function if one for primary keys is missing.
async fn complete(url: &str, profiles: &Path, size: usize, by_id: bool) -> Result<f64, BoxError> {
    let bus: RelayBus<PostgresStore> = open(url, size).await?;
    if !by_id {
        bus.store()
            .pool()
            .execute("DROP FUNCTION relaybus_complete_by_id")
            .await?;
    }
    for orders in Order::batches(COMPLETIONS * size, COMPLETIONS * size) {
        let events: EventBatch = orders.into_iter().map(OrderPlaced::from).collect();
        bus.publish_all_detached(events).await?;
    }
    take_profiles(profiles)?;
    bus.drain().await?;
    bus.store().parts().backend.close().await?;
    let mut all: Vec<String> = take_profiles(profiles)?;
    all.retain(|text| {
        text.contains("=EndTransactionBlock") && text.contains("plpgsql_call_handler")
    });
    if all.len() != COMPLETIONS {
        return Err(format!("found {} completions instead of {COMPLETIONS}", all.len()).into());
    }
    let counts = all.iter().map(|text| field(text, "totals"));
    Ok(median(counts.collect()) / size as f64)
}

/// The instructions of the statement with which a running worker that has caught up claims one keyed event. This is the
/// lowest count, because the first claims fill the caches, and on so slow a server, many others are part of a sweep.
async fn claim(url: &str, profiles: &Path) -> Result<f64, BoxError> {
    let store: PostgresStore = empty_store(url, WakeUpMode::Notify).await?;
    let builder = RelayBus::builder(store).setup_store(false).reports(false);
    let bus: RelayBus<PostgresStore> = builder.handlers(handlers![single]).build()?;
    bus.start().await?;
    take_profiles(profiles)?;
    // Each event is handled before the next one arrives.
    for first in 0..CLAIMS {
        let one = Arrivals {
            first,
            events: 1,
            per_second: 4,
        };
        one.run(|order: Order| publish_detached(bus.clone(), order))
            .await?;
    }
    bus.stop().await?;
    // Only a claim that finds an event both returns a payload and updates a row, which is the session's.
    let mut all: Vec<String> = take_profiles(profiles)?;
    all.retain(|text| text.contains(" json_send") && text.contains(" heap_update"));
    if all.len() != CLAIMS {
        return Err(format!("found {} claims instead of {CLAIMS}", all.len()).into());
    }
    let counts = all.iter().map(|text| field(text, "totals"));
    Ok(counts.fold(f64::INFINITY, f64::min))
}

async fn publish_detached(bus: RelayBus<PostgresStore>, order: Order) -> Result<(), BoxError> {
    bus.publish_detached(OrderPlaced::from(order)).await?;
    Ok(())
}

/// A bus on new tables, which runs one handler call at a time, with `size` events.
async fn open(url: &str, size: usize) -> Result<RelayBus<PostgresStore>, BoxError> {
    let store: PostgresStore = empty_store(url, WakeUpMode::Poll).await?;
    let builder = RelayBus::builder(store).setup_store(false).reports(false);
    let builder = builder.dispatcher(DispatcherOptions::default().enabled(false).concurrency(1));
    let handlers = if size == 1 {
        handlers![single]
    } else {
        handlers![batch]
    };
    Ok(builder.handlers(handlers).build()?)
}

async fn empty_store(url: &str, wake_up: WakeUpMode) -> Result<PostgresStore, BoxError> {
    let store: PostgresStore = PostgresStore::builder(url).wake_up(wake_up).build()?;
    store.pool().execute(RESET).await?;
    store.setup().await?;
    Ok(store)
}

/// Reads and removes the finished profiles, in the order in which each process wrote them.
fn take_profiles(folder: &Path) -> Result<Vec<String>, BoxError> {
    let mut texts: Vec<String> = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path: PathBuf = entry?.path();
        if path.is_file() {
            let text: String = fs::read_to_string(&path)?;
            if field(&text, "totals") > 0.0 {
                fs::remove_file(path)?;
                texts.push(text);
            }
        }
    }
    let order = |text: &str| field(text, "pid") * 1e6 + field(text, "part");
    texts.sort_by(|one, other| order(one).total_cmp(&order(other)));
    Ok(texts)
}

/// The number in a profile's line with this name, or 0 if there is none.
fn field(profile: &str, name: &str) -> f64 {
    let mut values = profile
        .lines()
        .filter_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    values.find_map(|value| value.parse().ok()).unwrap_or(0.0)
}
