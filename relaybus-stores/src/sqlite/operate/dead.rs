//! Groups and counts dead letters by error group (`error_id`, called "kind" in the code). The queries seek from one
//! group to the next in an index.

use relaybus::store::operate::{Count, Counting, DeadGroup, DeadRange, ErrorId};
use relaybus::{Result, clock::Timestamp, registry::HandlerId};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use super::Operator;
use crate::sqlite::encoding::args::{Binds, integer};

pub(super) async fn groups(
    store: &Operator,
    handler: Option<&HandlerId>,
    counted: u64,
    limit: usize,
) -> Result<Vec<DeadGroup>> {
    let sql = &store.db.sql.operate;
    let binds = Binds::default()
        .with("most", integer(counted))
        .with("limit", integer(limit));
    let (statement, binds) = match handler {
        Some(handler) => (
            &sql.dead_groups_of_handler,
            binds.with("handler", handler.as_str()),
        ),
        None => (&sql.dead_groups, binds),
    };
    let group = |row: &SqliteRow| {
        Ok(DeadGroup {
            handler: HandlerId::stored(row.try_get(0)?),
            error_id: ErrorId(row.try_get(1)?),
            count: Count::up_to(row.try_get(2)?, counted),
            first_at: Timestamp::from_micros(row.try_get(3)?),
            last_at: Timestamp::from_micros(row.try_get(4)?),
        })
    };
    store.fetch(statement, binds, group).await
}

pub(super) async fn count(
    store: &Operator,
    range: &DeadRange,
    counting: Counting,
) -> Result<Count> {
    let max = counting.limit();
    let binds = range_binds(range, i32::MIN).with("most", integer(max));
    let count = |row: &SqliteRow| {
        let (found, error_groups): (u64, u64) = (row.try_get(0)?, row.try_get(1)?);
        Ok(if error_groups < max {
            Count::up_to(found, max)
        } else {
            Count::AtLeast(found)
        })
    };
    let counts = store.fetch(&store.db.sql.operate.count_dead, binds, count);
    Ok(counts.await?.pop().unwrap_or_default())
}

/// Returns the binds for a range of dead letters. If the range names no error group, they cover all groups from
/// `first_error_id` upward.
pub(super) fn range_binds(range: &DeadRange, first_error_id: i32) -> Binds {
    let error_id = range.error_id.map(|error_id| error_id.0);
    Binds::default()
        .with("handler", range.handler.as_str())
        .with("first_kind", error_id.unwrap_or(first_error_id))
        .with("last_kind", error_id.unwrap_or(i32::MAX))
        .with("since", range.died.start().as_micros())
        .with("until", range.died.end().as_micros())
}
