//! The commands, flags and JSON fields of earlier releases still exist.

#[path = "../../../tests/releases/lists/limits.rs"]
mod limits;
#[path = "../../../tests/releases/lists/mod.rs"]
mod lists;

use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use relaybus::store::EventStore;
use relaybus::{Envelope, Error, Event, Handler, OnDead, RelayBus, Result};
use relaybus_stores::SqliteStore;
use serde::{Deserialize, Serialize};

use crate::incident_drill::{Evening, until};

#[derive(Event, Serialize, Deserialize)]
#[event("text.requested.v1", tenant = account)]
struct Text {
    account: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("entry.booked.v1")]
struct Booked {}

#[derive(Event, Serialize, Deserialize)]
#[event("product.changed.v1")]
struct Changed {}

fn relaybus<'a>(arguments: impl IntoIterator<Item = &'a str>) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_relaybus"));
    command.args(arguments);
    command
}

/// Parses a command line without running it: the CLI reaches a final `--help` only if it has
/// accepted every argument before it.
fn parse(line: &str) -> Output {
    relaybus(line.split(' ')).arg("--help").output().unwrap()
}

#[test]
fn every_released_command_and_flag_is_accepted() {
    for unknown in [
        "no-such-command",
        "status --no-such-flag",
        "dead no-such-command mail",
        "list --status lost",
    ] {
        assert_eq!(parse(unknown).status.code(), Some(2), "{unknown}");
    }
    for entry in lists::read("cli.txt") {
        let output = parse(&entry.request);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{}\n{error}", entry.request);
    }
}

#[test]
fn the_lint_keeps_the_json_fields_of_earlier_releases() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/shop");
    for entry in lists::read("cli-lint-json.txt") {
        let output = relaybus(entry.request.split(' '))
            .current_dir(&package)
            .output()
            .unwrap();
        entry
            .check_fields(&String::from_utf8_lossy(&output.stdout))
            .unwrap();
    }
}

#[test]
fn store_commands_keep_the_json_fields_of_earlier_releases() {
    check_on(&Evening::on_sqlite(), "cli-store-json.txt");
}

#[test]
fn json_output_for_optional_features_keeps_the_fields_of_earlier_releases() {
    let evening: Evening = Evening::without_subscriptions();
    let file = evening.folder.path().join("orders.db");
    evening.runtime.block_on(use_features(&file)).unwrap();
    check_on(&evening, "cli-features-json.txt");
}

#[test]
fn json_output_for_limits_and_schedules_keeps_the_fields_of_earlier_releases() {
    let evening: Evening = Evening::on_sqlite();
    let file = evening.folder.path().join("orders.db");
    let start = async { limits::start_worker(SqliteStore::open(file).await?).await };
    let worker = evening.runtime.block_on(start).unwrap();
    check_on(&evening, "cli-limits-json.txt");
    evening.runtime.block_on(worker.stop()).unwrap();
}

#[test]
fn json_output_for_timers_keeps_the_fields_of_earlier_releases() {
    let evening = Evening::on_sqlite();
    let file = evening.folder.path().join("orders.db");
    evening.runtime.block_on(set_timer(&file)).unwrap();
    check_on(&evening, "cli-timers-json.txt");
}

async fn set_timer(file: &Path) -> Result {
    let store = SqliteStore::builder(file).timers(true).build().await?;
    store.setup().await?;
    let bus = RelayBus::builder(store).build()?;
    let publish = bus.publish_detached(Booked {}).delay("1d");
    publish.timer("trial:7").await.map(drop)
}

/// Creates durable subscriptions, a rate limit, a parked key, and an event that the handler `search.index` missed.
async fn use_features(file: &Path) -> Result {
    let store: SqliteStore = SqliteStore::builder(file).scheduling(true).build().await?;
    store.setup().await?;
    let send: Handler = Handler::new("text.send", async |_: Envelope<Text>, _| -> Result {
        Err(Error::tenant_rate_limited(Duration::from_secs(3_600)))
    });
    let book: Handler = Handler::new("ledger.book", async |_: Envelope<Booked>, _| -> Result {
        Err(Error::non_retryable("the account is closed"))
    });
    let worker = RelayBus::builder(store)
        .source("orders")
        .durable_subscriptions(true)
        .handler(send)
        .handler(book.on_dead(OnDead::Park))
        .build()?;
    let account: String = "acme".to_owned();
    worker.publish_detached(Text { account }).id("t-1").await?;
    for id in ["b-1", "b-2"] {
        worker.publish_detached(Booked {}).id(id).key("a-1").await?;
    }
    worker.drain().await?;
    worker.start().await?;
    worker.publish_detached(Changed {}).await?;
    worker.stop().await?;
    Ok(())
}

fn check_on(evening: &Evening, list: &str) {
    for entry in lists::read(list) {
        let check = || {
            let mut command = evening.command(env!("CARGO_BIN_EXE_relaybus"));
            let output = command.args(entry.request.split(' ')).output().unwrap();
            entry.check_fields(&String::from_utf8_lossy(&output.stdout))
        };
        if entry.request.contains("--yes") {
            check().unwrap();
        } else {
            // Some fields appear only after the worker has reported its metrics.
            until(check);
        }
    }
}
