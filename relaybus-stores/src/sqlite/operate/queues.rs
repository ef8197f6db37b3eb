//! Admin queries that count each handler's deliveries by state.

use relaybus::store::operate::{Count, Counting, Queue};
use relaybus::{Result, clock::Timestamp, registry::HandlerId};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use super::Operator;
use crate::sqlite::encoding::args::{Binds, integer};

pub(super) async fn queues(
    store: &Operator,
    counting: Counting,
    now: Timestamp,
) -> Result<Vec<Queue>> {
    let max = counting.limit();
    let binds = Binds::default()
        .with("now", now.as_micros())
        .with("most", integer(max))
        .with("exact", counting == Counting::Exact);
    let read = |row: &SqliteRow| queue(row, max, now);
    store.fetch(&store.db.sql.operate.queues, binds, read).await
}

pub(super) async fn retries(
    store: &Operator,
    handler: &HandlerId,
    after: Timestamp,
    counting: Counting,
) -> Result<Count> {
    let max: u64 = counting.limit();
    let binds = Binds::default()
        .with("handler", handler.as_str())
        .with("after", after.as_micros())
        .with("most", integer(max));
    let read = |row: &SqliteRow| {
        let (retries, read): (u64, u64) = (row.try_get(0)?, row.try_get(1)?);
        Ok(Count::among(retries, read, max))
    };
    let counts = store.fetch(&store.db.sql.operate.count_retries, binds, read);
    Ok(counts.await?.pop().unwrap_or_default())
}

pub(super) async fn completed(store: &Operator) -> Result<u64> {
    let statement = &store.db.sql.operate.count_completed;
    let counts = store.fetch(statement, Binds::default(), |row| row.try_get(0));
    Ok(counts.await?.pop().unwrap_or(0))
}

fn queue(row: &SqliteRow, max: u64, now: Timestamp) -> sqlx::Result<Queue> {
    let count = |name: &str| row.try_get(name).map(|found| Count::up_to(found, max));
    let followers: u64 = row.try_get("followers")?;
    let later: u64 = row.try_get("later_followers")?;
    // If the query stopped at its limit, the unread followers may or may not be due, so both counts are lower bounds.
    let of_followers = |some: u64| Count::among(some, followers, max);
    let mut queue = Queue::new(HandlerId::stored(row.try_get("handler")?));
    queue.waiting = count("due")? + of_followers(followers - later);
    queue.later = count("later")? + of_followers(later);
    queue.processing = row.try_get("processing")?;
    queue.dead = count("dead")?;
    let oldest: [Option<i64>; 2] = [row.try_get("oldest")?, row.try_get("oldest_follower")?];
    let oldest = oldest.into_iter().flatten().min();
    queue.oldest_due_at = oldest.map(Timestamp::from_micros).filter(|at| *at <= now);
    Ok(queue)
}
