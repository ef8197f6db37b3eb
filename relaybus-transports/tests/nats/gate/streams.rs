//! Streams and consumers that are deleted, full or unsuitable.

use relaybus::transport::Transport;

use crate::kit::{
    CONSUMER, Hang, STREAM, SUBJECT, Setup, assert_error, numbered, send_error, send_numbers, until,
};

pub(super) async fn a_deleted_consumer_is_recreated(setup: Setup) {
    let site = setup.start("");
    let sender = site.sender().await;
    send_numbers(&sender, 0..500).await;
    let members = site.members(Hang::AfterStoring).await;
    site.heard.until(1).await;
    site.call(&format!("CONSUMER.DELETE.{STREAM}.{CONSUMER}"), "");
    members.iter().for_each(|member| member.hang(Hang::Never));
    send_numbers(&sender, 500..600).await;
    site.expect(0..600).await;
}

pub(super) async fn a_deleted_stream_is_awaited(setup: Setup) {
    let site = setup.start("");
    let (sender, members) = (site.sender().await, site.members(Hang::Never).await);
    send_numbers(&sender, 0..100).await;
    site.expect(0..100).await;
    site.call(&format!("STREAM.DELETE.{STREAM}"), "");
    for member in &members {
        member.until_problem("nats stream add").await;
    }
    let error = send_error(&sender, SUBJECT, &numbered(100)).await;
    assert_error(&error, "NATS_PUBLISH_REJECTED", "nats stream add");
    site.nats.add_stream(STREAM, "orders.>", "").unwrap();
    send_numbers(&sender, 100..300).await;
    site.expect(0..300).await;
    until("every member is ready", || {
        members.iter().all(|member| member.transport.is_ready())
    })
    .await;
}

/// The retry has the same `Nats-Msg-Id`, which the server must not take for a stored duplicate.
pub(super) async fn a_full_stream_rejects_events_until_it_has_room(setup: Setup) {
    let site = setup.start(r#""discard":"new","max_msgs":10"#);
    let (sender, _member) = (site.sender().await, site.member().await);
    send_numbers(&sender, 0..10).await;
    for _ in 0..2 {
        let error = send_error(&sender, SUBJECT, &numbered(10)).await;
        assert!(error.is_retryable(), "{error}");
    }
    site.nats
        .update_stream(STREAM, "orders.>", r#""discard":"new","max_msgs":100"#)
        .unwrap();
    send_numbers(&sender, 10..20).await;
    site.expect(0..20).await;
}

/// The member holds the first event, and dies after the stream has discarded it.
pub(super) async fn receiving_continues_after_limits_discard_messages(setup: Setup) {
    let site = setup.start(r#""discard":"old","max_msgs":50"#);
    let (sender, first) = (
        site.sender().await,
        site.join(site.options(), Hang::BeforeStoring).await,
    );
    send_numbers(&sender, 0..1).await;
    until("the member holds a batch", || first.is_hanging()).await;
    send_numbers(&sender, 1..500).await;
    first.transport.force_close();
    let _second = site.member().await;
    site.heard.until(50).await;
    send_numbers(&sender, 500..520).await;
    site.expect(450..520).await;
}

pub(super) async fn interest_retention_is_rejected_and_a_work_queue_works(setup: Setup) {
    let site = setup.start(r#""retention":"workqueue""#);
    site.nats
        .add_stream("NEWS", "news", r#""retention":"interest""#)
        .unwrap();
    assert_error(
        &site.refusal(site.options(), &["news"]).await,
        "CONFIGURATION",
        "`interest` retention",
    );
    send_numbers(&site.sender().await, 0..500).await;
    let first = site.join(site.options(), Hang::BeforeStoring).await;
    until("the member holds a batch", || first.is_hanging()).await;
    first.transport.force_close();
    let _members = site.members(Hang::Never).await;
    site.expect(0..500).await;
}
