//! Timer cases that the SQLite and MongoDB stores share, beyond the contract.

use std::sync::Arc;
use std::time::Duration;

use relaybus::event::EventId;
use relaybus::store::timers::{StoredTimer, TimerQuery, TimerWrite};
use relaybus::store::{EraseRequest, EventStore, IsolationLevel, PurgeRequest, TransactionOptions};
use relaybus::{BoxError, Event, RelayBus, clock::Timestamp, consumer, handlers};
use relaybus_testing::store_suite::kit::{Worker, append, at, event, sorted_ids};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("trial.ended.v1")]
pub(crate) struct TrialEnded {}

#[consumer(TrialEnded, id = "trials.remind")]
async fn remind(_: &TrialEnded) -> relaybus::Result {
    Ok(())
}

pub(crate) fn bus<S: EventStore>(store: S) -> RelayBus<S> {
    RelayBus::builder(store)
        .durable_subscriptions(false)
        .handlers(handlers![remind])
        .build()
        .unwrap()
}

pub(crate) fn set(name: &str) -> TimerWrite<'_> {
    TimerWrite::new(name, Some("body"), at(0))
}

/// The options with which the bus fires timers.
pub(crate) fn firing() -> TransactionOptions {
    let mut options = TransactionOptions::default();
    options.isolation = Some(IsolationLevel::ReadCommitted);
    options.budget = Some(Duration::from_secs(10));
    options.lock_timeout = Some(Duration::from_millis(50));
    options
}

pub(crate) async fn all(store: &impl EventStore) -> Vec<StoredTimer> {
    store
        .parts()
        .outbox
        .list_timers(&TimerQuery::new(Timestamp::MAX, 100))
        .await
        .unwrap()
}

/// A timer's event gets its UUIDv7 when the timer is set, so the id can be old when the timer fires.
pub(crate) async fn an_event_with_an_old_uuid_v7_is_treated_like_any_other<S: EventStore>(
    store: &Arc<S>,
) {
    let id = |days: i64| {
        let millis: i64 = at(days * 86_400).as_millis();
        format!(
            "{:08x}-{:04x}-7000-8000-000000000000",
            millis >> 16,
            millis & 0xffff
        )
    };
    let (recent, old, older): (String, String, String) = (id(0), id(-3), id(-30));
    let mut worker = Worker::open(store, &["h"], at(0)).await;
    append(&**store, [event(&recent).fresh()], at(0)).await;
    assert_eq!(worker.drain(at(0)).await.len(), 1);
    append(
        &**store,
        [event(&old).fresh(), event(&older).fresh().key("k")],
        at(500),
    )
    .await;
    let ids: [EventId; 2] = [&old, &older].map(|id| EventId::new(id).unwrap());
    for id in &ids {
        let located = store.parts().admin.locate(id).await.unwrap();
        assert_eq!(located.unwrap().deliveries.len(), 1);
    }
    assert_eq!(sorted_ids(&worker.drain(at(500)).await), [&older, &old]);
    let purge = async |before: i64| {
        let mut request = PurgeRequest::new(100);
        request.completed_before = Some(at(before));
        store
            .parts()
            .retention
            .purge(&request)
            .await
            .unwrap()
            .events
    };
    assert_eq!(purge(-86_400).await, 0, "retention starts at the firing");
    assert_eq!(
        store
            .parts()
            .retention
            .erase_payloads(&EraseRequest::new(&ids))
            .await
            .unwrap(),
        2
    );
    // SQLite never purges its newest event.
    append(&**store, [event("newest")], at(500)).await;
    assert_eq!(purge(86_400).await, 3);
}

/// Setting a timer with `publish_detached` must fail at once inside a transaction that has locked the timer, and
/// succeed afterwards.
macro_rules! a_detached_set_fails_inside_the_holder {
    ($bus:expr) => {{
        use $crate::timer_rules::TrialEnded;
        let bus = $bus;
        let set = bus.transaction(async |tx| -> $crate::timer_rules::Outcome {
            bus.publish(tx, TrialEnded {}).timer("t").await?;
            let detached = bus.publish_detached(TrialEnded {}).timer("t").await;
            assert_eq!(
                detached.unwrap_err().code(),
                "RELAYBUS_TRANSACTION_REQUIRED"
            );
            Ok(())
        });
        set.await.unwrap();
        let detached = bus.publish_detached(TrialEnded {}).timer("t").await;
        assert!(detached.unwrap().replaced_timer());
    }};
}

pub(crate) use a_detached_set_fails_inside_the_holder;

pub(crate) type Outcome = Result<(), BoxError>;
