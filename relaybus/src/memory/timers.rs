//! Timers. A transaction locks each name that it writes or takes, and its changes apply when it commits.

use std::collections::{BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use tokio::sync::Notify;

use crate::clock::Timestamp;
use crate::error::{Error, Result};
use crate::panics::lock;
use crate::store::Database;
use crate::store::timers::{StoredTimer, TimerFound, TimerQuery, TimerWrite};

#[derive(Default)]
pub(super) struct Timers {
    table: Mutex<Table>,
    released: Notify,
}

#[derive(Default)]
struct Table {
    rows: HashMap<String, Row>,
    by_due_time: BTreeSet<(Timestamp, String)>,
    /// The transaction that has locked each name.
    locks: HashMap<String, Database>,
}

#[derive(Clone)]
struct Row {
    due_at: Timestamp,
    first_set_at: Timestamp,
    body: Option<String>,
}

impl Timers {
    pub(super) fn list(&self, query: &TimerQuery) -> Vec<StoredTimer> {
        let table = lock(&self.table);
        let start = query
            .after
            .as_ref()
            .map_or(Bound::Unbounded, Bound::Excluded);
        let due = table
            .by_due_time
            .range((start, Bound::Unbounded))
            .take_while(|(at, _)| *at <= query.due_by);
        let timers = due
            .map(|(at, name)| StoredTimer::new(name.clone(), *at, table.rows[name].body.clone()));
        timers.take(query.limit).collect()
    }
}

/// The timers of one transaction. Dropping them releases their locks.
pub(super) struct StagedTimers {
    timers: Arc<Timers>,
    /// Identifies the transaction, also to code that runs inside it.
    pub(super) transaction: Database,
    /// The new row of each locked name, or `None` if it is deleted.
    rows: HashMap<String, Option<Row>>,
}

impl StagedTimers {
    pub(super) fn new(timers: &Arc<Timers>) -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let number: u64 = COUNT.fetch_add(1, Ordering::Relaxed);
        Self {
            timers: timers.clone(),
            transaction: Database::new(format!("in-memory transaction {number}")),
            rows: HashMap::new(),
        }
    }

    pub(super) async fn put(&mut self, write: &TimerWrite<'_>) -> Result<TimerFound> {
        let timers: Arc<Timers> = self.timers.clone();
        loop {
            let released = timers.released.notified();
            match self.try_lock(write.name) {
                Ok(()) => break,
                Err(holder) if holder.is_around() => {
                    return Err(Error::TransactionRequired {
                        message: "could not set the timer, because the call runs inside a transaction that has written the same timer, and would deadlock: set it through that transaction".to_owned(),
                    });
                }
                Err(_) => released.await,
            }
        }
        let row: &mut Option<Row> = self.rows.entry(write.name.to_owned()).or_default();
        let pending_since: Option<Timestamp> = row
            .take()
            .filter(|row| row.body.is_some())
            .map(|row| row.first_set_at);
        let latest: Option<Timestamp> = pending_since
            .zip(write.max_wait)
            .map(|(since, wait)| since.after(wait));
        *row = Some(Row {
            due_at: latest.map_or(write.due_at, |latest| latest.min(write.due_at)),
            first_set_at: pending_since.unwrap_or(write.now),
            body: write.body.map(str::to_owned),
        });
        Ok(match (pending_since, latest) {
            (None, _) => TimerFound::Nothing,
            (_, Some(latest)) if latest <= write.now => TimerFound::Overdue,
            _ => TimerFound::Pending,
        })
    }

    pub(super) fn take(&mut self, names: &[&str], now: Timestamp) -> Vec<StoredTimer> {
        let take = |name: &&str| {
            self.try_lock(name).ok()?;
            let row: Row = self.rows.get_mut(*name)?.take_if(|row| row.due_at <= now)?;
            Some(StoredTimer::new((*name).to_owned(), row.due_at, row.body))
        };
        names.iter().filter_map(take).collect()
    }

    /// Locks the name and stages its row, or returns the transaction that holds it.
    fn try_lock(&mut self, name: &str) -> std::result::Result<(), Database> {
        if !self.rows.contains_key(name) {
            let mut table = lock(&self.timers.table);
            table.locks.get(name).cloned().map_or(Ok(()), Err)?;
            table
                .locks
                .insert(name.to_owned(), self.transaction.clone());
            self.rows
                .insert(name.to_owned(), table.rows.get(name).cloned());
        }
        Ok(())
    }

    pub(super) fn commit(&mut self) {
        let mut table = lock(&self.timers.table);
        for (name, row) in &mut self.rows {
            if let Some(old) = table.rows.remove(name) {
                table.by_due_time.remove(&(old.due_at, name.clone()));
            }
            if let Some(row) = row.take() {
                table.by_due_time.insert((row.due_at, name.clone()));
                table.rows.insert(name.clone(), row);
            }
        }
    }
}

impl Drop for StagedTimers {
    fn drop(&mut self) {
        if !self.rows.is_empty() {
            lock(&self.timers.table)
                .locks
                .retain(|_, holder| *holder != self.transaction);
            self.timers.released.notify_waiters();
        }
    }
}
