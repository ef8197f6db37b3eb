//! The admin queries and actions of the PostgreSQL store: its implementation of [`AdminStore`].
//!
//! # Invariant
//!
//! An admin action consists of one or more *steps*, each of which is one transaction. A step locks the action's audit
//! log row before it makes its change, and holds the lock until it commits. It changes a delivery only if no session's
//! row lists the delivery as claimed. It also increments the delivery's `claims` counter, which invalidates its fencing
//! tokens.
//!
//! # Races
//!
//! - *The same step runs twice concurrently.* The second waits for the audit log row, finds that the step is already
//!   recorded there, and changes nothing.
//! - *A claim.* A claim does not lock deliveries, so a step cannot see an uncommitted claim. That claim returns the
//!   old value of `claims`, with which the worker can no longer complete or settle the delivery.
//! - *A worker starts for a handler whose deliveries are being reassigned to another.* The step locks the handler's
//!   lanes before it checks for sessions. Either it sees the new session, or that session cannot acquire a lane until
//!   the step commits.
//! - *A retry, a dead-lettering, a release, a takeover or another action.* These also increment `claims`. A step that
//!   waited for such a row compares `claims` again and skips the row.
//! - *A step requeues or reassigns deliveries of a key that a session is working through.* The session continues the
//!   key after the last sequence number that it ran. It could therefore claim a changed delivery above that number, and
//!   skip another below it. But the step has incremented `claims`, and a run with such a delivery must start at the
//!   key's first pending delivery. The next sweep finds that first delivery.
//! - *A publish with the same key.* A step assigns no sequence numbers, so it does not need the key's lock.
//! - *A publish of the same event.* Both lock the event's row to add a handler, so the second sees the first one's
//!   change.
//! - *A purge.* The purge skips dead letters and events that a step has locked, and the step does not find rows
//!   that the purge has deleted.
//! - *Locks are taken in a different order.* A step's lock timeout is shorter than the server's deadlock detection
//!   delay. When it expires, the step releases all its locks and starts again.
//!
//! Queries lock no rows. `admin_query` documents their limits.

mod database_problems;
mod dead;
mod deliver;
mod events;
mod hand_over;
mod held_locks;
mod listing;
mod locate;
mod page;
mod parked;
mod pauses;
mod queues;
mod reports;
pub(crate) mod rows;
mod sessions;
pub(super) mod spare;
mod step;
mod subscriptions;

use std::sync::Arc;

use relaybus::Result;
use relaybus::store::operate::Answer;
use tokio::sync::Semaphore;

use self::spare::IdleAdminConnection;
use super::append::Publisher;
use super::db::Db;
use super::dispatch::Sessions;
use super::retention::Retention;
use crate::admin_store::admin_store;

admin_store! {
    for Operator;
    description: Operator::describe;
    purge_slack: Duration::from_secs(super::dispatch::settle::SLACK_SECONDS);
    lists_newest_first: false;
    Operator::with_address {
        queues: queues::count,
        count_retries: queues::retries,
        page: page::read,
        parked: parked::page,
        locate: locate::event,
        locate_deliveries: locate::deliveries,
        chain: locate::chain,
        dead_groups: dead::groups,
        count_dead: dead::count,
        count_completed: queues::completed,
        events: events::search,
        sessions: sessions::list,
        pauses: pauses::list,
        rate_limits: pauses::rate_limits,
        database_problems: database_problems::list,
        held_locks: held_locks::list,
        records: step::records,
        reports: reports::read,
        report_time: reports::time,
        put_reports: reports::put,
        delete_reports: reports::delete,
        step: step::apply,
    }
}

/// Runs admin queries and actions, and changes subscriptions.
#[derive(Debug)]
pub(crate) struct Operator {
    db: Arc<Db>,
    publisher: Arc<Publisher>,
    retention: Arc<Retention>,
    sessions: Arc<Sessions>,
    /// Limits how many transactions of admin actions run at the same time, each on its own connection.
    admin_step_permits: Arc<Semaphore>,
    idle_admin_connection: Arc<IdleAdminConnection>,
}

impl Operator {
    pub(crate) fn new(
        db: Arc<Db>,
        publisher: Arc<Publisher>,
        retention: Arc<Retention>,
        sessions: Arc<Sessions>,
    ) -> Self {
        Self {
            db,
            publisher,
            retention,
            sessions,
            admin_step_permits: Arc::new(Semaphore::new(2)),
            idle_admin_connection: Arc::default(),
        }
    }

    pub(crate) fn idle_admin_connection(&self) -> &Arc<IdleAdminConnection> {
        &self.idle_admin_connection
    }

    fn with_address<'a, T>(
        &'a self,
        call: impl Future<Output = Result<T>> + Send + 'a,
    ) -> Answer<'a, T> {
        self.db.connections.answer(call)
    }

    fn describe(&self) -> String {
        format!("PostgreSQL, schema {}", self.db.names.schema)
    }
}
