//! Runs and kills the quickstart as a real process. The quickstart checks its own result, so these tests verify that
//! its check runs and detects corrupted data, and that the reported counts match the imported file.
#![allow(
    clippy::disallowed_methods,
    reason = "the tests are about real processes and real time"
)]
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use serde_json::{Value, json};
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{AssertSqlSafe, ConnectOptions, Connection};
use tokio::runtime::Runtime;

#[cfg(all(feature = "metrics", unix))]
#[path = "quickstart/metrics.rs"]
mod metrics;
#[cfg(all(feature = "mongodb", unix))]
#[path = "quickstart/mongodb.rs"]
mod mongodb;
#[cfg(all(feature = "postgres", unix))]
#[path = "quickstart/postgres.rs"]
mod postgres;
#[cfg(unix)]
#[path = "quickstart/web.rs"]
mod web;

/// The default file's counts of all events, pushes, `Other` webhooks, and webhooks too large to archive.
const EVENTS: u64 = 91;
const PUSHES: u64 = 7;
const OTHERS: u64 = 72;
const LARGE: u64 = 7;

/// A temporary working directory for one test.
struct Folder(PathBuf);

impl Folder {
    fn new(test: &str) -> Self {
        let path =
            Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{test}-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&path);
        std::fs::create_dir_all(&path).unwrap();
        Self(path)
    }

    fn quickstart(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quickstart"));
        command.current_dir(&self.0).args(arguments);
        command
    }

    /// Runs the quickstart, and returns whether it succeeded and its JSON report.
    fn report(&self, arguments: &[&str]) -> (bool, Value) {
        let output = self.quickstart(arguments).arg("--json").output().unwrap();
        (output.status.success(), report_of(&output))
    }

    /// Runs the quickstart, asserts that it succeeded, and returns its JSON report.
    fn run_ok(&self, arguments: &[&str]) -> Value {
        let (succeeded, report) = self.report(arguments);
        assert!(succeeded, "{report}");
        report
    }

    /// Returns the output of a successful run without `--json`.
    fn text(&self, arguments: &[&str]) -> String {
        let output = self.quickstart(arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Counts the rows of a table in the default SQLite file. Returns 0 while the file cannot be
    /// read: before the program has set it up, or while it recovers from a kill.
    fn rows(&self, table: &str) -> u64 {
        if !self.0.join("quickstart.db-wal").exists() {
            return 0;
        }
        let file = SqliteConnectOptions::new().filename(self.0.join("quickstart.db"));
        let count: sqlx::Result<u64> = runtime().block_on(async {
            let mut connection = file.read_only(true).connect().await?;
            let query = sqlx::query_scalar(AssertSqlSafe(format!("SELECT count(*) FROM {table}")));
            let count = query.fetch_one(&mut connection).await;
            connection.close().await?;
            count
        });
        count.unwrap_or(0)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn report_of(output: &Output) -> Value {
    let text = String::from_utf8_lossy(&output.stdout);
    let last = text.lines().last().unwrap_or_default();
    let errors = String::from_utf8_lossy(&output.stderr);
    serde_json::from_str(last)
        .unwrap_or_else(|error| panic!("{error} in `{last}`; errors: {errors}"))
}

/// Asserts that the report's counts match `times` imports of the default file.
fn assert_counts(report: &Value, times: u64) {
    let deliveries = json!({ "activity": EVENTS * times, "announce": PUSHES * times, "archive": OTHERS * times });
    assert_eq!(report["problems"], json!([]), "{report}");
    assert_eq!(report["events"], EVENTS * times, "{report}");
    assert_eq!(report["deliveries"], deliveries, "{report}");
    assert_eq!(report["dead_letters"], LARGE * times, "{report}");
    // About half of the pushes are retried once, and a killed worker adds more retries.
    assert!(
        report["retries"].as_u64().unwrap() >= PUSHES * times / 2 - times,
        "{report}"
    );
}

#[test]
fn a_later_run_imports_only_new_webhooks() {
    let folder = Folder::new("default");
    let first = folder.run_ok(&[]);
    assert_counts(&first, 1);
    assert_eq!(first["imported"], EVENTS);
    assert!(
        first["latency_median_ms"].as_f64() <= first["latency_p99_ms"].as_f64(),
        "{first}"
    );
    assert!(
        first["deliveries_per_second"].as_f64().unwrap() > 0.0,
        "{first}"
    );
    assert!(folder.0.join("quickstart.db").is_file());

    // A second run skips the webhooks that are already imported.
    let second = folder.run_ok(&[]);
    assert_counts(&second, 1);
    assert_eq!(second["imported"], 0);

    let third = folder.run_ok(&["--times", "3"]);
    assert_counts(&third, 3);
    assert_eq!(third["imported"], 2 * EVENTS);
}

#[test]
fn piped_output_shows_the_progress_and_report_without_escape_sequences() {
    let folder = Folder::new("table");
    let text = folder.text(&["--store", "memory:"]);
    for part in [
        "91 of 91 webhooks imported",
        "events",
        "activity",
        "announce",
        "archive",
        "p99",
        "checked: every event",
        "without `--store memory:`",
    ] {
        assert!(text.contains(part), "no `{part}` in {text}");
    }
    assert!(!text.contains('\x1b'), "{text}");
}

#[test]
fn the_quickstart_explains_its_dead_letters_and_how_to_list_them() {
    let folder = Folder::new("explained");
    let text = folder.text(&["--store", "sqlite://my events.db"]);
    assert!(text.contains("dead letters are deliberate"), "{text}");
    let quote = if cfg!(windows) { '"' } else { '\'' };
    let command =
        format!("cargo run -p relaybus-cli -- dead --store {quote}sqlite://my events.db{quote}\n");
    assert!(text.ends_with(&command), "{text}");

    // Deleting the dead letters makes the final check fail. The output must then omit its usual note that the handler
    // failures are deliberate.
    change(&folder.0.join("my events.db"), "DELETE FROM relaybus_dead");
    let mut again = folder.quickstart(&["--store", "sqlite://my events.db"]);
    let text = String::from_utf8(again.output().unwrap().stdout).unwrap();
    assert!(text.contains("CHECK FAILED"), "{text}");
    assert!(!text.contains("deliberate"), "{text}");
}

#[test]
fn a_second_concurrent_run_on_the_same_store_is_rejected() {
    let folder = Folder::new("two-at-once");
    let mut first = folder
        .quickstart(&["--times", "10", "--workers", "1", "--json"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(first.stdout.take().unwrap()).lines();
    lines.next().unwrap().unwrap();
    let second = folder.quickstart(&[]).output().unwrap();
    let errors = String::from_utf8_lossy(&second.stderr);
    assert!(
        !second.status.success() && errors.contains("another quickstart is using"),
        "{errors}"
    );
    let last = lines.last().unwrap().unwrap();
    assert!(first.wait().unwrap().success(), "{last}");
    assert_counts(&serde_json::from_str(&last).unwrap(), 10);
}

#[test]
fn a_report_that_cannot_be_written_is_an_error() {
    for format in [&["--json"][..], &[]] {
        let folder = Folder::new("closed-pipe");
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let output = folder
            .quickstart(&["--store", "memory:"])
            .args(format)
            .stdout(writer)
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && errors.contains("report cannot be written"),
            "{format:?}: {errors}"
        );
    }
}

#[test]
fn an_unusable_store_or_file_path_gets_a_specific_error() {
    let folder = Folder::new("no-store");
    let cases: [(&[&str], &str); _] = [
        #[cfg(unix)]
        (&["--store", "sqlite:///dev/null"], "is a pipe, a device"),
        (&["--store", "sqlite://."], "is a directory"),
        (
            &["--store", "sqlite://no/such.db"],
            "create its directory first",
        ),
        (&["--file", "."], "cannot be read"),
    ];
    for (arguments, words) in cases {
        let output = folder.quickstart(arguments).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && errors.contains(words),
            "{arguments:?}: {errors}"
        );
    }
}

#[test]
fn the_quickstart_passes_its_final_check_on_the_in_memory_store() {
    let folder = Folder::new("memory");
    assert_counts(&folder.run_ok(&["--store", "memory:", "--times", "3"]), 3);
}

#[test]
fn a_custom_file_with_unusual_payloads_is_imported() {
    let folder = Folder::new("own-file");
    let lines = [
        r#"{"type": "anything", "payload": {"repository": {"full_name": "a/b"}, "text": "ä \u0000 \ud83d\ude00"}}"#,
        r#"{"payload": 7, "type": ""}"#,
        "",
        r#"{"type": "github.push.v1", "payload": {"repository": {"full_name": ""}}}"#,
        r#"{"type": "github.push.v1", "payload": {"ref": "main", "commits": [{"id": "1"}], "pusher": {"name": "p"}, "repository": {"full_name": "a/b"}}}"#,
    ];
    std::fs::write(folder.0.join("own.jsonl"), lines.join("\n")).unwrap();
    let report = folder.run_ok(&["--file", "own.jsonl", "--times", "2"]);
    assert_eq!(report["events"], 8, "{report}");
    assert_eq!(
        report["deliveries"],
        json!({ "activity": 8, "announce": 2, "archive": 6 }),
        "{report}"
    );

    // A byte order mark does not make it another file.
    let marked: String = format!("\u{feff}{}", lines.join("\n"));
    std::fs::write(folder.0.join("marked.jsonl"), marked).unwrap();
    let report = folder.run_ok(&["--file", "marked.jsonl", "--times", "2"]);
    assert_eq!(report["events"], 8, "{report}");

    // A second file can be imported into the same store.
    let report = folder.run_ok(&[]);
    assert_eq!(report["events"], 8 + EVENTS, "{report}");
}

#[test]
fn invalid_arguments_and_files_get_specific_errors() {
    let folder = Folder::new("refused");
    std::fs::write(
        folder.0.join("bad.jsonl"),
        "{\"type\": \"a\", \"payload\": 1}\n{\"type\": 7}\n",
    )
    .unwrap();
    std::fs::write(folder.0.join("empty.jsonl"), "\n").unwrap();
    std::fs::write(
        folder.0.join("text.db"),
        "This is a letter and not a database. ".repeat(100),
    )
    .unwrap();
    for (arguments, expected) in [
        (
            ["--file", "bad.jsonl"],
            "line 2 of `bad.jsonl` is not a webhook (invalid type: integer `7`, expected a string at column",
        ),
        (["--file", "empty.jsonl"], "`empty.jsonl` has no webhooks"),
        (
            ["--file", "missing.jsonl"],
            "`missing.jsonl` cannot be read",
        ),
        (
            ["--store", "mysql://me:secret@localhost"],
            "`mysql://me@localhost` is not a supported store URL",
        ),
        (
            ["--store", "postgres://me:secret@127.0.0.1:1/none"],
            if cfg!(feature = "postgres") {
                "cannot be reached"
            } else {
                "`postgres://me@127.0.0.1:1/none` is not a supported store URL"
            },
        ),
        (["--store", "sqlite://"], "`sqlite://`"),
        (
            ["--store", "sqlite://no/such/folder.db"],
            "no/such/folder.db",
        ),
        (["--store", "sqlite://text.db"], "text.db"),
        (["--times", "0"], "`--times 0`"),
        (["--workers", "many"], "`--workers many`"),
        (["--what", "ever"], "`--what`"),
        (["--json", "--store"], "`--store` needs a value"),
    ] {
        let output = folder.quickstart(&arguments).output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{arguments:?}: {errors}");
        assert!(
            errors.starts_with("quickstart: ") && errors.contains(expected),
            "{arguments:?}: {errors}"
        );
        assert!(!errors.contains("panicked"), "{errors}");
    }
    assert!(
        !folder.0.join("quickstart.db").exists(),
        "a rejected file must not create a store"
    );
}

#[test]
fn the_final_check_detects_corrupted_tables() {
    for (statement, expected) in [
        (
            "UPDATE activity SET events = events + 1 WHERE type = 'github.push.v1'",
            "expected 7",
        ),
        // The deleted row is imported again, but its event is deduplicated. The order of the rows then differs from the
        // order in the log.
        ("DELETE FROM webhooks WHERE line = 5", "out of order"),
        (
            "UPDATE webhooks SET type = 'x' WHERE line = 5",
            "line 5 of round 1 does not match",
        ),
        (
            "DELETE FROM order_log WHERE handler = 'archive'",
            "archive never handled",
        ),
        (
            "INSERT INTO order_log SELECT 1000 + n, handler, event_id, 1, 1, '' FROM order_log",
            "twice",
        ),
        ("UPDATE order_log SET n = 2000 - n", "out of order"),
        ("DELETE FROM relaybus_dead", "archive never handled"),
    ] {
        let folder = Folder::new("check");
        folder.run_ok(&[]);
        change(&folder.0.join("quickstart.db"), statement);
        let (succeeded, report) = folder.report(&[]);
        assert!(!succeeded, "{statement}: {report}");
        assert!(
            report["problems"].to_string().contains(expected),
            "{statement}: {report}"
        );
    }
}

fn change(database: &Path, statement: &'static str) {
    use sqlx::Connection;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let options = sqlx::sqlite::SqliteConnectOptions::new().filename(database);
        let mut connection = sqlx::SqliteConnection::connect_with(&options)
            .await
            .unwrap();
        let changed = sqlx::query(statement)
            .execute(&mut connection)
            .await
            .unwrap();
        assert!(changed.rows_affected() > 0, "{statement} changed nothing");
        connection.close().await.unwrap();
    });
}

#[cfg(unix)]
#[test]
fn the_run_finishes_after_all_three_workers_are_killed() {
    let folder = Folder::new("workers");
    three_workers_killed(&folder, 12, &[], |table| folder.rows(table));
}

#[cfg(unix)]
/// Starts three workers and kills them one by one. `times` must be large enough to keep them busy until the last kill.
fn three_workers_killed(folder: &Folder, times: u64, store: &[&str], rows: impl Fn(&str) -> u64) {
    let mut command =
        folder.quickstart(&["--times", &times.to_string(), "--workers", "3", "--json"]);
    let mut parent = command.args(store).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(parent.stdout.take().unwrap()).lines();
    let mut pids: Vec<String> = (0..3)
        .map(|_| worker_of(&lines.next().unwrap().unwrap()))
        .collect();
    while !pids.is_empty() {
        // Only the workers run handlers, so new rows show that they are at work.
        wait_for_new_rows(&mut parent, || rows("order_log"));
        let pid = pids.swap_remove(usize::try_from(random()).unwrap() % pids.len());
        if cfg!(target_os = "linux") {
            let arguments = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap();
            assert!(
                !arguments.contains("://"),
                "other users can read the store URL: {arguments:?}"
            );
        }
        assert!(
            Command::new("sh")
                .args(["-c", &format!("kill -KILL {pid}")])
                .status()
                .unwrap()
                .success(),
            "worker {pid} ended by itself"
        );
    }
    let last = lines.map(Result::unwrap).last().unwrap();
    let report: Value = serde_json::from_str(&last).unwrap();
    assert!(parent.wait().unwrap().success(), "{report}");
    assert_counts(&report, times);
    assert_eq!(
        (&report["workers"], &report["lost_workers"]),
        (&json!(3), &json!(3))
    );
}

#[cfg(unix)]
fn worker_of(line: &str) -> String {
    let pid = line
        .strip_prefix("worker ")
        .and_then(|rest| rest.strip_suffix(" started"));
    pid.unwrap_or_else(|| panic!("`{line}` names no worker"))
        .to_owned()
}

#[test]
fn healthy_workers_stop_with_their_parent() {
    let folder = Folder::new("workers-live");
    let report = folder.run_ok(&["--times", "2", "--workers", "2"]);
    assert_counts(&report, 2);
    assert_eq!(
        (&report["workers"], &report["lost_workers"]),
        (&json!(2), &json!(0))
    );
}

#[test]
fn the_import_resumes_after_repeated_kills() {
    let folder = Folder::new("killed");
    // The last killed process gets no workers, because they would close the SQLite file while the test counts
    // rows.
    killed_again_and_again(&folder, &["0", "2", "1", "0"], &[], |table| {
        folder.rows(table)
    });
}

/// Starts and kills the quickstart once for each worker count in `workers`, and then lets it run to the end. `rows`
/// counts the rows of a table.
fn killed_again_and_again(
    folder: &Folder,
    workers: &[&str],
    store: &[&str],
    rows: impl Fn(&str) -> u64,
) {
    for workers in workers {
        // The import is far too long to finish before the kill.
        let mut command = folder.quickstart(&["--times", "10000", "--workers", workers]);
        let mut run: Child = command
            .args(store)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        wait_for_new_rows(&mut run, || rows("webhooks"));
        wait_for_new_rows(&mut run, || rows("order_log"));
        run.kill().unwrap();
        run.wait().unwrap();
    }
    let times = rows("webhooks") / EVENTS + 2;
    let report = folder.run_ok(&[&["--times", &times.to_string()], store].concat());
    assert_counts(&report, times);
    let imported = report["imported"].as_u64().unwrap();
    assert!((1..times * EVENTS).contains(&imported), "{report}");
}

/// Waits until `rows` has grown by a small random number, while `run` is still running.
fn wait_for_new_rows(run: &mut Child, rows: impl Fn() -> u64) {
    let (wanted, began) = (rows() + 1 + random() % 10, Instant::now());
    while rows() < wanted {
        assert_eq!(run.try_wait().unwrap(), None, "the run ended by itself");
        if began.elapsed() > Duration::from_secs(120) {
            run.kill().unwrap();
            panic!("the run makes no progress");
        }
        // sleep: the program does not report each row.
        sleep(Duration::from_millis(10));
    }
}

fn runtime() -> Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().unwrap()
}

/// A number that differs from run to run.
fn random() -> u64 {
    SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap()
        .subsec_micros()
        .into()
}
