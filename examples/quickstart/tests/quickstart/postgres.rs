//! Runs the quickstart on the shared PostgreSQL server. Each test creates its own database.

use super::*;

/// An empty database, dropped at the end.
struct Database {
    name: String,
    url: String,
}

impl Database {
    fn new(test: &str) -> Self {
        let name = format!("quickstart_{test}_{}", std::process::id());
        let server = server();
        let (address, _) = server.rsplit_once('/').unwrap();
        let url = format!("{address}/{name}");
        run(&server, format!("CREATE DATABASE {name}"));
        Self { name, url }
    }

    /// Counts the rows of a table, which the program may not have created yet.
    fn rows(&self, table: &str) -> u64 {
        let find = format!("SELECT FROM pg_tables WHERE tablename = '{table}'");
        match run(&self.url, find) {
            0 => 0,
            _ => run(&self.url, format!("SELECT FROM {table}")),
        }
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        run(
            &server(),
            format!("DROP DATABASE {} WITH (FORCE)", self.name),
        );
    }
}

fn server() -> String {
    relaybus_servers::postgres::SERVICE.shared().unwrap()
}

fn run(url: &str, statement: String) -> u64 {
    runtime().block_on(async {
        let options: sqlx::postgres::PgConnectOptions = url.parse().unwrap();
        let mut connection = options.connect().await.unwrap();
        let done = sqlx::query(AssertSqlSafe(statement))
            .execute(&mut connection)
            .await
            .unwrap();
        connection.close().await.unwrap();
        done.rows_affected()
    })
}

#[test]
fn a_later_run_imports_only_new_webhooks() {
    let (folder, database) = (Folder::new("pg-default"), Database::new("default"));
    let first = folder.run_ok(&["--store", &database.url]);
    assert_counts(&first, 1);
    assert_eq!(first["imported"], EVENTS);
    let second = folder.run_ok(&["--store", &database.url, "--times", "2"]);
    assert_counts(&second, 2);
    assert_eq!(second["imported"], EVENTS);
    assert!(
        std::fs::read_dir(&folder.0).unwrap().next().is_none(),
        "nothing is left in the folder"
    );

    let text = folder.text(&["--store", &database.url]);
    assert!(text.ends_with("relaybus-cli -- dead\n"), "{text}");
    assert!(!text.contains("://"), "a URL can have a password: {text}");

    // Reorder the log, to prove that the final check reads the PostgreSQL tables.
    assert!(
        run(
            &database.url,
            "UPDATE order_log SET n = DEFAULT WHERE handler LIKE 'activity%' AND n <= 60"
                .to_owned()
        ) > 0
    );
    let (succeeded, report) = folder.report(&["--store", &database.url]);
    assert!(
        !succeeded && report["problems"].to_string().contains("out of order"),
        "{report}"
    );
}

#[test]
fn a_payload_with_nul_and_a_lone_surrogate_is_delivered() {
    let (folder, database) = (Folder::new("pg-text"), Database::new("text"));
    let line = r#"{"type": "any", "payload": {"repository": {"full_name": "a/b"}, "text": "ä \u0000 \ud800 \ud83d\ude00"}}"#;
    std::fs::write(folder.0.join("own.jsonl"), line).unwrap();
    let report = folder.run_ok(&["--store", &database.url, "--file", "own.jsonl"]);
    assert_eq!(
        report["deliveries"],
        json!({ "activity": 1, "archive": 1 }),
        "{report}"
    );
}

#[test]
fn a_second_concurrent_run_on_the_same_database_is_rejected() {
    let (folder, database) = (Folder::new("pg-two"), Database::new("two"));
    let mut first = folder.quickstart(&[
        "--store",
        &database.url,
        "--times",
        "10",
        "--workers",
        "1",
        "--json",
    ]);
    let mut first = first.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(first.stdout.take().unwrap()).lines();
    lines.next().unwrap().unwrap();
    // Add a password if the URL has none. A server that requires no password ignores it.
    let secret = database.url.replacen(
        '@',
        if database.url.matches(':').count() > 2 {
            "@"
        } else {
            ":a-secret@"
        },
        1,
    );
    let second = folder.quickstart(&["--store", &secret]).output().unwrap();
    let errors = String::from_utf8_lossy(&second.stderr);
    assert!(
        !second.status.success() && errors.contains("another quickstart is using"),
        "{errors}"
    );
    assert!(!errors.contains("a-secret"), "{errors}");
    let last = lines.last().unwrap().unwrap();
    assert!(first.wait().unwrap().success(), "{last}");
    assert_counts(&serde_json::from_str(&last).unwrap(), 10);
}

#[test]
fn the_run_finishes_after_all_three_workers_are_killed() {
    let (folder, database) = (Folder::new("pg-workers"), Database::new("workers"));
    three_workers_killed(&folder, 12, &["--store", &database.url], |table| {
        database.rows(table)
    });
}

#[test]
fn healthy_workers_stop_with_their_parent() {
    let (folder, database) = (Folder::new("pg-live"), Database::new("live"));
    let report = folder.run_ok(&["--store", &database.url, "--times", "2", "--workers", "2"]);
    assert_counts(&report, 2);
    assert_eq!(
        (&report["workers"], &report["lost_workers"]),
        (&json!(2), &json!(0))
    );
}

#[test]
fn the_import_resumes_after_repeated_kills() {
    let (folder, database) = (Folder::new("pg-killed"), Database::new("killed"));
    let store = ["--store", &database.url];
    killed_again_and_again(&folder, &["0", "2", "0", "1"], &store, |table| {
        database.rows(table)
    });
}
