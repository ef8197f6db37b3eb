//! Reports a reader that keeps the write-ahead log above its limit.

use relaybus::store::operate::DatabaseProblem;
use relaybus::{Result, clock::Timestamp};

use crate::sqlite::inner::Inner;

const MIB: u64 = 1024 * 1024;

pub(super) async fn list(store: &Inner, _now: Timestamp) -> Result<Vec<DatabaseProblem>> {
    let (size, limit): (u64, u64) = (store.log_size(), store.builder.log_limit);
    if size <= limit {
        return Ok(Vec::new());
    }
    // The file also stays large after its reader has gone. Only a checkpoint shows the difference, and a passive one
    // changes no data and does not block readers or writers.
    let (_, frames, copied): (i64, i64, i64) = sqlx::query_as("PRAGMA wal_checkpoint(PASSIVE)")
        .fetch_one(&store.operators)
        .await
        .map_err(|error| store.error("check the write-ahead log", error))?;
    if copied == frames {
        return Ok(Vec::new());
    }
    let detail: String = format!(
        "The log has {} MiB, and its limit is {} MiB. It grows with every write until the oldest read transaction ends. \
         Look for a backup, a report or a `sqlite3` shell that has the file open, and end its transaction.",
        size.div_ceil(MIB),
        limit / MIB
    );
    Ok(vec![DatabaseProblem::new(
        "A reader keeps the write-ahead log above its limit",
        detail,
    )])
}
