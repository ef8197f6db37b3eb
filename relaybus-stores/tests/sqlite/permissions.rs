//! Files and folders that Unix permissions make inaccessible.

use std::path::{Path, PathBuf};
use std::process::Command;

use relaybus::store::{EventStore, StoreTransaction, TransactionOptions};
use relaybus_servers::is_root;
use sqlx::{ConnectOptions, Connection};

use crate::kit::{Worker, at, fresh, open};
use crate::log::Warnings;
use crate::processes::{FILE, ROLE, answer_of};

/// The id of the unprivileged user `nobody`.
const NOBODY: u32 = 65534;

/// Runs the child process without privileges: as `nobody` if this process is root, and otherwise as the current user.
fn powerless(role: &str, file: &Path, program: &Path) -> String {
    powerless_at("processes::a_process", role, file, program)
}

fn powerless_at(entry_point: &str, role: &str, file: &Path, program: &Path) -> String {
    use std::os::unix::process::CommandExt as _;
    let mut command = Command::new(program);
    command
        .args(["--exact", entry_point, "--nocapture"])
        .env(ROLE, role)
        .env(FILE, file);
    if is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    answer_of(&command.output().unwrap())
}

fn allow(path: &Path, mode: u32) {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
}

/// Creates a store in a folder of the unprivileged user, and a copy of the test program that this user can run.
async fn guarded() -> (tempfile::TempDir, PathBuf, PathBuf) {
    let folder = tempfile::tempdir().unwrap();
    allow(folder.path(), 0o755);
    let program = folder.path().join("program");
    std::fs::copy(std::env::current_exe().unwrap(), &program).unwrap();
    allow(&program, 0o755);
    let inner = folder.path().join("data");
    std::fs::create_dir(&inner).unwrap();
    let path = inner.join("bus.db");
    let store = open(&path).await;
    store.setup().await.unwrap();
    store
        .parts()
        .outbox
        .append_alone(&fresh(1, 3, |_| None, at(0)))
        .await
        .unwrap();
    store.parts().backend.close().await.unwrap();
    if is_root() {
        for entry in std::fs::read_dir(&inner).unwrap() {
            std::os::unix::fs::chown(entry.unwrap().path(), Some(NOBODY), Some(NOBODY)).unwrap();
        }
        std::os::unix::fs::chown(&inner, Some(NOBODY), Some(NOBODY)).unwrap();
    }
    (folder, path, program)
}

#[tokio::test]
async fn a_permission_error_names_the_file_or_folder() {
    let (_folder, path, program) = guarded().await;
    let inner = path.parent().unwrap().to_owned();
    assert_eq!(
        powerless("append 0", &path, &program),
        "done",
        "with permission it works"
    );
    let cases: [(u32, u32, &str); 4] = [
        (0o444, 0o755, "read-only for this process"),
        (0o000, 0o755, "could not open"),
        (0o644, 0o000, "is not accessible"),
        (0o644, 0o555, "its directory"),
    ];
    for (file, folder, expected) in cases {
        allow(&path, file);
        allow(&inner, folder);
        let answer = powerless("setup 100", &path, &program);
        allow(&inner, 0o755);
        allow(&path, 0o644);
        assert!(
            answer.starts_with("failed") && answer.contains(expected) && answer.contains("bus.db"),
            "file {file:o}, folder {folder:o}: {answer}"
        );
    }
    let store = open(&path).await;
    assert_eq!(
        store.parts().statistics(at(0)).await.unwrap().pending,
        8,
        "nothing was lost, nothing half written"
    );
    let answer = powerless("setup 100", &inner.join("new/bus.db"), &program);
    assert!(answer.contains("create its directory first"), "{answer}");
}

/// Not a test: a worker that publishes, and prints which files it has locked and how often it has warned.
#[tokio::test]
async fn a_worker() {
    let (Ok(_), Some(file)) = (std::env::var(ROLE), std::env::var_os(FILE)) else {
        return;
    };
    let warnings = Warnings::collect();
    let store = open(Path::new(&file)).await;
    let mut worker = Worker::new(&store, at(0)).await;
    for _ in 0..2 {
        worker.sweep(0, at(0)).await.unwrap();
    }
    let options = sqlx::sqlite::SqliteConnectOptions::new().filename(&file);
    let mut own = options.connect().await.unwrap();
    let mut transaction = own.begin_with("BEGIN IMMEDIATE").await.unwrap();
    let event = fresh(100, 1, |_| None, at(0));
    store.append(&mut transaction, &event).await.unwrap();
    transaction.rollback().await.unwrap();

    let transaction = store.begin(&TransactionOptions::default()).await.unwrap();
    let is_locked = |name: &str| {
        let file = std::fs::File::open(store.path().with_extension(format!("db.relaybus-{name}")));
        file.is_ok_and(|file| file.try_lock().is_err())
    };
    let (gate, pool, warnings) = (
        is_locked("gate"),
        is_locked("pool"),
        warnings.count("lock file"),
    );
    println!("role gate {gate}, pool {pool}, warnings {warnings}");
    transaction.commit().await.unwrap();
}

#[tokio::test]
async fn the_lock_files_of_another_user_work_if_they_are_readable_and_otherwise_cause_one_warning()
{
    let (_folder, path, program) = guarded().await;
    let store = open(&path).await;
    let owner = format!("{:032x}", 1);
    let request =
        relaybus::store::SessionRequest::new(&owner, Vec::new(), crate::kit::LEASE, at(0));
    let _session = store.parts().outbox.open_session(&request).await.unwrap();
    store.parts().backend.close().await.unwrap();
    let file = |name: &str| path.with_extension(format!("db.relaybus-{name}"));
    std::fs::write(file("pool"), "").unwrap();
    let marks = cfg!(target_os = "linux") && option_env!("RELAYBUS_TEST_FALLBACKS").is_none();
    for (queue, session, expected) in [
        (0o444, 0o444, format!("gate true, pool {marks}, warnings 0")),
        (0o444, 0o000, format!("gate true, pool {marks}, warnings 1")),
        (
            0o000,
            0o444,
            "gate false, pool false, warnings 1".to_owned(),
        ),
    ] {
        for name in ["gate", "queue", "pool"] {
            allow(&file(name), queue);
        }
        allow(&file(&format!("session-{owner}")), session);
        let answer = powerless_at("permissions::a_worker", "worker", &path, &program);
        assert_eq!(answer, expected);
    }
}
