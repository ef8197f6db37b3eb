//! Leases: renewal, loss, crashes and clock skew.

use std::time::Duration;

use mail_outbox::{Entry, JobState, Kind, Outbox, WorkOptions};
use relaybus::admin::Why;
use relaybus::clock::Timestamp;
use relaybus_servers::Process;

use crate::kit::{
    Reply, Rig, Scripted, ShiftedClock, eventually, job, on_both_stores, work_options,
};

/// Returns the session that runs the job's first attempt, and the end of its lease.
async fn lease_of(rig: &Rig, id: &str) -> (String, Timestamp) {
    match rig.explain(id).await.why {
        Why::Running {
            session,
            lease_until,
            attempt: 1,
            ..
        } => (session, lease_until),
        other => panic!("the first attempt is not running: {other:?}"),
    }
}

#[test]
fn the_lease_is_renewed_while_a_job_runs() {
    assert_eq!(
        work_options("smtp://127.0.0.1", "").lease,
        Duration::from_secs(60)
    );
    on_both_stores(async |rig| {
        let server = Scripted::start(Reply::Hang);
        let id: String = rig.enqueue(job("ada")).await;
        let worker: Outbox = rig.worker(&server.url(), "").await;
        worker.bus().start().await.unwrap();
        server.wait_for(1).await;
        let (session, _) = lease_of(rig, &id).await;

        // The job runs for 84 seconds on the worker's clock, which is longer than the lease.
        for _ in 0..4 {
            let (_, before) = lease_of(rig, &id).await;
            rig.clock.advance(Duration::from_secs(21));
            let is_renewed =
                async || lease_of(rig, &id).await.1 > before.after(renewal_margin(rig));
            eventually("the lease is renewed", is_renewed).await;
        }
        rig.drain(&server.url(), "").await;
        assert_eq!(lease_of(rig, &id).await.0, session);

        server.reply(Reply::Accept);
        rig.wait_for(&id, JobState::Completed).await;
        worker.bus().stop().await.unwrap();
        assert_eq!(
            rig.kinds(&id).await,
            [Kind::Queued, Kind::Sending, Kind::Sent]
        );
    });
}

/// How far a lease's expiry must move to count as a renewal. On SQLite, two reads differ slightly even without one.
fn renewal_margin(rig: &Rig) -> Duration {
    Duration::from_secs(if rig.mongodb.is_some() { 0 } else { 10 })
}

#[test]
fn a_worker_that_lost_its_lease_cannot_complete_the_job() {
    on_both_stores(async |rig| {
        let server = Scripted::start(Reply::Hang);
        let id: String = rig.enqueue(job("ada")).await;
        let stale: Outbox = rig
            .worker(&server.url(), "--reservation 1ms --poll 1h --lease 3h")
            .await;
        let take_over = async {
            server.wait_for(1).await;
            rig.end_lease(&id).await;
            rig.work_until(&server.url(), "", &id, JobState::Failed)
                .await;
            server.reply(Reply::Accept);
        };
        let _ = tokio::join!(stale.bus().run_once(), take_over);
        stale.bus().stop().await.unwrap();

        // The stale worker's handler succeeded, but its completion was rejected.
        assert_eq!(rig.kinds(&id).await.last(), Some(&Kind::Sent));
        assert_eq!(rig.get(&id).await.state, JobState::Failed);
        assert_eq!(server.taken(), ["ada"]);
    });
}

#[test]
fn a_job_is_redelivered_after_its_worker_dies() {
    on_both_stores(async |rig| {
        let server = Scripted::start(Reply::Hang);
        let id: String = rig.enqueue(job("ada")).await;
        let mut worker: Process = rig.worker_process(
            "worker",
            &server.url(),
            "--reservation 1h --smtp-timeout 5m",
        );
        server.wait_for(1).await;
        worker.kill();
        if rig.mongodb.is_some() {
            // MongoDB detects a crash only when the lease expires. A test in `never_twice.rs` waits for that.
            rig.end_lease(&id).await;
        }
        let next: Outbox = rig.worker(&server.url(), "").await;
        next.bus().start().await.unwrap();
        eventually("the job runs again", async || {
            rig.entries(&id).await.len() == 3
        })
        .await;
        next.bus().stop().await.unwrap();

        let entries: Vec<Entry> = rig.entries(&id).await;
        let runs: Vec<(u32, bool)> = entries[1..]
            .iter()
            .map(|entry| (entry.attempt, entry.redelivered))
            .collect();
        assert_eq!(runs, [(1, false), (2, true)]);
        assert_eq!(rig.get(&id).await.attempts, 1);
    });
}

#[test]
fn clock_skew_causes_no_early_takeover() {
    on_both_stores(async |rig| {
        let server = Scripted::start(Reply::Hang);
        let id: String = rig.enqueue(job("ada")).await;
        let worker: Outbox = rig.worker(&server.url(), "").await;
        worker.bus().start().await.unwrap();
        server.wait_for(1).await;
        let (session, _) = lease_of(rig, &id).await;

        // An hour is longer than the lease, so any use of the wall clock would cause a takeover.
        for seconds in [5, -5, 3600] {
            let options: WorkOptions = work_options(&server.url(), "");
            let skewed: Outbox =
                Outbox::open(&rig.options, Some(&options), ShiftedClock::skewed(seconds))
                    .await
                    .unwrap();
            assert_eq!(skewed.bus().drain().await.unwrap(), 0);
            skewed.bus().stop().await.unwrap();
            assert_eq!(lease_of(rig, &id).await.0, session);
        }
        server.reply(Reply::Accept);
        rig.wait_for(&id, JobState::Completed).await;
        worker.bus().stop().await.unwrap();
        assert_eq!(
            rig.kinds(&id).await,
            [Kind::Queued, Kind::Sending, Kind::Sent]
        );
    });
}
