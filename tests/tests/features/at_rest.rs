//! Tests payload sealing (encryption at rest) and erasing with running buses.

use std::sync::{Arc, Mutex};

use relaybus::admin::{Action, Actor};
use relaybus::bus::{RetainPayloads, RetentionOptions};
use relaybus::seal::Sealer;
use relaybus::store::{AnyStore, ERASED_PAYLOAD, EventQuery, EventStore};
use relaybus::{BoxError, Envelope, Error, Event, Handler, RelayBus};
use relaybus_tests::database::TestDatabase;
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("reset.v1")]
struct Reset {
    link: String,
}

/// Reverses the payload, and authenticates the event's id by writing it in front.
pub(crate) struct Mirror;

impl Sealer for Mirror {
    fn seal(&self, event: &Envelope) -> Result<Option<String>, BoxError> {
        let mirrored: String = event.payload.as_str().chars().rev().collect();
        Ok(Some(format!("{}:{mirrored}", event.id)))
    }

    fn open(&self, event: &Envelope, sealed: &str) -> Result<String, BoxError> {
        let mirrored = sealed
            .strip_prefix(&format!("{}:", event.id))
            .ok_or("it was sealed for another event")?;
        Ok(mirrored.chars().rev().collect())
    }
}

async fn bus(
    database: &TestDatabase,
    seen: &Arc<Mutex<Vec<String>>>,
    source: &str,
    keep: RetainPayloads,
) -> RelayBus<AnyStore> {
    let (store, seen) = (database.open().await, seen.clone());
    store.setup().await.unwrap();
    let send = Handler::new("send", move |event: Envelope<Reset>, _| {
        let fails = event.payload.link.ends_with("fails");
        seen.lock().unwrap().push(event.payload.link);
        async move {
            if fails {
                Err(Error::non_retryable("rejected"))
            } else {
                Ok(())
            }
        }
    });
    let builder = RelayBus::builder(store)
        .source(source)
        .sealer(Mirror)
        .handler(send);
    builder
        .retention(RetentionOptions::default().payloads(keep))
        .build()
        .unwrap()
}

pub(crate) async fn payloads_are_stored_encrypted_and_later_erased(database: &TestDatabase) {
    let seen: Arc<Mutex<Vec<String>>> = Arc::default();
    let publish = async |bus: &RelayBus<AnyStore>, id: &str, link: &str| {
        let reset = Reset {
            link: link.to_owned(),
        };
        bus.publish_detached(reset).id(id).await.unwrap()
    };
    let (first, second) = (
        bus(database, &seen, "one", RetainPayloads::Dead).await,
        bus(database, &seen, "two", RetainPayloads::None).await,
    );
    let reader = database.open().await;
    let stored = async || -> Vec<String> {
        let events = reader
            .parts()
            .admin
            .list_events(&EventQuery::all())
            .await
            .unwrap()
            .events;
        events
            .iter()
            .map(|event| event.payload.as_str().to_owned())
            .collect()
    };
    publish(&first, "a", "secret 1").await;
    publish(&first, "b", "secret fails").await;
    // An event with the same id from another source is stored under a different id, and must still be decrypted.
    publish(&second, "a", "secret 2").await;
    assert!(
        stored()
            .await
            .iter()
            .all(|payload| payload.starts_with('"') && !payload.contains("secret"))
    );

    first.start().await.unwrap();
    crate::checks::until("every event is handled", async || {
        seen.lock().unwrap().len() == 3
    })
    .await;
    first.stop().await.unwrap();
    seen.lock().unwrap().sort();
    assert_eq!(
        *seen.lock().unwrap(),
        ["secret 1", "secret 2", "secret fails"]
    );
    let erased = async || {
        stored()
            .await
            .iter()
            .filter(|payload| *payload == ERASED_PAYLOAD)
            .count()
    };
    assert_eq!(
        erased().await,
        2,
        "a stop erases what the bus has finished, but no dead letter"
    );
    assert!(publish(&second, "a", "secret 2").await.is_known());

    second.purge_expired().await.unwrap();
    assert_eq!(erased().await, 2, "the first bus keeps dead letters");
    let (admin, setting) = (second.admin(), "payloads=dead".to_owned());
    let plan = admin.plan(Action::ClearRetention { setting }).await;
    let actor = Actor::new("maria");
    admin.act(plan.unwrap(), &actor, "").await.unwrap();
    second.purge_expired().await.unwrap();
    assert_eq!(
        erased().await,
        3,
        "the purge erases what another bus has finished"
    );
    the_erased_dead_letter_cannot_run(&second).await;
    assert_eq!(seen.lock().unwrap().len(), 3);
}

async fn the_erased_dead_letter_cannot_run(bus: &RelayBus<AnyStore>) {
    let dead = ["send#b".parse().unwrap()];
    let explained = bus.admin().explain(&dead[0]).await.unwrap();
    assert!(
        explained.sentence.contains("erased") && explained.remedies.len() == 1,
        "{explained:?}"
    );
    bus.requeue(&dead).await.unwrap();
    bus.drain().await.unwrap();
    let letter = bus
        .admin()
        .explain(&dead[0])
        .await
        .unwrap()
        .delivery
        .unwrap();
    assert!(
        format!("{letter:?}").contains("RELAYBUS_PAYLOAD_ERASED") && letter.died_at.is_some(),
        "{letter:?}"
    );
}
