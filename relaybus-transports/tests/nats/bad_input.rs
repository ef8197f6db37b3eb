//! Bad input gets a clear error or a dead letter, and stops nothing else.

use std::collections::BTreeMap;
use std::sync::Arc;

use relaybus::Envelope;
use relaybus::event::{EventId, Headers, OrderingKey};
use relaybus::transport::{Inbox, Transport};
use relaybus_servers::free_port;
use relaybus_testing::transport_suite::kit::send_all;
use relaybus_transports::nats::NatsTransport;
use serde_json::json;

use crate::kit::{
    CONSUMER, Hang, ONE_NODE, STREAM, SUBJECT, assert_error, numbered, send_error, send_numbers,
};

fn odd_event() -> Envelope {
    let mut event = numbered(1);
    event.id = EventId::new("é %41:").unwrap();
    event.key = Some(OrderingKey::new(" 100% \"Zoë\"\r\n").unwrap());
    event.headers = Headers::new([
        ("Nats-Rollup", "all"),
        ("Nats-Msg-Id", "own"),
        ("nats-expected-stream", "OTHER"),
        ("ce-id", "%41"),
        ("relaybus-key", "other"),
        ("relaybus-h-a", "%41"),
        ("naïve: name", "1"),
        ("lines", "a\r\nNats-Rollup: all"),
        ("padded", " a\u{a0}"),
        ("empty", ""),
        ("text", "Zoë %41"),
    ])
    .unwrap();
    event
}

#[tokio::test(flavor = "multi_thread")]
async fn odd_headers_arrive_unchanged_whether_pulled_or_caught_up() {
    for catches_up in [false, true] {
        let site = ONE_NODE.start(r#""allow_rollup_hdrs":true"#);
        send_all(&site.sender().await, SUBJECT, &[numbered(0), odd_event()]).await;
        assert_eq!(site.messages(STREAM).len(), 2, "the server obeyed a header");
        if catches_up {
            site.add_consumer("ack_wait", json!(3_600_000_000_000_u64));
            (0..2).for_each(|_| site.lose_a_delivery());
        }
        let _member = site.member().await;
        site.heard.until(2).await;
        let (received, sent) = (site.heard.stored().remove(1).event, odd_event());
        assert_eq!(
            BTreeMap::from_iter(received.headers.iter()),
            BTreeMap::from_iter(sent.headers.iter())
        );
        assert_eq!((received.id, received.key), (sent.id, sent.key));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cloud_event_without_headers_or_with_a_bare_percent_sign_is_received() {
    let site = ONE_NODE.start("");
    site.put(
        b"",
        br#"{"specversion":"1.0","id":"e0","type":"a.v1","source":"s","data":1}"#,
    );
    let attributes = "ce-specversion: 1.0\r\nce-id: e1\r\nce-type: a.v1\r\nce-source: s\r\n";
    site.put(
        format!("{attributes}ce-subject: 50%discount 100%de\r\n").as_bytes(),
        b"1",
    );
    let _member = site.member().await;
    site.until_acknowledged().await;
    assert_eq!(site.heard.ids(), ["e0", "e1"]);
    let key = site.heard.stored().remove(1).event.key.unwrap();
    assert_eq!(key.as_str(), "50%discount 100%de");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_send_to_an_invalid_subject_or_a_missing_stream_is_rejected() {
    let site = ONE_NODE.start("");
    let sender = site.sender().await;
    for (subject, advice) in [
        ("", "non-empty"),
        ("orders..a", "non-empty"),
        ("orders.*", "wildcard"),
        ("orders.a b", "whitespace"),
        ("orders.a\r\nPING", "whitespace"),
        (&format!("orders.{}", "a".repeat(5000)), "2,048 bytes"),
        (
            "refunds.v1",
            "`nats stream add REFUNDS_V1 --subjects 'refunds.v1'",
        ),
    ] {
        let error = send_error(&sender, subject, &numbered(0)).await;
        assert_error(&error, "NATS_PUBLISH_REJECTED", advice);
        assert!(error.is_retryable());
    }
    send_all(&sender, SUBJECT, &[numbered(0)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unsuitable_destinations_and_streams_fail_the_start() {
    let site = ONE_NODE.start("");
    site.nats.add_stream("OTHER", "other.placed", "").unwrap();
    for (destinations, advice) in [
        (&["orders.>.a"][..], "last token"),
        (&["orders. "], "whitespace"),
        (&[&format!("orders.{}", "a".repeat(250))], "255 bytes"),
        (&["orders.*", SUBJECT], "overlap"),
        (
            &["refunds.>"],
            "`nats stream add REFUNDS --subjects 'refunds.>'",
        ),
        (&["*.placed"], "one destination per stream"),
        (&["relaybus.dead.>"], "separate stream"),
    ] {
        assert_error(
            &site.refusal(site.options(), destinations).await,
            "CONFIGURATION",
            advice,
        );
    }
    site.call("STREAM.DELETE.DEAD", "");
    let error = site.refusal(site.options(), &[SUBJECT]).await;
    assert_error(
        &error,
        "CONFIGURATION",
        "`nats stream add DEAD_LETTERS --subjects 'relaybus.dead.>'",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_existing_consumer_that_could_lose_events_fails_the_start() {
    let site = ONE_NODE.start("");
    for (setting, value) in [
        ("ack_policy", json!("all")),
        ("deliver_policy", json!("new")),
        ("max_deliver", json!(5)),
        ("headers_only", json!(true)),
        ("deliver_subject", json!("pushed")),
    ] {
        site.add_consumer(setting, value);
        assert_error(
            &site.refusal(site.options(), &[SUBJECT]).await,
            "CONFIGURATION",
            setting,
        );
        site.call(&format!("CONSUMER.DELETE.{STREAM}.{CONSUMER}"), "");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn receiving_needs_a_server_a_valid_group_and_one_subscription() {
    let site = ONE_NODE.start("");
    let nowhere = NatsTransport::builder(format!("nats://127.0.0.1:{}", free_port().unwrap()));
    assert_error(
        &site.refusal(nowhere.group("billing"), &[SUBJECT]).await,
        "NATS_UNAVAILABLE",
        "a server is running",
    );
    for (options, advice) in [
        (NatsTransport::builder(site.nats.urls()), "`.group(..)`"),
        (site.options().group("a.b"), "not a valid NATS group"),
    ] {
        assert_error(
            &site.refusal(options, &[SUBJECT]).await,
            "CONFIGURATION",
            advice,
        );
    }
    let member = site
        .try_join(site.options(), &[SUBJECT, SUBJECT], Hang::Never)
        .await
        .unwrap();
    let inbox = Inbox::new(Arc::new(site.heard.clone()), "nats");
    let again = member.transport.subscribe(&[], inbox).await;
    assert_error(
        &again.unwrap_err(),
        "CONFIGURATION",
        "already has a subscription",
    );
    send_numbers(&member.transport, 0..1).await;
    site.expect(0..1).await;
}
