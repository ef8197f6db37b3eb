//! Messages that follow third-party specifications, sent by plain clients.

use relaybus::codec::{CloudEvents, JsonEnvelope, body};
use serde_json::json;

use crate::peers::Peer;
use crate::place::Place;

/// A case for each example of the CloudEvents JSON format, with values of our own.
/// Binary data and the batch format are rejected.
#[tokio::test]
async fn supported_examples_from_the_cloudevents_specification_are_decoded() {
    let cases = [
        json!({ "id": "bytes", "datacontenttype": "application/octet-stream", "data_base64": "AAEC" }),
        json!({ "id": "xml", "datacontenttype": "application/xml", "data": "<order n=\"1\"/>" }),
        json!({ "id": "object", "datacontenttype": "application/json", "data": { "paid": true } }),
        json!({ "id": "number", "datacontenttype": "application/json", "data": 2.5 }),
        json!({ "id": "string", "data": "{not parsed again" }),
    ];
    let common = json!({
        "specversion": "1.0", "type": "org.example.order", "source": "/shop", "subject": null,
        "time": "2026-01-01T00:00:00Z", "region": "north", "priority": 3, "unset": null,
    });
    let documents = cases.map(|mut case| {
        case.as_object_mut()
            .unwrap()
            .extend(common.as_object().unwrap().clone());
        case
    });
    let single = |document| json!({ "content_type": "application/cloudevents+json; charset=UTF-8", "body": format!("{document:#}") });
    let mut steps: Vec<_> = documents.iter().map(single).collect();
    steps.push(json!({ "content_type": "application/cloudevents-batch+json", "body": json!(documents).to_string() }));
    for place in Place::both().await {
        let writing = Peer::Python.does(&place, json!(steps));
        let (events, invalid) = place
            .receive(CloudEvents::Structured, steps.len(), writing)
            .await;
        assert!(
            invalid.len() == 2 && invalid[0].contains("`application/octet-stream`"),
            "{invalid:?}"
        );
        for (event, document) in events.iter().zip(&documents[1..]) {
            assert_eq!(
                serde_json::from_str::<serde_json::Value>(event.payload.as_str()).unwrap(),
                document["data"]
            );
            let extensions = ["region", "priority", "unset"].map(|name| event.headers.get(name));
            assert_eq!(
                (extensions, &event.key),
                ([Some("north"), Some("3"), None], &None)
            );
        }
    }
}

#[tokio::test]
async fn the_envelope_of_masstransit_is_read_and_written() {
    const MEDIA: &str = "application/vnd.masstransit+json";
    let codec = JsonEnvelope::typed_by(body("messageType.0"))
        .id(body("messageId"))
        .payload("message")
        .correlation_id(body("correlationId"))
        .causation_id(body("initiatorId"))
        .occurred_at(body("sentTime"))
        .headers("headers")
        .content_type(MEDIA)
        .build()
        .unwrap();
    let ours = json!({
        "messageId": "5f3a0000-1c2d-0242-77aa-08de48c91b01",
        "correlationId": "5f3a0000-1c2d-0242-77aa-08de48c91b02",
        "initiatorId": "5f3a0000-1c2d-0242-77aa-08de48c91b03",
        "messageType": ["urn:message:Orders.Contracts:OrderPlaced"],
        "message": { "orderId": "o-1", "total": "12.50" },
        "sentTime": "2026-01-01T00:00:00.123Z",
        "headers": { "tenant": "acme" },
    });
    let mut theirs = ours.clone();
    theirs["messageType"]
        .as_array_mut()
        .unwrap()
        .push("urn:message:Orders.Contracts:IOrderEvent".into());
    theirs["sentTime"] = "2026-01-01T00:00:00.1234567Z".into();
    theirs["requestId"] = json!(null);
    theirs["sourceAddress"] = "rabbitmq://localhost/orders".into();
    theirs["host"] = json!({ "machineName": "orders-1", "processId": 1 });
    for place in Place::both().await {
        let writing = Peer::Python.does(
            &place,
            json!([{ "content_type": MEDIA, "body": format!("{theirs:#}") }]),
        );
        let (events, _) = place.receive(codec.clone(), 1, writing).await;
        assert_eq!(events[0].event_type.as_str(), ours["messageType"][0]);
        place.send(codec.clone(), &events).await;
        let read = Peer::Python
            .does(&place, json!([{ "read_plain": 2 }]))
            .await;
        assert_eq!(read[1], json!({ "content_type": MEDIA, "body": ours }));
    }
}
