//! The CloudEvents codec decodes other producers' messages, and rejects invalid messages with a
//! reason.

use relaybus::codec::{Binding, CloudEvents, Codec, Message};
use relaybus::event::Headers;

use crate::{PAYLOAD, TIME, bare_event, full_event, refusal};

/// A record as a foreign SDK writes it, without a content type.
fn record() -> Message<'static> {
    Message::kafka("orders")
        .with_header("ce_specversion", "1.0")
        .with_header("ce_id", "e-1")
        .with_header("ce_type", "order.placed.v1")
        .with_header("ce_source", "//go/orders")
        .with_body(PAYLOAD)
        .with_timestamp(TIME)
}

/// The record with a header replaced or added.
fn with(name: &'static str, value: &'static str) -> Message<'static> {
    let mut record = record();
    record.headers.retain(|(other, _)| other != name);
    record.with_header(name, value)
}

#[test]
fn a_record_from_another_sdk_is_decoded() {
    let event = CloudEvents::Binary
        .decode(&record().with_key("order-1"))
        .unwrap();
    assert_eq!((event.id.as_str(), &*event.source), ("e-1", "//go/orders"));
    assert_eq!(event.payload.as_str(), PAYLOAD);
    assert_eq!(event.occurred_at, TIME, "the record's time stands in");
    assert_eq!(event.key.unwrap().as_str(), "order-1");
    assert_eq!(&*event.correlation_id, "e-1");
}

#[test]
fn json_content_types_are_accepted() {
    for content_type in [
        "application/json; charset=utf-8",
        "Application/JSON",
        "text/json",
        "application/vnd.shop+json",
    ] {
        let read = CloudEvents::Binary.decode(&with("content-type", content_type));
        assert!(read.is_ok(), "{content_type}: {read:?}");
    }
}

#[test]
fn foreign_extensions_and_headers_become_event_headers() {
    let record = record()
        .with_header("ce_traceparent", "00-ab-cd-01")
        .with_header("tenant", "acme")
        .with_header("tenant", "other")
        .with_header("binary", &[0xFF, 0x00])
        .with_header("long", &[0, 0, 0, 5])
        .with_header("", "nameless");
    let event = CloudEvents::Binary.decode(&record).unwrap();
    let expected = Headers::new([("traceparent", "00-ab-cd-01"), ("tenant", "other")]).unwrap();
    assert_eq!(event.headers, expected);
}

#[test]
fn invalid_binary_mode_messages_are_rejected() {
    let without = |name: &str| {
        let mut record = record();
        record.headers.retain(|(other, _)| other != name);
        record
    };
    for (message, reason) in [
        (
            without("ce_specversion"),
            "the message is not a CloudEvent: it has no attribute `specversion`",
        ),
        (without("ce_id"), "the CloudEvent has no attribute `id`"),
        (with("ce_id", ""), "the CloudEvent has no attribute `id`"),
        (without("ce_type"), "the CloudEvent has no attribute `type`"),
        (
            without("ce_source"),
            "the CloudEvent has no attribute `source`",
        ),
        (
            with("ce_specversion", "0.3"),
            "the CloudEvent has version `0.3`, expected `1.0`",
        ),
        (
            with("ce_time", "yesterday"),
            "the CloudEvent's time `yesterday` is not an RFC 3339 timestamp",
        ),
        (
            with("ce_time", "1767225600"),
            "the CloudEvent's time `1767225600` is not an RFC 3339 timestamp",
        ),
        (
            with("content-type", "application/xml").with_header("Content-Type", "application/json"),
            "the message has the header `content-type` twice",
        ),
        (
            with("content-type", "application/xml"),
            "the message's content type is `application/xml`, expected `application/json`",
        ),
        (
            record().with_header("Ce_Id", "e-2"),
            "the CloudEvent has the attribute `id` twice",
        ),
        (record().with_body(&[0xFF]), "the message body is not UTF-8"),
    ] {
        assert_eq!(refusal(&CloudEvents::Binary, &message), reason);
    }
    assert!(
        refusal(&CloudEvents::Binary, &with("ce_type", "order placed"))
            .contains("not an event type")
    );
    assert!(refusal(&CloudEvents::Binary, &record().with_body("{")).contains("not JSON"));
}

/// A structured-mode CloudEvent, as another SDK would send it.
const DOCUMENT: &str = r#"{ "specversion" : "1.0", "id": "ce-5", "type": "order.placed.v1",
    "source": "//go/orders", "time": "2026-05-01T12:00:00.123+02:00", "subject": "order-5",
    "datacontenttype": "application/json", "traceparent": "00-ab-cd-01", "sampled": true,
    "data": { "total" : 12.50 } }"#;

