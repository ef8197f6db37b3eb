//! Events that are too large, and messages that can never be stored.

use relaybus::event::{Headers, RawPayload};

use crate::kit::{
    SUBJECT, Setup, assert_error, numbered, send_error, send_numbers, send_patiently,
};

pub(super) async fn an_oversized_event_is_rejected_permanently(setup: Setup) {
    let site = setup.start(r#""max_msg_size":2000000"#);
    site.nats
        .add_stream("SMALL", "small", r#""max_msg_size":1000"#)
        .unwrap();
    let (sender, _member) = (site.sender().await, site.member().await);
    let sized = |number: usize, bytes: usize| {
        let mut event = numbered(number);
        event.payload = RawPayload::new(format!("\"{}\"", "x".repeat(bytes))).unwrap();
        event
    };
    // This body fits into `max_payload` only without its headers.
    let (too_large, mut long_header) = (sized(99, (1 << 20) - 10), numbered(99));
    long_header.headers = Headers::new([("long", " ".repeat(25_000))]).unwrap();
    for (subject, event, advice) in [
        (SUBJECT, too_large, "`max_payload`"),
        ("small", sized(99, 1000), "`max_msg_size`"),
        (SUBJECT, long_header, "fixed limit of 64 KiB"),
    ] {
        let error = send_error(&sender, subject, &event).await;
        assert_error(&error, "NATS_UNENCODABLE_EVENT", advice);
        assert!(!error.is_retryable());
    }
    // Together, these exceed the bytes of a batch.
    for number in 0..10 {
        send_patiently(&sender, &sized(number, 1_000_000)).await;
    }
    site.expect(0..10).await;
}

pub(super) async fn invalid_messages_are_dead_lettered_with_a_reason(setup: Setup) {
    let site = setup.start("");
    site.heard.refuse("e1");
    site.put(b"Tenant: acme\r\nNats-Msg-Id: m-1\r\n", b"\xff no event");
    send_numbers(&site.sender().await, 0..3).await;
    let _member = site.member().await;
    site.expect([0, 2]).await;
    let [(junk, body), (rejected, _)] = &site.messages("DEAD")[..] else {
        panic!("{:?}", site.messages("DEAD"));
    };
    assert_eq!(body, b"\xff no event");
    for line in [
        "Tenant: acme",
        "relaybus-invalid-reason: the message body is not UTF-8",
        "relaybus-source-topic: orders.placed",
        "relaybus-source-offset: 1",
        "relaybus-error-code: RELAYBUS_NATS_INVALID_MESSAGE",
    ] {
        assert!(junk.lines().any(|one| one == line), "{junk}");
    }
    assert!(
        rejected.contains("ce-id: e1") && rejected.contains("relaybus-invalid-reason"),
        "{rejected}"
    );
}

pub(super) async fn a_dead_letter_waits_for_its_stream_and_sheds_headers(setup: Setup) {
    let site = setup.start("");
    let member = site.member().await;
    site.call("STREAM.DELETE.DEAD", "");
    site.put(
        format!("Long: {}\r\n", "x".repeat(2000)).as_bytes(),
        b"small",
    );
    site.put(b"", &[b'x'; 990]);
    send_numbers(&site.sender().await, 0..3).await;
    member.until_problem("nats stream add DEAD_LETTERS").await;
    assert_eq!(site.consumer()["ack_floor"]["stream_seq"], 0);
    site.nats
        .add_stream("DEAD", "relaybus.dead.>", r#""max_msg_size":1000"#)
        .unwrap();
    site.expect(0..3).await;
    let dead = site.messages("DEAD");
    assert!(
        dead[0].0.contains("relaybus-invalid-reason") && !dead[0].0.contains("Long"),
        "{dead:?}"
    );
    assert_eq!(dead[1], (String::new(), vec![b'x'; 990]));
}

pub(super) async fn malformed_headers_do_not_stop_a_destination(setup: Setup) {
    let site = setup.start("");
    let (sender, _member) = (site.sender().await, site.member().await);
    let odd: [&[u8]; 3] = ["naïve: 1".as_bytes(), b"no colon", b"binary: \xff"];
    for (round, line) in odd.into_iter().enumerate() {
        let attributes = format!(
            "ce-specversion: 1.0\r\nce-id: e{}\r\nce-type: a.v1\r\nce-source: other\r\n",
            round * 10
        );
        site.put(&[attributes.as_bytes(), line, b"\r\n"].concat(), b"{}");
        send_numbers(&sender, round * 10 + 1..round * 10 + 10).await;
        site.expect(0..round * 10 + 10).await;
    }
    assert_eq!(site.messages("DEAD"), []);
}
