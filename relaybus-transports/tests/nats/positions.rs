//! A group's position survives in the receiver's database when the consumer, the stream or the database changes.

use std::ops::Range;

use relaybus::event::EventType;
use relaybus::transport::Transport;
use relaybus_testing::transport_suite::kit::send_all;

use crate::kit::{
    CONSUMER, Hang, ONE_NODE, STREAM, SUBJECT, Setup, Site, numbered, send_numbers, until,
};
use crate::service::Database;

#[tokio::test(flavor = "multi_thread")]
async fn a_new_consumer_repeats_no_event() {
    new_consumer(ONE_NODE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_stream_is_read_from_its_beginning() {
    recreated_stream(ONE_NODE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_database_gets_the_events_that_it_lacks() {
    restored_database(ONE_NODE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_that_were_removed_unread_are_reported() {
    removed_messages(ONE_NODE).await;
}

/// The first events are read as release 0.11.0 reads them, without a record.
pub(crate) async fn new_consumer(setup: Setup) {
    let (site, database) = (setup.start(""), Database::default());
    let sender = site.sender().await;
    send_numbers(&sender, 0..10).await;
    read_without_record(&site).await;
    send_numbers(&sender, 10..30).await;
    database.run(&site, 10..30).await;
    database.forget().await;
    site.call(&format!("CONSUMER.DELETE.{STREAM}.{CONSUMER}"), "");
    send_numbers(&sender, 30..35).await;
    database.run(&site, 30..35).await;
}

pub(crate) async fn recreated_stream(setup: Setup) {
    let (site, database) = (setup.start(""), Database::default());
    // This stream's messages have lower numbers and earlier times than the record.
    let other = setup.start("");
    send_numbers(&other.sender().await, 50..55).await;
    send_numbers(&site.sender().await, 0..10).await;
    database.run(&site, 0..10).await;
    database.run(&other, 50..55).await;
    other.call(&format!("STREAM.DELETE.{STREAM}"), "");
    other.nats.add_stream(STREAM, "orders.>", "").unwrap();
    send_numbers(&other.sender().await, 10..30).await;
    database.run(&other, 10..30).await;
}

/// The backup is a database that has not seen what the group received later.
pub(crate) async fn restored_database(setup: Setup) {
    let (site, backup) = (setup.start(""), Database::default());
    let sender = site.sender().await;
    send_numbers(&sender, 0..25).await;
    backup.run(&site, 0..25).await;
    backup.forget().await;
    send_numbers(&sender, 25..45).await;
    // The newest messages prove nothing, because no handler takes them.
    let mut ignored: Vec<_> = (100..140).map(numbered).collect();
    for event in &mut ignored {
        event.event_type = EventType::from_static("other.v1");
    }
    send_all(&sender, SUBJECT, &ignored).await;
    read_without_record(&site).await;
    send_numbers(&sender, 45..50).await;
    backup.run(&site, 25..50).await;
}

pub(crate) async fn removed_messages(setup: Setup) {
    let (site, database) = (setup.start(r#""max_msgs":10"#), Database::default());
    let sender = site.sender().await;
    send_numbers(&sender, 0..5).await;
    database.run(&site, 0..5).await;
    send_numbers(&sender, 5..30).await;
    let service = database.start(&site, SUBJECT).await;
    database.expect(&site, &service, 20..30).await;
    let problem = service.transport.problem().unwrap();
    assert!(problem.contains("the messages 6 to 20"), "{problem}");
    assert!(service.transport.is_ready());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wider_filter_adds_only_the_messages_of_its_new_subjects() {
    let (site, database) = (ONE_NODE.start(""), Database::default());
    let sender = site.sender().await;
    send_all(&sender, "orders.paid", &[numbered(100)]).await;
    send_numbers(&sender, 0..30).await;
    database.run(&site, 0..30).await;
    database.forget().await;
    send_numbers(&sender, 30..31).await;
    let service = database.start(&site, "orders.>").await;
    database.until_handled(2).await;
    database.expect_handled(&service, [100, 30]).await;
}

/// As after a rollback that has lasted longer than the retention.
#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_is_ahead_of_the_record_is_no_evidence_of_a_restore() {
    let (site, mut database) = (ONE_NODE.start(""), Database::default());
    database.has_short_retention = true;
    let sender = site.sender().await;
    database.run(&site, 0..0).await;
    send_numbers(&sender, 0..10).await;
    read_without_record(&site).await;
    send_numbers(&sender, 10..12).await;
    database.run(&site, 10..12).await;
}

/// The inbox has forgotten the older messages after the record, but has the newer ones.
#[tokio::test(flavor = "multi_thread")]
async fn the_record_advances_past_what_another_member_has_stored() {
    let (site, database) = (ONE_NODE.start(""), Database::default());
    let sender = site.sender().await;
    database.run(&site, 0..0).await;
    let other = database.bus().build().unwrap();
    send_numbers(&sender, 0..100).await;
    read_without_record(&site).await;
    for received in &site.heard.stored()[50..] {
        other.receive(received.event.clone()).await.unwrap();
    }
    database.run(&site, 50..100).await;
    site.call(&format!("CONSUMER.DELETE.{STREAM}.{CONSUMER}"), "");
    database.run(&site, 0..0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quiet_subject_and_a_work_queue_raise_no_alarm() {
    let (site, database) = (ONE_NODE.start(r#""max_msgs":10"#), Database::default());
    let sender = site.sender().await;
    let flood = async |numbers: Range<usize>| {
        send_all(
            &sender,
            "orders.busy",
            &Vec::from_iter(numbers.map(numbered)),
        )
        .await;
    };
    send_numbers(&sender, 0..1).await;
    database.run(&site, 0..1).await;
    flood(100..130).await;
    let service = database.start(&site, SUBJECT).await;
    database.expect(&site, &service, 0..0).await;
    flood(130..160).await;
    assert_eq!(service.transport.problem(), None);
    service.bus.stop().await.unwrap();
    send_numbers(&sender, 1..2).await;
    expect_no_alarm(&site, &database, 1..2).await;

    let (site, database) = (
        ONE_NODE.start(r#""retention":"workqueue""#),
        Database::default(),
    );
    let sender = site.sender().await;
    database.run(&site, 0..0).await;
    // Another group's consumer removes these.
    let other = site.try_join(site.options().group("other"), &["orders.busy"], Hang::Never);
    let _other = other.await.unwrap();
    send_all(&sender, "orders.busy", &[numbered(100), numbered(101)]).await;
    until("the stream is empty", || {
        site.call(&format!("STREAM.INFO.{STREAM}"), "")["state"]["messages"] == 0
    })
    .await;
    send_numbers(&sender, 0..5).await;
    expect_no_alarm(&site, &database, 0..5).await;
}

async fn expect_no_alarm(site: &Site, database: &Database, numbers: Range<usize>) {
    let service = database.start(site, SUBJECT).await;
    database.expect(site, &service, numbers).await;
    assert_eq!(service.transport.problem(), None);
}

/// Moves the consumer to the end of the stream, and stores the events elsewhere.
pub(crate) async fn read_without_record(site: &Site) {
    let member = site.member().await;
    site.until_acknowledged().await;
    member.transport.close().await.unwrap();
    until("the pull has ended", || site.consumer()["num_waiting"] == 0).await;
}
