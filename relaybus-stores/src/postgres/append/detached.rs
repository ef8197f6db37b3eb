//! Publishing without a caller's transaction: normally one autocommit statement, with fallbacks where that is not
//! enough.
//!
//! A publish tries up to three paths, in this order:
//!
//! 1. A shared publishing connection, alone or batched with other publishes (`shared_connections`).
//! 2. A connection from the pool, where a statement may wait for locks as long as necessary. Large batches start
//!    here.
//! 3. A transaction, which adds deliveries to events that are already stored, for handlers that never had one.
//!
//! Invariant: if a statement was sent but its response was lost, the events are only resent with a statement that
//! treats an existing event as successfully stored. Events are deduplicated by id, so a successful publish is
//! stored exactly once, and a failed publish can be retried.

use std::sync::Arc;
use std::time::Duration;

use relaybus::store::{
    AppendBatch, Appended, IsolationLevel, NewEvent, StoreTransaction, TransactionOptions,
};
use relaybus::{Error, Result};

use super::Publisher;
use super::rows::{Row, all_stored, targets_of};
use super::shared_connections::{
    BatchedPublish, ConnectionPermit, MAX_BYTES, MAX_EVENTS, QueuedBatch, SendOutcome, bytes_of,
};
use crate::postgres::background::sleep;
use crate::postgres::connection::handle::{Kind, PgHandle};
use crate::postgres::connection::pooled::Pooled;
use crate::postgres::connection::silence::upload_time;
use crate::postgres::encoding::limits::check;
use crate::postgres::error::{RunError, STORING, is_conflict, store_error};
use crate::waking::WakeTargets;

/// The maximum number of tries for a publish whose transaction deadlocks with application transactions.
/// `CONFLICT_BACKOFF` is the delay after the first try, and the delay grows linearly.
const MAX_CONFLICT_TRIES: u32 = 10;
const CONFLICT_BACKOFF: Duration = Duration::from_millis(10);
const MAX_IDLE: Duration = Duration::from_secs(30);

/// Whether the batch needs a lock that another transaction may hold for a long time: that of an ordering key, or of a
/// caller-supplied event id.
fn may_wait(batch: &AppendBatch) -> bool {
    batch
        .events
        .iter()
        .any(|event| event.order_key().is_some() || !event.fresh_id)
}

/// The result of trying to store a batch with a single statement.
enum Sent {
    Stored,
    /// This try stored nothing.
    Unsent,
    /// The batch may be stored already: one of its events may exist, or the statement's outcome is unknown.
    InDoubt,
}

impl Publisher {
    pub(crate) async fn append_alone(self: &Arc<Self>, batch: &AppendBatch) -> Result<Appended> {
        check(batch)?;
        if batch.events.is_empty() {
            return Ok(Appended::default());
        }
        self.transactions
            .own_locks()
            .reject_self_deadlock(None, batch)?;
        // Behind a connection pooler the events need an explicit transaction instead of one autocommit statement, so
        // find out first whether there is a pooler.
        self.db.connections.detect_pooler().await?;
        let mut sent = self.append_by_shared(batch).await?;
        let mut share = None;
        if !matches!(sent, Sent::Stored) && may_wait(batch) {
            share = Some(self.transactions.pool_quotas().publish().await?);
            if matches!(sent, Sent::Unsent) {
                // Waiting for the permit to use a pool connection may have taken a while. Whatever kept the batch off
                // the shared connections, such as a contended ordering key, may have ended since, so try them again.
                sent = self.append_by_shared(batch).await?;
            }
        }
        if matches!(sent, Sent::Unsent) {
            sent = self.append_by_pool(batch).await?;
            self.contended_keys.remove(batch);
        }
        let new = match sent {
            Sent::Stored => return Ok(all_stored(batch)),
            Sent::Unsent => true,
            Sent::InDoubt => false,
        };
        let _until_stored = share;
        for number in 1..MAX_CONFLICT_TRIES {
            match self.append_in_transaction(batch, new).await {
                Err(error) if is_conflict(&error) => sleep(CONFLICT_BACKOFF * number).await,
                result => return result,
            }
        }
        self.append_in_transaction(batch, new).await
    }

