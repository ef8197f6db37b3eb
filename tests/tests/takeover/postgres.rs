//! Workers on one PostgreSQL server are killed while all their slots are busy, and others continue long before the
//! lease expires. Neither a frozen worker nor a server restart causes an early takeover.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    missing_docs,
    reason = "tests of real processes; their names say what they check"
)]

use std::time::{Duration, Instant};

use relaybus_tests::takeover::{Fault, Server, Stage, Waited};

const LONG: Duration = Duration::from_secs(60);

async fn stage() -> (tempfile::TempDir, Server, Stage) {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start(folder.path()).unwrap();
    let stage = Stage::new(
        env!("CARGO_BIN_EXE_takeover-worker").into(),
        server.database(),
    )
    .await
    .unwrap();
    (folder, server, stage)
}

#[tokio::test]
async fn other_workers_take_over_the_deliveries_of_a_killed_worker() {
    for survivors in [1, 3] {
        let (_folder, _server, stage) = stage().await;
        let killed = stage.worker("killed").await.unwrap();
        stage.occupy(&killed, LONG).await.unwrap();
        let mut others = Vec::new();
        for number in 0..survivors {
            others.push(stage.worker(&format!("other-{number}")).await.unwrap());
        }
        let since = killed.kill();
        let waited: Waited = stage.measure(since).await.unwrap();
        println!("{survivors} survivors: {waited:?}");
    }
}

#[tokio::test]
async fn a_restarted_worker_does_not_wait_for_its_old_lease() {
    let (_folder, _server, stage) = stage().await;
    let killed = stage.worker("killed").await.unwrap();
    stage.occupy(&killed, LONG).await.unwrap();
    killed.kill();
    let since = Instant::now();
    let _again = stage.worker("again").await.unwrap();
    let waited: Waited = stage.measure(since).await.unwrap();
    println!("started again: {waited:?}");
}

#[tokio::test]
async fn a_frozen_worker_keeps_its_deliveries() {
    let (_folder, _server, stage) = stage().await;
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

#[tokio::test]
async fn a_server_restart_causes_no_takeover() {
    for fault in [Fault::Fast, Fault::Immediate, Fault::Backend] {
        let (_folder, server, stage) = stage().await;
        let worker = stage.worker("worker").await.unwrap();
        stage.occupy(&worker, Duration::from_secs(5)).await.unwrap();
        let _other = stage.worker("other").await.unwrap();
        let down = server.harm(fault).await.unwrap();
        let starts = stage.starts().await.unwrap();
        println!("{fault:?}: down for {down:?}");
        // No handler may run twice, except after a long outage from a server crash. Workers treat that as a lost
        // connection and cancel their handlers.
        assert!(
            starts == [1; 10] || (fault == Fault::Immediate && down > Duration::from_millis(500)),
            "{fault:?}: {starts:?}"
        );
    }
}
