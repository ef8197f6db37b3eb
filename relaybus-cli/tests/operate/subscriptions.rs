//! Subscriptions, missed events and backfills in the CLI. The transcript has the exact output of the commands.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use relaybus::admin::{HandlerId, Subscription};
use relaybus::event::EventType;
use relaybus::store::EventStore;
use relaybus::store::subscriptions::Decision;
use relaybus::{BoxError, DispatcherOptions, Envelope, Event, Handler, RelayBus};
use relaybus_stores::SqliteStore;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::blocker::Blocker;
use crate::incident_drill::Evening;
use crate::terminal::Terminal;

#[derive(Event, Serialize, Deserialize)]
#[event("parcel.shipped.v1")]
struct Shipped {}

/// Stores durable subscriptions for `handler` without starting a worker, to simulate a removed handler.
pub(crate) fn subscribe(evening: &Evening, handler: &str, event_types: &[&str]) {
    add(evening, handler, event_types, true);
}

fn add(evening: &Evening, handler: &str, event_types: &[&str], is_ready: bool) {
    let store: SqliteStore = open(evening);
    evening.runtime.block_on(async {
        let now = evening.bus.admin().now().await.unwrap();
        let handler = HandlerId::new(handler).unwrap();
        let new = |name: &&str| {
            Subscription::new(handler.clone(), EventType::new(*name).unwrap(), now)
                .stored(is_ready, None)
        };
        let mut decide = |_: Vec<Subscription>, _: &str| Decision {
            changed: event_types.iter().map(new).collect(),
            concerns_publishers: true,
        };
        let store = &*store.parts().subscriptions;
        store.change_subscriptions(&mut decide).await.unwrap();
    });
}

fn open(evening: &Evening) -> SqliteStore {
    let file = evening.folder.path().join("orders.db");
    evening.runtime.block_on(SqliteStore::open(file)).unwrap()
}

fn json_of(evening: &Evening, command: &str) -> Value {
    serde_json::from_str(&evening.sh(0, &format!("relaybus {command} --json"))).unwrap()
}

#[test]
fn a_subscription_lists_only_the_workers_that_take_its_event_type() {
    let evening = Evening::on_sqlite();
    subscribe(&evening, "crm.sync", &["customer.updated.v1"]);
    add(&evening, "crm.sync", &["customer.deleted.v1"], false);
    let listed: Value = json_of(&evening, "subscriptions crm.sync");
    let summary = |one: &Value| {
        json!([
            one["eventType"],
            one["isReady"],
            one["workers"].as_array().unwrap().len()
        ])
    };
    assert_eq!(
        listed
            .as_array()
            .unwrap()
            .iter()
            .map(summary)
            .collect::<Value>(),
        json!([
            ["customer.deleted.v1", false, 0],
            ["customer.updated.v1", true, 1]
        ])
    );
    let shown: String = evening.sh(0, "relaybus handlers crm.sync");
    assert!(
        shown.contains("customer.deleted.v1  catching up"),
        "{shown}"
    );
    let rejected: String = evening.sh(2, "relaybus unsubscribe crm.sync --yes");
    assert!(rejected.contains("still runs `crm.sync`"), "{rejected}");
    evening.sh(
        0,
        "relaybus unsubscribe crm.sync --type customer.deleted.v1 --yes",
    );
}

#[test]
fn the_cli_accepts_a_handler_that_has_a_subscription_but_no_workers_or_deliveries() {
    let evening = Evening::on_sqlite();
    subscribe(&evening, "legacy.export", &["order.placed.v1"]);
    let fields = |id: &str| -> Vec<String> {
        let view: Value = json_of(&evening, &format!("handlers {id}"));
        assert_eq!(view["handler"], id);
        let mut names: Vec<String> = view.as_object().unwrap().keys().cloned().collect();
        names.sort();
        names
    };
    assert_eq!(fields("legacy.export"), fields("crm.sync"));
    let printed: String = evening.sh(
        0,
        "relaybus hand-over legacy.export new.export --allow-unknown-handler --yes",
    );
    assert!(printed.contains("1 subscription removed"), "{printed}");
    evening.sh(2, "relaybus handlers legacy.export");
}

#[test]
fn new_and_resumed_backfills_print_their_progress() {
    let evening = Evening::on_sqlite();
    subscribe(&evening, "legacy.export", &["order.placed.v1"]);
    let blocker = Blocker::sqlite(&evening);
    for line in ["backfill legacy.export --yes", "actions continue 1 --yes"] {
        let mut command = evening.command(env!("CARGO_BIN_EXE_relaybus"));
        command
            .args(line.split(' '))
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let mut cli: Child = command.spawn().unwrap();
        let mut progress = String::new();
        BufReader::new(cli.stderr.take().unwrap())
            .read_line(&mut progress)
            .unwrap();
        cli.kill().unwrap();
        cli.wait().unwrap();
        assert_eq!(
            progress,
            "0 deliveries added after scanning 0 events so far (action 1)\n"
        );
    }
    drop(blocker);
    let printed: String = evening.sh(0, "relaybus actions continue 1 --yes");
    assert!(
        printed.contains("120 deliveries added after scanning 146 events, and no event of its types is stored from before"),
        "{printed}"
    );
}

/// Starts a handler that leaves one waiting event, because it takes another version of its type. Also returns the status.
fn leave_an_event(evening: &Evening) -> (RelayBus<SqliteStore>, String) {
    subscribe(evening, "mail.notice", &["parcel.shipped.v0"]);
    let handle = |_: Envelope<Shipped>, _| async { Ok::<(), BoxError>(()) };
    let worker = RelayBus::builder(open(evening))
        .dispatcher(DispatcherOptions::default().poll_interval("200ms"))
        .handler(Handler::new("mail.notice", handle))
        .build()
        .unwrap();
    evening.runtime.block_on(async {
        evening.bus.publish_detached(Shipped {}).await.unwrap();
        worker.start().await.unwrap();
        worker.until_idle().await.unwrap();
    });
    (worker, evening.sh(1, "relaybus status"))
}

#[test]
fn a_backfill_of_none_skips_the_events_that_a_handler_left() {
    let evening = Evening::on_sqlite();
    let (_running, status) = leave_an_event(&evening);
    assert!(status.contains("has not taken 1 event"), "{status}");
    evening.sh(0, "relaybus backfill mail.notice --none --yes");
    assert!(!evening.sh(1, "relaybus status").contains("has not taken"));
}

/// The missed events are reported as the first problem.
#[test]
fn the_terminal_ui_can_backfill_events_that_a_handler_missed() {
    let evening = Evening::on_sqlite();
    let (_running, status) = leave_an_event(&evening);
    for expected in [
        "NEEDS ATTENTION\n  missed events  mail.notice has not taken 1 event\n",
        "run `relaybus backfill mail.notice --since 2",
        "\n  dead           billing.invoice has",
    ] {
        assert!(status.contains(expected), "{status}");
    }

    let terminal = Terminal::run(&evening, "relaybus top");
    let screen: String = terminal.press(&[], "B backfill");
    assert!(
        screen.contains("dead           billing.invoice"),
        "{screen}"
    );
    terminal.press(&["B"], "Backfill? [y/N]");
    terminal.press(&["y", "Enter"], "(action 1)");
    let record: Value = json_of(&evening, "actions");
    assert_eq!(record[0]["count"], 1);
    assert!(!evening.sh(1, "relaybus status").contains("missed events"));
}
