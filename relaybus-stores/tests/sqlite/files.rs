//! Opening a store: an unsuitable file or path is rejected with an error that names it.

use std::path::Path;

use relaybus::admin::{Admin, Need, NeedKind};
use relaybus::store::EventStore;
use relaybus::store::SessionRequest;
use relaybus_stores::SqliteStore;
use relaybus_stores::sqlite::SqliteStoreBuilder;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, Executor};

use crate::kit::{Fixture, LEASE, at, fresh, handler};

/// Asserts that opening the store fails with `code`, and returns the error message.
async fn refused(builder: SqliteStoreBuilder, code: &str) -> String {
    let error = match builder.build().await {
        Ok(store) => store.setup().await.expect_err("the file is refused"),
        Err(error) => error,
    };
    assert_eq!(error.code(), code, "{error}");
    error.to_string()
}

async fn raw(path: &Path) -> SqliteConnection {
    SqliteConnectOptions::new()
        .filename(path)
        .create_if_missing(true)
        .connect()
        .await
        .unwrap()
}

async fn make_foreign(path: &Path, id: i64) {
    let mut connection = raw(path).await;
    let text = format!(
        "PRAGMA application_id = {id}; CREATE TABLE mine (x); INSERT INTO mine VALUES (1);"
    );
    connection.execute(AssertSqlSafe(text)).await.unwrap();
    connection.close().await.unwrap();
}

#[tokio::test]
async fn paths_that_cannot_be_a_store_are_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let root = folder.path();
    let configuration = "RELAYBUS_CONFIGURATION";
    let memory = refused(SqliteStore::builder(":memory:"), configuration).await;
    assert!(memory.contains("`MemoryStore`"), "{memory}");
    let directory = refused(SqliteStore::builder(root), configuration).await;
    assert!(
        directory.contains("is a directory") && directory.contains(&*root.to_string_lossy()),
        "{directory}"
    );
    let missing = refused(
        SqliteStore::builder(root.join("no/such/bus.db")),
        configuration,
    )
    .await;
    assert!(
        missing.contains("no/such/bus.db") && missing.contains("create its directory"),
        "{missing}"
    );
    assert!(SqliteStore::from_url("postgres://x").is_err());
    assert!(SqliteStore::from_url("sqlite://").is_err());
    let prefix = refused(
        SqliteStore::builder(root.join("bus.db")).table_prefix("My-Bus"),
        configuration,
    )
    .await;
    assert!(prefix.contains("`My-Bus`"), "{prefix}");
}

#[tokio::test]
async fn a_url_opens_the_file_that_it_names() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("the depot.db");
    let text = path.to_str().unwrap();
    let expected = SqliteStore::open(&path).await.unwrap();
    for url in [
        format!("sqlite:{text}"),
        format!("sqlite://{text}"),
        format!("sqlite://{}?mode=rwc", text.replace(' ', "%20")),
    ] {
        let store = SqliteStore::open(&url).await.unwrap();
        assert_eq!(store.path(), expected.path(), "{url}");
    }
}

/// Earlier releases took a URL for a file's name, so that file can hold events.
#[cfg(unix)]
#[test]
fn a_url_is_rejected_while_a_file_has_its_literal_name() {
    let folder = tempfile::tempdir().unwrap();
    let set_up = || {
        let mut process = crate::processes::process("setup", "sqlite:depot.db".as_ref());
        crate::processes::answer_of(&process.current_dir(&folder).output().unwrap())
    };
    let [literal, meant] = ["sqlite:depot.db", "depot.db"].map(|name| folder.path().join(name));
    assert_eq!(set_up(), "done");
    assert!(meant.exists() && !literal.exists());
    std::fs::rename(&meant, &literal).unwrap();
    let error: String = set_up();
    assert!(error.contains("`./sqlite:depot.db`"), "{error}");
    assert!(!meant.exists());
}

#[cfg(unix)]
#[tokio::test]
async fn pipes_sockets_and_devices_are_rejected_without_blocking() {
    let folder = tempfile::tempdir().unwrap();
    let pipe = folder.path().join("pipe.db");
    assert!(
        std::process::Command::new("mkfifo")
            .arg(&pipe)
            .status()
            .unwrap()
            .success()
    );
    let socket = folder.path().join("socket.db");
    let _listening = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    for path in [
        pipe.as_path(),
        socket.as_path(),
        Path::new("/dev/null"),
        Path::new("/dev/zero"),
    ] {
        let message = refused(SqliteStore::builder(path), "RELAYBUS_CONFIGURATION").await;
        assert!(
            message.contains("is a pipe, a device") && message.contains(&*path.to_string_lossy()),
            "{message}"
        );
    }
}

