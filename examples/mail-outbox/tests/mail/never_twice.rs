//! The idempotency key: no crash, takeover, lost reply or shutdown sends a mail twice.

use std::thread;

use mail_outbox::{Job, JobRef, JobState, Key, Kind, Outbox, Receipt, Result};
use relaybus::clock::Timestamp;
use relaybus_servers::{Process, free_port};
use relaybus_testing::simulation::{Run, Simulation};

use crate::kit::{
    Mailpit, Reply, Rig, Scripted, eventually, job, on_both_stores, on_sqlite, work_options,
};

/// Checks that a job has failed with `UNKNOWN_DELIVERY`, and that only `retry --force` sends it again.
async fn assert_unknown_until_forced(rig: &Rig, server: &Scripted, failed: Job) {
    let (id, sends): (&str, usize) = (&failed.id, server.taken().len());
    assert_eq!(failed.state, JobState::Failed);
    assert_eq!(failed.failure.unwrap().code, "UNKNOWN_DELIVERY");
    assert_eq!(rig.kinds(id).await.last(), Some(&Kind::UnknownDelivery));
    server.reply(Reply::Accept);

    let error: String = rig.cli_error(&["retry", id]);
    assert!(
        error.contains("may have been sent") && error.contains("`--force`"),
        "{error}"
    );
    // A requeue that bypasses `retry`, as the `relaybus` CLI does, sends nothing either.
    let delivery = rig.explain(id).await.id;
    rig.outbox.bus().requeue(&[delivery]).await.unwrap();
    rig.work_until(&server.url(), "", id, JobState::Failed)
        .await;
    assert_eq!(server.taken().len(), sends);

    rig.cli(&["retry", "--force", id]);
    rig.work_until(&server.url(), "", id, JobState::Completed)
        .await;
    assert_eq!(server.taken().len(), sends + 1);
}

#[test]
fn a_worker_postpones_a_mail_that_another_worker_is_still_sending() {
    on_both_stores(async |rig| {
        let server = Scripted::start(Reply::Hang);
        let id: String = rig.enqueue(job("ada")).await;
        let first: Outbox = rig
            .worker(&server.url(), "--reservation 1h --poll 1h --lease 3h")
            .await;
        let second: Outbox = rig.worker(&server.url(), "").await;
        let take_over = async {
            server.wait_for(1).await;
            rig.end_lease(&id).await;
            second.bus().start().await.unwrap();
            eventually("the job is postponed", async || {
                rig.kinds(&id).await.contains(&Kind::Postponed)
            })
            .await;
            // The first worker's attempt counts toward the attempt limit, but the postponed attempt does not.
            assert_eq!(rig.wait_for(&id, JobState::Delayed).await.attempts, 1);
            server.reply(Reply::Accept);
        };
        let _ = tokio::join!(first.bus().run_once(), take_over);
        first.bus().stop().await.unwrap();

        rig.run_now(&id).await;
        rig.wait_for(&id, JobState::Completed).await;
        second.bus().stop().await.unwrap();
        let expected: [Kind; 5] = [
            Kind::Queued,
            Kind::Sending,
            Kind::Postponed,
            Kind::Sent,
            Kind::AlreadySent,
        ];
        assert_eq!(rig.kinds(&id).await, expected);
        assert_eq!(server.taken(), ["ada"]);
    });
}

#[test]
fn only_one_concurrent_reservation_of_an_idempotency_key_succeeds() {
    on_both_stores(async |rig| {
        let job = JobRef {
            id: "job".to_owned(),
            enqueued_at: Timestamp::EPOCH,
        };
        let key = |claim: i64| Key {
            job: job.clone(),
            claim,
            deadline: Timestamp::EPOCH,
            receipt: None,
        };
        let tasks = (0..8).map(|claim| {
            let (outbox, key): (Outbox, Key) = (rig.outbox.clone(), key(claim));
            tokio::spawn(async move {
                let reserve = outbox
                    .bus()
                    .transaction(async |tx| outbox.tables().reserve(tx, &key).await);
                // MongoDB rejects a concurrent reservation with a write conflict.
                matches!(reserve.await, Ok(None)).then_some(claim)
            })
        });
        let mut winners: Vec<i64> = Vec::new();
        for task in tasks.collect::<Vec<_>>() {
            winners.extend(task.await.unwrap());
        }
        assert_eq!(winners.len(), 1, "{winners:?}");

        // Only the winner can release the key.
        for (claim, remains) in [(winners[0] + 1, true), (winners[0], false)] {
            let key: Key = key(claim);
            let release = rig
                .outbox
                .bus()
                .transaction(async |tx| rig.outbox.tables().release(tx, &key).await);
            release.await.unwrap();
            assert_eq!(
                rig.outbox.tables().key(&job).await.unwrap().is_some(),
                remains
            );
        }
    });
}

#[test]
fn a_job_whose_key_is_marked_as_sent_completes_without_sending() {
    on_both_stores(async |rig| {
        let mailpit = Mailpit::start();
        let id: String = rig.enqueue(job("ada")).await;
        let receipt = Receipt {
            provider: "earlier".to_owned(),
            provider_message_id: "E1".to_owned(),
        };
        let key = Key {
            job: rig.job_ref(&id).await,
            claim: 0,
            deadline: Timestamp::EPOCH,
            receipt: Some(receipt),
        };
        let record = rig.outbox.bus().transaction(async |tx| -> Result {
            rig.outbox.tables().record_sent(tx, &key).await?;
            // `release` must not delete the idempotency key of a sent mail.
            rig.outbox.tables().release(tx, &key).await
        });
        record.await.unwrap();
        rig.drain(&mailpit.url(), "").await;

        let job: Job = rig.get(&id).await;
        assert_eq!((job.state, job.result), (JobState::Completed, key.receipt));
        assert_eq!(rig.kinds(&id).await, [Kind::Queued, Kind::AlreadySent]);
        assert!(mailpit.recipients().await.is_empty());
    });
}

