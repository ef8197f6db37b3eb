//! The admin queries and actions of the SQLite store.
//!
//! Queries take no lock and use their own connections, so no worker waits for them.
//!
//! # Invariant
//!
//! An admin action runs in *steps*. A step and its audit log entry are one transaction, which holds the only write
//! lock. Afterwards, every delivery is in exactly one of `ready`, `waiting` and `dead`, every key with followers has a
//! head, and the rows that a session has claimed are unchanged. A parked dead letter also has a marker: see `parked`.
//!
//! # Races
//!
//! No other writer runs during a step, but the following can happen after the action has read its deliveries:
//! - *A claim.* A step changes no row that has a session.
//! - *A claim of a run*, which marks only its head. A step does not dead-letter a follower that may be in a run, and
//!   hands nothing over while a session runs the handler. It does make a follower due. If a claim with a later clock
//!   has taken that follower, the step has raised its `claims`, so it becomes an unclaimed head.
//! - *A retry, release, dead letter or takeover.* Each raises `claims`, which the step compares. Ending a session only
//!   begins a takeover, which any worker's next sweep or a hand-over finishes.
//! - *A publish with the same key.* Every delivery becomes pending through the view `place`, which orders it by its
//!   event's number. When a head is removed, its follower is promoted in the same transaction.
//! - *A purge.* It reads in one statement which events have deliveries, so it sees a delivery that moves between
//!   tables. Adding a delivery changes the event's `handlers`, which the purge's delete compares.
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

pub(super) use cursor::hex;

use relaybus::Result;
use relaybus::store::operate::Answer;

use super::inner::Inner;
use super::options::DEFAULT_TABLE_PREFIX;
use crate::admin_store::admin_store;

admin_store! {
    for Inner;
    description: Inner::describe;
    purge_slack: crate::sqlite::retention::purge::SLACK;
    lists_newest_first: true;
    Inner::boxed {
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
        rate_limits: Inner::list_rate_limits,
        database_problems: database_problems::list,
        held_locks: database_problems::held_locks,
        records: step::records,
        reports: reports::list,
        put_reports: reports::put,
        delete_reports: reports::delete,
        step: step::apply,
    }
}

impl Inner {
    fn describe(&self) -> String {
        let file = self.path.file_name().unwrap_or_default().display();
        match self.sql.prefix() {
            DEFAULT_TABLE_PREFIX => format!("SQLite, file {file}"),
            prefix => format!("SQLite, file {file}, prefix {prefix}"),
        }
    }

    fn boxed<'a, T>(&'a self, call: impl Future<Output = Result<T>> + Send + 'a) -> Answer<'a, T> {
        Box::pin(call)
    }
}
