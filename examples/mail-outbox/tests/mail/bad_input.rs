//! Tests that invalid addresses, templates and settings get clear errors, and that user input cannot inject mail
//! headers.

use std::fs;
use std::path::PathBuf;

use mail_outbox::{Job, JobState, Kind, NewJob, Receipt, Templates};
use serde_json::{Value, json};

use crate::kit::{Mailpit, Rig, TOKEN, job, on_sqlite};

/// Runs `enqueue` with one valid flag replaced by `flag`, and returns the error message.
fn enqueue_error(rig: &Rig, flag: &str) -> String {
    let name = |flag: &str| flag.split('=').next().unwrap().to_owned();
    let mut arguments: Vec<&str> = vec![
        "enqueue",
        "--key=k",
        "--template=reset-password",
        "--from=a@example.com",
        "--to=b@example.com",
    ];
    arguments.retain(|valid| name(valid) != name(flag));
    arguments.push(flag);
    rig.cli_error(&arguments)
}

#[test]
fn enqueue_rejects_a_malformed_job_and_names_the_fix() {
    on_sqlite(async |rig| {
        for (flag, expected) in [
            (
                "--to=ada",
                "the `to` address `ada` is not a mail address: write one address",
            ),
            ("--to=a@example.com, b@example.com", "is not a mail address"),
            ("--from=", "the `from` address `` is not a mail address"),
            (
                "--to=a@example.com\r\nBcc: b@example.com",
                r"`a@example.com\r\nBcc: b@example.com` contains a line break",
            ),
            (
                "--from=\"A\nX-Extra: 1\" <a@example.com>",
                "contains a line break",
            ),
            (
                "--tenant=\u{1b}[2J",
                "the tenant is not valid: use 1 to 255 bytes",
            ),
            ("--to=\u{200b}a@example.com", "an invisible character"),
            ("--to=a@exam\u{ad}ple.com", "an invisible character"),
            ("--from=A <a\u{200d}@example.com>", "an invisible character"),
            ("--from=Example, Inc. <a@example.com>", "quote a name"),
            ("--context=\u{feff}[]", "the context is not an object"),
            ("--key=", "the idempotency key is not valid"),
            ("--priority=\u{202e}urgent", "--priority"),
            (
                "--context={\"token\": hunter2}",
                "the context is not JSON (expected value at line 1 column 11)",
            ),
            ("--context=\"hunter2\"", "the context is not an object"),
            (
                "--templates=templates",
                "`reset-password/subject.txt` (undefined value): add `name` to the job's context",
            ),
        ] {
            let error: String = enqueue_error(rig, flag);
            assert!(error.contains(expected), "{error}");
            assert!(
                !error.contains(['\u{1b}', '\r', '\u{202e}']) && !error.contains("hunter2"),
                "{error:?}"
            );
        }
        assert_eq!(rig.outbox.stats().await.unwrap().ready, 0);
    });
}

#[test]
fn a_template_variable_cannot_inject_mail_headers_or_smtp_commands() {
    on_sqlite(async |rig| {
        let mailpit = Mailpit::start();
        let mut mail: NewJob = job("ada");
        mail.mail.context["name"] =
            json!("Ada\r\nBcc: eve@example.com\nX-Extra: 1\r\n.\r\nQUIT\r.\r");
        rig.enqueue(mail).await;
        rig.drain(&mailpit.url(), "").await;

        assert_eq!(mailpit.recipients().await, ["ada"]);
        let (message, headers): (Value, Value) = mailpit.latest().await;
        assert!(
            headers.get("Bcc").is_none() && headers.get("X-Extra").is_none(),
            "{headers}"
        );
        assert!(
            message["Subject"]
                .as_str()
                .unwrap()
                .contains("Bcc: eve@example.com X-Extra: 1")
        );
        assert!(message["Text"].as_str().unwrap().contains(TOKEN));
    });
}

#[test]
fn a_template_rendering_error_fails_the_job_at_once() {
    on_sqlite(async |rig| {
        let mailpit = Mailpit::start();
        let (mut unknown, mut incomplete): (NewJob, NewJob) = (job("unknown"), job("incomplete"));
        unknown.mail.template = "../welcome".to_owned();
        incomplete.mail.context.remove("url");
        for (mail, expected) in [
            (unknown, "there is no template `../welcome`: check the name"),
            (
                incomplete,
                "line 5 of `reset-password/body.txt` (undefined value): add `url` to the job's context",
            ),
        ] {
            let id: String = rig.enqueue(mail).await;
            rig.drain(&mailpit.url(), "").await;
            let failed: Job = rig.get(&id).await;
            assert_eq!((failed.state, failed.attempts), (JobState::Failed, 1));
            let failure = failed.failure.unwrap();
            assert!(
                failure.code == "TEMPLATE" && failure.reason.contains(expected),
                "{failure}"
            );
            assert_eq!(rig.key(&id).await, None);
        }
        assert!(mailpit.recipients().await.is_empty());
    });
}

