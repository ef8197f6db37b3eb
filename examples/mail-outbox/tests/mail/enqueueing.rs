//! Enqueueing: transactions, ids, duplicates, rendering and delays.

use mail_outbox::{Enqueued, JobState, Kind, NewJob, Result, job_id};
use mongodb::ClientSession;
use mongodb::bson::{Document, doc};
use relaybus::AnyTransaction;
use relaybus::clock::Timestamp;
use serde_json::{Value, json};
use sqlx::SqliteConnection;
use uuid::Uuid;

use crate::kit::{HOUR, Mailpit, Rig, job, job_of, on_both_stores, on_sqlite};

/// Writes application data in `tx`, as a caller would do when it enqueues a job.
async fn write_own(rig: &Rig, tx: &mut AnyTransaction, text: &str) -> Result {
    if let Some(database) = &rig.mongodb {
        let session: &mut ClientSession = tx.connection()?;
        let resets = session
            .client()
            .database(database.name())
            .collection::<Document>("resets");
        resets
            .insert_one(doc! { "text": text })
            .session(session)
            .await?;
    } else {
        let connection: &mut SqliteConnection = tx.connection()?;
        sqlx::query("CREATE TABLE IF NOT EXISTS resets (text TEXT)")
            .execute(&mut *connection)
            .await?;
        sqlx::query("INSERT INTO resets VALUES (?)")
            .bind(text)
            .execute(connection)
            .await?;
    }
    Ok(())
}

#[test]
fn a_job_commits_and_rolls_back_with_the_callers_writes() {
    on_both_stores(async |rig| {
        for (name, commits) in [("committed", true), ("abandoned", false)] {
            let own: String = format!("own write, {name}");
            let mut tx = rig.outbox.bus().begin().await.unwrap();
            write_own(rig, tx.store_transaction(), &own).await.unwrap();
            let id: String = rig
                .outbox
                .enqueue(tx.store_transaction(), &job(name))
                .await
                .unwrap()
                .id;
            if commits {
                tx.commit().await.unwrap();
            } else {
                tx.rollback().await.unwrap();
            }
            assert_eq!(rig.database_contains(&own).await, commits);
            assert_eq!(rig.outbox.get(&id).await.is_ok(), commits);
            assert_eq!(
                rig.kinds(&id).await,
                Vec::from_iter(commits.then_some(Kind::Queued))
            );
        }
    });
}

#[test]
fn a_job_id_is_derived_from_the_namespace_tenant_and_idempotency_key() {
    on_sqlite(async |rig| {
        let mut reset: NewJob = job_of("acme", "ada");
        reset.key = "reset-password:request-17".to_owned();
        let id: String = rig.enqueue(reset).await;
        // Job ids are stored in databases, so the same input must give this id in every release.
        assert_eq!(id, "3af5a62b-2d73-86cd-b5a9-fdcce722d50f");
        assert_eq!(Uuid::parse_str(&id).unwrap().get_version_num(), 8);
        assert!(!rig.database_contains("request-17").await);
    });
    let mut ids: Vec<String> = [
        ("a", "b", "c"),
        ("x", "b", "c"),
        ("a", "x", "c"),
        ("a", "b", "x"),
        ("a", "", "bc"),
        ("ab", "", "c"),
    ]
    .map(|(namespace, tenant, key)| job_id(namespace, tenant, key))
    .into();
    ids.sort();
    ids.dedup();
    assert_eq!(ids.len(), 6);
}

#[test]
fn a_repeated_key_is_reported_as_a_duplicate_without_aborting_the_transaction() {
    on_both_stores(async |rig| {
        let id: String = rig.enqueue(job("ada")).await;
        let mut again: NewJob = job("ada");
        again.mail.to = "somebody-else@example.com".to_owned();

        let mut tx = rig.outbox.bus().begin().await.unwrap();
        let duplicate: Enqueued = rig
            .outbox
            .enqueue(tx.store_transaction(), &again)
            .await
            .unwrap();
        let next: Enqueued = rig
            .outbox
            .enqueue(tx.store_transaction(), &job("bob"))
            .await
            .unwrap();
        let next_again: Enqueued = rig
            .outbox
            .enqueue(tx.store_transaction(), &job("bob"))
            .await
            .unwrap();
        tx.commit().await.unwrap();

        assert_eq!(
            duplicate,
            Enqueued {
                id: id.clone(),
                duplicate: true
            }
        );
        assert!(!next.duplicate && next_again.duplicate);
        assert_eq!(rig.kinds(&id).await, [Kind::Queued]);
        assert_eq!(rig.kinds(&next.id).await, [Kind::Queued]);
        assert_eq!(rig.outbox.stats().await.unwrap().ready, 2);
        assert!(!rig.database_contains("somebody-else").await);
    });
}

#[test]
fn the_worker_renders_the_template_with_the_context() {
    on_both_stores(async |rig| {
        let mailpit = Mailpit::start();
        let context: Value = json!({ "name": "Zoë <b>", "url": "https://example.com/r" });
        let enqueued: Value = rig.cli(&[
            "enqueue",
            "--key=k",
            "--template=reset-password",
            "--context",
            &context.to_string(),
            "--from=Shop <no-reply@example.com>",
            "--to=\"Zoë, B.\" <zoe@example.com>",
        ]);
        assert_eq!(enqueued["duplicate"], false);
        assert!(!rig.database_contains("Choose a new password").await);
        rig.drain(&mailpit.url(), "").await;

        assert_eq!(mailpit.recipients().await, ["zoe"]);
        let (message, _) = mailpit.latest().await;
        assert_eq!(
            message["From"],
            json!({ "Name": "Shop", "Address": "no-reply@example.com" })
        );
        assert_eq!(message["To"][0]["Name"], "Zoë, B.");
        assert_eq!(message["Subject"], "Reset your password, Zoë <b>");
        let (text, html) = (
            message["Text"].as_str().unwrap(),
            message["HTML"].as_str().unwrap(),
        );
        assert!(
            text.contains("Hello Zoë <b>,") && text.contains("https://example.com/r"),
            "{text}"
        );
        assert!(html.contains("Hello Zoë &lt;b&gt;,"), "{html}");
    });
}

#[test]
fn a_delayed_job_waits() {
    on_both_stores(async |rig| {
        let mailpit = Mailpit::start();
        let delayed = |name: &str, delay| NewJob {
            delay: Some(delay),
            ..job(name)
        };
        let later: String = rig.enqueue(delayed("later", HOUR)).await;
        let soon: String = rig.enqueue(delayed("soon", HOUR / 10_000)).await;
        rig.work_until(&mailpit.url(), "", &soon, JobState::Completed)
            .await;

        assert_eq!(mailpit.recipients().await, ["soon"]);
        let later = rig.get(&later).await;
        assert_eq!(later.state, JobState::Delayed);
        let due: Timestamp = later.due_at.unwrap().parse().unwrap();
        let minutes: u64 = (due.since(later.enqueued_at.parse().unwrap()).as_secs() + 30) / 60;
        assert_eq!(minutes, 60);
    });
}
