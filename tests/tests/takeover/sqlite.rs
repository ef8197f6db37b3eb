//! Workers on one SQLite file are killed while all their slots are busy, and others continue long before the lease
//! expires.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    missing_docs,
    reason = "tests of real processes; their names say what they check"
)]

use std::time::{Duration, Instant};

use relaybus_tests::database::TestDatabase;
use relaybus_tests::takeover::{Stage, Waited};

const LONG: Duration = Duration::from_secs(60);

async fn stage() -> Stage {
    let program = env!("CARGO_BIN_EXE_takeover-worker").into();
    Stage::new(program, TestDatabase::sqlite()).await.unwrap()
}

#[tokio::test]
async fn other_workers_take_over_the_deliveries_of_a_killed_worker() {
    let stage = stage().await;
    let killed = stage.worker("killed").await.unwrap();
    stage.occupy(&killed, LONG).await.unwrap();
    let _other = stage.worker("other").await.unwrap();
    let since = killed.kill();
    let waited: Waited = stage.measure(since).await.unwrap();
    println!("one survivor: {waited:?}");
}

#[tokio::test]
async fn a_restarted_worker_does_not_wait_for_its_old_lease() {
    let stage = stage().await;
    let killed = stage.worker("killed").await.unwrap();
    stage.occupy(&killed, LONG).await.unwrap();
    killed.kill();
    let since = Instant::now();
    let _again = stage.worker("again").await.unwrap();
    let waited: Waited = stage.measure(since).await.unwrap();
    println!("started again: {waited:?}");
    let signs = std::fs::read_dir(stage.database.folder())
        .unwrap()
        .flatten();
    let signs = signs
        .filter(|entry| {
            entry
                .file_name()
                .to_string_lossy()
                .contains("relaybus-session")
        })
        .count();
    assert_eq!(signs, 1, "the file of the dead session is gone");
}

#[tokio::test]
async fn a_frozen_worker_keeps_its_deliveries() {
    let stage = stage().await;
    let stopped = stage.worker("stopped").await.unwrap();
    stage
        .occupy(&stopped, Duration::from_secs(2))
        .await
        .unwrap();
    let _other = stage.worker("other").await.unwrap();
    stopped.stop();
    // sleep: longer than the takeover of a dead worker would take.
    tokio::time::sleep(Duration::from_secs(5)).await;
    stopped.go_on();
    assert_eq!(
        stage.starts().await.unwrap(),
        [1; 10],
        "nothing started twice"
    );
}
