//! Retention: how long jobs, their data and their keys are kept.

use std::time::Duration;

use mail_outbox::{Job, JobRef, JobState, Kind, NewJob};
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::kit::{
    DAY, HOUR, Mailpit, Reply, Rig, Scripted, TOKEN, eventually, job, on_both_stores,
};

async fn has_data(rig: &Rig, id: &str) -> bool {
    rig.explain(id)
        .await
        .event
        .unwrap()
        .payload
        .unwrap()
        .contains(TOKEN)
}

#[test]
fn a_completed_job_is_deduplicated_for_a_day() {
    on_both_stores(async |rig| {
        let mailpit = Mailpit::start();
        let id: String = rig.enqueue(job("ada")).await;
        rig.drain(&mailpit.url(), "").await;

        rig.purge_at(DAY - HOUR).await;
        let again: NewJob = job("ada");
        let enqueue = rig
            .outbox
            .bus()
            .transaction(async |tx| rig.outbox.enqueue(tx, &again).await);
        assert!(enqueue.await.unwrap().duplicate);
        assert_eq!(rig.get(&id).await.state, JobState::Completed);

        rig.purge_at(DAY + 2 * HOUR).await;
        assert!(rig.outbox.get(&id).await.is_err());
        assert_eq!(rig.enqueue(again).await, id);
        let new: Job = rig.get(&id).await;
        assert_eq!((new.state, new.result), (JobState::Ready, None));
        rig.drain(&mailpit.url(), "").await;
        assert_eq!(mailpit.recipients().await, ["ada", "ada"]);
        assert_eq!(
            rig.kinds(&id).await,
            [Kind::Queued, Kind::Sending, Kind::Sent].repeat(2)
        );
    });
}

#[test]
fn a_failed_job_is_kept_for_a_week() {
    on_both_stores(async |rig| {
        let server = Scripted::start(Reply::Reject("550 no such user"));
        let id: String = rig.enqueue(job("ada")).await;
        rig.drain(&server.url(), "").await;

        rig.purge_at(7 * DAY - HOUR).await;
        assert_eq!(rig.outbox.failed(10, None).await.unwrap().jobs[0].id, id);
        rig.purge_at(7 * DAY + HOUR).await;
        assert!(rig.outbox.failed(10, None).await.unwrap().jobs.is_empty());
    });
}

#[test]
fn by_default_only_a_failed_job_keeps_its_data() {
    on_both_stores(async |rig| {
        let server = Scripted::start(Reply::Accept);
        server.reply_to("bad", Reply::Reject("550 no such user"));
        let mut failed = Vec::new();
        // Shortest first, because the store keeps applying a longer setting.
        for (number, flags, expected) in [
            (1, "--retain-data none", [false, false]),
            (2, "", [false, true]),
            (3, "--retain-data all", [true, true]),
        ] {
            let good: String = rig.enqueue(job(&format!("good{number}"))).await;
            let bad = rig.enqueue(job(&format!("bad{number}"))).await;
            let worker = rig.worker(&server.url(), flags).await;
            worker.bus().start().await.unwrap();
            rig.wait_for(&good, JobState::Completed).await;
            rig.wait_for(&bad, JobState::Failed).await;
            worker.bus().stop().await.unwrap();
            assert_eq!(
                [has_data(rig, &good).await, has_data(rig, &bad).await],
                expected,
                "`{flags}`"
            );
            failed.push(bad);
        }
        let error: String = rig.cli_error(&["retry", &failed[0]]);
        assert!(
            error.contains("was erased: enqueue the mail with a new key"),
            "{error}"
        );
    });
}

#[test]
fn the_audit_trail_of_a_sent_mail_remains_after_the_job_is_purged() {
    on_both_stores(async |rig| {
        let mailpit = Mailpit::start();
        let id: String = rig.enqueue(job("ada")).await;
        let data: String = rig.explain(&id).await.event.unwrap().payload.unwrap();
        let hash: String = Sha256::digest(data)
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        rig.drain(&mailpit.url(), "").await;
        rig.purge_at(2 * DAY).await;
        assert!(rig.outbox.get(&id).await.is_err());

        let audit: Value = rig.cli(&["audit", &id]);
        assert_eq!(audit["entries"][0]["dataHash"], hash);
        let result: &Value = &audit["entries"][2]["result"];
        assert_eq!(result["provider"], "127.0.0.1");
        assert_eq!(result["providerMessageId"], mailpit.latest().await.0["ID"]);
        assert_eq!(audit["jobs"][0]["state"], "completed");
        let text: String = audit.to_string();
        assert!(!text.contains(TOKEN) && !text.contains("ada@"), "{text}");
    });
}

#[test]
fn idempotency_keys_expire_only_after_their_jobs() {
    on_both_stores(async |rig| {
        let server = Scripted::start(Reply::Accept);
        server.reply_to("lost", Reply::Disconnect);
        let sent: String = rig.enqueue(job("sent")).await;
        let lost: String = rig.enqueue(job("lost")).await;
        rig.drain(&server.url(), "--reservation 1ms").await;
        let expire = async |retention: Duration| rig.outbox.expire_keys(retention).await.unwrap();

        // An idempotency key never expires while its job is still stored.
        assert_eq!(expire(Duration::ZERO).await, 0);
        rig.purge_at(2 * DAY).await;
        assert_eq!(expire(7 * DAY).await, 0);
        assert_eq!(expire(Duration::ZERO).await, 1);
        assert!(rig.key(&sent).await.is_none() && rig.key(&lost).await.is_some());

        // A worker deletes the remaining key after the failed job has expired.
        rig.purge_at(8 * DAY).await;
        let lost: JobRef = rig.job_ref(&lost).await;
        let _worker = rig.worker_process(
            "worker",
            &server.url(),
            "--retain-failed 1ms --purge-interval 100ms",
        );
        eventually("the key expires", async || {
            rig.outbox.tables().key(&lost).await.unwrap().is_none()
        })
        .await;
    });
}