#[test]
fn an_smtp_rejection_or_connection_failure_releases_the_idempotency_key() {
    on_both_stores(async |rig| {
        let (mailpit, closed) = (
            Mailpit::start(),
            format!("smtp://127.0.0.1:{}", free_port().unwrap()),
        );
        mailpit.reject_with(Some(451)).await;
        let disconnects = Scripted::start(Reply::DisconnectEarly);
        let rejects_message = Scripted::start(Reply::Reject("452 out of storage"));
        let id: String = rig.enqueue(job("ada")).await;
        for (url, code) in [
            (closed, "SMTP_CONNECTION"),
            (mailpit.url(), "SMTP_451"),
            (disconnects.url(), "SMTP_CONNECTION"),
            (rejects_message.url(), "SMTP_452"),
        ] {
            rig.drain(&url, "--retry-delay 365d").await;
            let job: Job = rig.get(&id).await;
            assert_eq!(
                (job.state, job.failure.unwrap().code.as_str()),
                (JobState::Delayed, code)
            );
            assert_eq!(rig.key(&id).await, None);
            rig.run_now(&id).await;
        }
        mailpit.reject_with(None).await;
        assert_eq!(
            rig.work_until(&mailpit.url(), "", &id, JobState::Completed)
                .await
                .attempts,
            5
        );
        assert_eq!(mailpit.recipients().await, ["ada"]);
    });
}

#[test]
fn killing_a_worker_mid_send_fails_the_job_as_possibly_sent() {
    on_both_stores(async |rig| {
        let server = Scripted::start(Reply::Hang);
        let flags: &str =
            "--lease 5s --reservation 1s --poll 100ms --retry-delay 1ms --smtp-timeout 5m";
        let mut killed: Process = rig.worker_process("killed", &server.url(), flags);
        let id: String = rig.enqueue(job("ada")).await;
        server.wait_for(1).await;
        killed.kill();
        assert_eq!(rig.key(&id).await.unwrap().receipt, None);

        // Accept mail again, so that a duplicate would be recorded. The next worker must detect the crash unaided.
        server.reply(Reply::Accept);
        let mut next: Process =
            rig.worker_process("next", &server.url(), "--poll 100ms --retry-delay 1ms");
        let failed: Job = rig.wait_for(&id, JobState::Failed).await;
        next.stop().unwrap();
        assert_eq!(server.taken(), ["ada"]);
        assert!(rig.entries(&id).await.pop().unwrap().at >= rig.key(&id).await.unwrap().deadline);
        assert_unknown_until_forced(rig, &server, failed).await;
    });
}

#[test]
fn a_lost_smtp_reply_fails_the_job_as_possibly_sent() {
    on_both_stores(async |rig| {
        let server = Scripted::start(Reply::Disconnect);
        let id: String = rig.enqueue(job("ada")).await;
        rig.drain(&server.url(), "--reservation 1ms").await;
        assert_eq!(server.taken(), ["ada"]);
        assert_unknown_until_forced(rig, &server, rig.get(&id).await).await;
    });
}

#[test]
fn an_smtp_reply_timeout_fails_the_job_as_possibly_sent() {
    on_sqlite(async |rig| {
        let server = Scripted::start(Reply::Hang);
        let id: String = rig.enqueue(job("ada")).await;
        // On a slow machine, an attempt may also time out before it sends the message. Such an attempt is retried.
        let failed: Job = rig
            .work_until(
                &server.url(),
                "--smtp-timeout 500ms --attempts 20",
                &id,
                JobState::Failed,
            )
            .await;
        assert_eq!(failed.failure.unwrap().code, "UNKNOWN_DELIVERY");
        server.wait_for(1).await;
        assert_eq!(server.taken(), ["ada"]);
    });
}

#[test]
fn a_graceful_shutdown_lets_the_running_send_finish() {
    on_sqlite(async |rig| {
        let server = Scripted::start(Reply::Hang);
        let mut worker: Process = rig.worker_process("worker", &server.url(), "--poll 100ms");
        let id: String = rig.enqueue(job("ada")).await;
        server.wait_for(1).await;
        let stopping = thread::spawn(move || worker.stop().map(|()| worker.output()));
        let log = || std::fs::read_to_string(rig.folder.path().join("worker/output")).unwrap();
        eventually("the worker is shutting down", async || {
            log().contains("shutting down")
        })
        .await;
        server.reply(Reply::Accept);

        let output: String = stopping.join().unwrap().unwrap();
        assert!(output.contains("the worker has stopped"), "{output}");
        assert_eq!(rig.get(&id).await.state, JobState::Completed);
        assert_eq!(server.taken(), ["ada"]);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn simulated_duplicates_and_delays_send_each_mail_once() {
    let scenario = async |run: &Run| {
        let (rig, server) = (Rig::empty(false).await, Scripted::start(Reply::Accept));
        rig.outbox.setup().await?;
        rig.enqueue(job("ada")).await;
        rig.enqueue(job("bob")).await;
        let work = work_options(&server.url(), "--smtp-timeout 5m");
        let worker: Outbox =
            Outbox::open_sqlite_with(&rig.options, &work, rig.clock.clone(), |bus| {
                run.attach(bus)
            })
            .await?;
        run.drain(worker.bus()).await?;
        worker.bus().stop().await?;
        rig.close().await;
        Ok(server.taken().len())
    };
    Simulation::new()
        .random_runs(5)
        .check(scenario)
        .await
        .unwrap();
}
