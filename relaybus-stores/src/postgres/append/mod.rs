//! Appending: stores events and their deliveries in one statement.
//!
//! Invariants:
//! - *Each key is ordered by commit.* An event's sequence number is assigned while the transaction holds the lock on
//!   its key, and the transaction keeps that lock until it ends. An event that its publisher has exempted from ordering
//!   (an *unordered* event) keeps its key, but gets no sequence number.
//! - *Events are deduplicated by id*, through the primary key. An append that finds an existing event locks its row
//!   and adds deliveries for handlers that never had one. A purge locks the same row, so the two are serialized.
//! - *A batch is all or nothing.* Events that cannot be stored are rejected before the first statement. One error is
//!   only detected after the insert: an id may already belong to an event of a different type. A batch in which that
//!   can happen sets a savepoint, so that it can undo its other events.
//! - *No event misses a subscription.* The publisher chooses handlers from its cached copy of the subscriptions, and
//!   sends that copy's version. The statement checks the version after it has locked the keys, and stores nothing if it
//!   is outdated.
//!
//! Races:
//! - *Two appends with the same id.* The second waits for the first transaction to end, and then either finds the
//!   event or stores it. It reads the existing event after that wait, so it always detects a different event type.
//! - *An append and a purge.* After its wait, the append finds that the row is gone and stores the event as new.
//! - *Two appends add the same handler to one event.* The second waits for the lock on the event's row, and then finds
//!   that the row lists the handler.

mod add_handlers;
mod announced;
pub(super) mod atomicity;
pub(super) mod contended_keys;
mod detached;
mod insert;
mod key_locks;
pub(super) mod read_subscriptions;
pub(super) mod rows;
pub(super) mod shared_connections;
mod subscriptions;
pub(super) mod timers;

use std::collections::HashSet;
use std::sync::Arc;

use relaybus::store::subscriptions::Versioned;
use relaybus::store::{AppendBatch, AppendOutcome, Appended, NewEvent};
use relaybus::{Error, Result};

use self::atomicity::{Required, explain_rejection};
use self::contended_keys::ContendedKeys;
use self::rows::{Numbers, Row, StoredIds};
use self::shared_connections::SharedConnections;
use super::db::Db;
use super::encoding::limits::check;
use super::transaction::Transactions;
use crate::postgres::connection::handle::{PgColumn, PgHandle, number};
use crate::postgres::connection::values::{PgValue, Values};
use crate::postgres::encoding::args::encode_id;
use crate::postgres::error::STORING;
use crate::rejections::is_rejected_append;
use crate::statements::Statement;
use crate::waking::WakeTargets;

/// The maximum number of tries for an append whose existing events are concurrently deleted or given new handlers by
/// other transactions.
const ATTEMPTS: usize = 16;

type Rows = Vec<Vec<PgValue<'static>>>;

/// Writes events and timers.
#[derive(Debug)]
pub(crate) struct Publisher {
    db: Arc<Db>,
    transactions: Arc<Transactions>,
    shared_connections: Arc<SharedConnections>,
    contended_keys: ContendedKeys,
    /// A cache of the durable subscriptions with their version. It serves publishers that cannot read them in their own
    /// transaction, because their role lacks access or their snapshot is outdated.
    subscriptions: tokio::sync::Mutex<Option<Versioned>>,
}

impl Publisher {
    pub(crate) fn new(db: Arc<Db>, transactions: Arc<Transactions>) -> Self {
        let (login, link) = (db.connections.login(), db.connections.link());
        Self {
            shared_connections: SharedConnections::new(login.clone(), Arc::clone(link)),
            contended_keys: ContendedKeys::default(),
            subscriptions: tokio::sync::Mutex::default(),
            db,
            transactions,
        }
    }

    pub(crate) fn shared_connections(&self) -> &Arc<SharedConnections> {
        &self.shared_connections
    }

    pub(crate) async fn append(
        self: &Arc<Self>,
        mut handle: PgHandle<'_>,
        batch: &AppendBatch,
    ) -> Result<Appended> {
        check(batch)?;
        let Some(first) = batch.events.first() else {
            return Ok(Appended::default());
        };
        handle.begin_call()?;
        let stored = self.store_and_notify(&mut handle, batch, first).await;
        if let Some(state) = handle.state() {
            state.call_in_progress = false;
        }
        stored
    }

