//! A database file that is mounted without its folder, so that its write-ahead log ends with the container.

use std::path::Path;
use std::process::Command;

use relaybus::{RelayBus, store::EventStore};
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use sqlx::{ConnectOptions, Executor};

use crate::kit::{Fixture, at, fresh, open};
use crate::log::Warnings;
use crate::processes::{FILE, ROLE, answer_of};

const EVENTS: &str = "SELECT count(*) FROM relaybus_events";

async fn connect(path: &Path) -> SqliteConnection {
    let options = SqliteConnectOptions::new().filename(path);
    options.connect().await.unwrap()
}

/// Not a test: a service that stops its bus, and exits while a connection of its own is open.
#[tokio::test]
async fn a_service() {
    let (Ok(role), Some(file)) = (std::env::var(ROLE), std::env::var_os(FILE)) else {
        return;
    };
    let warnings = Warnings::collect();
    let store = open(Path::new(&file)).await;
    let bus = RelayBus::builder(store.clone()).build().unwrap();
    bus.start().await.unwrap();
    for number in 0..30 {
        let event = fresh(number, 1, |_| None, at(0));
        store.append_alone(&event).await.unwrap();
    }
    let mut own = connect(store.path()).await;
    if role == "reading" {
        own.execute("BEGIN").await.unwrap();
    }
    own.execute(EVENTS).await.unwrap();
    let last = fresh(30, 1, |_| None, at(0));
    store.append_alone(&last).await.unwrap();
    bus.stop().await.unwrap();
    let counts = ["mount its folder", "could not checkpoint"].map(|text| warnings.count(text));
    println!("role {counts:?}");
    std::process::exit(0);
}

/// Runs `script` in a new mount namespace, which needs no privileges if user namespaces are allowed.
fn container(script: &str) -> Command {
    let mut command = Command::new("unshare");
    if !relaybus_servers::is_root() {
        command.arg("--map-root-user");
    }
    command.args(["--mount", "sh", "-c", script]);
    command
}

/// Returns the service's warnings, and the number of events in the file without its log.
async fn outcome(role: &str, is_mounted: bool) -> Option<(String, i64)> {
    let Fixture { folder, store } = Fixture::new().await;
    store.close().await.unwrap();
    let inside = folder.path().join(r"my data\040");
    let (target, link) = (inside.join("app 1.db"), folder.path().join("link.db"));
    std::fs::create_dir(&inside).unwrap();
    std::fs::write(&target, "").unwrap();
    std::os::unix::fs::symlink(&target, &link).unwrap();

    let program = std::env::current_exe().unwrap();
    let mut service = Command::new(&program);
    service.env(FILE, store.path());
    if is_mounted {
        let mounting = |then: &str| {
            let mut command = container(&format!(r#"mount --bind "$0" "$FILE" && {then}"#));
            command.env("FILE", &target).arg(store.path());
            command
        };
        let probe = mounting("true").output();
        probe.ok().filter(|probe| probe.status.success())?;
        service = mounting(r#"exec "$@""#);
        service.arg(&program).env(FILE, &link);
    }
    service.args(["--exact", "containers::a_service", "--nocapture"]);
    let warnings = answer_of(&service.env(ROLE, role).output().unwrap());

    let copy = folder.path().join("copy.db");
    std::fs::copy(store.path(), &copy).unwrap();
    let mut copy = connect(&copy).await;
    let check = sqlx::query_scalar::<_, String>("PRAGMA integrity_check");
    assert_eq!(check.fetch_one(&mut copy).await.unwrap(), "ok");
    let events = sqlx::query_scalar(EVENTS).fetch_one(&mut copy).await;
    Some((warnings, events.unwrap()))
}

/// The mounted file is tested only where the system allows a bind mount.
#[tokio::test]
async fn only_a_mounted_file_gets_a_warning_and_a_checkpoint_at_a_graceful_shutdown() {
    let ordinary = outcome("idle", false).await;
    assert_eq!(ordinary, Some(("[0, 0]".to_owned(), 0)));
    if let Some(mounted) = outcome("idle", true).await {
        assert_eq!(mounted, ("[1, 0]".to_owned(), 31));
        // A checkpoint would copy only some pages, and so corrupt the file.
        let beside_a_reader = outcome("reading", true).await;
        assert_eq!(beside_a_reader, Some(("[1, 1]".to_owned(), 0)));
    }
}
