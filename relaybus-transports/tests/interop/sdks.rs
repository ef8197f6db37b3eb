//! The CloudEvents SDKs of Python and JavaScript, in both modes.

use relaybus::codec::CloudEvents;
use relaybus::event::RawPayload;
use relaybus_testing::transport_suite::kit::event;
use serde_json::{Value, json};

use crate::peers::Peer;
use crate::place::Place;

const MILLIS: i64 = 1_767_225_600_123;
const TRACE: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

#[tokio::test]
async fn the_cloudevents_sdks_read_events_from_relaybus() {
    // The payload is compared as text, because JavaScript would round the large integer.
    const PAYLOAD: &str = r#"{"total":12.50,"serial":12345678901234567890,"name":"Zoë 😀"}"#;
    let mut events = [event("keyed", Some("order-1")), event("free", None)];
    for event in &mut events {
        event.payload = RawPayload::new(PAYLOAD).unwrap();
        (event.correlation_id, event.causation_id) = ("flow-1".into(), Some("command-1".into()));
    }
    for peer in [Peer::Python, Peer::JavaScript] {
        for place in Place::both().await {
            place.send(CloudEvents::Binary, &events).await;
            place.send(CloudEvents::Structured, &events).await;
            let read = peer.does(&place, json!([{ "read": 4 }])).await;
            assert_eq!(read.len(), 4);
            for (read, sent) in read.iter().zip(events.iter().cycle()) {
                let expected = json!({
                    "/specversion": "1.0", "/id": sent.id.as_str(), "/type": "suite.happened.v1",
                    "/source": "suite", "/subject": sent.key.as_ref().map(ToString::to_string),
                    "/time": MILLIS, "/datacontenttype": "application/json",
                    "/correlationid": "flow-1", "/causationid": "command-1",
                    "/data/total": 12.5, "/data/name": "Zoë 😀",
                });
                for (path, value) in expected.as_object().unwrap() {
                    assert_eq!(
                        read.pointer(path).unwrap_or(&Value::Null),
                        value,
                        "{peer:?}: {path} of {read}"
                    );
                }
                assert!(read["body"].as_str().unwrap().contains(PAYLOAD));
            }
        }
    }
}

fn theirs(id: &str) -> Value {
    json!({
        "specversion": "1.0", "id": id, "type": "order.placed.v1", "source": "/shop",
        "subject": "order-1", "partitionkey": "order-1", "time": "2026-01-01T05:30:00.123+05:30",
        "correlationid": "flow-1", "traceparent": TRACE,
        "data": { "total": 12.5, "name": "Zoë 😀", "coupon": null },
    })
}

/// The SDKs encode events differently. Python prefixes headers with `cloudEvents_` (`amqp` binding, which also writes
/// the time as a number) or `ce-` (`rabbitmq` binding). JavaScript adds a charset to the content type. Both omit the
/// content type if the event has none.
#[tokio::test]
async fn relaybus_reads_events_from_the_cloudevents_sdks() {
    let mut steps = Vec::new();
    for mode in ["binary", "structured"] {
        for binding in ["amqp", "rabbitmq"] {
            let mut typed = theirs(&format!("{mode}-{binding}-typed"));
            typed["datacontenttype"] = "application/json".into();
            let events = [typed, theirs(&format!("{mode}-{binding}"))];
            steps.extend(
                events.map(|event| json!({ "mode": mode, "binding": binding, "event": event })),
            );
        }
    }
    for peer in [Peer::Python, Peer::JavaScript] {
        for place in Place::both().await {
            let writing = peer.does(&place, json!(steps));
            let (events, invalid) = place
                .receive(CloudEvents::Structured, steps.len(), writing)
                .await;
            assert!(invalid.is_empty(), "{peer:?}: {invalid:?}");
            for (event, step) in events.iter().zip(&steps) {
                let sent = &step["event"];
                assert_eq!(event.id.as_str(), sent["id"]);
                assert_eq!(
                    serde_json::from_str::<Value>(event.payload.as_str()).unwrap(),
                    sent["data"]
                );
                let key = event.key.as_ref().unwrap().as_str();
                let attributes = [
                    event.event_type.as_str(),
                    &event.source,
                    key,
                    &event.correlation_id,
                ];
                assert_eq!(
                    attributes,
                    ["order.placed.v1", "/shop", "order-1", "flow-1"]
                );
                assert_eq!(
                    (
                        event.occurred_at.as_millis(),
                        event.headers.get("traceparent")
                    ),
                    (MILLIS, Some(TRACE))
                );
            }
        }
    }
}

#[tokio::test]
async fn a_cloudevents_subject_is_kept_as_a_header_when_the_kafka_key_differs() {
    let (place, mut event) = (Place::kafka().await, theirs("e1"));
    event["partitionkey"] = "customer-7".into();
    let writing = Peer::Python.does(&place, json!([{ "mode": "binary", "event": event }]));
    let (events, _) = place.receive(CloudEvents::Binary, 1, writing).await;
    assert!(events[0].headers.get("subject").is_some());
    assert_eq!(events[0].key.as_ref().unwrap().as_str(), "customer-7");
}
