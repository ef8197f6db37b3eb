//! Tests the workers: sharing the queue, priorities, tenants, retries, rate limits and wake-ups.

use std::collections::BTreeMap;
use std::time::Duration;

use mail_outbox::{Job, JobState, Kind, MailRequested, NewJob, Outbox, Stats};
use mongodb::Database;
use mongodb::bson::{Document, doc};
use relaybus::admin::{Deliveries, Why};
use relaybus::event::Priority;
use relaybus_servers::Process;
use serde_json::Value;

use crate::kit::{
    Mailpit, Reply, Rig, Scripted, eventually, job, job_of, on_both_stores, on_mongodb,
    work_options,
};

fn with_priority(priority: Priority, mut job: NewJob) -> NewJob {
    job.mail.priority = priority;
    job
}

#[test]
fn worker_processes_share_the_queue_each_with_its_own_concurrency() {
    on_both_stores(async |rig| {
        let server = Scripted::start(Reply::Hang);
        let _workers: [Process; 2] = [
            rig.worker_process(
                "two",
                &server.url(),
                "--concurrency 2 --poll 100ms --smtp-timeout 5m",
            ),
            rig.worker_process(
                "three",
                &server.url(),
                "--concurrency 3 --poll 100ms --smtp-timeout 5m",
            ),
        ];
        let names: Vec<String> = (10..40).map(|number| format!("user{number}")).collect();
        let mut tx = rig.outbox.bus().begin().await.unwrap();
        for name in &names {
            rig.outbox
                .enqueue(tx.store_transaction(), &job(name))
                .await
                .unwrap();
        }
        tx.commit().await.unwrap();

        server.wait_for(5).await;
        let unfinished = rig
            .outbox
            .bus()
            .admin()
            .deliveries(&Deliveries::default(), 100)
            .await
            .unwrap();
        let mut running: BTreeMap<String, usize> = BTreeMap::new();
        for session in unfinished
            .items
            .into_iter()
            .filter_map(|delivery| delivery.session)
        {
            *running.entry(session).or_default() += 1;
        }
        let mut running: Vec<usize> = running.into_values().collect();
        running.sort_unstable();
        assert_eq!((running, server.taken().len()), (vec![2, 3], 5));

        server.reply(Reply::Accept);
        eventually("all jobs are completed", async || {
            rig.outbox.stats().await.unwrap().completed == 30
        })
        .await;
        let mut taken: Vec<String> = server.taken();
        taken.sort();
        assert_eq!(taken, names);
        // If two workers had run the same job, the second would have written one of these audit entries.
        assert!(
            !rig.database_contains("Postponed").await
                && !rig.database_contains("AlreadySent").await
        );
    });
}

#[test]
fn jobs_start_by_priority_then_by_due_time() {
    on_both_stores(async |rig| {
        let mailpit = Mailpit::start();
        let mut expected: Vec<(usize, String, String)> = Vec::new();
        for (rank, priority) in [
            (2, Priority::Low),
            (1, Priority::Normal),
            (0, Priority::High),
        ] {
            // Enqueue the delayed job first, so that the due order normally differs from the enqueue order.
            for (suffix, delay) in [
                ("delayed", Some(Duration::from_millis(400))),
                ("prompt", None),
            ] {
                let name: String = format!("{priority}-{suffix}");
                let id: String = rig
                    .enqueue(NewJob {
                        delay,
                        ..with_priority(priority, job(&name))
                    })
                    .await;
                expected.push((rank, rig.get(&id).await.due_at.unwrap(), name));
            }
        }
        eventually("all jobs are due", async || {
            rig.outbox.stats().await.unwrap().ready == 6
        })
        .await;
        rig.drain(&mailpit.url(), "--concurrency 1").await;

        expected.sort();
        let expected: Vec<String> = expected.into_iter().map(|(_, _, name)| name).collect();
        assert_eq!(mailpit.recipients().await, expected);
    });
}

