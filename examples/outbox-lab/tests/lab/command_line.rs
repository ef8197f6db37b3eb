//! Runs the real executable, and checks its output, its exit codes and that it leaves no data behind.

use std::hash::{BuildHasher, RandomState};
use std::process::{Command, Output};

use outbox_lab::scenarios::Scenario;
use sqlx::{AssertSqlSafe, Connection, PgConnection};
use tempfile::TempDir;

use crate::POSTGRES_URL;

#[derive(Debug)]
struct Run {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

/// Runs the lab, and checks that it leaves its temporary folder empty.
fn run(arguments: &[&str]) -> Run {
    let folder: TempDir = TempDir::new().unwrap();
    let output: Output = Command::new(env!("CARGO_BIN_EXE_outbox-lab"))
        .args(arguments)
        .env("TMPDIR", folder.path())
        .output()
        .unwrap();
    assert_eq!(folder.path().read_dir().unwrap().count(), 0);
    Run {
        code: output.status.code(),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

/// Returns the test server's URL with more parameters, which override the rest of the URL.
fn url_with(parameters: &str) -> String {
    let separator: char = if POSTGRES_URL.contains('?') { '&' } else { '?' };
    format!("{}{separator}{parameters}", *POSTGRES_URL)
}

/// Runs the lab in a new database that `setup` has prepared, and checks that it leaves no schema or table there.
async fn run_in_new_database(setup: &'static str) -> Run {
    let name: String = format!(
        "lab_test_{:016x}",
        RandomState::new().hash_one(std::process::id())
    );
    let mut server: PgConnection = PgConnection::connect(&POSTGRES_URL).await.unwrap();
    let create: String = format!("CREATE DATABASE {name} TEMPLATE template0");
    sqlx::raw_sql(AssertSqlSafe(create))
        .execute(&mut server)
        .await
        .unwrap();
    let url: String = url_with(&format!("dbname={name}"));
    let mut database: PgConnection = PgConnection::connect(&url).await.unwrap();
    sqlx::raw_sql(setup).execute(&mut database).await.unwrap();

    let run: Run = run(&[&url]);

    let leftovers: Vec<String> = sqlx::query_scalar(
        "SELECT nspname::text FROM pg_namespace WHERE nspname !~ '^(pg_|public$|information_schema$)'
        UNION ALL SELECT tablename::text FROM pg_tables WHERE schemaname = 'public'",
    )
    .fetch_all(&mut database)
    .await
    .unwrap();
    database.close().await.unwrap();
    let remove: String = format!("DROP DATABASE {name} WITH (FORCE)");
    sqlx::raw_sql(AssertSqlSafe(remove))
        .execute(&mut server)
        .await
        .unwrap();
    assert_eq!(leftovers, Vec::<String>::new(), "{run:?}");
    run
}

fn assert_passed(run: &Run, database: &str) {
    assert_eq!(
        (run.code, run.stderr.as_str()),
        (Some(0), ""),
        "{}",
        run.stdout
    );
    assert!(
        run.stdout
            .starts_with(&format!("The outbox lab, on {database}\n")),
        "{run:?}"
    );
    for (number, scenario) in (1..).zip(Scenario::ALL) {
        assert!(
            run.stdout
                .contains(&format!("\n{number}. {}\n", scenario.title())),
            "{run:?}"
        );
    }
    assert!(
        run.stdout
            .contains("ok       sum of the invoices: 210000\n"),
        "{run:?}"
    );
    assert!(
        run.stdout.ends_with("All results are as expected.\n"),
        "{run:?}"
    );
}

#[test]
fn the_lab_passes_on_sqlite() {
    assert_passed(&run(&[]), "SQLite");
}

#[tokio::test]
async fn the_lab_passes_on_postgres() {
    assert_passed(&run_in_new_database("").await, "PostgreSQL");
}

/// SQL that makes the `invoices` table silently drop the invoice of order o7.
const LOSE_ONE_INVOICE: &str = "
CREATE FUNCTION lose_invoice() RETURNS event_trigger LANGUAGE plpgsql AS $$
DECLARE created text;
BEGIN
  FOR created IN SELECT object_identity FROM pg_event_trigger_ddl_commands()
    WHERE object_identity LIKE '%billing.invoices'
  LOOP
    EXECUTE format('CREATE RULE lose AS ON INSERT TO %s WHERE NEW.order_id = ''o7'' DO INSTEAD NOTHING', created);
  END LOOP;
END $$;
CREATE EVENT TRIGGER lose_invoice ON ddl_command_end WHEN TAG IN ('CREATE TABLE') EXECUTE FUNCTION lose_invoice();";

#[tokio::test]
async fn an_unexpected_result_makes_the_lab_fail() {
    let run: Run = run_in_new_database(LOSE_ONE_INVOICE).await;
    assert_eq!(run.code, Some(1), "{run:?}");
    let differences: Vec<&str> = run
        .stdout
        .lines()
        .map(str::trim)
        .filter(|line| line.starts_with("DIFFERS"))
        .collect();
    let expected: [&str; 2] = [
        "DIFFERS  invoices: 19, expected 20",
        "DIFFERS  sum of the invoices: 203000, expected 210000",
    ];
    assert_eq!(differences, expected);
    assert!(
        run.stderr.contains("differ from the expected ones: 2"),
        "{run:?}"
    );
}

/// Rejects every `CREATE TABLE`, so the lab fails after it has created a schema.
const REJECT_TABLES: &str = "
CREATE FUNCTION reject() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'no new tables'; END $$;
CREATE EVENT TRIGGER reject ON ddl_command_start WHEN TAG IN ('CREATE TABLE') EXECUTE FUNCTION reject();";

#[tokio::test]
async fn the_lab_drops_its_schemas_after_a_database_error() {
    let run: Run = run_in_new_database(REJECT_TABLES).await;
    assert_eq!(run.code, Some(2), "{run:?}");
    assert!(run.stderr.contains("no new tables"), "{run:?}");
}

#[test]
fn the_error_for_an_invalid_argument_contains_no_password() {
    let missing_database: String = url_with("dbname=no_such_database&password=hunter2");
    let cases: [(&[&str], &str); 5] = [
        (
            &["mysql://app:hunter2@localhost/app"],
            "is not a PostgreSQL URL: pass `postgres://",
        ),
        (&["--verbose"], "is not a PostgreSQL URL: pass `postgres://"),
        (
            &["--url", &missing_database],
            "at most one argument, but got 2: pass one",
        ),
        (
            &["postgres://app:hunter2@localhost:port/app"],
            "URL is invalid: write `postgres://",
        ),
        (
            &[&missing_database],
            "check the URL and that the server is running",
        ),
    ];
    for (arguments, message) in cases {
        let run: Run = run(arguments);
        assert_eq!((run.code, run.stdout.as_str()), (Some(2), ""), "{run:?}");
        assert!(run.stderr.contains(message), "{run:?}");
        assert!(!run.stderr.contains("hunter2"), "{run:?}");
    }
}

#[test]
fn help_shows_the_usage() {
    let run: Run = run(&["--help"]);
    assert_eq!(run.code, Some(0), "{run:?}");
    assert!(run.stdout.contains("Usage: outbox-lab"), "{run:?}");
}
