//! Clients without CloudEvents support, including messages that the Rust clients cannot parse.

use relaybus::codec::{CloudEvents, PlainJson, fixed, from_field, from_header};
use relaybus_testing::transport_suite::kit::event;
use serde_json::json;

use crate::peers::{Peer, kcat, output};
use crate::place::Place;

fn any_json() -> PlainJson {
    PlainJson::typed_by(fixed("order.placed.v1")).id(from_field("id"))
}

#[tokio::test]
async fn kcat_and_relaybus_read_each_others_records() {
    const HEADERS: &str = "ce_specversion=1.0,ce_id=e1,ce_type=suite.happened.v1,ce_source=suite,\
        ce_time=2026-01-01T00:00:00.123Z,ce_subject=order-1,content-type=application/json,ce_correlationid=e1";
    let (place, sent) = (Place::kafka().await, [event("e1", Some("order-1"))]);
    place.send(CloudEvents::Binary, &sent).await;
    let shown = output(kcat(&place, &["-C", "-c1", "-f", "%k %s %h"]), "").await;
    assert_eq!(shown, format!(r#"order-1 {{"id":"e1"}} {HEADERS}"#));

    let place = Place::kafka().await;
    let mut command = kcat(&place, &["-P", "-k", "order-1"]);
    command.args(HEADERS.split(',').flat_map(|header| ["-H", header]));
    assert_eq!(
        place
            .receive(CloudEvents::Binary, 1, output(command, r#"{"id":"e1"}"#))
            .await
            .0,
        sent
    );
}

#[tokio::test]
async fn a_plain_json_body_is_received_unchanged() {
    const BODY: &str = r#"{"id": "o-1", "total": 12.50}"#;
    for place in Place::both().await {
        let codec = PlainJson::typed_by(from_header("event-type")).id(from_field("id"));
        let steps = json!([{ "body": BODY }, { "body": BODY, "headers": { "event-type": "order.placed.v1" } }]);
        let (events, invalid) = place
            .receive(codec, 2, Peer::Python.does(&place, steps))
            .await;
        assert_eq!(
            (
                events[0].id.as_str(),
                events[0].payload.as_str(),
                invalid.len()
            ),
            ("o-1", BODY, 1)
        );
    }
}

#[cfg(unix)]
#[tokio::test]
async fn a_kafka_header_whose_name_is_not_utf8_is_omitted() {
    use std::os::unix::ffi::OsStrExt;
    let place = Place::kafka().await;
    let mut command = kcat(&place, &["-P", "-H", "tenant=acme", "-H"]);
    command.arg(std::ffi::OsStr::from_bytes(b"\xff\xfe=1"));
    let (events, _) = place
        .receive(any_json(), 1, output(command, r#"{"id":"e1"}"#))
        .await;
    assert_eq!(
        events[0].headers.iter().collect::<Vec<_>>(),
        [("tenant", "acme")]
    );
}

#[tokio::test]
async fn records_in_every_compression_are_read() {
    let place = Place::kafka().await;
    for id in ["gzip", "snappy", "lz4", "zstd", "none"] {
        let body = json!({ "id": id, "filler": "x".repeat(5000) }).to_string();
        output(
            kcat(&place, &["-P", "-X", &format!("compression.codec={id}")]),
            &body,
        )
        .await;
    }
    let (transport, heard) = place.listen(any_json()).await;
    heard.until(5).await;
    transport.close().await.unwrap();
    assert_eq!(heard.ids(), ["gzip", "snappy", "lz4", "zstd", "none"]);
}

/// lapin disconnects whenever it receives a non-UTF-8 property, until the broker dead-letters the message.
#[tokio::test]
async fn a_message_with_a_non_utf8_property_is_dead_lettered_without_affecting_others() {
    let place = Place::rabbitmq().await;
    let mut steps: Vec<_> = (0..20)
        .map(|id| json!({ "body": format!(r#"{{"id":"e{id}"}}"#) }))
        .collect();
    for poisoned in [3, 4, 11] {
        steps[poisoned]["correlation_id"] = json!([255, 254]);
    }
    let (events, _) = place
        .receive(any_json(), 17, Peer::Python.does(&place, json!(steps)))
        .await;
    assert_eq!(events.len(), 17);
}
