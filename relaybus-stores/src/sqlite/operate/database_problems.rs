//! Reports a transaction that holds the write lock, and a reader that keeps the write-ahead log above its limit.

use std::sync::Arc;
use std::time::Duration;

use relaybus::store::operate::{DatabaseProblem, Waiters};
use relaybus::{Result, clock::Timestamp};

use super::Operator;
use crate::background::{elapsed_since, instant, sleep, spawn_blocking};
use crate::sqlite::connection::neighbours;

const MIB: u64 = 1024 * 1024;
/// How long a transaction must hold the write lock to be reported. It is above one second, because a transactional
/// handler with `batch` can normally keep its transaction open for about that long.
const LONG_LOCK: Duration = Duration::from_secs(2);
const FIRST_INTERVAL: Duration = Duration::from_millis(20);

pub(super) async fn held_locks(
    store: &Operator,
    _now: Timestamp,
) -> Result<Vec<(Waiters, DatabaseProblem)>> {
    let held = held_lock(store).await;
    let held = held.map_err(|error| store.db.connections.error("check the write lock", error))?;
    Ok(Vec::from_iter(
        held.map(|problem| (Waiters::Workers, problem)),
    ))
}

/// Reports the process that holds the write lock, if no transaction commits for [`LONG_LOCK`]. Returns `None` as soon
/// as the lock is free or a transaction commits.
async fn held_lock(store: &Operator) -> sqlx::Result<Option<DatabaseProblem>> {
    let writer = async || {
        let path = Arc::clone(store.db.connections.path());
        spawn_blocking(move || neighbours::writer(&path))
            .await
            .ok()?
    };
    // `data_version` changes when another connection commits. Its values are comparable only within one connection.
    let mut connection = store.admin_pool.acquire().await?;
    let version = || sqlx::query_scalar::<_, i64>("PRAGMA data_version");
    let first: i64 = version().fetch_one(&mut *connection).await?;
    let began = instant();
    while let Some((id, name)) = writer().await
        && version().fetch_one(&mut *connection).await? == first
    {
        let held: Duration = elapsed_since(began);
        if held >= LONG_LOCK {
            let detail: String = format!(
                "Process {id} ({name:?}) has held it for at least {} seconds without a commit. Publishers and workers wait for it, \
                 and their writes fail after five seconds. No stored event is lost. \
                 Workers cannot renew their leases or their reports meanwhile, so they can appear to be gone. \
                 Look for a migration, a slow transactional handler or a `sqlite3` shell, and let its transaction end.",
                LONG_LOCK.as_secs()
            );
            let problem = DatabaseProblem::new("A transaction is holding the write lock", detail);
            return Ok(Some(problem));
        }
        // The intervals double, because finding the lock's holder reads `/proc/locks`, which briefly blocks all file
        // locking on the system.
        sleep(held.max(FIRST_INTERVAL).min(LONG_LOCK - held)).await;
    }
    Ok(None)
}

pub(super) async fn large_log(store: &Operator, _now: Timestamp) -> Result<Vec<DatabaseProblem>> {
    let (size, limit): (u64, u64) = (store.db.schema.log_size(), store.db.options.log_limit);
    if size <= limit {
        return Ok(Vec::new());
    }
    // A long read transaction makes the write-ahead log grow, but the log also stays large after that reader has
    // finished. To find out whether a reader is still active, run a checkpoint: such a reader keeps it from copying all
    // frames. A passive checkpoint changes no data, and does not block readers or writers.
    let (_, frames, copied): (i64, i64, i64) = sqlx::query_as("PRAGMA wal_checkpoint(PASSIVE)")
        .fetch_one(&store.admin_pool)
        .await
        .map_err(|error| {
            store
                .db
                .connections
                .error("check the write-ahead log", error)
        })?;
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
