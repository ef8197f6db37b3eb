//! Queries dead letters by error group. A query for all groups costs one index lookup per group.

use relaybus::store::operate::{Count, Counting, DeadGroup, DeadRange, ErrorId};
use relaybus::{Result, registry::HandlerId};
use sqlx::Row;

use super::{Operator, rows};
use crate::postgres::encoding::args::{Binds, Time, bigint};
use crate::postgres::encoding::decode;

const COUNTING: &str = "count dead letters";

pub(super) async fn groups(
    store: &Operator,
    handler: Option<&HandlerId>,
    counted: u64,
    limit: usize,
) -> Result<Vec<DeadGroup>> {
    let binds = Binds::default()
        .bind("handler", handler.map(HandlerId::as_str))
        .bind("first_kind", i32::MIN)
        .bind("last_kind", i32::MAX)
        // Read at least one dead letter per error group, because the oldest one provides the group's `first_at`.
        .bind("counted", bigint(counted.max(1)))
        .bind("limit", bigint(limit));
    let query = store.query(COUNTING, &store.db.sql.dead_groups, binds);
    let groups = query.fetch(|row| {
        Ok(DeadGroup {
            handler: decode::handler(row, "name")?,
            error_id: ErrorId(row.try_get("kind")?),
            count: rows::count(row, "letters", counted)?,
            first_at: decode::time(row, "first_at")?,
            last_at: decode::time(row, "last_at")?,
        })
    });
    groups.await
}

pub(super) async fn count(
    store: &Operator,
    range: &DeadRange,
    counting: Counting,
) -> Result<Count> {
    let counted = counting.limit();
    let binds = range_binds(range, i32::MIN).bind("counted", bigint(counted));
    let query = store
        .query(COUNTING, &store.db.sql.count_dead, binds)
        .timeout_for(counting);
    let counts = query.fetch(|row| rows::count(row, "letters", counted));
    Ok(counts.await?.pop().unwrap_or_default())
}

/// The bind parameters that select the dead letters in `range`. If the range is not limited to one error group, it
/// covers all error fingerprints from `first_error_id` upwards.
pub(super) fn range_binds(range: &DeadRange, first_error_id: i32) -> Binds {
    Binds::default()
        .bind("handler", range.handler.as_str())
        .bind(
            "first_kind",
            range.error_id.map_or(first_error_id, |id| id.0),
        )
        .bind("last_kind", range.error_id.map_or(i32::MAX, |id| id.0))
        .bind("from", Time::from(*range.died.start()))
        .bind("to", Time::from(*range.died.end()))
}