/// Creates a database with the SQL in `text`, and asserts that the store rejects it without changing it. Returns the
/// error message.
async fn refused_with(text: &'static str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("app.db");
    let mut connection = raw(&path).await;
    connection.execute(text).await.unwrap();
    connection.close().await.unwrap();
    let before = std::fs::read(&path).unwrap();
    let message = refused(SqliteStore::builder(&path), "RELAYBUS_CONFIGURATION").await;
    assert_eq!(
        std::fs::read(&path).unwrap(),
        before,
        "not one byte may change"
    );
    message
}

/// The error describes the table.
#[tokio::test]
async fn an_application_table_with_the_same_name_as_a_store_table_is_rejected() {
    let others = [
        "CREATE TABLE relaybus_events (id INTEGER PRIMARY KEY, kind TEXT)",
        "CREATE TABLE RelayBus_Events (id INTEGER PRIMARY KEY, kind TEXT)",
        "CREATE TABLE relaybus_meta (id INTEGER PRIMARY KEY, kind TEXT)",
        "CREATE VIEW relaybus_ready AS SELECT 1 AS id, '' AS kind",
        "CREATE TABLE mine (id, kind TEXT); CREATE INDEX relaybus_dead_at ON mine (kind)",
    ];
    for text in others {
        let message = refused_with(text).await;
        assert!(
            message.contains("does not belong to this store") && message.contains("kind"),
            "{text}: {message}"
        );
        assert!(
            message.contains("expected") && message.contains("`table_prefix`"),
            "{text}: {message}"
        );
    }
}

#[tokio::test]
async fn a_missing_or_altered_table_index_or_trigger_is_rejected() {
    let fixture = Fixture::new().await;
    let path = fixture.store.path().to_owned();
    let mut connection = raw(&path).await;
    let list = "SELECT type, name, sql FROM sqlite_schema WHERE name LIKE 'relaybus%'";
    let objects: Vec<(String, String, String)> = sqlx::query_as(list)
        .fetch_all(&mut connection)
        .await
        .unwrap();
    assert!(objects.len() > 15, "{objects:?}");
    for (kind, name, text) in objects
        .iter()
        .filter(|(kind, _, _)| kind == "trigger" || kind == "index")
    {
        connection
            .execute(AssertSqlSafe(format!("DROP {kind} {name}")))
            .await
            .unwrap();
        let error = SqliteStore::open(&path)
            .await
            .unwrap()
            .parts()
            .backend
            .verify()
            .await
            .expect_err(name)
            .to_string();
        assert!(
            error.contains(&format!("has no {kind} `{name}`")) && error.contains("`setup`"),
            "{error}"
        );
        connection
            .execute(AssertSqlSafe(text.clone()))
            .await
            .unwrap();
    }
    SqliteStore::open(&path)
        .await
        .unwrap()
        .parts()
        .backend
        .verify()
        .await
        .unwrap();
    connection
        .execute("ALTER TABLE relaybus_events ADD COLUMN mine TEXT")
        .await
        .unwrap();
    let error = SqliteStore::open(&path)
        .await
        .expect_err("it has a column more")
        .to_string();
    assert!(
        error.contains("`relaybus_events` that does not belong to this store"),
        "{error}"
    );
    connection.close().await.unwrap();
}

#[tokio::test]
async fn the_error_for_newer_tables_names_their_version() {
    let fixture = Fixture::new().await;
    let mut connection = raw(fixture.store.path()).await;
    connection
        .execute("UPDATE relaybus_meta SET value = '7' WHERE name = 'schema_version'")
        .await
        .unwrap();
    connection
        .execute("ALTER TABLE relaybus_events ADD COLUMN later TEXT")
        .await
        .unwrap();
    let error = SqliteStore::open(fixture.store.path())
        .await
        .expect_err("a later version")
        .to_string();
    assert!(
        error.contains("have version `7`") && error.contains("upgrade the program"),
        "{error}"
    );
    connection.close().await.unwrap();
}

#[cfg(unix)]
#[tokio::test]
async fn a_file_with_hard_links_is_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let (one, two) = (folder.path().join("one.db"), folder.path().join("two.db"));
    std::fs::write(&one, "").unwrap();
    std::fs::hard_link(&one, &two).unwrap();
    let message = refused(SqliteStore::builder(&two), "RELAYBUS_CONFIGURATION").await;
    assert!(message.contains("hard links"), "{message}");
}