#[test]
fn a_worker_does_not_start_with_a_malformed_template() {
    on_sqlite(async |rig| {
        let folder: PathBuf = rig.folder.path().join("templates");
        let work = || {
            rig.cli_error(&[
                "work",
                "--smtp=smtp://127.0.0.1:1",
                "--templates",
                folder.to_str().unwrap(),
            ])
        };
        assert!(work().contains("cannot read the template folder"));
        fs::create_dir_all(folder.join("welcome")).unwrap();
        fs::write(folder.join("welcome/subject.txt"), "Welcome").unwrap();
        assert!(work().contains("every template needs `subject.txt` and `body.txt`"));
        fs::write(folder.join("welcome/body.txt"), "Hello\n{{ name").unwrap();
        let error: String = work();
        assert!(
            error.contains("is malformed: fix the syntax error")
                && error.contains("welcome/body.txt:2"),
            "{error}"
        );
    });
}

#[test]
fn no_error_or_help_text_repeats_a_password_or_key() {
    on_sqlite(async |rig| {
        for (arguments, expected) in [
            (
                ["work", "--smtp=smtp://shop:hunter2@127.0.0.1:1"],
                "would send its password in plain text",
            ),
            (
                ["work", "--smtp=smtps://shop:hunter2@127.0.0.1:port"],
                "the SMTP URL is not valid",
            ),
            (
                ["work", "--smtp=smtps://shop:hunter2"],
                "the SMTP URL is not valid",
            ),
            (
                ["work", "--smtp=smtps://shop:hunter2%ff@127.0.0.1:1"],
                "the SMTP URL is not valid",
            ),
            (
                ["work", "--smtp=smtp://shop:hunter2@127.0.0.1:1?tls=requird"],
                "the SMTP URL is not valid",
            ),
            (
                ["stats", "--seal-keys=k1:hunter2"],
                "sealing key number 1 is malformed",
            ),
            (
                ["stats", "--store=mysql://shop:hunter2@127.0.0.1:1"],
                "the store URL is not supported",
            ),
            (
                [
                    "stats",
                    "--store=mongodb://shop:hunter2@127.0.0.1:port/mail",
                ],
                "the MongoDB URL is not valid",
            ),
        ] {
            let error: String = rig.cli_error(&arguments);
            assert!(
                error.contains(expected) && !error.contains("hunter2"),
                "{error}"
            );
        }
        let secrets =
            ["MAIL_STORE", "MAIL_SMTP_URL", "MAIL_SEAL_KEYS"].map(|name| (name, "hunter2"));
        let output = rig
            .command(&["work", "--help"])
            .envs(secrets)
            .output()
            .unwrap();
        let help: String = String::from_utf8(output.stdout).unwrap();
        assert!(
            help.contains("MAIL_SEAL_KEYS") && !help.contains("hunter2"),
            "{help}"
        );
    });
}

#[test]
fn cli_output_escapes_smtp_server_replies() {
    on_sqlite(async |rig| {
        let id: String = rig.enqueue(job("ada")).await;
        let text: &str = "\u{9b}2J\u{202e}";
        let mut entry = rig.entries(&id).await.remove(0);
        entry.kind = Kind::Sent;
        entry.result = Some(Receipt {
            provider: "provider".to_owned(),
            provider_message_id: text.to_owned(),
        });
        let append = rig
            .outbox
            .bus()
            .transaction(async |tx| rig.outbox.tables().append(tx, &entry).await);
        append.await.unwrap();

        let output: Vec<u8> = rig.command(&["get", &id]).output().unwrap().stdout;
        assert!(output.is_ascii());
        let shown: Value = serde_json::from_slice(&output).unwrap();
        assert_eq!(shown["result"]["providerMessageId"], text);
    });
}

#[test]
fn byte_order_marks_are_not_sent() {
    on_sqlite(async |rig| {
        let folder: PathBuf = rig.folder.path().join("templates");
        fs::create_dir_all(folder.join("reset-password")).unwrap();
        for file in ["subject.txt", "body.txt", "body.html"] {
            fs::write(folder.join("reset-password").join(file), "\u{feff}Hello").unwrap();
        }
        let mut job: NewJob = job("ada");
        job.mail.from = "\"Example, Inc.\" <a@example.com>".to_owned();
        job.mail.to = "\u{feff}ada@example.com".to_owned();
        let message = Templates::load(&folder).unwrap().compose(&job.mail, "id");
        let text: String = String::from_utf8(message.unwrap().formatted()).unwrap();
        assert!(text.contains("To: ada@example.com\r\n"), "{text}");
        assert!(text.contains("Subject: Hello\r\n"), "{text}");
        assert_eq!(text.matches("\r\n\r\nHello").count(), 2, "{text}");
    });
}