#[test]
fn a_large_backlog_of_one_tenant_does_not_block_another_tenant() {
    on_both_stores(async |rig| {
        let mailpit = Mailpit::start();
        let bulk: Vec<MailRequested> = vec![job_of("large", "bulk").mail; 1_000];
        for _ in 0..10 {
            rig.outbox
                .bus()
                .publish_all_detached(bulk.clone())
                .await
                .unwrap();
        }
        let mut last = String::new();
        for number in 0..10 {
            last = rig
                .enqueue(job_of("small", &format!("small{number}")))
                .await;
        }
        rig.enqueue(with_priority(Priority::High, job_of("third", "urgent")))
            .await;
        let worker: Outbox = rig.worker(&mailpit.url(), "--concurrency 1").await;
        worker.bus().start().await.unwrap();
        eventually("the small tenant is served", async || {
            mailpit
                .recipients()
                .await
                .iter()
                .any(|name| name == "small9")
        })
        .await;
        worker.bus().stop().await.unwrap();

        assert_eq!(rig.get(&last).await.state, JobState::Completed);
        let mut order: Vec<String> = mailpit.recipients().await;
        order.truncate(order.iter().position(|name| name == "small9").unwrap() + 1);
        let count = |prefix: &str| order.iter().filter(|name| name.starts_with(prefix)).count();
        assert_eq!(
            (order[0].as_str(), count("small")),
            ("urgent", 10),
            "{order:?}"
        );
        assert!((9..=14).contains(&count("bulk")), "{order:?}");
    });
}

#[test]
fn a_transient_error_is_retried_and_a_permanent_one_is_not() {
    on_both_stores(async |rig| {
        let mailpit = Mailpit::start();
        for (code, attempts) in [(451, 5), (550, 1)] {
            mailpit.reject_with(Some(code)).await;
            let id: String = rig.enqueue(job(&format!("user{code}"))).await;
            let failed: Job = rig
                .work_until(&mailpit.url(), "", &id, JobState::Failed)
                .await;

            let failure = failed.failure.unwrap();
            assert_eq!(
                (failed.attempts, failure.code),
                (attempts, format!("SMTP_{code}"))
            );
            assert!(failure.reason.contains("Chaos"), "{}", failure.reason);
            let mut expected: Vec<Kind> = vec![Kind::Queued];
            expected.extend((1..attempts).flat_map(|_| [Kind::Sending, Kind::Deferred]));
            expected.extend([Kind::Sending, Kind::Failed]);
            assert_eq!(rig.kinds(&id).await, expected);
        }
        assert!(mailpit.recipients().await.is_empty());
    });
}

/// The rejected send does not count toward the attempt limit.
#[test]
fn a_rate_limit_pauses_the_queue_on_every_worker() {
    on_both_stores(async |rig| {
        let server = Scripted::start(Reply::RateLimit);
        let rejected: String = rig.enqueue(job_of("acme", "acme1")).await;
        rig.drain(&server.url(), "--rate-limit-pause 1h --attempts 1")
            .await;
        server.reply(Reply::Accept);
        let other: String = rig.enqueue(job_of("globex", "globex1")).await;
        rig.drain(&server.url(), "").await;

        assert_eq!((server.rate_limited(), server.taken().len()), (1, 0));
        let stats: Stats = rig.outbox.stats().await.unwrap();
        assert_eq!(
            (stats.ready, stats.pauses.len(), &stats.pauses[0].tenant),
            (2, 1, &None)
        );
        assert!(matches!(
            rig.explain(&other).await.why,
            Why::RateLimited { .. }
        ));
        let rejected: Job = rig.get(&rejected).await;
        assert_eq!(
            (rejected.attempts, rejected.failure.unwrap().code.as_str()),
            (0, "SMTP_451")
        );
    });
}

