//! An operator edits a stream or a consumer while a member is idle.

use relaybus::transport::Transport;
use serde_json::json;

use crate::kit::{CONSUMER, Hang, ONE_NODE, STREAM, send_numbers, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_subject_that_moves_is_read_from_the_old_stream_and_then_from_the_new_one() {
    let site = ONE_NODE.start("");
    site.add_consumer("max_batch", json!(2));
    let (sender, member) = (
        site.sender().await,
        site.join(site.options(), Hang::BeforeStoring).await,
    );
    send_numbers(&sender, 0..20).await;
    site.nats.update_stream(STREAM, "other", "").unwrap();
    site.nats.add_stream("NEW", "orders.>", "").unwrap();
    send_numbers(&sender, 20..30).await;
    member.hang(Hang::Never);
    site.expect(0..30).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_that_hides_or_endangers_messages_is_reported_until_it_is_undone() {
    let site = ONE_NODE.start("");
    site.add_quick_consumer();
    let member = site.member().await;
    for (subject, settings, problem, is_ready) in [
        ("other", "", "no stream", false),
        (
            "orders.>",
            r#""subject_transform":{"dest":"x.>"}"#,
            "transforms",
            false,
        ),
        (
            "orders.>",
            r#""discard":"new","max_msgs_per_subject":9"#,
            "discards",
            true,
        ),
    ] {
        site.nats.update_stream(STREAM, subject, settings).unwrap();
        member.until_problem(problem).await;
        assert_eq!(member.transport.is_ready(), is_ready, "{problem}");
        site.nats.update_stream(STREAM, "orders.>", "").unwrap();
        until("the problem ends", || member.transport.problem().is_none()).await;
    }
    site.add_consumer("filter_subject", json!("orders.other"));
    member.until_problem("`filter_subject`").await;
    assert!(!member.transport.is_ready());
    send_numbers(&member.transport, 0..3).await;
    site.call(&format!("CONSUMER.DELETE.{STREAM}.{CONSUMER}"), "");
    site.expect(0..3).await;
}

/// The server then ends the pull without a status.
#[tokio::test(flavor = "multi_thread")]
async fn a_message_of_exactly_max_bytes_does_not_stall_the_pull() {
    let site = ONE_NODE.start("");
    let reply = format!("$JS.ACK.{STREAM}.{CONSUMER}.1.1.1.{}.1", "0".repeat(19));
    let body =
        |number| format!(r#"{{"specversion":"1.0","id":"e{number}","type":"a.v1","source":"s"}}"#);
    site.add_consumer(
        "max_bytes",
        json!("orders.placed".len() + reply.len() + body(0).len()),
    );
    (0..5).for_each(|number| site.put(b"", body(number).as_bytes()));
    let member = site.member().await;
    until("every message is stored", || {
        assert_eq!(member.transport.problem(), None);
        site.heard.ids().len() == 5
    })
    .await;
}
