//! Groups and counts dead letters by error group (`error_id`, called "kind" in the code). The queries seek from one
//! group to the next in an index.

use relaybus::store::operate::{Count, Counting, DeadGroup, DeadRange, ErrorId};
use relaybus::{Result, clock::Timestamp, registry::HandlerId};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use crate::sqlite::encoding::args::{Binds, integer};
use crate::sqlite::inner::Inner;

pub(super) async fn groups(
    store: &Inner,
    handler: Option<&HandlerId>,
    counted: u64,
    limit: usize,
) -> Result<Vec<DeadGroup>> {
    let sql = &store.sql.operate;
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
    store.ask(statement, binds, group).await
}

pub(super) async fn count(store: &Inner, range: &DeadRange, counting: Counting) -> Result<Count> {
    let most = counting.limit();
    let binds = range_binds(range, i32::MIN).with("most", integer(most));
    let count = |row: &SqliteRow| {
        let (found, kinds): (u64, u64) = (row.try_get(0)?, row.try_get(1)?);
        Ok(if kinds < most {
            Count::up_to(found, most)
        } else {
            Count::AtLeast(found)
        })
    };
    let counts = store.ask(&store.sql.operate.count_dead, binds, count);
    Ok(counts.await?.pop().unwrap_or_default())
}

/// Returns the binds for a range of dead letters. If the range names no error group, they cover all groups from
/// `first_kind` upward.
pub(super) fn range_binds(range: &DeadRange, first_kind: i32) -> Binds {
    let kind = range.error_id.map(|kind| kind.0);
    Binds::default()
        .with("handler", range.handler.as_str())
        .with("first_kind", kind.unwrap_or(first_kind))
        .with("last_kind", kind.unwrap_or(i32::MAX))
        .with("since", range.died.start().as_micros())
        .with("until", range.died.end().as_micros())
}
