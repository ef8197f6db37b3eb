//! Servers, streams and consumers as operators set them up.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use relaybus::transport::Transport;
use relaybus::{Event, MemoryStore, RelayBus, Route};
use relaybus_servers::free_port;
use relaybus_servers::nats::{Nats, Version};
use relaybus_testing::transport_suite::kit::send_all;
use relaybus_transports::nats::NatsTransport;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::kit::{
    GROUP, Hang, ONE_NODE, STREAM, SUBJECT, Site, assert_error, numbered, send_error, send_numbers,
    until,
};

const PER_SUBJECT: &str = r#""discard":"new","max_msgs_per_subject":10"#;
const INTEREST: &str = r#""retention":"interest""#;

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct Placed {}

#[tokio::test(flavor = "multi_thread")]
async fn a_bus_that_only_sends_starts_while_the_server_is_down() {
    let mut site = ONE_NODE.start("");
    site.nats.process(0).stop().unwrap();
    let transport = site.options().build().unwrap();
    let bus = RelayBus::builder(MemoryStore::new())
        .source("shop")
        .transport(Arc::new(transport.clone()))
        .route(Route::to("nats", SUBJECT).event::<Placed>())
        .build()
        .unwrap();
    bus.start().await.unwrap();
    assert!(!transport.is_ready());
    bus.publish_detached(Placed {}).await.unwrap();
    site.nats.restart(0).unwrap();
    until("the event is sent", || site.messages(STREAM).len() == 1).await;
    assert_eq!(transport.problem(), None);
    bus.stop().await.unwrap();
}

#[test]
fn the_manuals_server_syncs_each_message_before_it_confirms_it() {
    let manual = include_str!("../../../docs/transports/nats.md");
    let command = manual.lines().find(|line| line.ends_with("> nats.conf"));
    let settings = command.unwrap().split('\'').nth(1).unwrap();
    let monitor = format!("127.0.0.1:{}", free_port().unwrap());
    let settings = format!("{settings}\nhttp: \"{monitor}\"");
    let _nats = Nats::start(Version::Current, 1, &settings).unwrap();
    let (mut socket, mut state) = (TcpStream::connect(monitor).unwrap(), String::new());
    socket.write_all(b"GET /jsz HTTP/1.0\r\n\r\n").unwrap();
    socket.read_to_string(&mut state).unwrap();
    assert!(state.contains(r#""sync_always": true"#), "{state}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_per_subject_must_reject_new_messages_too() {
    let site = ONE_NODE.start(PER_SUBJECT);
    let (sender, advice) = (site.sender().await, "`discard_new_per_subject`");
    assert_error(
        &site.refusal(site.options(), &[SUBJECT]).await,
        "CONFIGURATION",
        advice,
    );
    assert_error(
        &send_error(&sender, SUBJECT, &numbered(0)).await,
        "NATS_PUBLISH_REJECTED",
        advice,
    );
    assert!(sender.problem().unwrap().contains(advice));
    let cured = format!(r#"{PER_SUBJECT},"discard_new_per_subject":true"#);
    site.nats.update_stream(STREAM, "orders.>", &cured).unwrap();
    let _member = site.member().await;
    send_numbers(&sender, 0..10).await;
    assert_eq!(sender.problem(), None);
    site.expect(0..10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn interest_retention_is_rejected_for_dead_letters_and_for_sends_without_a_consumer() {
    let site = ONE_NODE.start(INTEREST);
    let sender = site.sender().await;
    let error = send_error(&sender, SUBJECT, &numbered(0)).await;
    assert_error(&error, "NATS_PUBLISH_REJECTED", "`interest` retention");
    site.add_quick_consumer();
    send_all(&sender, SUBJECT, &[numbered(0)]).await;
    site.call("STREAM.DELETE.DEAD", "");
    site.nats
        .add_stream("DEAD", "relaybus.dead.>", INTEREST)
        .unwrap();
    site.nats.add_stream("NEWS", "news", "").unwrap();
    let error = site.refusal(site.options(), &["news"]).await;
    assert_error(&error, "CONFIGURATION", "`DEAD` has `interest` retention");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subject_transform_delivers_or_fails_the_start() {
    let site = ONE_NODE
        .start(r#""subject_transform":{"src":"orders.*","dest":"orders.{{partition(3,1)}}.$1"}"#);
    let error = site.refusal(site.options(), &[SUBJECT]).await;
    assert_error(&error, "CONFIGURATION", "remove the transform");
    site.nats
        .add_stream(
            "NEWS",
            "news",
            r#""subject_transform":{"src":"news","dest":"stored.news"}"#,
        )
        .unwrap();
    let error = site.refusal(site.options(), &["stored.news"]).await;
    assert_error(&error, "CONFIGURATION", "subject transform");
    let member = site.try_join(site.options(), &["orders.>"], Hang::Never);
    let member = member.await.unwrap();
    send_numbers(&member.transport, 0..3).await;
    site.heard.until(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_obeys_the_limits_of_the_server_and_the_consumer() {
    let limited = Nats::start(
        Version::Current,
        1,
        "jetstream { store_dir: data, limits { max_request_batch: 7 } }",
    );
    let mut sites = vec![Site::new(limited.unwrap(), "")];
    for (setting, value) in [("max_bytes", 2000), ("max_expires", 200_000_000)] {
        sites.push(ONE_NODE.start(""));
        sites[sites.len() - 1].add_consumer(setting, json!(value));
    }
    for site in sites {
        send_numbers(&site.sender().await, 0..30).await;
        let _member = site.member().await;
        site.expect(0..30).await;
    }
    let site = ONE_NODE.start("");
    site.add_consumer("max_bytes", json!(100));
    send_numbers(&site.sender().await, 0..1).await;
    site.member()
        .await
        .until_problem("exceeds the consumer's `max_bytes`")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_errors_for_a_mirror_and_for_a_server_without_jetstream_name_the_limit() {
    let site = ONE_NODE.start("");
    site.call(
        "STREAM.CREATE.COPY",
        r#"{"name":"COPY","mirror":{"name":"ORDERS"}}"#,
    );
    site.call(&format!("STREAM.DELETE.{STREAM}"), "");
    let error = site.refusal(site.options(), &[SUBJECT]).await;
    assert_error(&error, "CONFIGURATION", "cannot read a mirror");
    let plain = Nats::start(Version::Current, 1, "jetstream: disabled").unwrap();
    let error = site
        .refusal(
            NatsTransport::builder(plain.urls()).group(GROUP),
            &[SUBJECT],
        )
        .await;
    assert_error(&error, "NATS_UNAVAILABLE", "leaf node");
}