    async fn store_and_notify(
        self: &Arc<Self>,
        handle: &mut PgHandle<'_>,
        batch: &AppendBatch,
        first: &NewEvent,
    ) -> Result<Appended> {
        let prepared: bool = self.db.connections.prepared();
        let required: Required = self.require_open(handle, Some(first), prepared).await?;
        // Reject a publish that would wait forever, because it is called from inside another transaction that has
        // locked one of its keys or ids. The check needs to know which transaction is publishing, so it runs only if
        // the handle has the store's transaction state. A plain connection could be the enclosing transaction's own
        // connection, which already holds the locks and would not wait.
        if let Some(state) = handle.state() {
            self.transactions
                .own_locks()
                .reject_self_deadlock(Some(&state.holder.transaction), batch)?;
        }
        let names = self
            .stored_ids_of(&batch.events.iter().collect::<Vec<_>>(), Some(handle))
            .await?;
        if let Some(state) = handle.state() {
            state.holder.record(batch);
        }
        let wake = match handle.state() {
            Some(_) => None,
            None => self.db.wakeups.payload(&WakeTargets::of(batch, &[])),
        };
        let mut rows: Vec<Row<'_>> = Row::all(batch, &names);
        for row in &mut rows {
            (row.required, row.wake) = (required, wake.as_deref());
        }
        let stored = match self.append_atomically(handle, &rows).await {
            Err(error) if required == Required::Marker => {
                Err(explain_rejection(handle, self.db.connections.link(), error).await)
            }
            stored => stored,
        };
        let due = stored.as_ref().map_or_else(
            |_| WakeTargets::default(),
            |all| WakeTargets::of(batch, &all.outcomes),
        );
        if let Some(state) = handle.state() {
            state.published.add(&due);
            let is_new = |one: &AppendOutcome| matches!(one, AppendOutcome::Stored { .. });
            state.is_verified = stored
                .as_ref()
                .is_ok_and(|all| all.outcomes.iter().any(is_new));
        } else if let Some(payload) = self.db.wakeups.payload(&due)
            && !(self.db.wakeups.take_notify_permit() && self.notify(handle, &payload).await?)
        {
            self.db.wakeups.repeat(&due);
        }
        stored
    }

    /// Tries to add a `NOTIFY` to a transaction of the application, so that its commit wakes the dispatchers. Returns
    /// `false` if too many other transactions are already notifying, because PostgreSQL serializes their commits (see
    /// `notify` in `sql/append.sql`).
    async fn notify(&self, handle: &mut PgHandle<'_>, payload: &str) -> Result<bool> {
        let values = Values::one("wake", PgValue::text(payload));
        let rows = self.rows_in(handle, &self.db.sql.notify, &values, &[PgColumn::Int8]);
        let rows: Rows = rows.await?;
        let count = rows.first().and_then(|row| row.first());
        Ok(number(count).is_ok_and(|count| count > 0))
    }

    /// Runs `statement` in the publisher's transaction.
    async fn rows_in(
        &self,
        handle: &mut PgHandle<'_>,
        statement: &Statement,
        values: &Values<'_>,
        columns: &[PgColumn],
    ) -> Result<Rows> {
        let result = handle.run(statement, values, columns, self.db.connections.link());
        Ok(result
            .await
            .map_err(|error| error.into_error(STORING))?
            .rows)
    }

    /// Returns each event's identifiers as the tables store them: its id, its alias (the id to use if its own belongs
    /// to a different event), and the small integers that stand for its handlers.
    ///
    /// If `transaction` is `None`, acquire the connection for the insert before calling this function. The store caches
    /// the handlers' numbers, and a database that was restored from a backup may use different ones. Opening a
    /// connection clears the cache, so numbers that were looked up earlier could be outdated.
    pub(crate) async fn stored_ids_of(
        self: &Arc<Self>,
        events: &[&NewEvent],
        transaction: Option<&mut PgHandle<'_>>,
    ) -> Result<Vec<StoredIds>> {
        // Events of one type share one list of handlers, so consecutive events with the same list need only one lookup.
        let shares = |index: usize| {
            let before = index.checked_sub(1).and_then(|before| events.get(before));
            before.is_some_and(|before| Arc::ptr_eq(&before.handlers, &events[index].handlers))
        };
        let lists = events
            .iter()
            .enumerate()
            .filter(|(index, _)| !shares(*index));
        let handlers = lists.flat_map(|(_, event)| event.handlers.iter());
        let known = match transaction {
            Some(handle) => self.db.schema.handler_numbers_in(handle, handlers).await?,
            None => self.db.schema.handler_numbers(handlers).await?,
        };
        let mut all: Vec<StoredIds> = Vec::with_capacity(events.len());
        for (index, event) in events.iter().enumerate() {
            let handlers = match all.last() {
                Some(before) if shares(index) => before.handlers.clone(),
                _ => {
                    let mut numbers = Numbers::new();
                    for &number in event.handlers.iter().filter_map(|name| known.get(name)) {
                        if !numbers.contains(&number) {
                            numbers.push(number);
                        }
                    }
                    numbers
                }
            };
            all.push(StoredIds {
                id: encode_id(event.envelope.id.as_str()),
                alias: event.alias.as_ref().map(|alias| encode_id(alias.as_str())),
                handlers,
            });
        }
        Ok(all)
    }

