//! The admin queries and actions of the SQLite store.
//!
//! Queries take no lock and use their own connections, so no worker waits for them.
//!
//! # Invariant
//!
//! An admin action runs in *steps*. A step and its audit log entry are one transaction, which holds the only write
//! lock. Afterwards, every delivery is in exactly one of the tables `ready`, `waiting` (followers) and `dead`. Every
//! key with followers has a head, and the rows that a session has claimed are unchanged. A parked dead letter also has
//! a placeholder row that blocks its key: see `parked`.
//!
//! # Races
//!
//! No other writer runs during a step, but the following can happen after the action has read its deliveries:
//! - *A claim.* A step changes no row that a session has claimed.
//! - *A claim of a run*, which records the owner only in the head's row. A step therefore does not dead-letter a
//!   follower that may be in a run, and reassigns no deliveries while a session runs their handler. A step may make a
//!   follower due, which raises the follower's `claims`. If a run already includes that follower, the run's claim on
//!   the follower becomes invalid, and the follower must be claimed again.
//! - *A retry, release, dead letter or takeover.* Each raises the delivery's `claims`, so the step notices the change.
//!   A step that ends a session only marks it as ended. The next sweep or a reassignment of its handler's deliveries
//!   finishes the takeover.
//! - *A publish with the same key.* A step inserts pending deliveries through the view `place`, whose trigger sorts
//!   them into the key's order by sequence number. When a head is removed, its follower is promoted in the same
//!   transaction.
//! - *A purge.* It reads in one statement which events have deliveries, so it sees a delivery that moves between
//!   tables. Adding a delivery changes the event's list of handlers, and the purge skips an event whose list has
//!   changed.
//! - *The same step runs twice concurrently.* The second finds a different step count in the audit log entry.
//! - *The future is dropped.* The transaction has either rolled back or committed as a whole.

mod cursor;
mod database_problems;
mod dead;
mod events;
mod hand_over;
mod listing;
mod locate;
mod page;
mod parked;
mod pauses;
mod queues;
mod reports;
mod rows;
mod sessions;
mod step;
mod subscriptions;

use std::sync::Arc;

use relaybus::Result;
use relaybus::store::operate::Answer;
use sqlx::SqlitePool;

use super::db::Db;
use super::dispatch::Sessions;
use super::options::DEFAULT_TABLE_PREFIX;
use super::retention::Retention;
use super::transaction::Transactions;
use crate::admin_store::admin_store;
use crate::sqlite::connection::pool;

admin_store! {
    for Operator;
    description: Operator::describe;
    purge_slack: crate::sqlite::retention::purge::SLACK;
    lists_newest_first: true;
    Operator::boxed {
        queues: queues::queues,
        count_retries: queues::retries,
        page: page::page,
        parked: parked::page,
        locate: locate::locate,
        locate_deliveries: locate::deliveries,
        chain: locate::chain,
        dead_groups: dead::groups,
        count_dead: dead::count,
        count_completed: queues::completed,
        events: events::events,
        sessions: sessions::sessions,
        pauses: pauses::pauses,
        rate_limits: Operator::list_rate_limits,
        database_problems: database_problems::list,
        held_locks: database_problems::held_locks,
        records: step::records,
        reports: reports::list,
        put_reports: reports::put,
        delete_reports: reports::delete,
        step: step::apply,
    }
}

/// Runs admin queries and actions, and changes subscriptions.
#[derive(Debug)]
pub(crate) struct Operator {
    db: Arc<Db>,
    transactions: Arc<Transactions>,
    retention: Arc<Retention>,
    sessions: Arc<Sessions>,
    /// A separate connection pool for admin queries, so that a slow admin query never delays a worker.
    admin_pool: SqlitePool,
}

impl Operator {
    pub(crate) fn new(
        db: Arc<Db>,
        transactions: Arc<Transactions>,
        retention: Arc<Retention>,
        sessions: Arc<Sessions>,
    ) -> Self {
        Self {
            admin_pool: pool::readers(db.connections.reader_options().clone()),
            db,
            transactions,
            retention,
            sessions,
        }
    }

    pub(crate) fn admin_pool(&self) -> &SqlitePool {
        &self.admin_pool
    }

    fn describe(&self) -> String {
        let file = self
            .db
            .connections
            .path()
            .file_name()
            .unwrap_or_default()
            .display();
        match self.db.sql.prefix() {
            DEFAULT_TABLE_PREFIX => format!("SQLite, file {file}"),
            prefix => format!("SQLite, file {file}, prefix {prefix}"),
        }
    }

    fn boxed<'a, T>(&'a self, call: impl Future<Output = Result<T>> + Send + 'a) -> Answer<'a, T> {
        Box::pin(call)
    }
}
