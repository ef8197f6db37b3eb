//! How much the store reads to purge events, erase payloads or close a session when its tables are large.

use std::ops::Range;

use relaybus::event::EventId;
use relaybus::store::{EraseRequest, EventStore, PurgeRequest, stable_hash};
use sqlx::AssertSqlSafe;

use crate::admin_kit::{Desk, open};
use crate::kit::{Worker, at, connect};

const EVENTS: i64 = 20_000;
const REVISION_3: &str =
    "DROP INDEX @events_age; ALTER TABLE @deliveries DROP CONSTRAINT relaybus_deliveries_pkey;
    DELETE FROM @meta WHERE name = 'revision'";

/// Stores one event per minute, in the given physical order. Odd ones have a key. Autovacuum is off, also for the BRIN
/// index, because its reads would be counted.
async fn retained(order: &str) -> Desk {
    let desk: Desk = Desk::new().await;
    desk.run(&format!(
        "ALTER TABLE @events SET UNLOGGED, SET (autovacuum_enabled = off);
         ALTER TABLE @deliveries SET UNLOGGED, SET (autovacuum_enabled = off);
         SELECT setval('@numbers', {EVENTS}); INSERT INTO @handlers VALUES (1, 'h', decode(repeat('00', 256), 'hex'));
         INSERT INTO @events (id, created_at, sequence, key, handlers, type, source, payload)
           SELECT decode('01890000000070008000' || lpad(to_hex(n), 12, '0'), 'hex'), timestamptz '2026-01-01Z' + n * interval '1 min',
             CASE n % 2 WHEN 1 THEN n END, CASE n % 2 WHEN 1 THEN 'k' END, '{{1}}', 't', 's', json_build_array(n, repeat('x', 1000))
           FROM generate_series(0, {EVENTS} - 1) n ORDER BY {order};
         ANALYZE @events (id, created_at), @event_completions, @deliveries; SET application_name = '{}'", desk.schema.name
    )).await;
    desk
}

/// Runs SQL on a connection that `reading` waits for, so that these reads are not counted in the next measurement.
async fn change(desk: &Desk, text: &str) {
    desk.run(&format!(
        "SET application_name = '{}'; {text}",
        desk.schema.name
    ))
    .await;
}

/// Adds a pending delivery to each event whose number `n` meets the condition.
async fn backlog(desk: &Desk, condition: &str) {
    let key: i64 = stable_hash("k").cast_signed();
    change(
        desk,
        &format!(
            "INSERT INTO @deliveries (id, event_id, handler, lane, available_at, sequence, key)
         SELECT n, id, 1, 0, created_at, sequence, CASE key WHEN 'k' THEN {key} END
         FROM (SELECT *, (payload ->> 0)::int AS n FROM @events) e WHERE {condition}"
        ),
    )
    .await;
}

/// Runs `work` on a new store. Returns the buffers read from the events and deliveries tables, and the delivery rows
/// read.
async fn reading(desk: &mut Desk, work: impl AsyncFnOnce(&Desk)) -> (i64, i64) {
    let before: (i64, i64) = totals(desk).await;
    work(desk).await;
    let after: (i64, i64) = totals(desk).await;
    (after.0 - before.0, after.1 - before.1)
}

async fn totals(desk: &mut Desk) -> (i64, i64) {
    const READ: &str = "SELECT sum(pg_stat_get_blocks_fetched(oid))::bigint,
        sum(pg_stat_get_tuples_returned(oid)) FILTER (WHERE relname ~ 'deliveries')::bigint
        FROM pg_class WHERE relnamespace = $1::regnamespace AND relname ~ 'event|deliveries'";
    desk.close_and_await_statistics().await;
    desk.store = open(&desk.schema);
    let read = sqlx::query_as(READ).bind(&desk.schema.name);
    read.fetch_one(&mut connect().await).await.unwrap()
}

/// Purges the events numbered below `end`, and asserts that `expected` of them are deleted.
async fn purge(desk: &Desk, end: i64, expected: u64) {
    let mut request: PurgeRequest = PurgeRequest::new(100);
    request.completed_before = Some(at(end * 60 + 3_600));
    let (mut events, mut more): (u64, bool) = (0, true);
    while more {
        let purged = desk.store.parts().retention.purge(&request).await.unwrap();
        (events, more) = (events + purged.events, purged.more);
    }
    assert_eq!(events, expected);
}