// Windows requires a privilege to create a symbolic link.
#[cfg(unix)]
#[tokio::test]
async fn a_symbolic_link_opens_the_same_store() {
    let fixture = Fixture::new().await;
    let link = fixture.folder.path().join("link.db");
    std::os::unix::fs::symlink(fixture.store.path(), &link).unwrap();
    let other = SqliteStore::open(&link).await.unwrap();
    assert_eq!(other.path(), fixture.store.path());
    other
        .parts()
        .outbox
        .append_alone(&fresh(1, 3, |_| None, at(0)))
        .await
        .unwrap();
    assert_eq!(
        fixture
            .store
            .parts()
            .statistics(at(0))
            .await
            .unwrap()
            .pending,
        3
    );
}

/// `Durability::Grouped` finds the log by this path.
#[cfg(unix)]
#[tokio::test]
async fn a_symbolic_link_to_a_missing_file_resolves_to_its_target() {
    let folder = tempfile::tempdir().unwrap();
    let link = folder.path().join("link.db");
    std::os::unix::fs::symlink("target.db", &link).unwrap();
    let store = SqliteStore::open(&link).await.unwrap();
    store.setup().await.unwrap();
    assert_eq!(store.path(), link.canonicalize().unwrap());
}

#[tokio::test]
async fn a_text_file_is_not_a_store_and_stays_as_it_is() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("notes.txt");
    let text = "shopping list\n".repeat(100);
    std::fs::write(&path, &text).unwrap();
    let message = refused(SqliteStore::builder(&path), "RELAYBUS_ERROR").await;
    assert!(
        message.contains("is not a SQLite file") && message.contains("notes.txt"),
        "{message}"
    );
    assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
}

#[tokio::test]
async fn the_file_of_another_application_stays_as_it_is() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("theirs.db");
    make_foreign(&path, 0x1234_5678).await;
    let before = std::fs::read(&path).unwrap();
    let message = refused(SqliteStore::builder(&path), "RELAYBUS_CONFIGURATION").await;
    assert!(
        message.contains("another application") && message.contains("305419896"),
        "{message}"
    );
    assert_eq!(
        std::fs::read(&path).unwrap(),
        before,
        "not one byte may change, the journal mode neither"
    );
}

#[tokio::test]
async fn setup_keeps_the_application_id_of_an_existing_database() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("app.db");
    make_foreign(&path, 0).await;
    let store = SqliteStore::open(&path).await.unwrap();
    store.setup().await.unwrap();
    store
        .parts()
        .outbox
        .append_alone(&fresh(1, 1, |_| None, at(0)))
        .await
        .unwrap();
    store.parts().backend.close().await.unwrap();
    let mut connection = raw(&path).await;
    let id: i64 = sqlx::query_scalar("PRAGMA application_id")
        .fetch_one(&mut connection)
        .await
        .unwrap();
    let mine: i64 = sqlx::query_scalar("SELECT x FROM mine")
        .fetch_one(&mut connection)
        .await
        .unwrap();
    assert_eq!((id, mine), (0, 1));
    connection.close().await.unwrap();
}

/// Also checks that a new file gets relaybus's `PRAGMA application_id`.
#[tokio::test]
async fn stores_with_different_table_prefixes_can_share_a_file() {
    let fixture = Fixture::new().await;
    let mut reader = fixture.store.reader().await.unwrap();
    let id: i64 = sqlx::query_scalar("PRAGMA application_id")
        .fetch_one(&mut *reader)
        .await
        .unwrap();
    assert_eq!(id, 0x5242_7573);
    drop(reader);
    let second = SqliteStore::builder(fixture.store.path())
        .table_prefix("second_")
        .build()
        .await
        .unwrap();
    second.setup().await.unwrap();
    second
        .parts()
        .outbox
        .append_alone(&fresh(1, 2, |_| None, at(0)))
        .await
        .unwrap();
    assert_eq!(
        fixture
            .store
            .parts()
            .statistics(at(0))
            .await
            .unwrap()
            .pending,
        0
    );
    assert_eq!(second.parts().statistics(at(0)).await.unwrap().pending, 2);
}

#[tokio::test]
async fn errors_before_setup_say_to_call_setup() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("bus.db");
    let store = SqliteStore::open(&path).await.unwrap();
    let missing = store
        .parts()
        .backend
        .verify()
        .await
        .expect_err("no file")
        .to_string();
    assert!(
        missing.contains("does not exist") && missing.contains("`setup`"),
        "{missing}"
    );
    assert!(!path.exists(), "verify creates nothing");
    make_foreign(&path, 0).await;
    let empty = store
        .parts()
        .backend
        .verify()
        .await
        .expect_err("no tables")
        .to_string();
    assert!(empty.contains("call `setup`"), "{empty}");
    let append = store
        .parts()
        .outbox
        .append_alone(&fresh(1, 1, |_| None, at(0)))
        .await
        .expect_err("no tables")
        .to_string();
    assert!(append.contains("call `setup` first"), "{append}");
}

