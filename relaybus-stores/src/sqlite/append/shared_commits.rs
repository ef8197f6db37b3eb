//! Lets concurrent publishes outside a transaction (`publish_detached`) share one commit, and so one sync.
//!
//! One publisher at a time, the *leader*, writes the batches that have queued since the previous leader began. No publisher
//! waits for others to arrive, so a single publisher still takes one round trip.
//!
//! **Invariant:** a publisher succeeds only after its batch has committed, and fails only as it would have failed alone.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | A statement or the commit fails | The transaction is rolled back, and each publisher repeats its batch alone. |
//! | An id belongs to another event | That statement writes nothing, and only its publisher gets the error. |
//! | Two batches have the same id | The second statement sees the first one's row, and reports a duplicate. |
//! | A queued publisher is cancelled | Its batch is left out, unless a leader has already taken it. |
//! | The leader is cancelled | A spawned task finishes the transaction, and reports the results. |

use std::sync::{Arc, Mutex, PoisonError};

use futures_util::future::{Either, select};
use relaybus::Result;
use relaybus::store::{AppendBatch, Appended};
use tokio::sync::oneshot;

use super::{Chunk, Publisher, STORING, call_of, chunks, is_large};
use crate::sqlite::connection::call::Outcome;
use crate::sqlite::connection::fair_lock::Role;
use crate::sqlite::connection::writer::{FinishOnDrop, Writer};
use crate::sqlite::error::reject_nested_write;
use crate::sqlite::sql::CallPosition;

/// The maximum number of batches in one transaction, which bounds how long it holds the write lock.
const MAX_BATCHES: usize = 64;
/// The maximum number of events in a batch that shares a commit. A larger one already spreads the cost of its own.
const MAX_EVENTS: usize = 8;

/// The batches that wait for a leader.
#[derive(Debug, Default)]
pub(super) struct SharedCommits {
    queue: Mutex<Vec<Queued>>,
    leader: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug)]
struct Queued {
    batch: AppendBatch,
    /// Dropping this tells the publisher to write its batch alone.
    outcomes: oneshot::Sender<Vec<Outcome>>,
}

impl Publisher {
    /// Like [`Self::append_at_once`], in a transaction that concurrent calls may share.
    pub(in crate::sqlite) async fn append_shared(
        self: &Arc<Self>,
        batch: &AppendBatch,
    ) -> Result<Option<Appended>> {
        let (connections, shared) = (&self.db.connections, &self.shared_commits);
        if batch.events.len() > MAX_EVENTS || batch.events.iter().any(is_large) {
            return self.append_at_once(batch).await;
        }
        if let Ok(_leading) = shared.leader.try_lock() {
            return self.append_at_once(batch).await;
        }
        reject_nested_write(connections.database())
            .map_err(|error| connections.error(STORING, error))?;
        let _place = connections.gate().place();
        let (outcomes, mut written) = oneshot::channel();
        shared.queue().push(Queued {
            batch: batch.clone(),
            outcomes,
        });
        loop {
            let turn = std::pin::pin!(Arc::clone(&shared.leader).lock_owned());
            let leading = match select(&mut written, turn).await {
                Either::Left((Ok(outcomes), _)) => return self.read_alone(batch, &[outcomes]),
                Either::Left((Err(_), _)) => break,
                Either::Right((leading, _)) => leading,
            };
            let publisher: Arc<Self> = Arc::clone(self);
            FinishOnDrop::new(async move {
                publisher.write_queued().await;
                drop(leading);
            })
            .await;
        }
        self.append_at_once(batch).await
    }

    async fn write_queued(&self) {
        let group: Vec<Queued> = {
            let mut queue = self.shared_commits.queue();
            queue.retain(|queued| !queued.outcomes.is_closed());
            let count: usize = queue.len().min(MAX_BATCHES);
            queue.drain(..count).collect()
        };
        let calls = group
            .iter()
            .enumerate()
            .filter_map(|(index, Queued { batch, .. })| {
                let chunk: Chunk<'_> = chunks(&batch.events).next()?;
                Some(call_of(
                    &self.db.sql,
                    &chunk,
                    batch,
                    CallPosition::of(index, group.len()),
                ))
            });
        let calls = Vec::from_iter(calls);
        let writer: &Writer = self.db.connections.writer();
        let results = writer
            .run(Role::Foreground, calls)
            .await
            .unwrap_or_default();
        for (queued, outcomes) in group.into_iter().zip(results) {
            drop(queued.outcomes.send(outcomes));
        }
    }
}

impl SharedCommits {
    fn queue(&self) -> std::sync::MutexGuard<'_, Vec<Queued>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
