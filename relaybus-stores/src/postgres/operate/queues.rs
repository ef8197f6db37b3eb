//! Counts each handler's deliveries, using the same indexes as a claim.

use relaybus::store::operate::{Count, Counting, Queue};
use relaybus::{Result, clock::Timestamp, registry::HandlerId};
use sqlx::Row;

use super::{Operator, rows};
use crate::postgres::dispatch::scan::low_water_marks::{FULL_EVERY, LowWaterMarks};
use crate::postgres::encoding::args::{Binds, Time, bigint};
use crate::postgres::encoding::decode;

pub(super) async fn count(
    store: &Operator,
    counting: Counting,
    now: Timestamp,
) -> Result<Vec<Queue>> {
    let counted = counting.limit();
    let binds = Binds::default()
        .bind("now", Time::from(now))
        .bind("counted", bigint(counted))
        .bind("exact", counting == Counting::Exact);
    let binds: Binds = current_marks(store, now).await?.bind(binds);
    let query = store.query("count deliveries", &store.db.sql.queues, binds);
    let queues = query.timeout_for(counting).fetch(|row| {
        let mut queue = Queue::new(decode::handler(row, "name")?);
        queue.waiting = rows::count(row, "waiting", counted)?;
        queue.later = rows::count(row, "later", counted)?;
        queue.processing = rows::number(row, "processing")?;
        queue.dead = rows::count(row, "dead", counted)?;
        let oldest: Option<Time> = row.try_get_unchecked("oldest")?;
        queue.oldest_due_at = oldest.map(Timestamp::from);
        Ok((row.try_get("unfinished")? || !queue.dead.is_zero()).then_some(queue))
    });
    Ok(queues.await?.into_iter().flatten().collect())
}

/// Advances and returns the low-water marks of all handlers: the due times from which a count can start, to skip dead
/// index entries. There are marks only if a session of this process has found that vacuum is held back.
async fn current_marks(store: &Operator, now: Timestamp) -> Result<LowWaterMarks> {
    let Some(mut marks) = store.sessions.count_marks().clone() else {
        return Ok(LowWaterMarks::default());
    };
    let query = store.query(
        "count deliveries",
        &store.db.sql.survey,
        marks.survey(None, now, FULL_EVERY),
    );
    let mut found: Vec<LowWaterMarks> = query.fetch(|row| marks.after(row, now)).await?;
    let marks: LowWaterMarks = found.pop().unwrap_or_default();
    if let Some(kept) = store.sessions.count_marks().as_mut() {
        kept.clone_from(&marks);
    }
    Ok(marks)
}

pub(super) async fn retries(
    store: &Operator,
    handler: &HandlerId,
    after: Timestamp,
    counting: Counting,
) -> Result<Count> {
    let counted: u64 = counting.limit();
    let binds = Binds::default()
        .bind("handler", handler.as_str())
        .bind("after", Time::from(after))
        .bind("counted", bigint(counted));
    let query = store.query("count deliveries", &store.db.sql.count_retries, binds);
    let counts = query.timeout_for(counting).fetch(|row| {
        let unkeyed: u64 = rows::number(row, "unkeyed")?;
        let unkeyed = Count::among(unkeyed, rows::number(row, "read")?, counted);
        Ok(rows::count(row, "keyed", counted)? + unkeyed)
    });
    Ok(counts.await?.pop().unwrap_or_default())
}

pub(super) async fn completed(store: &Operator) -> Result<u64> {
    let statement = &store.db.sql.count_completed;
    let query = store.query("count deliveries", statement, Binds::default());
    let query = query.timeout_for(Counting::Exact);
    let counts = query.fetch(|row| rows::number(row, "completed"));
    Ok(counts.await?.pop().unwrap_or(0))
}
