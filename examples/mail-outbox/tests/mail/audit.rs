//! Tests the audit trail: entries are written once and listed in order, and each job's state is shown.

use mail_outbox::{Entry, Job, JobRef, JobState, Kind, NewJob};
use relaybus::clock::Timestamp;
use serde_json::{Value, json};

use crate::kit::{Reply, Rig, Scripted, job, on_both_stores};

fn entry(micros: i64, attempt: u32, kind: Kind) -> Entry {
    let job = JobRef {
        id: "job".to_owned(),
        enqueued_at: Timestamp::EPOCH,
    };
    Entry {
        attempt,
        ..Entry::new(Timestamp::from_micros(micros), kind, &job, "order-7")
    }
}

async fn append(rig: &Rig, entries: &[Entry], commits: bool) {
    let mut tx = rig.outbox.bus().begin().await.unwrap();
    for entry in entries {
        rig.outbox
            .tables()
            .append(tx.store_transaction(), entry)
            .await
            .unwrap();
    }
    if commits {
        tx.commit().await.unwrap();
    } else {
        tx.rollback().await.unwrap();
    }
}

#[test]
fn an_audit_entry_is_written_once_in_the_given_transaction() {
    on_both_stores(async |rig| {
        append(rig, &[entry(1, 1, Kind::Sending)], false).await;
        assert!(rig.entries("order-7").await.is_empty());

        append(
            rig,
            &[entry(2, 1, Kind::Sending), entry(3, 1, Kind::Sending)],
            true,
        )
        .await;
        let (other_kind, other_attempt) = (entry(5, 1, Kind::Deferred), entry(6, 2, Kind::Sending));
        append(
            rig,
            &[
                entry(4, 1, Kind::Sending),
                other_kind.clone(),
                other_attempt.clone(),
            ],
            true,
        )
        .await;
        assert_eq!(
            rig.entries("order-7").await,
            [entry(2, 1, Kind::Sending), other_kind, other_attempt]
        );
    });
}

#[test]
fn audit_entries_are_sorted_by_time_attempt_and_kind() {
    on_both_stores(async |rig| {
        let ordered: [Entry; 5] = [
            entry(1, 5, Kind::Failed),
            entry(2, 1, Kind::Sending),
            entry(2, 1, Kind::Deferred),
            entry(2, 2, Kind::Sending),
            entry(2, 2, Kind::Sent),
        ];
        append(
            rig,
            &[4, 2, 0, 3, 1].map(|index: usize| ordered[index].clone()),
            true,
        )
        .await;
        let history = rig.outbox.audit("order-7").await.unwrap();
        assert_eq!(history.entries, ordered);
        assert_eq!(history.jobs[0].state, JobState::Completed);
    });
}

#[test]
fn the_audit_command_shows_a_job_as_failed_after_a_crash_in_its_last_attempt() {
    on_both_stores(async |rig| {
        let server = Scripted::start(Reply::Accept);
        server.reply_to("crashed", Reply::Hang);
        let correlated = |name: &str| NewJob {
            correlation_id: Some("order-7".to_owned()),
            ..job(name)
        };
        let sent: String = rig.enqueue(correlated("sent")).await;
        rig.drain(&server.url(), "").await;
        let crashed: String = rig.enqueue(correlated("crashed")).await;
        let mut worker = rig.worker_process(
            "worker",
            &server.url(),
            "--attempts 1 --retry-delay 1ms --smtp-timeout 5m",
        );
        server.wait_for(2).await;
        worker.kill();
        rig.end_lease(&crashed).await;
        let failed: Job = rig
            .work_until(&server.url(), "--attempts 1", &crashed, JobState::Failed)
            .await;
        assert_eq!(failed.failure.unwrap().code, "UNKNOWN_DELIVERY");

        let audit: Value = rig.cli(&["audit", "order-7"]);
        let list = |name: &str, field: &str| -> Value {
            audit[name]
                .as_array()
                .unwrap()
                .iter()
                .map(|item| item[field].clone())
                .collect()
        };
        assert_eq!(
            list("entries", "kind"),
            json!(["queued", "sending", "sent", "queued", "sending"])
        );
        assert_eq!(list("jobs", "id"), json!([sent, crashed]));
        assert_eq!(list("jobs", "state"), json!(["completed", "failed"]));
        assert!(rig.cli_error(&["retry", &crashed]).contains("`--force`"));
    });
}