    /// Stores a batch in the caller's transaction, and undoes the whole batch if one event is rejected.
    ///
    /// Undoing needs a savepoint, which is skipped in two cases. If all ids are newly generated, no event can be
    /// rejected for conflicting with a stored one. If the batch has only one event, its rejection leaves nothing to
    /// undo.
    async fn append_atomically(
        &self,
        handle: &mut PgHandle<'_>,
        rows: &[Row<'_>],
    ) -> Result<Appended> {
        if rows.len() < 2 || rows.iter().all(|row| row.event.fresh_id) {
            return self.insert_or_extend(handle, rows, true).await;
        }
        let (sql, none) = (&self.db.sql, Values::default());
        self.rows_in(handle, &sql.begin_batch, &none, &[]).await?;
        let stored = self.insert_or_extend(handle, rows, true).await;
        match &stored {
            Ok(_) => {}
            Err(error) if is_rejected_append(error) => {
                self.rows_in(handle, &sql.undo_batch, &none, &[]).await?;
            }
            // Any other error has aborted the transaction, so the savepoint cannot be released.
            Err(_) => return stored,
        }
        self.rows_in(handle, &sql.end_batch, &none, &[]).await?;
        stored
    }

    /// Inserts a batch in the handle's open transaction, and adds missing deliveries to the events that already exist.
    ///
    /// `new` is whether newly generated event ids can be assumed not to exist in the store. Pass `false` on a retry, if
    /// the earlier try may have stored the batch.
    pub(crate) async fn insert_or_extend(
        &self,
        handle: &mut PgHandle<'_>,
        rows: &[Row<'_>],
        new: bool,
    ) -> Result<Appended> {
        let mut outcomes: Vec<Option<AppendOutcome>> = vec![None; rows.len()];
        for _ in 0..ATTEMPTS {
            let mut seen = HashSet::new();
            let (first, again): (Vec<usize>, Vec<usize>) = (0..rows.len())
                .filter(|&index| outcomes[index].is_none())
                .partition(|&index| seen.insert(rows[index].id_text()));
            let fresh =
                new && again.is_empty() && first.iter().all(|&index| rows[index].event.fresh_id);
            let sent: Vec<Row<'_>> = first.iter().map(|&index| rows[index]).collect();
            let stored = self
                .insert_rows(handle, &sent, fresh)
                .await
                .map_err(|error| error.into_error(STORING))?;
            let mut known: Vec<usize> = again;
            for (at, index) in first.into_iter().enumerate() {
                if stored.contains(at) {
                    outcomes[index] = Some(AppendOutcome::Stored {
                        deliveries: rows[index].handlers.len(),
                    });
                } else {
                    known.push(index);
                }
            }
            let may_be_outdated = stored.len() == 0 && sent.iter().any(|row| row.version.is_some());
            if !(known.is_empty() || fresh && may_be_outdated) {
                known.sort_unstable();
                self.add_handlers(handle, rows, &known, &mut outcomes)
                    .await?;
            }
            if outcomes.iter().all(Option::is_some) {
                return Ok(Appended {
                    outcomes: outcomes.into_iter().flatten().collect(),
                });
            }
            // An event was neither inserted nor found among the stored ones. The insert stores nothing if the
            // publisher's version of the subscriptions is outdated, so that is the likely cause. If a concurrent purge
            // deleted the event instead, the bus merely reloads the subscriptions unnecessarily.
            if may_be_outdated {
                return Err(Error::subscriptions_changed(Vec::new()));
            }
        }
        Err(Error::store_retryable(
            "could not store events, because other transactions kept changing events with the same ids: try again",
            "the retry limit was reached",
        ))
    }
}
