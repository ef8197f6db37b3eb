//! The SMTP client: TLS, authentication and the reading of replies.

use mail_outbox::{Failure, Job, JobState, Templates};
use relaybus_servers::Certificates;

use crate::kit::{Mailpit, Reply, Scripted, job, on_sqlite};

#[test]
fn tls_and_starttls_verify_the_certificate_and_log_in() {
    on_sqlite(async |rig| {
        let certificates: Certificates = Certificates::new().unwrap();
        let passwords = rig.folder.path().join("passwords");
        std::fs::write(&passwords, "shop:p@ss/w0rd\n").unwrap();
        let trust: String = format!("--smtp-ca {}", certificates.certificate("ca").display());
        for (scheme, query, mode) in [
            ("smtps", "", "--smtp-require-tls"),
            ("smtp", "?tls=required", "--smtp-require-starttls"),
        ] {
            let mailpit = Mailpit::start_with(&[
                mode,
                &format!(
                    "--smtp-tls-cert={}",
                    certificates.certificate("server").display()
                ),
                &format!("--smtp-tls-key={}", certificates.key("server").display()),
                &format!("--smtp-auth-file={}", passwords.display()),
            ]);
            let url = |password: &str| {
                format!(
                    "{scheme}://shop:{password}@127.0.0.1:{}{query}",
                    mailpit.port
                )
            };
            let id: String = rig.enqueue(job(scheme)).await;
            // An untrusted certificate or a wrong password is a configuration error, so the job is retried.
            for (password, trust, code) in [
                ("p%40ss%2Fw0rd", "", "SMTP_CONNECTION"),
                ("wrong-w0rd", &*trust, "SMTP_535"),
            ] {
                rig.drain(&url(password), &format!("--retry-delay 365d {trust}"))
                    .await;
                let job: Job = rig.get(&id).await;
                assert_eq!(
                    (job.state, job.failure.unwrap().code.as_str()),
                    (JobState::Delayed, code)
                );
                rig.run_now(&id).await;
            }
            rig.drain(&url("p%40ss%2Fw0rd"), &trust).await;
            assert_eq!(mailpit.recipients().await, [scheme]);
        }
        assert!(!rig.database_contains("w0rd").await);
    });
}

#[test]
fn required_starttls_never_falls_back_to_plain_text() {
    on_sqlite(async |rig| {
        let server = Scripted::start(Reply::Accept);
        let id: String = rig.enqueue(job("ada")).await;
        rig.drain(&format!("{}?tls=required", server.url()), "--attempts 1")
            .await;
        let reason: String = rig.get(&id).await.failure.unwrap().reason;
        assert!(reason.contains("STARTTLS is not supported"), "{reason}");
        assert!(server.taken().is_empty());
    });
}

#[test]
fn a_non_ascii_address_needs_a_server_with_smtputf8() {
    on_sqlite(async |rig| {
        let (without, mailpit) = (Scripted::start(Reply::Accept), Mailpit::start());
        let id: String = rig.enqueue(job("zoë")).await;
        rig.drain(&without.url(), "").await;
        let reason: String = rig.get(&id).await.failure.unwrap().reason;
        assert!(reason.contains("SMTPUTF8"), "{reason}");

        rig.outbox.retry(&id, false).await.unwrap();
        rig.drain(&mailpit.url(), "").await;
        assert_eq!(mailpit.recipients().await, ["zoë"]);
    });
}

/// Text in the address must also not be mistaken for a rate limit.
#[test]
fn an_email_address_in_an_smtp_reply_is_redacted() {
    on_sqlite(async |rig| {
        let server = Scripted::start(Reply::Reject(
            "450 <throttle@example.com>: mailbox busy \u{1b}[2J",
        ));
        let id: String = rig.enqueue(job("throttle")).await;
        rig.drain(&server.url(), "--attempts 1").await;
        let job: Job = rig.get(&id).await;
        let failure: Failure = job.failure.unwrap();
        assert_eq!(job.state, JobState::Failed);
        assert!(
            failure
                .reason
                .ends_with(r"<[address]>: mailbox busy \u{1b}[2J"),
            "{failure}"
        );
    });
}

#[test]
fn a_limit_on_one_recipient_does_not_pause_other_mail() {
    on_sqlite(async |rig| {
        let server = Scripted::start(Reply::Accept);
        server.reply_to("status", Reply::Reject("450 4.2.1 Too many messages"));
        server.reply_to("words", Reply::Reject("451 Rate limit for this recipient"));
        let mut ids: Vec<String> = Vec::new();
        for name in ["status", "words", "healthy"] {
            ids.push(rig.enqueue(job(name)).await);
        }
        rig.drain(&server.url(), "--attempts 1 --concurrency 1")
            .await;
        for (id, state) in ids
            .iter()
            .zip([JobState::Failed, JobState::Failed, JobState::Completed])
        {
            assert_eq!(rig.get(id).await.state, state);
        }
    });
}

#[test]
fn a_sender_authentication_or_quota_error_does_not_fail_the_job() {
    for (reply, attempts, pauses, has_failed) in [
        ("530 5.7.0 Authentication required", 1, 0, false),
        ("550 5.4.5 Daily user sending quota exceeded", 0, 1, false),
        (
            "554 5.2.0 STOREDRV.Submission.Exception:SubmissionQuotaExceededException",
            0,
            1,
            false,
        ),
        ("552 5.2.2 Mailbox quota exceeded", 1, 0, true),
    ] {
        on_sqlite(async |rig| {
            let server = Scripted::start(Reply::Reject(reply));
            let id: String = rig.enqueue(job("ada")).await;
            rig.drain(&server.url(), "--retry-delay 365d --rate-limit-pause 1h")
                .await;
            let job: Job = rig.get(&id).await;
            let paused: usize = rig.outbox.stats().await.unwrap().pauses.len();
            assert_eq!(
                (job.attempts, paused, job.state == JobState::Failed),
                (attempts, pauses, has_failed),
                "{reply}"
            );
            assert_ne!(server.greeting(), "[127.0.0.1]");
        });
    }
}

/// So is a template folder that contains no templates.
#[test]
fn a_null_template_variable_is_an_error() {
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("templates");
    let mut mail = job("null").mail;
    mail.context
        .insert("name".to_owned(), serde_json::Value::Null);
    let failure: Failure = Templates::load(&folder)
        .unwrap()
        .compose(&mail, "id")
        .unwrap_err();
    assert!(
        failure.code == "TEMPLATE" && failure.reason.contains("`name`"),
        "{failure}"
    );
    let error: String = Templates::load(&folder.join("reset-password"))
        .unwrap_err()
        .to_string();
    assert!(error.contains("has no templates"), "{error}");
}