#[test]
fn the_structured_mode_codec_also_decodes_binary_mode_messages() {
    let document = Message::kafka("orders")
        .with_header(
            "Content-Type",
            "application/cloudevents+json; charset=utf-8",
        )
        .with_key("anything")
        .with_body(DOCUMENT);
    let event = CloudEvents::Structured.decode(&document).unwrap();
    assert_eq!(event.payload.as_str(), r#"{ "total" : 12.50 }"#);
    assert_eq!(event.key.unwrap().as_str(), "anything");
    assert_eq!(event.occurred_at, TIME);
    let headers = [
        ("traceparent", "00-ab-cd-01"),
        ("sampled", "true"),
        ("subject", "order-5"),
    ];
    assert_eq!(event.headers, Headers::new(headers).unwrap());
    assert!(CloudEvents::Structured.decode(&record()).is_ok());
    let both_ways = document.clone().with_header("ce_specversion", "1.0");
    assert_eq!(
        CloudEvents::Structured.decode(&both_ways),
        CloudEvents::Structured.decode(&document)
    );
    assert_eq!(
        CloudEvents::Binary.decode(&document),
        CloudEvents::Structured.decode(&document)
    );
}

#[test]
fn the_ordering_key_is_the_record_key_or_else_the_subject() {
    for (message, key, subject) in [
        (with("ce_subject", "parcels/7"), "parcels/7", None),
        (
            with("ce_subject", "parcels/7").with_key("parcels/7"),
            "parcels/7",
            None,
        ),
        (
            with("ce_subject", "parcels/7").with_key("tour-3"),
            "tour-3",
            Some("parcels/7"),
        ),
    ] {
        let event = CloudEvents::Binary.decode(&message).unwrap();
        assert_eq!(
            (event.key.unwrap().as_str(), event.headers.get("subject")),
            (key, subject)
        );
    }
}

fn document_with(fields: &str) -> Result<relaybus::Envelope, relaybus::codec::Refusal> {
    let body: String = format!(
        r#"{{"specversion":"1.0","id":"1","source":"/s","type":"gate.opened.v1"{fields}}}"#
    );
    CloudEvents::Structured.decode(
        &Message::kafka("gates")
            .with_body(&body)
            .with_timestamp(TIME),
    )
}

#[test]
fn data_may_be_absent_or_in_base64() {
    for (fields, payload) in [
        ("", "null"),
        (r#","data":null,"subject":null"#, "null"),
        (r#","data":1,"data_base64":null"#, "1"),
        (r#","data_base64":"eyJhIjoxfQ==""#, r#"{"a":1}"#),
        (
            r#","data_base64":"eyJhIjoxfQ","datacontenttype":"application/json; charset=utf-8""#,
            r#"{"a":1}"#,
        ),
    ] {
        assert_eq!(
            document_with(fields).unwrap().payload.as_str(),
            payload,
            "{fields}"
        );
    }
    let mut without_value = with("content-type", "application/avro");
    without_value.body = None;
    for message in [without_value, record().with_body("")] {
        assert_eq!(
            CloudEvents::Binary
                .decode(&message)
                .unwrap()
                .payload
                .as_str(),
            "null"
        );
    }
}

#[test]
fn the_dataschema_and_extension_attributes_become_event_headers() {
    let event = document_with(r#","dataschema":"urn:s","rehearsal":true,"count":-7"#).unwrap();
    assert_eq!(
        event.headers,
        Headers::new([
            ("dataschema", "urn:s"),
            ("rehearsal", "true"),
            ("count", "-7")
        ])
        .unwrap()
    );
    let event = CloudEvents::Binary
        .decode(&with("ce_dataschema", "urn:s"))
        .unwrap();
    assert_eq!(event.headers.get("dataschema"), Some("urn:s"));
}

#[test]
fn a_payload_that_is_not_json_is_rejected_with_its_event_type() {
    let refusals = [
        document_with(r#","data_base64":"AA==","datacontenttype":"application/avro""#),
        document_with(r#","data_base64":"/w==""#),
        document_with(r#","data_base64":"?""#),
        document_with(r#","data_base64":"AA==","data":1"#),
        CloudEvents::Binary.decode(&with("ce_type", "gate.opened.v1").with_body("<xml/>")),
        CloudEvents::Binary.decode(
            &with("ce_type", "gate.opened.v1").with_header("content-type", "application/avro"),
        ),
    ];
    for refusal in refusals.map(Result::unwrap_err) {
        assert_eq!(
            refusal.event_type().unwrap().as_str(),
            "gate.opened.v1",
            "{refusal}"
        );
    }
}

#[test]
fn every_codec_reports_an_invalid_event_type() {
    use relaybus::codec::{JsonEnvelope, PlainJson, body, fixed};

    let name: &str = "com.example.Parcel#Lost";
    let document: Message<'_> = Message::kafka("orders").with_timestamp(TIME).with_body(
        r#"{"specversion":"1.0","id":"1","source":"s","type":"com.example.Parcel#Lost","data":1}"#,
    );
    let envelope = JsonEnvelope::typed_by(body("type")).id(body("id"));
    for decoded in [
        CloudEvents::Binary.decode(&with("ce_type", name)),
        CloudEvents::Binary.decode(&with("ce_type", name).with_body("<xml/>")),
        CloudEvents::Structured.decode(&document),
        envelope.payload("data").build().unwrap().decode(&document),
        PlainJson::typed_by(fixed(name)).decode(&document),
    ] {
        assert_eq!(
            decoded.unwrap_err().event_type().unwrap().as_str(),
            "invalid:com.example.Parcel_Lost"
        );
    }
}

#[test]
fn a_source_is_sent_as_a_uri_reference_and_arrives_unchanged() {
    for (source, sent) in [
        ("North Gate", "North%20Gate"),
        ("Zoë 100%", "Zo%C3%AB%20100%25"),
        ("my app:v2", "my%20app%3Av2"),
        ("a#b#c[0]", "a#b%23c%5B0%5D"),
        ("https://[::1]:8/a%20b?c=d#e", "https://[::1]:8/a%20b?c=d#e"),
        ("urn:shop:orders", "urn:shop:orders"),
    ] {
        let mut event = bare_event("e-1");
        event.source = source.into();
        assert_eq!(
            CloudEvents::Binary
                .encode(&event, Binding::Kafka)
                .unwrap()
                .header("ce_source"),
            Some(sent)
        );
        for codec in [CloudEvents::Binary, CloudEvents::Structured] {
            for binding in [Binding::Kafka, Binding::Amqp, Binding::Nats] {
                assert_eq!(
                    codec
                        .decode(&codec.encode(&event, binding).unwrap())
                        .unwrap(),
                    event
                );
            }
        }
    }
}

#[test]
fn trace_context_crosses_rabbitmq_under_its_w3c_names() {
    let event = full_event(&[
        ("traceparent", "00-ab-cd-01"),
        ("tracestate", "a=b"),
        ("baggage", "c=d"),
    ]);
    let mut message = CloudEvents::Binary.encode(&event, Binding::Amqp).unwrap();
    assert_eq!(message.header("relaybus:traceparent"), Some("00-ab-cd-01"));
    message
        .headers
        .retain(|(name, _)| !name.starts_with("relaybus:"));
    assert_eq!(
        CloudEvents::Binary.decode(&message).unwrap().headers,
        event.headers
    );
}

#[test]
fn invalid_structured_mode_documents_are_rejected() {
    let read = |body: &'static str| {
        let message = Message::amqp("orders").with_body(body).with_timestamp(TIME);
        refusal(&CloudEvents::Structured, &message)
    };
    let start = "the message is not a CloudEvent: it has no attribute headers, and its body is not a JSON object";
    assert_eq!(read("[]"), start);
    assert_eq!(read("{"), start);
    assert_eq!(
        read(r#"{"specversion":"1.0","id":"1","id":"2","data":1}"#),
        "the CloudEvent has the attribute `id` twice"
    );
}

#[test]
fn rabbitmq_messages_from_other_producers_are_decoded() {
    for start in ["cloudEvents:", "cloudEvents_", "ce-"] {
        let names = ["specversion", "time", "subject"].map(|name| format!("{start}{name}"));
        let mut message = Message::amqp("orders.placed")
            .with_header(&names[0], "1.0")
            .with_header(&names[1], "1777629600123")
            .with_header(&names[2], "order-1")
            .with_header("x-death", "ignored")
            .with_body("1.50");
        message.properties.message_id = Some("m-1".into());
        message.properties.message_type = Some("order.placed.v1".into());
        message.properties.app_id = Some("python".into());
        let event = CloudEvents::Binary.decode(&message).unwrap();
        assert_eq!((event.id.as_str(), &*event.source), ("m-1", "python"));
        assert_eq!(event.occurred_at, TIME, "{start}");
        assert_eq!(event.key.unwrap().as_str(), "order-1");
        assert!(event.headers.is_empty());
    }
}

#[test]
fn events_that_the_wire_format_cannot_represent_are_rejected() {
    let mut event = bare_event("e-1");
    event.occurred_at = relaybus::clock::Timestamp::MAX;
    for codec in [CloudEvents::Binary, CloudEvents::Structured] {
        let refused = codec.encode(&event, Binding::Kafka).unwrap_err();
        assert!(refused.reason().contains("years 0 to 9999"), "{refused}");
    }
    event = bare_event("e-1");
    event.source = "".into();
    assert!(CloudEvents::Binary.encode(&event, Binding::Amqp).is_err());
    let event = full_event(&[("x-death", "mine")]);
    assert!(
        CloudEvents::Structured
            .encode(&event, Binding::Amqp)
            .is_err()
    );
    assert!(CloudEvents::Binary.encode(&event, Binding::Amqp).is_ok());
}

#[test]
fn a_source_too_long_for_an_amqp_property_is_sent_only_as_a_header() {
    let mut event = bare_event("e-1");
    event.source = "s".repeat(256).into();
    let message = CloudEvents::Binary.encode(&event, Binding::Amqp).unwrap();
    assert_eq!(message.properties.app_id, None);
    assert_eq!(CloudEvents::Binary.decode(&message).unwrap(), event);
}
