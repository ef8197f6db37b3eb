//! `CodecContract` accepts a correct codec and reports every mismatch.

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

fn envelope_contract() -> CodecContract<JsonEnvelope> {
    let codec = JsonEnvelope::typed_by(body("type"))
        .id(body("id"))
        .payload("data");
    CodecContract::new(codec.without_content_type().build().unwrap())
        .ignoring_header("relaybus-event-time")
}

#[test]
fn a_codec_that_writes_and_reads_the_captured_message_passes() {
    let contract = envelope_contract();
    contract
        .check(&CodecCase::new(event(), captured(BODY)))
        .unwrap();
}

#[test]
fn whitespace_and_field_order_matter_unless_bodies_are_compared_as_json() {
    let spaced = r#"{ "id":"m-1", "type":"order.placed.v1", "data":{"total": 12.5} }"#;
    let case = CodecCase::new(event(), captured(spaced));
    let error = envelope_contract().check(&case).unwrap_err();
    assert_eq!(error.code(), "RELAYBUS_TESTING_CODEC_CONTRACT");
    assert_eq!(error.mismatches().len(), 2, "{error}");
    envelope_contract().as_json().check(&case).unwrap();
}

#[test]
fn each_mismatch_is_reported_on_its_own_line() {
    let mut other = event();
    other.source = "shop".into();
    other.key = None;
    let case = CodecCase::new(other, captured(BODY));
    let error = envelope_contract().check(&case).unwrap_err();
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
fn a_case_can_check_only_encoding_or_only_decoding() {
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
    // `read_as` gives the expected event when the message cannot carry every field.
    let contract = envelope_contract();
    let mut sent = event();
    sent.source = "shop".into();
    contract
        .check(&CodecCase::new(sent, captured(BODY)).read_as(event()))
        .unwrap();
}
