//! A group's position survives in the receiver's database when the consumer, the stream or the database changes.

use std::ops::Range;

use relaybus::event::{EventType, RawPayload};
use relaybus::transport::Transport;
use relaybus_testing::transport_suite::kit::send_all;
use serde::Deserialize;
use serde_json::{Value, json};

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

#[tokio::test(flavor = "multi_thread")]
async fn a_resent_event_does_not_end_the_search_after_a_restore() {
    resent_event(ONE_NODE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_is_recognized_by_its_messages() {
    new_time_of_creation(ONE_NODE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_group_finishes_the_stream_that_its_subject_has_left() {
    moved_subject(ONE_NODE).await;
}

/// The first events are read as release 0.11.0 reads them, without a record.
pub(crate) async fn new_consumer(setup: Setup) {
    let (site, database) = (setup.start(""), Database::default());
    let sender = site.sender().await;
    send_numbers(&sender, 0..10).await;
    read_without_record(&site).await;
    database.receive(&site.heard.stored()).await;
    send_numbers(&sender, 10..30).await;
    database.run(&site, 0..30).await;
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
    // No handler takes the newest messages.
    let mut ignored: Vec<_> = (100..140).map(numbered).collect();
    for event in &mut ignored {
        event.event_type = EventType::from_static("other.v1");
    }
    send_all(&sender, SUBJECT, &ignored).await;
    read_without_record(&site).await;
    send_numbers(&sender, 45..50).await;
    backup.run(&site, 25..50).await;
}

/// One backup has a position. The other has only events, like a backup of release 0.11.0.
pub(crate) async fn resent_event(setup: Setup) {
    let (site, backups) = (setup.start(""), [Database::default(), Database::default()]);
    let sender = site.sender().await;
    send_numbers(&sender, 0..5).await;
    backups[0].run(&site, 0..5).await;
    send_numbers(&sender, 5..105).await;
    // The stream keeps these copies, because their payload differs. They fill the first two steps of a search.
    for copy in 0..100 {
        let mut event = numbered(copy % 5);
        event.payload = RawPayload::new(copy.to_string()).unwrap();
        send_all(&sender, SUBJECT, &[event]).await;
    }
    read_without_record(&site).await;
    backups[0].run(&site, 5..105).await;
    for number in 0..5 {
        backups[1]
            .bus()
            .build()
            .unwrap()
            .receive(numbered(number))
            .await
            .unwrap();
    }
    backups[1].run(&site, 0..105).await;
}

/// The record keeps the stream's first message, its last one, or only what release 0.12.0 has written.
pub(crate) async fn new_time_of_creation(setup: Setup) {
    let (site, database) = (setup.start(""), Database::default());
    let sender = site.sender().await;
    let edits: [fn(&mut Value); 3] = [
        |record| (record["ends"][0][1], record["sequence"]) = (json!(1), json!(9999)),
        |record| (record["ends"][1][1], record["sequence"]) = (json!(1), json!(9999)),
        |record| drop(record.as_object_mut().unwrap().remove("ends")),
    ];
    send_numbers(&sender, 0..10).await;
    database.run(&site, 0..10).await;
    let (name, record) = database.position().await;
    serde_json::from_value::<RecordOfRelease12>(record.clone()).unwrap();
    send_numbers(&sender, 10..12).await;
    for edit in edits {
        let mut record = record.clone();
        record["streamCreated"] = json!("2020-01-01T00:00:00Z");
        edit(&mut record);
        database.replace_position(&name, &record).await;
        database.forget().await;
        site.call(&format!("CONSUMER.DELETE.{STREAM}.{CONSUMER}"), "");
        database.run(&site, 10..12).await;
    }
}

/// What release 0.12.0 requires of a record.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(dead_code, reason = "it only has to parse")]
struct RecordOfRelease12 {
    filter: String,
    stream_created: String,
    sequence: u64,
    time: i64,
    accounted: u64,
}

/// The backup is from before the move, and finds the old stream's consumer drained.
pub(crate) async fn moved_subject(setup: Setup) {
    let (site, [database, backup]) = (setup.start(""), [(); 2].map(|()| Database::default()));
    site.add_quick_consumer();
    let sender = site.sender().await;
    send_numbers(&sender, 0..10).await;
    database.run(&site, 0..10).await;
    backup.run(&site, 0..10).await;
    send_numbers(&sender, 10..20).await;
    site.nats.update_stream(STREAM, "other", "").unwrap();
    site.nats.add_stream("NEW", "orders.>", "").unwrap();
    send_numbers(&sender, 20..30).await;
    for database in [database, backup] {
        let service = database.start(&site, SUBJECT).await;
        until("the new stream is read", || database.has_handled(29)).await;
        database.expect_handled(&service, 10..30).await;
        service.bus.stop().await.unwrap();
    }
}

pub(crate) async fn removed_messages(setup: Setup) {
    let (site, database) = (setup.start(r#""max_msgs":10"#), Database::default());
    let sender = site.sender().await;
    send_numbers(&sender, 0..5).await;
    let service = database.start(&site, "orders.>").await;
    database.until_handled(5).await;
    database.expect_handled(&service, 0..5).await;
    service.bus.stop().await.unwrap();
    send_numbers(&sender, 5..30).await;
    let service = database.start(&site, "orders.>").await;
    database.until_handled(10).await;
    database.expect_handled(&service, 20..30).await;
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

#[tokio::test(flavor = "multi_thread")]
async fn the_record_advances_past_what_another_member_has_stored() {
    let (site, database) = (ONE_NODE.start(""), Database::default());
    database.run(&site, 0..0).await;
    send_numbers(&site.sender().await, 0..100).await;
    read_without_record(&site).await;
    database.receive(&site.heard.stored()).await;
    database.run(&site, 0..100).await;
    database.forget().await;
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
    flood(160..190).await;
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
