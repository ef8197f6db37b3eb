//! Stores a batch of published events. It reads the events that already exist under the batch's ids, gives each new
//! event a *position* (the number that orders it), and inserts the new documents.
//!
//! A duplicate key error would abort the caller's transaction, so ids that may already exist are read first. The read
//! and the insert use the same snapshot. If another transaction stores the id in between, the insert fails with a write
//! conflict, and the retry finds the event. An invalid batch is rejected before the first write.
//!
//! A write conflict also aborts the transaction. If the store opened the transaction and the publish is its first
//! command, no work is lost, so the store restarts the transaction and the caller only notices a delay. Otherwise the
//! caller gets a serialization failure. The same usually applies inside a transactional handler: handlers reuse their
//! `ClientSession`, and on a reused one the store cannot tell whether a command is the transaction's first. A handler
//! does wait for the publishers of its own process: see `key_locks`.

mod announced;
pub(super) mod insert_batcher;
mod partial_writes;
mod plan;
mod positions;
pub(super) mod subscriptions_version;
pub(super) mod timers;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use mongodb::ClientSession;
use mongodb::bson::{Bson, doc};
use relaybus::store::{
    AppendBatch, AppendOutcome, Appended, CommitError, NewEvent, StoreTransaction, stable_hash,
};
use relaybus::{Error, Result, clock::Timestamp};

use self::insert_batcher::InsertBatcher;
use self::partial_writes::{PartialWrites, fits_one_command};
use self::subscriptions_version::SubscriptionsVersion;
use super::connection::lock;
use super::connection::server::TIMEOUT;
use super::db::Db;
use super::error::{DUPLICATE, STORING, can_retry_transaction, code_in, is_conflict};
use super::transaction::{Backoff, TransactionState, Transactions, abort, is_open};
use crate::background::timeout;
use crate::mongodb::encoding::documents::{MAX_INLINE_BYTES, event_id};
use crate::rejections::is_rejected_append;
use plan::Plan;

/// The maximum size of an event's payload and headers together, in bytes. This is MongoDB's document limit of 16
/// MiB, minus 256 KiB reserved for the key, the handlers and other metadata.
pub const MAX_EVENT_BYTES: usize = (16 << 20) - (256 << 10);

const DEADLOCK: &str = "this publish call would deadlock, because it runs inside a transaction that has published an event with the same key or id: publish through that transaction";

/// Selects the event ids that are checked for duplicates before the insert. Normally these are only the ids that the
/// caller supplied.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DuplicateCheck {
    SuppliedIds,
    /// Also check the ids that the bus generated, because an insert has failed with a duplicate key error.
    AllIds,
}

/// Writes events and timers.
#[derive(Debug)]
pub(crate) struct Publisher {
    db: Arc<Db>,
    transactions: Arc<Transactions>,
    subscriptions_version: Arc<SubscriptionsVersion>,
    /// The lowest position that this store may give to the next event. Positions are the numbers that order stored
    /// events. They are derived from the clock, and this value keeps them increasing if the clock jumps back.
    next_position: Mutex<i64>,
    insert_batcher: Arc<InsertBatcher>,
}

impl Publisher {
    pub(crate) fn new(db: Arc<Db>, transactions: Arc<Transactions>) -> Self {
        Self {
            subscriptions_version: SubscriptionsVersion::new(Arc::clone(&db.connections)),
            db,
            transactions,
            next_position: Mutex::default(),
            insert_batcher: Arc::default(),
        }
    }

    pub(crate) fn subscriptions_version(&self) -> &Arc<SubscriptionsVersion> {
        &self.subscriptions_version
    }

    pub(super) async fn append(
        &self,
        session: &mut ClientSession,
        batch: &AppendBatch,
    ) -> Result<Appended> {
        let Some(first) = batch.events.first() else {
            return Ok(Appended::default());
        };
        let now = self.admit(batch).await?;
        let Some(state) = self.transactions.state(session) else {
            if !is_open(session).await {
                return Err(Error::TransactionRequired {
                    message: format!(
                        "cannot publish `{}`, because the session has no started transaction: call `start_transaction` on it, or use `publish_detached`",
                        first.envelope.event_type
                    ),
                });
            }
            self.check_subscriptions(batch, None).await?;
            let appended = self
                .write(session, batch, now, DuplicateCheck::SuppliedIds)
                .await?;
            self.check_subscriptions(batch, Some(&appended)).await?;
            return Ok(appended);
        };
        state.check_open(session).await?;
        self.lock_keys(session, &state, &lock_hashes(batch), DEADLOCK)
            .await?;
        self.check_subscriptions(batch, None).await?;
        let was_partial = state.has_partial_publish.swap(true, Ordering::Relaxed);
        let result = self.write_or_restart(session, &state, batch, now).await;
        if result.as_ref().is_err_and(is_conflict) {
            lock(&state.contended_keys).extend(lock_hashes(batch));
        }
        if result.as_ref().err().is_none_or(is_rejected_append) {
            state
                .has_partial_publish
                .store(was_partial, Ordering::Relaxed);
        }
        let is_due = result
            .as_ref()
            .is_ok_and(|appended| has_due(batch, appended));
        state.has_due.fetch_or(is_due, Ordering::Relaxed);
        let appended = result?;
        self.check_subscriptions(batch, Some(&appended)).await?;
        Ok(appended)
    }

