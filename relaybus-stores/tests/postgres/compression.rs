//! The tuning guide's statement that compresses payloads with LZ4.

use relaybus::event::RawPayload;
use relaybus::store::{AppendBatch, EventStore};
use sqlx::AssertSqlSafe;

use crate::admin_kit::{Desk, open};
use crate::kit::{Worker, at, connect, event};

#[tokio::test]
async fn old_and_new_payloads_are_readable_after_enabling_lz4() {
    let mut connection = connect().await;
    // Older versions have only one compression method.
    if connection.server_version_num() < Some(140_000) {
        return;
    }
    let page: &str = include_str!("../../../docs/tuning.md");
    let alter = page.lines().find(|line| line.contains("SET COMPRESSION"));
    let payload = RawPayload::stored(format!("\"{}\"", "webhook ".repeat(1_000)));
    let large = |id: &str| {
        let mut new = event(id, None, &["h"], at(0));
        new.envelope.payload = payload.clone();
        AppendBatch::new(vec![new], at(0))
    };
    let desk = Desk::new().await;
    desk.run("ALTER TABLE @events ALTER COLUMN payload SET COMPRESSION pglz")
        .await;
    desk.store
        .parts()
        .outbox
        .append_alone(&large("a"))
        .await
        .unwrap();

    desk.run(&alter.unwrap().replace("relaybus_", "@")).await;
    let restarted = open(&desk.schema);
    restarted.setup().await.unwrap();
    restarted
        .parts()
        .outbox
        .append_alone(&large("b"))
        .await
        .unwrap();

    let query = format!(
        "SELECT pg_column_compression(payload) FROM {}.relaybus_events ORDER BY id",
        desk.schema.name
    );
    let methods: Vec<String> = sqlx::query_scalar(AssertSqlSafe(query))
        .fetch_all(&mut connection)
        .await
        .unwrap();
    assert_eq!(methods, ["pglz", "lz4"]);
    let mut worker = Worker::new(&restarted, &["h"], at(0)).await;
    let claimed = worker.claim(2, at(0)).await;
    assert_eq!(claimed.len(), 2);
    assert!(claimed.iter().all(|one| one.event.payload == payload));
    worker.close(at(0)).await;
}
