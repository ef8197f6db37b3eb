//! The codec contract: it passes what is right, and names every difference.

use relaybus::Envelope;
use relaybus::codec::{CloudEvents, JsonEnvelope, Message, body};
use relaybus::event::{EventId, EventType, OrderingKey, RawPayload};
use relaybus_testing::{CodecCase, CodecContract};

const BODY: &str = r#"{"type":"order.placed.v1","id":"m-1","data":{"total":12.50}}"#;

fn event() -> Envelope {
    let mut event = Envelope::new(
        EventId::new("m-1").unwrap(),
        EventType::from_static("order.placed.v1"),
        "orders",
        RawPayload::new(r#"{"total":12.50}"#).unwrap(),
        "2026-05-01T10:00:00Z".parse().unwrap(),
    );
    event.key = Some(OrderingKey::new("order-1").unwrap());
    event
}

fn captured(body: &str) -> Message<'_> {
    Message::kafka("orders")
        .with_key("order-1")
        .with_body(body)
        .with_timestamp(event().occurred_at)
}

fn codec() -> JsonEnvelope {
    let codec = JsonEnvelope::typed_by(body("type"))
        .id(body("id"))
        .payload("data");
    codec.without_content_type().build().unwrap()
}

#[test]
fn a_codec_that_writes_and_reads_the_captured_message_passes() {
    let contract = CodecContract::new(codec());
    contract
        .check(&CodecCase::new(event(), captured(BODY)))
        .unwrap();
}

#[test]
fn spaces_and_order_count_unless_json_is_compared() {
    let spaced = r#"{ "id":"m-1", "type":"order.placed.v1", "data":{"total": 12.5} }"#;
    let case = CodecCase::new(event(), captured(spaced));
    let error = CodecContract::new(codec()).check(&case).unwrap_err();
    assert_eq!(error.code(), "RELAYBUS_TESTING_CODEC_CONTRACT");
    assert_eq!(error.mismatches().len(), 2, "{error}");
    CodecContract::new(codec()).as_json().check(&case).unwrap();
}

#[test]
fn every_difference_is_a_line() {
    let mut other = event();
    other.source = "shop".into();
    other.key = None;
    let case = CodecCase::new(other, captured(BODY));
    let error = CodecContract::new(codec()).check(&case).unwrap_err();
    let lines = error.mismatches();
    assert_eq!(lines.len(), 3, "{error}");
    assert!(
        lines[0].starts_with("written key: None, expected Some("),
        "{error}"
    );
    assert!(lines[1].starts_with("read source: "), "{error}");
    assert!(lines[2].starts_with("read key: "), "{error}");
}

#[test]
fn a_case_may_have_one_direction() {
    let contract = CodecContract::new(CloudEvents::Binary);
    let case = CodecCase::new(event(), captured(BODY));
    assert_eq!(
        contract
            .check(&case.clone().only_read())
            .unwrap_err()
            .mismatches()
            .len(),
        1
    );
    assert!(contract.check(&case.clone().only_written()).is_err());
    // What a message cannot carry is said.
    let contract = CodecContract::new(codec());
    let mut sent = event();
    sent.source = "shop".into();
    contract
        .check(&CodecCase::new(sent, captured(BODY)).read_as(event()))
        .unwrap();
}