    async fn append_in_transaction(
        self: &Arc<Self>,
        batch: &AppendBatch,
        new: bool,
    ) -> Result<Appended> {
        let events: Vec<&NewEvent> = batch.events.iter().collect();
        // Cache the handlers' numbers (the integers that stand for them in the tables) before the transaction begins,
        // because the lookup may need a second connection. Behind a pooler, each open transaction occupies a server
        // connection. If such transactions occupied all of them and each waited for a second one, they would deadlock.
        self.stored_ids_of(&events, None).await?;
        // Override the role's default isolation level. At a stricter level, the transaction could not add deliveries to
        // an event that was committed after its snapshot.
        let mut options = TransactionOptions::default();
        options.isolation = Some(IsolationLevel::ReadCommitted);
        // The timeout releases the keys' locks if this process vanishes. It also runs while the server receives the events.
        let idle = (MAX_IDLE + upload_time(bytes_of(batch))).as_millis();
        let settings = format!("; SET LOCAL idle_in_transaction_session_timeout = {idle}");
        let mut tx = self.transactions.begin_with(&options, &settings).await?;
        let mut handle = PgHandle(Kind::Detached(&mut tx));
        let names = self.stored_ids_of(&events, Some(&mut handle)).await?;
        let stored = self
            .insert_or_extend(&mut handle, &Row::all(batch, &names), new)
            .await?;
        tx.commit().await.map_err(Error::from)?;
        // If `new` is `false`, an earlier statement with an unknown outcome may have stored the batch without waking
        // any dispatcher. `stored.outcomes` then lists the events as duplicates, which would cause no wake-up either.
        // So pass no outcomes, which wakes the dispatchers for every due event of the batch.
        let outcomes = if new { &stored.outcomes[..] } else { &[] };
        self.db.wakeups.committed(&WakeTargets::of(batch, outcomes));
        Ok(stored)
    }

    /// Tries to store a batch with one autocommit statement, on one of the dedicated connections that publishes without
    /// a transaction share. Either this publisher sends it, possibly with other publishers' batches, or another
    /// publisher does. If the outcome is unknown, a batch of one event is resent once, alone. For a larger batch, the
    /// caller falls back to an explicit transaction.
    async fn append_by_shared(self: &Arc<Self>, batch: &AppendBatch) -> Result<Sent> {
        let mut fresh = batch.events.iter().all(|event| event.fresh_id);
        let is_small = batch.events.len() <= MAX_EVENTS && bytes_of(batch) <= MAX_BYTES;
        // `features().settings` is `false` behind a connection pooler, where a statement needs an explicit transaction.
        // `Unsent` makes the caller try its other paths: the pool for a large batch, and finally a transaction.
        if !is_small || !self.db.connections.link().features().settings {
            return Ok(Sent::Unsent);
        }
        let mut sent = Sent::Unsent;
        for _ in 0..2 {
            // Several events that may already exist need a transaction, because adding their missing deliveries takes
            // further statements. A batch whose ordering key was recently found locked would wait for that lock, and
            // block a connection that other publishers share.
            if (batch.events.len() > 1 && !fresh) || self.contended_keys.overlaps(batch) {
                break;
            }
            sent = match self
                .shared_connections
                .acquire(|| fresh.then(|| QueuedBatch::of(batch)))
                .await
            {
                SendOutcome::Send(permit) => self.send(permit, batch, fresh).await?,
                SendOutcome::Stored => Sent::Stored,
                SendOutcome::InDoubt => Sent::InDoubt,
                SendOutcome::Unsent => break,
            };
            if !matches!(sent, Sent::InDoubt) {
                break;
            }
            fresh = false;
        }
        Ok(sent)
    }

