//! Input beyond a limit is rejected in the same way on every store, and a backlog of any size is drained.

use relaybus::event::{EventId, RawPayload};
use relaybus::store::DeliveryQuery;
use relaybus::{Envelope, Error, Event, EventBatch, Handler, OnDead, RelayBus};
use relaybus_testing::published;
use relaybus_tests::database::TestDatabase;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::recurring::prepare;

#[derive(Event, Serialize, Deserialize)]
#[event("bounds.document.v1")]
struct Document(Value);

#[derive(Event, Serialize, Deserialize)]
#[event("bounds.entry.v1", key = account)]
struct Entry {
    account: u32,
}

fn nested(depth: usize) -> Value {
    (0..depth).fold(json!(1), |inner, _| json!([inner]))
}

pub(crate) async fn input_beyond_a_limit_is_rejected_and_blocks_nothing(database: &TestDatabase) {
    let now = prepare(database).await;
    let handler = Handler::new("documents", |_: Envelope<Document>, _| async {});
    let bus = RelayBus::builder(database.open().await)
        .handler(handler)
        .build()
        .unwrap();
    bus.publish_detached(Document(nested(127))).await.unwrap();
    let error = bus
        .publish_detached(Document(nested(128)))
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains("more than 127 levels"),
        "{error}"
    );

    let message = |id: &str, change: &dyn Fn(&mut Envelope)| {
        let payload = RawPayload::new("1").unwrap();
        let mut event = Envelope::new(
            EventId::new(id).unwrap(),
            Document::TYPE,
            "shop",
            payload,
            now,
        );
        change(&mut event);
        event
    };
    let deep = message("deep", &|event| {
        event.payload = RawPayload::stored(nested(128).to_string())
    });
    assert!(!bus.receive(deep).await.unwrap_err().is_retryable());
    for bytes in [1_024, 1_025, 20 << 20] {
        let long = "x".repeat(bytes);
        for event in [
            message("source", &|event| event.set_source(long.as_str())),
            message("correlation", &|event| {
                event.correlation_id = long.as_str().into()
            }),
            message("causation", &|event| {
                event.causation_id = Some(long.as_str().into())
            }),
        ] {
            match bus.receive(event).await {
                Ok(_) => assert_eq!(bytes, 1_024),
                Err(error) => assert!(
                    bytes > 1_024
                        && !error.is_retryable()
                        && error.to_string().contains("limit of 1024"),
                    "{error}"
                ),
            }
        }
    }
    assert_eq!(bus.drain().await.unwrap(), 4);
    assert_eq!(bus.statistics().await.unwrap().dead, 0);
}

pub(crate) async fn drain_returns_only_when_nothing_is_due_behind_dead_letters(
    database: &TestDatabase,
) {
    prepare(database).await;
    let handler = Handler::new("entries", |_: Envelope<Entry>, _| async {
        Err::<(), _>(Error::non_retryable("no such account"))
    });
    let bus = RelayBus::builder(database.open().await).handler(handler.on_dead(OnDead::Release));
    let bus = bus.build().unwrap();
    bus.drain().await.unwrap();
    // On PostgreSQL, a sweep reads 32 rows at a time. After a multiple of that, its last scan finds nothing.
    for account in [32, 33, 1_024] {
        let batch: EventBatch = (0..account).map(|_| Entry { account }).collect();
        bus.publish_all_detached(batch).await.unwrap();
        assert_eq!(bus.drain().await.unwrap(), account as usize);
    }

    let mut query = DeliveryQuery::all();
    query.limit = usize::MAX;
    let page = bus.list_deliveries(&query).await.unwrap();
    assert_eq!((page.deliveries.len(), page.next.is_some()), (1_000, true));
}

pub(crate) async fn published_events_keep_their_order_and_their_large_payloads(
    database: &TestDatabase,
) {
    prepare(database).await;
    let bus = RelayBus::builder(database.open().await).build().unwrap();
    let sizes: [(&str, usize); 5] = [
        ("c", 1),
        ("e", 1 << 21),
        ("a", 1 << 21),
        ("d", 50_000),
        ("b", 2),
    ];
    for (id, bytes) in sizes {
        let event = Document(json!("x".repeat(bytes)));
        bus.publish_detached(event).id(id).await.unwrap();
    }
    let events: Vec<Envelope<Document>> = published(&bus).await;
    let read = events
        .iter()
        .map(|one| (one.id.as_str(), one.payload.0.as_str().unwrap().len()));
    assert_eq!(Vec::from_iter(read), sizes);
}
