//! Claims deliveries for *scheduled* handlers: those whose deliveries are divided into queues by priority and tenant.
//! The dispatcher chooses the queues.
//!
//! A claim from queues is an ordinary dispatch cycle whose candidates come from the table `queued`. That table lists
//! all claimable deliveries of a scheduled handler: those without a key, and the head of each key. A claim that does
//! not use queues therefore skips scheduled handlers.

use relaybus::event::Priority;
use relaybus::store::Run;
use relaybus::store::queues::{QueueClaim, QueueEntry, QueueId, QueueSearch, SEARCH_STEP};
use relaybus::{Result, clock::Timestamp};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use crate::sqlite::dispatch::Sessions;
use crate::sqlite::dispatch::lease::paused::KeyList;
use crate::sqlite::encoding::args::{Binds, integer, json_list};

impl Sessions {
    pub(super) async fn search_queues(
        &self,
        search: &QueueSearch,
        now: Timestamp,
    ) -> Result<Vec<QueueEntry>> {
        let binds = Binds::default()
            .with("handler", search.handler.as_str())
            .with("limit", integer(SEARCH_STEP));
        let (statement, binds) = match &search.after {
            None => (
                &self.db.sql.queues.oldest_queued,
                binds.with("now", now.as_micros()),
            ),
            Some(after) => (
                &self.db.sql.queues.first_of_queues,
                binds.with("after", after.as_str()),
            ),
        };
        self.db.connections.read_all(statement, binds, entry).await
    }
}

fn entry(row: &SqliteRow) -> sqlx::Result<QueueEntry> {
    let queue = QueueId::stored(row.try_get(0)?);
    let due_at = Timestamp::from_micros(row.try_get(1)?);
    Ok(QueueEntry::new(queue, due_at))
}

/// Binds the parameters of the SQL fragment `queued_candidates`, which selects due deliveries from the priority and
/// tenant queues that the dispatcher chose. The statement has room for `padded` queues, and each unused place gets a
/// null name and a limit of 0.
pub(super) fn bind(binds: &mut Binds, claim: &QueueClaim, paused: KeyList, padded: usize) {
    binds.push("handler", claim.handler.as_str());
    let skipped = json_list(claim.skipped_tenants.iter().map(String::as_str));
    binds.push("skipped", skipped);
    binds.push("paused", paused);
    for index in 0..padded {
        let read = claim.reads.get(index);
        // `read.after` is a position at which the dispatcher suggests resuming the scan. Only the high-priority queue
        // resumes there: all tenants share it, so a scan from the start would reread the deliveries of rate-limited
        // tenants. The other queues are read from the start, which costs nothing extra, because SQLite keeps no index
        // entries of deleted rows.
        //
        // Resuming would even be wrong for the default queue (normal priority, no tenant). That queue also holds each
        // ordering key's first pending delivery. When that delivery completes, the key's next delivery enters the
        // queue, and its due time can lie before `read.after`.
        let cursor = read
            .filter(|read| read.queue.priority() == Priority::High)
            .and_then(|read| read.after);
        binds.push("reads.queue", read.map(|read| read.queue.as_str()));
        let from = cursor.map_or(i64::MIN, |(due_at, _)| due_at.as_micros());
        binds.push("reads.from", from);
        binds.push("reads.limit", read.map_or(0, |read| integer(read.limit)));
    }
}

/// Records on the first delivery of each run which queue it came from: the default queue (normal priority, no tenant)
/// if the delivery has an ordering key, otherwise the queue that its headers name. This must match the SQL triggers
/// that fill the table `queued`.
pub(super) fn name_queues(runs: &mut [Run]) {
    for head in runs.iter_mut().filter_map(|run| run.deliveries.first_mut()) {
        head.queue = Some(match head.lease.key {
            Some(_) => QueueId::default(),
            None => QueueId::of(&head.event.headers),
        });
    }
}
