//! An operator edits a stream or a consumer while a member is idle.

use std::fs;

use relaybus::transport::Transport;
use serde_json::json;

use crate::kit::{CONSUMER, Hang, ONE_NODE, STREAM, SUBJECT, send_numbers, until};
use crate::service::Database;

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
async fn a_part_of_a_wildcard_that_moves_is_finished_first_unless_its_stream_is_gone() {
    let (site, database) = (ONE_NODE.start(""), Database::default());
    let sender = site.sender().await;
    let run = async |destination: &str, numbers: std::ops::Range<usize>| {
        let service = database.start(&site, destination).await;
        until("the last event is handled", || {
            database.has_handled(numbers.end - 1)
        })
        .await;
        database.expect_handled(&service, numbers).await;
        service.bus.stop().await.unwrap();
        database.forget().await;
    };
    send_numbers(&sender, 0..10).await;
    run("orders.>", 0..10).await;
    send_numbers(&sender, 10..20).await;
    site.nats.update_stream(STREAM, "orders.paid", "").unwrap();
    site.nats.add_stream("NEW", SUBJECT, "").unwrap();
    send_numbers(&sender, 20..30).await;
    run(SUBJECT, 10..30).await;
    site.call("STREAM.DELETE.NEW", "");
    site.nats.add_stream("NEWEST", SUBJECT, "").unwrap();
    send_numbers(&sender, 30..40).await;
    run(SUBJECT, 30..40).await;
}

/// The new stream gets the first half of the old one's messages, as from an earlier snapshot.
#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_is_restored_without_its_consumer_repeats_no_event() {
    let (mut site, database) = (ONE_NODE.start(""), Database::default());
    send_numbers(&site.sender().await, 0..10).await;
    let (folder, copy) = (
        site.nats.messages_folder(0, STREAM),
        tempfile::tempdir().unwrap(),
    );
    site.nats.process(0).stop().unwrap();
    fs::copy(folder.join("1.blk"), copy.path().join("1.blk")).unwrap();
    site.nats.restart(0).unwrap();
    send_numbers(&site.sender().await, 10..20).await;
    database.run(&site, 0..20).await;
    database.forget().await;
    site.call(&format!("STREAM.DELETE.{STREAM}"), "");
    site.nats.add_stream(STREAM, "orders.>", "").unwrap();
    site.nats.process(0).stop().unwrap();
    fs::remove_dir_all(&folder).unwrap();
    fs::create_dir(&folder).unwrap();
    fs::copy(copy.path().join("1.blk"), folder.join("1.blk")).unwrap();
    site.nats.restart(0).unwrap();
    assert_eq!(site.messages(STREAM).len(), 10);
    send_numbers(&site.sender().await, 20..25).await;
    database.run(&site, 20..25).await;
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
