//! Lets concurrent publishes outside a transaction (`publish_detached`), also of timers, share one commit, and so one sync.
//!
//! One publisher at a time, the *leader*, writes the batches that have queued since the previous leader began. No publisher
//! waits for others to arrive, so a single publisher still takes one round trip.
//!
//! **Invariant:** a publisher succeeds only after its batch has committed, and fails only as it would have failed alone.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | A statement or the commit fails | The transaction is rolled back, and each publisher repeats its batch alone. |
//! | The sync after the commit fails | Each publisher gets that error, and repeats nothing. |
//! | An id belongs to another event | That statement writes nothing, and only its publisher gets the error. |
//! | Two batches have the same id | The second statement sees the first one's row, and reports a duplicate. |
//! | A timer's `max_wait` has passed | That statement writes nothing, and the bus publishes the event in a transaction. |
//! | A queued publisher is cancelled | Its batch is left out, unless a leader has already taken it. |
//! | The leader is cancelled | A spawned task finishes the transaction, and reports the results. |

use std::sync::{Arc, Mutex};

use futures_util::future::{Either, select};
use relaybus::Result;
use relaybus::store::{AppendBatch, Appended};
use tokio::sync::oneshot;

use super::{Publisher, STORING, call_of, chunks, is_large};
use crate::background::lock;
use crate::sqlite::connection::call::{Call, Outcome};
use crate::sqlite::connection::log_sync::SyncFailed;
use crate::sqlite::connection::turns::Role;
use crate::sqlite::connection::writer::{FinishOnDrop, Writer};
use crate::sqlite::encoding::args::Binds;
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
    write: Write,
    /// Dropping this tells the publisher to write its batch alone.
    outcomes: oneshot::Sender<Result<Vec<Outcome>, SyncFailed>>,
}

#[derive(Debug)]
enum Write {
    Events(AppendBatch),
    Timer(Binds),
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
        let outcomes = self.queue_and_write(Write::Events(batch.clone())).await;
        match outcomes.map_err(|error| connections.error(STORING, error))? {
            Some(outcomes) => self.read_alone(batch, &[outcomes]),
            None => self.append_at_once(batch).await,
        }
    }

    /// Runs `put_timer` in a transaction that concurrent calls may share. Returns no outcomes if that was rolled back.
    pub(super) async fn write_timer_shared(
        self: &Arc<Self>,
        binds: Binds,
    ) -> sqlx::Result<Vec<Outcome>> {
        let Ok(_leading) = self.shared_commits.leader.try_lock() else {
            return Ok(self
                .queue_and_write(Write::Timer(binds))
                .await?
                .unwrap_or_default());
        };
        let calls = vec![self.timer_call(binds, CallPosition::Whole)];
        let results = self.db.connections.writer().run(Role::Foreground, calls);
        Ok(results.await?.pop().unwrap_or_default())
    }

    /// Returns `None` if the shared transaction was rolled back.
    async fn queue_and_write(self: &Arc<Self>, write: Write) -> sqlx::Result<Option<Vec<Outcome>>> {
        let (connections, shared) = (&self.db.connections, &self.shared_commits);
        reject_nested_write(connections.database())?;
        let _place = connections.gate().place();
        let (outcomes, mut written) = oneshot::channel();
        lock(&shared.queue).push(Queued { write, outcomes });
        loop {
            let turn = std::pin::pin!(Arc::clone(&shared.leader).lock_owned());
            let leading = match select(&mut written, turn).await {
                Either::Left((outcomes, _)) => return Ok(outcomes.ok().transpose()?),
                Either::Right((leading, _)) => leading,
            };
            let publisher: Arc<Self> = Arc::clone(self);
            FinishOnDrop::new(async move {
                publisher.write_queued().await;
                drop(leading);
            })
            .await;
        }
    }

    async fn write_queued(&self) {
        let group: Vec<Queued> = {
            let mut queue = lock(&self.shared_commits.queue);
            queue.retain(|queued| !queued.outcomes.is_closed());
            let count: usize = queue.len().min(MAX_BATCHES);
            queue.drain(..count).collect()
        };
        let (count, mut calls, mut senders) = (group.len(), Vec::new(), Vec::new());
        for (index, Queued { write, outcomes }) in group.into_iter().enumerate() {
            let position = CallPosition::of(index, count);
            calls.extend(match write {
                Write::Events(batch) => (chunks(&batch.events).next())
                    .map(|chunk| call_of(&self.db.sql, &chunk, &batch, position)),
                Write::Timer(binds) => Some(self.timer_call(binds, position)),
            });
            senders.push(outcomes);
        }
        let writer: &Writer = self.db.connections.writer();
        let results = writer.run(Role::Foreground, calls).await;
        let results: Vec<Result<Vec<Outcome>, SyncFailed>> = match results {
            Ok(results) => results.into_iter().map(Ok).collect(),
            Err(error) => (0..count)
                .filter_map(|_| SyncFailed::of(&error).cloned().map(Err))
                .collect(),
        };
        for (sender, outcomes) in senders.into_iter().zip(results) {
            drop(sender.send(outcomes));
        }
    }

    fn timer_call(&self, binds: Binds, position: CallPosition) -> Call {
        let [begin, commit] = position.parts();
        let statement = self
            .db
            .sql
            .variant("put_timer", &[begin, ("alone", 1), commit]);
        Call::new(&statement, binds)
    }
}
