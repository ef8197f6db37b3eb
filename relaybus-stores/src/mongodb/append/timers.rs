//! Writes, takes and lists timers. `relaybus::store::timers` has the contract.
//!
//! | Field | Meaning |
//! | --- | --- |
//! | `_id`, `d` | the name; the due time in microseconds |
//! | `b`, `f` | the body, and the time of the first write since the timer was last empty; a cancel removes both |
//! | `w` | the number of writes |
//!
//! Two transactions that write or take the same timer conflict on its document. The server skips an update that changes
//! nothing, and then detects no conflict, so every write increments `w`. In a transaction that the store opened, a
//! write first acquires an in-process lock for the timer's name. If the write conflicts and was the transaction's first
//! command, the store restarts the transaction and writes again. A publish with an ordering key works the same way: see
//! `append`.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use mongodb::ClientSession;
use mongodb::bson::{Bson, Document, RawDocumentBuf, doc};
use relaybus::store::timers::{SEARCHED, StoredTimer, TimerFound, TimerQuery, TimerWrite};
use relaybus::store::{AppendBatch, stable_hash};
use relaybus::{Result, clock::Timestamp};

use super::Publisher;
use crate::mongodb::connection::commands::Query;
use crate::mongodb::connection::{Collection, lock};
use crate::mongodb::error::{can_retry_transaction, is_conflict, malformed};
use crate::mongodb::transaction::{Backoff, abort, is_open};
use crate::timer_errors::{WRITING, no_transaction, require_enabled};

const DEADLOCK: &str = "setting or cancelling this timer would deadlock, because the call runs inside a transaction that has written the same timer: use that transaction";

impl Publisher {
    pub(crate) async fn put_timer(
        &self,
        session: &mut ClientSession,
        timer: &TimerWrite<'_>,
    ) -> Result<TimerFound> {
        // An admin action can cancel a timer without the option.
        require_enabled(self.db.options.timers || timer.body.is_none(), "mongodb")?;
        let mut batch = AppendBatch::new(Vec::from_iter(timer.event.cloned()), timer.now);
        batch.by_store_clock = timer.by_store_clock;
        let now: Timestamp = self.admit(&batch).await?;
        let Some(state) = self.transactions.state(session) else {
            if !is_open(session).await {
                return Err(no_transaction());
            }
            return self.upsert_timer(session, timer, now).await;
        };
        state.check_open(session).await?;
        // The hash is rotated so that a name does not share its lock with an equal ordering key or event id.
        let hashes = BTreeSet::from([stable_hash(timer.name).rotate_left(1)]);
        self.lock_keys(session, &state, &hashes, DEADLOCK).await?;
        let was_partial: bool = state.has_partial_publish.swap(true, Ordering::Relaxed);
        let is_first: bool = state.can_restart(session);
        let mut backoff = Backoff::new(state.max_lock_wait());
        loop {
            match self.upsert_timer(session, timer, now).await {
                Ok(found) => {
                    state
                        .has_partial_publish
                        .store(was_partial, Ordering::Relaxed);
                    return Ok(found);
                }
                Err(error)
                    if is_first
                        && can_retry_transaction(&error)
                        && backoff.wait_after(&error).await => {}
                Err(error) => {
                    if is_conflict(&error) {
                        lock(&state.contended_keys).extend(hashes);
                    }
                    return Err(error);
                }
            }
            abort(session).await;
            state.start(session).await?;
        }
    }