    /// Sends a batch on the shared publishing connection that `permit` grants. If the batch's ids are newly generated
    /// (`fresh`), the same statement also carries the batches of the publishers that are waiting for a connection.
    async fn send(
        self: &Arc<Self>,
        mut permit: ConnectionPermit,
        batch: &AppendBatch,
        fresh: bool,
    ) -> Result<Sent> {
        if self.contended_keys.overlaps(batch) {
            return Ok(if fresh { Sent::Unsent } else { Sent::InDoubt });
        }
        // If no new connection can be opened, fall back to the pool, which may still have an open one.
        let Ok(mut connection) = permit.connection().await else {
            return Ok(Sent::Unsent);
        };
        let mut others = if fresh {
            permit.take_queued(batch).await
        } else {
            Vec::new()
        };
        // `others` are the batches of waiting publishers, to be sent in the same statement. Leave out a batch that
        // would probably wait for a key's lock. Also leave out a batch whose subscriptions version differs from that of
        // `batch`, because a statement checks only one version. Dropping a batch here wakes its publisher, which then
        // sends the batch itself.
        others.retain(|other| {
            let other = &other.queued.batch;
            !self.contended_keys.overlaps(other)
                && other.subscriptions_version == batch.subscriptions_version
                // A statement takes all its timestamps from one clock.
                && other.by_store_clock == batch.by_store_clock
        });
        let batches =
            || std::iter::once(batch).chain(others.iter().map(|other| &other.queued.batch));
        let events: Vec<&NewEvent> = batches().flat_map(|batch| &batch.events).collect();
        let names = self.stored_ids_of(&events, None).await?;
        let of = batches().flat_map(|batch| std::iter::repeat_n(batch, batch.events.len()));
        let all = events.iter().zip(&names).zip(of);
        let rows = all.map(|((event, names), batch)| Row::new(event, names, batch));
        let rows: Vec<Row<'_>> = rows.collect();
        let result = self
            .insert_rows(&mut PgHandle(Kind::Detached(&mut connection)), &rows, fresh)
            .await;
        let is_lost = result.as_ref().is_err_and(|error| self.is_lost(error));
        if is_lost {
            drop(connection);
            permit.lost();
        } else {
            permit.keep(connection);
        }
        drop(permit);
        match result {
            Ok(stored) if stored.len() == rows.len() => {
                self.db.wakeups.committed(&targets_of(&rows));
                others.into_iter().for_each(BatchedPublish::stored);
                Ok(Sent::Stored)
            }
            Err(error) if others.is_empty() && error.is_lock_timeout() => {
                self.contended_keys.add(batch);
                Ok(Sent::Unsent)
            }
            Err(error) if others.is_empty() && !is_lost && !error.is_duplicate() => {
                Err(error.into_error(STORING))
            }
            _ => Ok(Sent::InDoubt),
        }
    }

    /// Tries to store a batch with one autocommit statement on a pool connection.
    async fn append_by_pool(self: &Arc<Self>, batch: &AppendBatch) -> Result<Sent> {
        let fresh = batch.events.iter().all(|event| event.fresh_id);
        // In two cases, return `Unsent` so that the caller falls back to an explicit transaction:
        // - The batch has several events that may already exist. Adding their missing deliveries takes further
        //   statements, which must commit together with the insert.
        // - The connections go through a pooler, which `features().settings == false` indicates.
        if (batch.events.len() > 1 && !fresh) || !self.db.connections.link().features().settings {
            return Ok(Sent::Unsent);
        }
        let events: Vec<&NewEvent> = batch.events.iter().collect();
        for again in [false, true] {
            let acquired = Pooled::acquire(
                self.db.connections.pool(),
                &self.db.connections.link().watchdog,
            )
            .await;
            let mut connection = acquired.map_err(|error| store_error(STORING, error))?;
            let names = self.stored_ids_of(&events, None).await?;
            let rows = Row::all(batch, &names);
            let mut handle = PgHandle(Kind::Detached(&mut connection.connection));
            match self.insert_rows(&mut handle, &rows, fresh).await {
                Ok(stored) if stored.len() == rows.len() => {
                    self.db.wakeups.committed(&targets_of(&rows));
                    return Ok(Sent::Stored);
                }
                Ok(_) => return Ok(Sent::InDoubt),
                // An event with the same id may exist. If a concurrent transaction has inserted it, the error can be a
                // serialization failure instead of a duplicate key, because a pool connection uses the role's default
                // isolation level, which may be stricter than `read committed`.
                Err(error) if error.is_duplicate() || error.is_conflict() => {
                    return Ok(Sent::InDoubt);
                }
                // A pooler has lost the prepared statement. Resending is safe, because events are deduplicated by id.
                Err(error) if self.lost_statements(&error) => {
                    connection.is_reusable = false;
                    return Ok(Sent::InDoubt);
                }
                // The connection may have died unnoticed while it was idle, so retry once on another.
                Err(error) if error.needs_new_connection() && !again => {
                    connection.is_reusable = false
                }
                Err(error) => return Err(error.into_error(STORING)),
            }
        }
        Ok(Sent::InDoubt)
    }

    fn lost_statements(&self, error: &RunError) -> bool {
        matches!(error, RunError::Sqlx(error) if self.db.connections.link().inspect_error(error))
    }

    /// Whether the error leaves the connection unusable: it is broken or read-only, or its prepared statements are
    /// missing or outdated.
    fn is_lost(&self, error: &RunError) -> bool {
        self.lost_statements(error) || error.needs_new_connection() || error.is_stale_plan()
    }
}
