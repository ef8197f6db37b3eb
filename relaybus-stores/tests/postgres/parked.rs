//! Parked keys: their cost for other keys, and events that are unreadable or missing.

use std::sync::Arc;

use relaybus::store::EventStore;

use crate::admin_kit::{Desk, open};
use crate::kit::connect;
use crate::parked_keys::{
    Blocker, an_unreadable_event_parks_its_key, block_keys, drain_other_keys,
};

/// Returns the live rows that have been read from the deliveries table, directly or through an index. Old row versions
/// are left out, because their number depends on the snapshots of other tests. A connection reports its counts when it
/// ends, so this closes the store and opens a new one.
pub async fn rows_read(desk: &mut Desk) -> i64 {
    const READ: &str = "SELECT sum(pg_stat_get_tuples_fetched(oid)
            + CASE relkind WHEN 'r' THEN pg_stat_get_tuples_returned(oid) ELSE 0 END)::bigint FROM pg_class
        WHERE relnamespace = $1::regnamespace AND relname ~ 'deliveries'";
    desk.close_and_await_statistics().await;
    desk.store = open(&desk.schema);
    desk.store.parts().backend.verify().await.unwrap();
    let read = sqlx::query_scalar(READ).bind(&desk.schema.name);
    read.fetch_one(&mut connect().await).await.unwrap()
}

#[tokio::test]
async fn claims_read_at_most_one_more_row_per_parked_key_than_per_retrying_key() {
    let mut costs = Vec::new();
    for blocker in [Blocker::Retry, Blocker::ParkedDeadLetter] {
        let mut desk = Desk::new().await;
        desk.run("ALTER TABLE @deliveries SET (autovacuum_enabled = off)")
            .await;
        block_keys(&Arc::new(desk.store.clone()), blocker, 10_000).await;
        let before = rows_read(&mut desk).await;
        let turns = drain_other_keys(&Arc::new(desk.store.clone()), blocker).await;
        costs.push((turns, rows_read(&mut desk).await - before));
    }
    println!("cycles and rows: {costs:?}");
    let (retrying, parked) = (costs[0], costs[1]);
    assert!(parked.0 <= retrying.0, "{costs:?}");
    assert!((1..=retrying.1 + 10_000).contains(&parked.1), "{costs:?}");
}

#[tokio::test]
async fn an_unreadable_or_missing_event_is_parked() {
    for damage in [
        "UPDATE @events SET correlation_id = '\\x0102' WHERE type = 'damaged'",
        "DELETE FROM @events WHERE type = 'damaged'",
    ] {
        let desk = Desk::new().await;
        let damage = async { drop(desk.run(damage).await) };
        an_unreadable_event_parks_its_key(&Arc::new(desk.store.clone()), damage).await;
    }
}
