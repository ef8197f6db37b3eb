//! Sealing: job data is encrypted at rest, and keys can be rotated.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use mail_outbox::{Job, JobState, Keyring, NewJob, Outbox, StoreOptions};
use relaybus::Envelope;
use relaybus::clock::Timestamp;
use relaybus::event::{EventId, EventType, RawPayload};
use relaybus::seal::Sealer;

use crate::kit::{Mailpit, Rig, TOKEN, job, on_both_stores, work_options};

fn key(id: &str, byte: u8) -> String {
    format!("{id}:{}", STANDARD.encode([byte; 32]))
}

async fn open(rig: &Rig, keys: &str, mailpit: &Mailpit) -> Outbox {
    let options = StoreOptions {
        seal_keys: Some(keys.to_owned()),
        ..rig.options.clone()
    };
    let work = work_options(&mailpit.url(), "--retain-data all --attempts 1");
    Outbox::open(&options, Some(&work), rig.clock.clone())
        .await
        .unwrap()
}

#[test]
fn an_encrypted_reset_link_is_never_stored_in_plain_text() {
    on_both_stores(async |rig| {
        let mailpit = Mailpit::start();
        let (old, new): (String, String) = (key("old", 1), key("new", 2));
        let (before, rotated): (Outbox, Outbox) = (
            open(rig, &old, &mailpit).await,
            open(rig, &format!("{new},{old}"), &mailpit).await,
        );
        let enqueue = async |outbox: &Outbox, job: NewJob| {
            let enqueued = outbox
                .bus()
                .transaction(async |tx| outbox.enqueue(tx, &job).await);
            enqueued.await.unwrap().id
        };

        // A worker without the new key fails the job, and names the key that it lacks.
        let newer: String = enqueue(&rotated, job("newer")).await;
        before.bus().drain().await.unwrap();
        let failed: Job = rig.get(&newer).await;
        assert_eq!(failed.state, JobState::Failed);
        let reason: String = failed.failure.unwrap().reason;
        assert!(
            reason.contains("key `new`, which this worker does not have"),
            "{reason}"
        );

        // A worker with both keys decrypts jobs from before and after the rotation.
        enqueue(&before, job("older")).await;
        rotated.retry(&newer, false).await.unwrap();
        rotated.bus().drain().await.unwrap();
        let mut recipients: Vec<String> = mailpit.recipients().await;
        recipients.sort();
        assert_eq!(recipients, ["newer", "older"]);
        assert!(
            mailpit.latest().await.0["Text"]
                .as_str()
                .unwrap()
                .contains(TOKEN)
        );
        before.bus().stop().await.unwrap();
        rotated.bus().stop().await.unwrap();

        assert!(!rig.database_contains(TOKEN).await && !rig.database_contains("older@").await);
        rig.enqueue(job("unsealed")).await;
        assert!(rig.database_contains(TOKEN).await);
    });
}

#[test]
fn decryption_fails_with_a_different_event_id_or_type() {
    let event = |id: &str, event_type: &str| -> Envelope {
        let (id, event_type) = (
            EventId::new(id).unwrap(),
            EventType::new(event_type).unwrap(),
        );
        Envelope::new(
            id,
            event_type,
            "test",
            RawPayload::stored("[1]"),
            Timestamp::EPOCH,
        )
    };
    let keyring: Keyring = Keyring::parse(&key("k1", 1)).unwrap();
    let own: Envelope = event("a", "mail.requested.v1");
    let sealed: String = keyring.seal(&own).unwrap().unwrap();
    assert!(sealed.starts_with("k1:"));
    assert_ne!(keyring.seal(&own).unwrap().unwrap(), sealed);
    assert_eq!(keyring.open(&own, &sealed).unwrap(), "[1]");

    assert!(
        keyring
            .open(&event("b", "mail.requested.v1"), &sealed)
            .is_err()
    );
    assert!(
        keyring
            .open(&event("a", "mail.requested.v2"), &sealed)
            .is_err()
    );
    assert!(
        Keyring::parse(&key("k1", 2))
            .unwrap()
            .open(&own, &sealed)
            .is_err()
    );
    for length in 0..sealed.len() {
        assert!(keyring.open(&own, &sealed[..length]).is_err());
    }
}
