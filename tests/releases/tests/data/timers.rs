//! The pending timers of an earlier release are listed, fire once, and can be moved and cancelled.
//!
//! The timers are in each dump's store for opt-in features. `programs/timers.rs` created them.

use std::sync::mpsc::{Receiver, channel};

use relaybus::admin::Action;
use relaybus::store::EventStore;
use relaybus::{Envelope, Event, Handler, RelayBus};
use serde_json::json;

use crate::features::vocabulary::{Call, Changed, Mail, Mirror, Secret};
use crate::read;
use crate::scenario::act;

/// Whether the dumps of `release` have timers.
pub(crate) fn are_in(release: &str) -> bool {
    !["0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0"].contains(&release)
}

/// Runs after `features::run`, which has handled the store's other due events.
pub(crate) async fn run(store: impl EventStore + Clone, release: &str, store_name: &str) {
    // This bus has no handlers. It creates deliveries for durable subscriptions and for the handlers stored with each
    // timer.
    let firing = RelayBus::builder(store.clone()).build().unwrap().any();
    let pending = async || firing.admin().timers(None, 100).await.unwrap().items;
    let listed = pending().await.into_iter();
    let listed =
        listed.map(|one| json!([one.name, one.event_type, one.key, one.due_at]).to_string());
    let expected = read(release, &format!("{store_name}.timers.jsonl"));
    assert_eq!(Vec::from_iter(listed), Vec::from_iter(expected.lines()));

    firing.drain().await.unwrap();
    let left = pending().await.into_iter().map(|timer| timer.name);
    assert_eq!(Vec::from_iter(left), ["later", "debounced"]);
    check_fired(store).await;

    // `max_wait` counts from when the earlier release set the timer, so setting it again publishes immediately.
    let again = firing
        .publish_detached(Changed {})
        .delay("1s")
        .max_wait("1s");
    assert!(again.timer("debounced").await.unwrap().replaced_timer());
    act(&firing, Action::cancel_timer("later")).await;
    assert_eq!(pending().await, []);
    firing.stop().await.unwrap();
}

async fn check_fired(store: impl EventStore) {
    let (accounts, changes) = recording::<Changed>("accounts");
    let (vault, secrets) = recording::<Secret>("vault");
    let (mailer, mails) = recording::<Mail>("mails");
    let (callback, calls) = recording::<Call>("callback");
    let worker = RelayBus::builder(store)
        .sealer(Mirror)
        .handler(accounts)
        .handler(vault)
        .handler(mailer)
        .handler(callback);
    worker.build().unwrap().drain().await.unwrap();

    let [first, second] = handled(&changes);
    assert_eq!(&*first.correlation_id, "trial:Zoë 😀");
    assert_eq!(&*second.correlation_id, "moved");
    assert_eq!(&*first.source, "setter");
    assert_eq!(first.key.unwrap().as_str(), "trial");
    assert_eq!(first.headers.get("locale"), Some("français"));
    assert_eq!(first.causation_id.as_deref(), Some("signup"));
    assert_eq!(
        first.occurred_at,
        "2020-02-29T12:00:00.123Z".parse().unwrap()
    );
    let ([secret], [mail], [_]) = (handled(&secrets), handled(&mails), handled(&calls));
    assert_eq!(secret.payload.word, "Zoë's \"word\" 😀");
    assert_eq!(mail.payload.account, "acmé");
}

fn recording<E: Event>(id: &str) -> (Handler, Receiver<Envelope<E>>) {
    let (sender, events) = channel();
    let handler = Handler::new(id, move |event: Envelope<E>, _| {
        sender.send(event).unwrap();
        async {}
    });
    (handler, events)
}

#[track_caller]
fn handled<E, const COUNT: usize>(events: &Receiver<Envelope<E>>) -> [Envelope<E>; COUNT] {
    let events = Vec::from_iter(events.try_iter());
    events.try_into().map_err(|all: Vec<_>| all.len()).unwrap()
}
