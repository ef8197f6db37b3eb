//! Separate processes on one file. The test program starts itself again, with a role for the child process.

use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::time::Duration;

use relaybus::store::EventStore;
use relaybus::store::{StoreTransaction, TransactionOptions};
use relaybus_stores::SqliteStore;
use tokio::sync::Notify;

use crate::kit::{Fixture, at, fresh, open};

pub(crate) const ROLE: &str = "RELAYBUS_TEST_ROLE";
pub(crate) const FILE: &str = "RELAYBUS_TEST_FILE";

/// Not a test: the entry point of the child process, which prints its errors.
#[tokio::test]
async fn a_process() {
    let (Ok(role), Some(file)) = (std::env::var(ROLE), std::env::var_os(FILE)) else {
        return;
    };
    let (role, number) = role.split_once(' ').unwrap_or((&role, "0"));
    let number: u64 = number.parse().unwrap();
    let answer = async {
        let store = SqliteStore::open(Path::new(&file)).await?;
        if role == "setup" {
            store.setup().await?;
        }
        if role == "transaction" {
            let mut transaction = store.begin(&TransactionOptions::default()).await?;
            store
                .append(&mut transaction, &fresh(1_000 + number, 1, |_| None, at(0)))
                .await?;
            transaction.commit().await.map_err(|error| match error {
                relaybus::store::CommitError::RolledBack(error)
                | relaybus::store::CommitError::InDoubt(error) => error,
            })?;
        } else {
            store
                .parts()
                .outbox
                .append_alone(&fresh(1_000 + number, 5, |_| None, at(0)))
                .await?;
        }
        store.parts().backend.close().await
    };
    match answer.await {
        Ok(()) => println!("role done"),
        Err(error) => println!("role failed: {error}"),
    }
}

pub(crate) fn process(role: &str, file: &Path) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["--exact", "processes::a_process", "--nocapture"])
        .env(ROLE, role)
        .env(FILE, file);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

pub(crate) fn answer_of(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stdout);
    let line = text.lines().find_map(|line| line.split("role ").nth(1));
    line.unwrap_or_else(|| panic!("no answer: {output:?}"))
        .to_owned()
}

#[tokio::test]
async fn eight_processes_may_set_up_a_new_file_at_once() {
    for _ in 0..2 {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("bus.db");
        let started: Vec<_> = (0..8)
            .map(|n| {
                process(&format!("setup {}", n * 10), &path)
                    .spawn()
                    .unwrap()
            })
            .collect();
        for child in started {
            assert_eq!(answer_of(&child.wait_with_output().unwrap()), "done");
        }
        let store = open(&path).await;
        assert_eq!(store.parts().statistics(at(0)).await.unwrap().pending, 40);
        let mut reader = store.reader().await.unwrap();
        let check: String = sqlx::query_scalar("PRAGMA integrity_check")
            .fetch_one(&mut *reader)
            .await
            .unwrap();
        assert_eq!(check, "ok");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_in_another_process_wakes_this_one() {
    let fixture = Fixture::new().await;
    for (number, role) in [(0, "append"), (10, "transaction")] {
        let woken = Arc::new(Notify::new());
        let signal = Arc::clone(&woken);
        let _guard = fixture
            .store
            .parts()
            .outbox
            .watch(Arc::new(move || signal.notify_one()))
            .await
            .unwrap()
            .unwrap();
        let before = fixture
            .store
            .parts()
            .statistics(at(0))
            .await
            .unwrap()
            .pending;
        let child = process(&format!("{role} {number}"), fixture.store.path())
            .spawn()
            .unwrap();
        // Opening the store in the child may also cause a wake-up, so the test waits for one after which the commit is
        // visible.
        let seen = async {
            loop {
                woken.notified().await;
                if fixture
                    .store
                    .parts()
                    .statistics(at(0))
                    .await
                    .unwrap()
                    .pending
                    > before
                {
                    return;
                }
            }
        };
        tokio::time::timeout(Duration::from_secs(20), seen)
            .await
            .expect("the commit wakes");
        assert_eq!(answer_of(&child.wait_with_output().unwrap()), "done");
    }
}