async fn erase(desk: &Desk, numbers: Range<i64>, keeps_dead: bool) -> u64 {
    let ids: Vec<EventId> = numbers
        .map(|n| EventId::new(format!("01890000-0000-7000-8000-{n:012x}")).unwrap())
        .collect();
    let mut request: EraseRequest<'_> = EraseRequest::new(&ids);
    request.keeps_dead = keeps_dead;
    desk.store
        .parts()
        .retention
        .erase_payloads(&request)
        .await
        .unwrap()
}

#[tokio::test]
async fn a_purge_reads_in_proportion_to_what_it_deletes() {
    let mut desk: Desk = retained("n").await;
    let (first, _) = reading(&mut desk, async |desk| purge(desk, 1_000, 1_000).await).await;

    // Old and new events share each range of pages, as they do once vacuum has freed purged pages.
    let mut desk: Desk = retained("n / 20 % 50, n").await;
    backlog(&desk, "n < 500 OR n >= 2000").await;
    let size: String = format!(
        "SELECT pg_relation_size('{}.relaybus_events') / 8192",
        desk.schema.name
    );
    let pages: i64 = sqlx::query_scalar(AssertSqlSafe(size))
        .fetch_one(&mut connect().await)
        .await
        .unwrap();
    // Each new connection reads the first page of every index, so several purges share that cost.
    let (empty, scanned) = reading(&mut desk, async |desk| {
        for _ in 0..10 {
            purge(desk, 0, 0).await;
        }
    })
    .await;
    let (later, _) = reading(&mut desk, async |desk| purge(desk, 1_500, 1_000).await).await;
    println!(
        "buffers: {first} at first, {later} later, {empty} for ten empty purges of {pages} pages"
    );
    assert!(first > 1_000 && later * 2 <= first * 3);
    assert!(empty / 10 <= pages / 50);
    assert!(scanned < 100, "{scanned} deliveries");

    change(&desk, REVISION_3).await;
    purge(&desk, 3_000, 500).await;
}

/// Also checks that payloads are kept while a delivery still needs them.
#[tokio::test]
async fn erasing_payloads_reads_a_large_backlog_only_once() {
    let mut desk: Desk = retained("n").await;
    backlog(&desk, "n % 10 > 1").await;
    change(&desk, "UPDATE @deliveries SET updated_at = now(), available_at = now(), dead = id % 10 > 3, parked = id = 5
        WHERE id < 2000 AND id % 10 < 6").await;
    let (_, rows) = reading(&mut desk, async |desk| {
        for call in 0..20 {
            assert_eq!(erase(desk, call * 100..(call + 1) * 100, true).await, 20);
        }
    })
    .await;
    println!("20 calls read {rows} deliveries");
    assert!((1..2 * EVENTS).contains(&rows));
    desk.store.parts().backend.verify().await.unwrap();
    assert_eq!(erase(&desk, 0..100, false).await, 19, "dead and not parked");

    // Release 0.1.0 delays a delivery without setting `updated_at`.
    change(
        &desk,
        "UPDATE @deliveries SET available_at = now() WHERE id = 6",
    )
    .await;
    desk.store
        .parts()
        .retention
        .unerased_events(None)
        .await
        .unwrap();
    assert_eq!(erase(&desk, 0..100, true).await, 0);
}

#[tokio::test]
async fn closing_a_session_reads_only_its_own_deliveries() {
    let mut desk: Desk = retained("n").await;
    backlog(&desk, "n % 2 = 0").await;
    let claim_and_close = async |desk: &Desk| {
        let mut worker: Worker = Worker::new(&desk.store, &["h"], at(EVENTS * 60)).await;
        assert_eq!(worker.claim(1, at(EVENTS * 60)).await.len(), 6);
        worker.close(at(EVENTS * 60)).await;
    };
    let (_, rows) = reading(&mut desk, claim_and_close).await;
    change(&desk, REVISION_3).await;
    let (_, scanned) = reading(&mut desk, claim_and_close).await;
    println!("{rows} deliveries read, and {scanned} without the primary key");
    assert!((1..1_000).contains(&rows));
    assert_eq!(
        desk.only("01890000-0000-7000-8000-000000000000")
            .await
            .claims,
        2
    );
}
