//! The operator's commands: `setup`, `get`, `stats`, `failed` and `retry`.

use mail_outbox::{JobState, Kind, NewJob, Outbox};
use mongodb::bson::Document;
use relaybus::event::Priority;
use serde_json::{Value, json};
use sqlx::SqliteConnection;

use crate::kit::{HOUR, Mailpit, Reply, Rig, Scripted, job, job_of, on_both_stores};

/// Returns the names of all indexes on SQLite, or `<collection>.<index>` on MongoDB.
async fn indexes(rig: &Rig) -> Vec<String> {
    let mut names: Vec<String> = Vec::new();
    if let Some(database) = &rig.mongodb {
        for collection in database.list_collection_names().await.unwrap() {
            let indexes = database
                .collection::<Document>(&collection)
                .list_index_names()
                .await
                .unwrap();
            names.extend(indexes.iter().map(|index| format!("{collection}.{index}")));
        }
    } else {
        let mut tx = rig.outbox.bus().begin().await.unwrap();
        let query = sqlx::query_scalar("SELECT name FROM sqlite_schema WHERE type = 'index'");
        names = query
            .fetch_all(
                tx.store_transaction()
                    .connection::<SqliteConnection>()
                    .unwrap(),
            )
            .await
            .unwrap();
        tx.rollback().await.unwrap();
    }
    names.sort();
    names
}

#[tokio::test(flavor = "multi_thread")]
async fn setup_creates_everything_and_can_be_repeated() {
    for (is_mongodb, own) in [
        (
            false,
            [
                "mail_audit_correlation",
                "mail_audit_job",
                "mail_keys_deadline",
            ],
        ),
        (
            true,
            [
                "mail_audit.correlationId_1",
                "mail_audit.job.id_1",
                "mail_keys.deadline_1",
            ],
        ),
    ] {
        let rig: Rig = Rig::empty(is_mongodb).await;
        let error: String = rig.cli_error(&["stats"]);
        assert!(error.contains("run `mail-outbox setup`"), "{error}");

        rig.cli(&["setup"]);
        let created: Vec<String> = indexes(&rig).await;
        assert!(
            own.iter()
                .all(|name| created.iter().any(|index| index == name)),
            "{created:?}"
        );
        let id: String = rig.enqueue(job("ada")).await;
        rig.cli(&["setup"]);
        assert_eq!(indexes(&rig).await, created);
        assert_eq!(rig.cli(&["stats"])["ready"], 1);
        assert_eq!(rig.kinds(&id).await, [Kind::Queued]);
        rig.close().await;
    }
}

#[test]
fn the_get_command_shows_one_job() {
    on_both_stores(async |rig| {
        let server = Scripted::start(Reply::Reject("452 4.3.1 out of storage"));
        let mut urgent: NewJob = job_of("acme", "ada");
        urgent.mail.priority = Priority::High;
        let id: String = rig.enqueue(urgent).await;
        let summary = |job: &Value| {
            json!([
                job["state"],
                job["priority"],
                job["tenant"],
                job["attempts"],
                job["failure"]["code"]
            ])
        };
        assert_eq!(
            summary(&rig.cli(&["get", &id])),
            json!(["ready", "high", "acme", 0, null])
        );

        rig.drain(&server.url(), "--retry-delay 365d").await;
        let waiting: Value = rig.cli(&["get", &id]);
        assert_eq!(
            summary(&waiting),
            json!(["delayed", "high", "acme", 1, "SMTP_452"])
        );
        assert!(
            waiting["failure"]["reason"]
                .as_str()
                .unwrap()
                .contains("out of storage")
        );
        assert!(waiting["dueAt"].as_str() > waiting["enqueuedAt"].as_str());
        assert!(waiting["finishedAt"].is_null() && waiting["result"].is_null());

        server.reply(Reply::Accept);
        rig.run_now(&id).await;
        rig.work_until(&server.url(), "", &id, JobState::Completed)
            .await;
        let done: Value = rig.cli(&["get", &id]);
        assert_eq!(
            summary(&done),
            json!(["completed", "high", "acme", 2, "SMTP_452"])
        );
        assert_eq!(
            done["result"],
            json!({ "provider": "127.0.0.1", "providerMessageId": "S1" })
        );
        assert!(done["finishedAt"].as_str() > done["enqueuedAt"].as_str());

        assert!(
            rig.cli_error(&["get", "missing"])
                .contains("there is no job `missing`")
        );
    });
}