#[test]
fn a_tenants_rate_limit_pauses_only_that_tenant() {
    on_both_stores(async |rig| {
        let server = Scripted::start(Reply::RateLimit);
        let rejected: String = rig.enqueue(job_of("acme", "acme1")).await;
        rig.drain(
            &server.url(),
            "--rate-limit-scope tenant --rate-limit-pause 1h",
        )
        .await;
        server.reply(Reply::Accept);
        rig.enqueue(with_priority(Priority::High, job_of("acme", "acme2")))
            .await;
        rig.enqueue(job_of("acme", "acme3")).await;
        let other: String = rig.enqueue(job_of("globex", "globex1")).await;
        rig.work_until(
            &server.url(),
            "--concurrency 1",
            &other,
            JobState::Completed,
        )
        .await;

        assert_eq!(
            (server.rate_limited(), server.taken()),
            (1, vec!["globex1".to_owned()])
        );
        let stats: Stats = rig.outbox.stats().await.unwrap();
        assert_eq!((stats.ready, stats.pauses.len()), (3, 1));
        assert_eq!(stats.pauses[0].tenant.as_deref(), Some("acme"));
        assert_eq!(rig.get(&rejected).await.attempts, 0);
    });
}

#[test]
fn sending_continues_when_a_rate_limit_expires_or_an_operator_ends_it() {
    on_both_stores(async |rig| {
        for (scope, pause) in [
            ("queue", "300ms"),
            ("tenant", "300ms"),
            ("queue", "1h"),
            ("tenant", "1h"),
        ] {
            let server = Scripted::start(Reply::RateLimit);
            let id: String = rig.enqueue(job(&format!("{scope}{pause}"))).await;
            let flags: String = format!("--rate-limit-scope {scope} --rate-limit-pause {pause}");
            let worker: Outbox = rig.worker(&server.url(), &flags).await;
            worker.bus().start().await.unwrap();
            eventually("the mail is rejected", async || server.rate_limited() > 0).await;
            server.reply(Reply::Accept);
            if pause == "1h" {
                eventually("the pause is stored", async || {
                    !rig.outbox.stats().await.unwrap().pauses.is_empty()
                })
                .await;
                let resumed: Value = rig.cli(&["resume"]);
                assert_eq!(resumed["ended"].as_array().unwrap().len(), 1);
            }
            assert_eq!(rig.wait_for(&id, JobState::Completed).await.attempts, 1);
            worker.bus().stop().await.unwrap();
            assert_eq!(server.taken().len(), 1);
            assert!(rig.outbox.resume().await.unwrap().is_empty());
        }
    });
}

#[test]
fn a_change_stream_wakes_the_worker_even_after_a_reconnect() {
    assert_eq!(
        work_options("smtp://127.0.0.1", "").poll,
        Duration::from_secs(1)
    );
    on_mongodb(async |rig| {
        let mailpit = Mailpit::start();
        // The worker neither polls nor renews its lease during this test.
        let worker: Process = rig.worker_process("worker", &mailpit.url(), "--poll 1h --lease 3h");
        // Send two jobs, because the poll after a start or reconnect may find the first without the change
        // stream.
        send_each(rig, ["first", "second"]).await;
        eventually("the failed stream is logged", async || {
            kill_change_streams(rig.mongodb.as_ref().unwrap()).await;
            worker.output().contains("change stream is unavailable")
        })
        .await;
        send_each(rig, ["third", "fourth"]).await;
        assert_eq!(
            mailpit.recipients().await,
            ["first", "second", "third", "fourth"]
        );
    });
}

async fn send_each(rig: &Rig, names: [&str; 2]) {
    for name in names {
        let id: String = rig.enqueue(job(name)).await;
        rig.wait_for(&id, JobState::Completed).await;
    }
}

/// Kills the change streams on this test's database.
async fn kill_change_streams(database: &Database) {
    let namespace: String = format!("{}.relaybus_outbox", database.name());
    let pipeline: [Document; 2] = [
        doc! { "$currentOp": {} },
        doc! { "$match": { "ns": namespace, "cursor.tailable": true } },
    ];
    let mut operations = database
        .client()
        .database("admin")
        .aggregate(pipeline)
        .await
        .unwrap();
    while operations.advance().await.unwrap() {
        let cursor: i64 = operations
            .current()
            .get_document("cursor")
            .unwrap()
            .get_i64("cursorId")
            .unwrap();
        let kill: Document = doc! { "killCursors": "relaybus_outbox", "cursors": [cursor] };
        database.run_command(kill).await.unwrap();
    }
}