#[tokio::test]
async fn a_truncated_or_damaged_file_is_reported_as_damaged() {
    let fixture = Fixture::new().await;
    fixture.append(fresh(1, 500, |_| None, at(0))).await;
    fixture.store.parts().backend.close().await.unwrap();
    let whole = std::fs::read(fixture.store.path()).unwrap();
    let damaged = fixture.folder.path().join("damaged.db");
    let truncated = fixture.folder.path().join("truncated.db");
    let mut bytes = whole.clone();
    for page in bytes.chunks_mut(4096).skip(1) {
        page.fill(0xA5);
    }
    std::fs::write(&damaged, &bytes).unwrap();
    std::fs::write(&truncated, &whole[..whole.len() / 3]).unwrap();
    for path in [damaged, truncated] {
        let answer = async {
            let store = SqliteStore::open(&path).await?;
            store.setup().await?;
            store
                .parts()
                .outbox
                .append_alone(&fresh(1_000, 100, |_| None, at(0)))
                .await?;
            store.parts().statistics(at(0)).await
        };
        let error = answer.await.expect_err("a damaged file is noticed");
        let (message, path) = (error.to_string(), dunce::canonicalize(path).unwrap());
        assert!(
            message.contains("is damaged") && message.contains(&*path.to_string_lossy()),
            "{message}"
        );
    }
}

#[tokio::test]
async fn opening_a_session_before_setup_fails_with_instructions() {
    let folder = tempfile::tempdir().unwrap();
    let store = crate::kit::open(&folder.path().join("bus.db")).await;
    let request = SessionRequest::new("worker", vec![handler("h")], LEASE, at(0));
    let error = store
        .parts()
        .outbox
        .open_session(&request)
        .await
        .map(drop)
        .expect_err("there is no file yet");
    assert_eq!(error.code(), "RELAYBUS_CONFIGURATION", "{error}");
    assert!(
        error
            .to_string()
            .contains("call `bus.start()` or `store.setup()` first"),
        "{error}"
    );
}

// Windows cannot delete or replace an open database.
#[cfg(unix)]
#[tokio::test]
async fn a_deleted_file_is_noticed_at_the_next_sweep() {
    let fixture = Fixture::new().await;
    let mut worker = crate::kit::Worker::new(&fixture.store, at(0)).await;
    worker.sweep(1, at(0)).await.unwrap();
    std::fs::remove_file(fixture.store.path()).unwrap();
    let error = worker.sweep(1, at(1)).await.expect_err("the file is gone");
    assert!(
        error.to_string().contains("was deleted or replaced"),
        "{error}"
    );
}

#[cfg(unix)]
#[tokio::test]
async fn a_process_that_only_publishes_notices_a_deleted_file_too() {
    use relaybus::store::TransactionOptions;
    let fixture = Fixture::new().await;
    fixture
        .store
        .parts()
        .outbox
        .append_alone(&fresh(1, 1, |_| None, at(0)))
        .await
        .unwrap();
    std::fs::remove_file(fixture.store.path()).unwrap();
    let answers = [
        fixture
            .store
            .parts()
            .outbox
            .append_alone(&fresh(2, 1, |_| None, at(0)))
            .await
            .err(),
        fixture
            .store
            .begin(&TransactionOptions::default())
            .await
            .err(),
        fixture.store.parts().statistics(at(0)).await.err(),
    ];
    for error in answers {
        let error = error.expect("the file is gone").to_string();
        assert!(error.contains("was deleted or replaced"), "{error}");
    }
}

#[cfg(unix)]
#[tokio::test]
async fn a_replaced_file_is_noticed_at_the_next_sweep_and_left_alone() {
    let fixture = Fixture::new().await;
    let mut worker = crate::kit::Worker::new(&fixture.store, at(0)).await;
    worker.sweep(1, at(0)).await.unwrap();
    let other = fixture.folder.path().join("other.db");
    make_foreign(&other, 0).await;
    let bytes = std::fs::read(&other).unwrap();
    std::fs::rename(&other, fixture.store.path()).unwrap();
    let error = worker
        .sweep(1, at(1))
        .await
        .expect_err("it is another file");
    assert!(
        error.to_string().contains("was deleted or replaced"),
        "{error}"
    );
    assert_eq!(std::fs::read(fixture.store.path()).unwrap(), bytes);
}