    async fn upsert_timer(
        &self,
        session: &mut ClientSession,
        timer: &TimerWrite<'_>,
        now: Timestamp,
    ) -> Result<TimerFound> {
        let now: i64 = now.as_micros();
        let shift: i64 = now.saturating_sub(timer.now.as_micros());
        let due_at: i64 = timer.due_at.as_micros().saturating_add(shift);
        let max_wait: Option<i64> = timer
            .max_wait
            .map(|wait| wait.as_micros().try_into().unwrap_or(i64::MAX));
        // The due time `d` is `due_at`, but at most `max_wait` after the timer's first write (`f`). If `f` or
        // `max_wait` is missing, their sum is null and `$min` ignores it. A sum that overflows becomes a double above
        // `due_at`.
        let mut fields: Document = doc! {
            "d": { "$min": [due_at, { "$add": ["$f", max_wait] }] }, "b": "$$REMOVE", "f": "$$REMOVE",
            "w": { "$add": [{ "$ifNull": ["$w", 0] }, 1] },
        };
        if let Some(body) = timer.body {
            fields.extend(doc! { "b": { "$literal": body }, "f": { "$ifNull": ["$f", now] } });
        }
        let upsert: Document = doc! {
            "findAndModify": self.db.connections.name_of(Collection::TIMERS), "query": { "_id": timer.name },
            "update": [{ "$set": fields }], "upsert": true, "fields": { "f": 1 },
        };
        let response: Document = self
            .db
            .connections
            .commands(WRITING)
            .inside(session)
            .write(upsert)
            .await?;
        let first_set_at = response
            .get_document("value")
            .and_then(|old| old.get_i64("f"));
        Ok(match (first_set_at, max_wait) {
            (Err(_), _) => TimerFound::Nothing,
            (Ok(first), Some(wait)) if first.saturating_add(wait) <= now => TimerFound::Overdue,
            (Ok(_), _) => TimerFound::Pending,
        })
    }

    /// Deletes and returns the timers among `names` that are due. The read and the delete share the transaction's
    /// snapshot, so the delete fails with a write conflict if a timer has changed since the read.
    pub(crate) async fn take_timers(
        &self,
        session: &mut ClientSession,
        names: &[&str],
        now: Timestamp,
    ) -> Result<Vec<StoredTimer>> {
        require_enabled(self.db.options.timers, "mongodb")?;
        let timers: Collection = Collection::TIMERS;
        let mut commands = self.db.connections.commands("fire timers").inside(session);
        let ids: Vec<Bson> = names.iter().map(|&name| name.into()).collect();
        let mut due: Vec<StoredTimer> =
            stored_timers(&commands.by_ids(timers, ids, doc! {}).await?)?;
        due.retain(|timer| timer.due_at <= now);
        if !due.is_empty() {
            let ids: Vec<&str> = due.iter().map(|timer| timer.name.as_str()).collect();
            let delete: Document = doc! { "q": { "_id": { "$in": ids } }, "limit": 0 };
            commands.write_all("delete", timers, vec![delete]).await?;
        }
        Ok(due)
    }

    pub(crate) async fn list_timers(&self, query: &TimerQuery) -> Result<Vec<StoredTimer>> {
        let due_by: i64 = query.due_by.as_micros();
        let filter: Document = match &query.after {
            None => doc! { "d": { "$lte": due_by } },
            Some((after, _)) if *after > query.due_by => return Ok(Vec::new()),
            Some((after, name)) => doc! { "$or": [
                { "d": after.as_micros(), "_id": { "$gt": name } },
                { "d": { "$gt": after.as_micros(), "$lte": due_by } },
            ] },
        };
        let order = doc! { "d": 1, "_id": 1 };
        let mut page = Query::on(Collection::TIMERS, filter);
        if let Some(text) = &query.containing {
            // Each match forms a group of its own. The other timers form one group, which keeps the last of them.
            let index = doc! { "$indexOfBytes": ["$b", { "$literal": text }] };
            let group = doc! { "$cond": [{ "$gte": [index, 0] }, "$_id", null] };
            page = (page.top(SEARCHED, order.clone()))
                .then(doc! { "$group": { "_id": group, "timer": { "$last": "$$ROOT" } } })
                .then(doc! { "$replaceWith": "$timer" });
        }
        let page = page.top(query.limit, order);
        let mut commands = self.db.connections.commands("list timers");
        stored_timers(&commands.fetch_hinted("due", page).await?)
    }
}

fn stored_timers(documents: &[RawDocumentBuf]) -> Result<Vec<StoredTimer>> {
    let read = |document: &RawDocumentBuf| {
        Ok(StoredTimer::new(
            document.get_str("_id").map_err(malformed)?.to_owned(),
            Timestamp::from_micros(document.get_i64("d").map_err(malformed)?),
            document.get_str("b").ok().map(str::to_owned),
        ))
    };
    documents.iter().map(read).collect()
}
