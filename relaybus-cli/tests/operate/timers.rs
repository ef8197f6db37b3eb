//! Timers in the CLI.

use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, SystemTime};

use relaybus::admin::Action;
use relaybus::admin::words::shell_word;
use relaybus::clock::VirtualClock;
use relaybus::{Event, RelayBus};
use relaybus_servers::Process;
use relaybus_stores::SqliteStore;
use serde_json::Value;

use crate::incident_drill::{Evening, HOSTILE, SECRET};

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("trial.ending.v1", key = account)]
struct TrialEnding {
    account: String,
    note: String,
}

/// Sets timers, given as name and delay, with a clock that is an hour behind. The SQLite `file` must have the timers
/// table.
pub(crate) fn set(evening: &Evening, file: &str, timers: &[(&str, &str)]) {
    evening.runtime.block_on(async {
        let store = SqliteStore::builder(evening.folder.path().join(file)).timers(true);
        let earlier: SystemTime = SystemTime::now() - Duration::from_secs(3_600);
        let bus = RelayBus::builder(store.build().await.unwrap())
            .clock(VirtualClock::starting_at(earlier.into()))
            .build()
            .unwrap();
        for (name, delay) in timers {
            let (account, note) = ("account-7".to_owned(), SECRET.to_owned());
            let publish = bus.publish_detached(TrialEnding { account, note });
            publish.delay(*delay).timer(*name).await.unwrap();
        }
    });
}

fn cli(evening: &Evening, code: i32, command: &str) -> String {
    evening.sh(
        code,
        &format!("RELAYBUS_STORE=timers.db relaybus {command}"),
    )
}

fn json(evening: &Evening, command: &str) -> Value {
    serde_json::from_str(&cli(evening, 0, &format!("{command} --json"))).unwrap()
}

/// Also checks that `setup` creates the timers table.
#[test]
fn the_timers_command_lists_timers_in_pages() {
    let evening = &Evening::on_sqlite();
    cli(evening, 0, "setup");
    assert!(!cli(evening, 0, "setup --print").contains("relaybus_timers"));
    assert!(cli(evening, 0, "setup --print --timers").contains("relaybus_timers"));
    assert!(cli(evening, 0, "timers").contains("relaybus setup --timers"));
    assert_eq!(json(evening, "timers")["items"], Value::Array(Vec::new()));
    assert!(cli(evening, 2, "timers cancel a --yes").contains("has no timers"));
    assert!(cli(evening, 2, "status --timers").contains("relaybus setup --timers"));
    cli(evening, 0, "setup --timers");
    assert_eq!(cli(evening, 0, "timers"), "No pending timers.\n");

    set(
        evening,
        "timers.db",
        &[("trial:c", "3d"), (HOSTILE, "2d"), ("trial:a", "1d")],
    );
    let first: String = cli(evening, 0, "timers --limit 2");
    for part in ["trial:a", "trial.ending.v1", "account-7", "\\u{202e}"] {
        assert!(first.contains(part), "{first}");
    }
    for never in ["trial:c", SECRET, "\u{1b}", "\u{202e}"] {
        assert!(!first.contains(never), "{first}");
    }
    let (_, after) = first.trim_end().split_once("more results: add ").unwrap();
    let rest: Value = json(evening, &format!("timers {after}"));
    assert_eq!(rest["items"][0]["name"], "trial:c");
    assert_eq!(rest["items"][0]["eventType"], "trial.ending.v1");
    assert!(
        rest["items"][1].is_null() && rest["next"].is_null(),
        "{rest}"
    );
    cli(evening, 2, "timers --after nonsense");
    cli(evening, 0, "status");
}

/// Cancelling requires confirmation, and is recorded in the audit log.
#[test]
fn the_cli_reports_an_overdue_timer_until_it_is_cancelled() {
    let evening = &Evening::on_sqlite();
    cli(evening, 0, "setup --timers");
    set(
        evening,
        "timers.db",
        &[("trial:late", "1m"), (HOSTILE, "1d")],
    );
    assert!(cli(evening, 1, "status").contains("The timer trial:late has been due"));

    assert!(cli(evening, 0, "timers cancel trial:late --dry-run").contains("never published"));
    assert!(cli(evening, 2, "timers cancel trial:late").contains("--yes"));
    cli(evening, 2, "timers cancel '' --yes");
    let cancel: &str = "timers cancel trial:late --reason refunded --yes";
    assert!(cli(evening, 0, cancel).contains("The timer is cancelled"));
    assert!(cli(evening, 1, cancel).contains("No timer with this name was pending"));
    cli(evening, 0, "status");
    let log: Value = json(evening, "actions");
    assert_eq!((&log[1]["count"], &log[0]["count"]), (&1.into(), &0.into()));
    assert_eq!(log[1]["reason"], "refunded");

    // The name starts with a dash, so the printed command needs `--`.
    let printed: String = Action::cancel_timer(HOSTILE).command();
    assert_eq!(
        printed,
        format!("relaybus timers cancel -- {}", shell_word(HOSTILE))
    );
    cli(
        evening,
        0,
        &printed.replacen("relaybus timers cancel", "timers cancel --yes", 1),
    );
    assert_eq!(cli(evening, 0, "timers"), "No pending timers.\n");
}

#[test]
fn the_dashboard_shows_timers_even_if_it_started_before_the_store_was_set_up() {
    let evening = &Evening::on_sqlite();
    std::fs::write(evening.folder.path().join("timers.db"), "").unwrap();
    let mut web = evening.command(env!("CARGO_BIN_EXE_relaybus"));
    web.args("web --store timers.db --listen 127.0.0.1:0 --token secret".split(' '));
    let mut web = Process::start(web, evening.folder.path()).unwrap();
    let link = web.wait_for_link().unwrap();
    let host = link.split('/').nth(2).unwrap();
    let timers = || {
        let mut stream = TcpStream::connect(host).unwrap();
        write!(
            stream,
            "GET /api/v1/timers HTTP/1.0\r\nHost: {host}\r\nAuthorization: Bearer secret\r\n\r\n"
        )
        .unwrap();
        std::io::read_to_string(stream).unwrap()
    };
    assert!(!timers().contains("trial:a"));
    cli(evening, 0, "setup --timers");
    set(evening, "timers.db", &[("trial:a", "1d")]);
    let response = timers();
    assert!(response.contains("trial:a"), "{response}");
}