#[tokio::test]
async fn every_writing_connection_uses_the_configured_durability() {
    use relaybus::store::TransactionOptions;
    use relaybus_stores::sqlite::Durability;
    for (durability, level) in [
        (Durability::Normal, 1_i64),
        (Durability::Grouped, 1),
        (Durability::Full, 2),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("bus.db");
        let store = SqliteStore::builder(&path)
            .durability(durability)
            .build()
            .await
            .unwrap();
        store.setup().await.unwrap();
        store
            .parts()
            .outbox
            .append_alone(&fresh(1, 1, |_| None, at(0)))
            .await
            .unwrap();
        for (name, expected) in [
            ("synchronous", level),
            ("fullfsync", i64::from(durability == Durability::Full)),
            ("checkpoint_fullfsync", 1),
        ] {
            let mut transaction = store.begin(&TransactionOptions::default()).await.unwrap();
            let value: i64 = sqlx::query_scalar(AssertSqlSafe(format!("PRAGMA {name}")))
                .fetch_one(&mut *transaction)
                .await
                .unwrap();
            assert_eq!(value, expected, "{name}");
            drop(transaction);
            assert_eq!(store.writer_pragma(name).await.unwrap(), expected, "{name}");
        }
    }
}

/// The store reports the growth first.
#[tokio::test]
async fn a_sweep_truncates_a_wal_that_grew_during_a_long_read() {
    let folder = tempfile::tempdir().unwrap();
    let limit = 200_000;
    let store = SqliteStore::builder(folder.path().join("bus.db"))
        .log_limit(limit)
        .build()
        .await
        .unwrap();
    store.setup().await.unwrap();
    let log = || {
        std::fs::metadata(folder.path().join("bus.db-wal"))
            .unwrap()
            .len()
    };
    let mut worker = crate::kit::Worker::new(&store, at(0)).await;
    let mut reader = store.reader().await.unwrap();
    reader
        .execute("BEGIN; SELECT count(*) FROM relaybus_events")
        .await
        .unwrap();
    for n in 0..8 {
        store
            .parts()
            .outbox
            .append_alone(&fresh(1 + n * 100, 100, |_| None, at(0)))
            .await
            .unwrap();
    }
    assert!(log() > limit, "{}", log());
    worker.sweep(1, at(0)).await.unwrap();
    assert!(log() > limit, "nothing that is being read is taken away");
    let is_reported = async || {
        let needs: Vec<Need> = Admin::over(store.clone()).needs().await.unwrap();
        needs.iter().any(|need| {
            need.kind == NeedKind::Database && need.headline.contains("write-ahead log")
        })
    };
    assert!(is_reported().await);
    reader.execute("COMMIT").await.unwrap();
    assert!(!is_reported().await && log() > limit);
    worker.sweep(1, at(1)).await.unwrap();
    // The log contains only what the sweep wrote after truncating it.
    assert!(log() < limit, "{}", log());
    assert_eq!(store.parts().statistics(at(1)).await.unwrap().pending, 798);
}

#[tokio::test]
async fn a_file_with_utf_16_is_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("wide.db");
    let mut connection = raw(&path).await;
    connection
        .execute("PRAGMA encoding = 'UTF-16'; CREATE TABLE mine (x);")
        .await
        .unwrap();
    connection.close().await.unwrap();
    let message = refused(SqliteStore::builder(&path), "RELAYBUS_CONFIGURATION").await;
    assert!(
        message.contains("UTF-16") && message.contains("wide.db"),
        "{message}"
    );
}

#[tokio::test]
async fn a_read_only_connection_allows_reads_but_not_writes() {
    let fixture = Fixture::new().await;
    let mut reader = fixture.store.reader().await.unwrap();
    let count: i64 = sqlx::query_scalar("SELECT count(*) FROM relaybus_events")
        .fetch_one(&mut *reader)
        .await
        .unwrap();
    assert_eq!(count, 0);
    reader
        .execute("DELETE FROM relaybus_events")
        .await
        .expect_err("a reader refuses to write");
}

#[tokio::test]
async fn special_characters_in_file_names_are_taken_literally() {
    let folder = tempfile::tempdir().unwrap();
    for name in [
        "with space.db",
        "%41.db",
        "a#b.db",
        #[cfg(unix)]
        "why?.db",
        "häß.db",
        #[cfg(unix)]
        "file:x.db",
    ] {
        let store = SqliteStore::open(folder.path().join(name)).await.unwrap();
        store.setup().await.unwrap();
        store
            .parts()
            .outbox
            .append_alone(&fresh(1, 1, |_| None, at(0)))
            .await
            .unwrap();
        assert!(folder.path().join(name).exists(), "{name}");
        store.parts().backend.close().await.unwrap();
    }
}