#[test]
fn the_stats_command_shows_job_counts_queue_age_and_pauses() {
    on_both_stores(async |rig| {
        let empty: Value = json!({
            "ready": 0, "delayed": 0, "active": 0, "completed": 0, "failed": 0, "oldestReadySeconds": null, "pauses": [],
        });
        assert_eq!(rig.cli(&["stats"]), empty);
        let server = Scripted::start(Reply::Accept);
        server.reply_to("failed", Reply::Reject("550 no such user"));
        server.reply_to("ready", Reply::RateLimit);
        server.reply_to("active", Reply::Hang);
        for (name, count) in [("completed", 2), ("failed", 3), ("delayed", 4)] {
            for number in 0..count {
                let delay = (name == "delayed").then_some(HOUR);
                rig.enqueue(NewJob {
                    delay,
                    ..job(&format!("{name}{number}"))
                })
                .await;
            }
        }
        rig.drain(&server.url(), "").await;
        for number in 0..5 {
            rig.enqueue(job_of("acme", &format!("ready{number}"))).await;
        }
        rig.drain(
            &server.url(),
            "--rate-limit-scope tenant --rate-limit-pause 1h",
        )
        .await;
        rig.enqueue(job("active")).await;
        let worker: Outbox = rig.worker(&server.url(), "").await;
        worker.bus().start().await.unwrap();
        server.wait_for(3).await;

        let stats: Value = rig.cli(&["stats"]);
        let counts: [&Value; 5] =
            ["active", "completed", "failed", "delayed", "ready"].map(|state| &stats[state]);
        assert_eq!(json!(counts), json!([1, 2, 3, 4, 5]));
        assert!(stats["oldestReadySeconds"].as_f64().unwrap() > 0.0);
        assert_eq!(stats["pauses"][0]["tenant"], "acme");
        assert!(stats["pauses"][0]["until"].is_string());
        server.reply(Reply::Accept);
        worker.bus().stop().await.unwrap();
    });
}

/// The list is paginated, and a retry resets the job's attempts.
#[test]
fn an_operator_can_list_and_retry_failed_jobs() {
    on_both_stores(async |rig| {
        let mailpit = Mailpit::start();
        mailpit.reject_with(Some(550)).await;
        let mut ids: Vec<String> = Vec::new();
        for number in 0..5 {
            ids.push(rig.enqueue(job(&format!("user{number}"))).await);
        }
        let id: String = ids[0].clone();
        assert!(rig.cli_error(&["retry", &id]).contains("has not failed"));
        rig.drain(&mailpit.url(), "").await;

        let mut pages: Vec<Value> = vec![rig.cli(&["failed", "--limit=2"])];
        while let Some(next) = pages.last().unwrap()["next"].as_str() {
            pages.push(rig.cli(&["failed", "--limit=2", "--after", next]));
        }
        let pages: Vec<&Vec<Value>> = pages
            .iter()
            .map(|page| page["jobs"].as_array().unwrap())
            .collect();
        assert_eq!(
            pages.iter().map(|page| page.len()).collect::<Vec<usize>>(),
            [2, 2, 1]
        );
        assert!(pages[0][0]["error"].as_str().unwrap().contains("SMTP_550"));
        let mut listed: Vec<&str> = pages
            .into_iter()
            .flatten()
            .map(|job| job["id"].as_str().unwrap())
            .collect();
        listed.sort_unstable();
        ids.sort();
        assert_eq!(listed, ids);

        mailpit.reject_with(Some(451)).await;
        rig.cli(&["retry", &id]);
        rig.work_until(&mailpit.url(), "", &id, JobState::Failed)
            .await;
        let sends: usize = rig
            .kinds(&id)
            .await
            .iter()
            .filter(|kind| **kind == Kind::Sending)
            .count();
        assert_eq!(sends, 1 + 5);

        mailpit.reject_with(None).await;
        rig.cli(&["retry", &id]);
        rig.drain(&mailpit.url(), "").await;
        assert_eq!(mailpit.recipients().await, ["user0"]);
        assert_eq!(rig.outbox.stats().await.unwrap().failed, 4);
    });
}