    /// Rejects a batch whose handlers were chosen from outdated subscriptions. If the batch has already been written,
    /// `written` is the result of that write, and the error lists the stored events so that the bus can add their
    /// missing deliveries.
    async fn check_subscriptions(&self, batch: &AppendBatch, written: Option<&Appended>) -> Result {
        if self.subscriptions_version.is_current(batch).await? {
            return Ok(());
        }
        let outcomes = written
            .iter()
            .flat_map(|written| &written.outcomes)
            .enumerate();
        let stored =
            outcomes.filter(|(_, outcome)| matches!(outcome, AppendOutcome::Stored { .. }));
        Err(Error::subscriptions_changed(
            stored.map(|(index, _)| index).collect(),
        ))
    }

    pub(super) async fn append_alone(&self, batch: &AppendBatch) -> Result<Appended> {
        if matches!(&batch.events[..], [event] if is_one_document(event)) {
            let now = self.admit(batch).await?;
            self.check_subscriptions(batch, None).await?;
            let mut plan = Plan::new(batch, Vec::new(), now)?;
            self.assign_positions(&mut self.db.connections.commands(STORING), &mut plan, now)
                .await?;
            if let Some(document) = plan.documents().pop()
                && self
                    .insert_batcher
                    .insert(&self.db.connections, document)
                    .await?
            {
                let appended = Appended {
                    outcomes: plan.outcomes,
                };
                if has_due(batch, &appended) {
                    self.db.wakeups.committed();
                }
                self.check_subscriptions(batch, Some(&appended)).await?;
                return Ok(appended);
            }
        }
        batch.refuse_larger(MAX_EVENT_BYTES)?;
        let mut backoff = Backoff::new(TIMEOUT);
        loop {
            let mut transaction = self.transactions.begin_internal(None).await?;
            let appended = match self.append(&mut transaction, batch).await {
                // The error from `append` may list events that it has written. Returning here rolls those writes back,
                // so replace it with an error that lists no stored events.
                Err(Error::SubscriptionsChanged { .. }) => {
                    return Err(Error::subscriptions_changed(Vec::new()));
                }
                appended => appended?,
            };
            match transaction.commit().await {
                Ok(()) => return Ok(appended),
                Err(CommitError::RolledBack(error))
                    if can_retry_transaction(&error) && backoff.wait().await => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Rejects oversized events and unsupported servers. Returns the time to record as the batch's storage time.
    pub(super) async fn admit(&self, batch: &AppendBatch) -> Result<Timestamp> {
        batch.refuse_larger(MAX_EVENT_BYTES)?;
        self.db.connections.require_supported().await?;
        if batch.by_store_clock {
            self.db.connections.now().await
        } else {
            Ok(batch.now)
        }
    }

    /// Takes the in-process locks for `hashes` (see `lock_hashes`). If the caller runs inside another transaction that
    /// holds one of them, waiting would never end, so this fails with `deadlock` as the error message.
    pub(super) async fn lock_keys(
        &self,
        session: &mut ClientSession,
        state: &TransactionState,
        hashes: &BTreeSet<u64>,
        deadlock: &str,
    ) -> Result<()> {
        let mut may_wait: bool = state.seems_unused(session) && lock(&state.key_locks).is_empty();
        for &key in hashes {
            let guard = match self.transactions.key_locks().holder(key) {
                Some(holder) if holder == state.name => continue,
                Some(holder) if holder.is_around() => {
                    return Err(Error::TransactionRequired {
                        message: deadlock.to_owned(),
                    });
                }
                _ if may_wait => timeout(
                    state.max_lock_wait(),
                    self.transactions.key_locks().wait(key, &state.name),
                )
                .await
                .flatten(),
                _ => self.transactions.key_locks().try_lock(key, &state.name),
            };
            if guard.is_none() && (state.may_rerun || state.lock_timeout.is_some()) {
                // Another transaction of this store is publishing to the same key and holds its in-process lock. Fail
                // as a write conflict on the server would, so that the caller retries. The flag prevents a caller that
                // ignores the error from committing without its event.
                state.has_partial_publish.store(true, Ordering::Relaxed);
                lock(&state.contended_keys).extend(hashes);
                return Err(Error::SerializationFailure { source: None });
            }
            may_wait &= guard.is_some();
            lock(&state.key_locks).extend(guard);
        }
        Ok(())
    }

    async fn write_or_restart(
        &self,
        session: &mut ClientSession,
        state: &TransactionState,
        batch: &AppendBatch,
        now: Timestamp,
    ) -> Result<Appended> {
        // After a conflict, the loop may restart the transaction only if this publish is the transaction's first
        // command. A restart would lose any earlier work.
        let is_first = state.can_restart(session);
        let mut backoff = Backoff::new(state.max_lock_wait());
        let mut check = DuplicateCheck::SuppliedIds;
        loop {
            let error = match self.write(session, batch, now, check).await {
                Err(error) if is_first => error,
                result => return result,
            };
            if code_in(&error) == Some(DUPLICATE) && check == DuplicateCheck::SuppliedIds {
                check = DuplicateCheck::AllIds;
            } else if !can_retry_transaction(&error) {
                return Err(error);
            }
            if !backoff.wait_after(&error).await {
                return Err(error);
            }
            abort(session).await;
            state.start(session).await?;
        }
    }

    async fn write(
        &self,
        session: &mut ClientSession,
        batch: &AppendBatch,
        now: Timestamp,
        check: DuplicateCheck,
    ) -> Result<Appended> {
        let mut commands = self.db.connections.commands(STORING).inside(session);
        let checked_events = batch
            .events
            .iter()
            .filter(|event| check == DuplicateCheck::AllIds || !event.fresh_id);
        let ids = checked_events
            .flat_map(|event| std::iter::once(&event.envelope.id).chain(&event.alias));
        let ids: Vec<Bson> = ids.map(event_id).collect();
        let known = commands.rows_by_id(ids, doc! {}).await?;
        let mut plan = Plan::new(batch, known, now)?;
        self.assign_positions(&mut commands, &mut plan, now).await?;
        let (documents, added_handlers) = (plan.documents(), plan.added_handlers());
        let is_one_command: bool = added_handlers.is_empty() && fits_one_command(&documents);
        // The store's own transactions have `has_partial_publish`.
        let is_safe: bool = is_one_command || self.transactions.state(session).is_some();
        let mut writes = PartialWrites::guard(session, !is_safe).await?;
        let mut commands = self.db.connections.commands(STORING).inside(writes.session);
        let written = async {
            commands.insert(&documents).await?;
            // A duplicate publish can add deliveries for new handlers to a stored event. Append those handlers to the list
            // in the event's document (`hs`). This also keeps a concurrent purge from deleting the event that the new
            // deliveries need: the purge deletes an event only if that list has not grown since the purge read it.
            commands.update(added_handlers).await
        };
        let written = written.await;
        writes.have_returned();
        written.map(|_| Appended {
            outcomes: plan.outcomes,
        })
    }
}

/// Returns the hashes that identify the in-process locks for this batch: one for each ordering key and one for each
/// event id that the caller supplied. With these locks, publishers in one process wait for each other instead of
/// failing with write conflicts on the server.
fn lock_hashes(batch: &AppendBatch) -> BTreeSet<u64> {
    let keys = batch.events.iter().filter_map(NewEvent::order_key);
    // Two transactions that store the same id also conflict. The hash is inverted so that an id does not share its lock
    // with an equal ordering key.
    let given = batch.events.iter().filter(|event| !event.fresh_id);
    let ids = given.map(|event| !stable_hash(event.envelope.id.as_str()));
    keys.map(|key| stable_hash(key.as_str()))
        .chain(ids)
        .collect()
}

/// Whether the event can be stored by inserting a single document, which is atomic without a transaction.
fn is_one_document(event: &NewEvent) -> bool {
    event.fresh_id
        && event.order_key().is_none()
        && event.handlers.len() <= usize::from(event.size() <= MAX_INLINE_BYTES)
}

fn has_due(batch: &AppendBatch, appended: &Appended) -> bool {
    let mut events = batch.events.iter().zip(&appended.outcomes);
    events.any(|(event, outcome)| event.due_at <= batch.now && outcome.deliveries() > 0)
}
