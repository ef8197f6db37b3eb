//! Signs of life: a lock on the listening connection, so that a dead process need
//! not be waited for.
//!
//! The server frees the lock within milliseconds when the process dies. A worker that looks at the
//! lanes, once a poll interval, tries the locks of the other sessions. Where one is free, it halts
//! the session: its idle lanes become anybody's at once. What the session had in flight is taken
//! over [`GRACE`] later, as if its lease had ended. A sign only shortens a lease.
//!
//! # Rules
//!
//! - *A fresh key for each connection*, locked before it is written into the rows of the process's
//!   sessions. So a key that was found free stays free, and whoever found it can wait by its own
//!   clock: the takeover finds the same key free, or nothing.
//! - *A key counts for the start of the server at which it was locked*, which is half of it. A
//!   restart, a fail-over or the crash of a backend frees every lock, and takes over nobody.
//! - *A connection that is lost while its process lives* rings the alarm of its sessions. They
//!   write that they have no sign, and from the answer on their lease alone counts. Without an
//!   answer they end what they run after [`ALARM_TIME`](relaybus::store::ALARM_TIME), before
//!   anybody takes it over. A new connection puts off nothing.
//! - *After a restart of the server* the alarm is taken back: nobody can use the old keys any more.
//! - *A halt sets the session's number ahead*, so a turn that is on its way hands out nothing from
//!   lanes that are others' by now. A session that finds itself behind takes the row's number,
//!   reads its lanes again, and keeps what it holds.
//! - *The connection with the sign sends nothing else*: a transaction of its own could be ended by
//!   the server's timeouts. Neither these nor the net end it while its process lives: what is
//!   silent is left to the lease.
//!
//! These rules are searched by the model of the lease protocol, with lost connections and restarts
//! at every moment. Two faults at once may run a delivery twice, as a pause beyond the lease does:
//! a process that stands still while its connection is cut.
//!
//! Through a pooler in transaction mode there is no sign, and the lease alone decides. So it
//! does for a session that was dropped without being closed, whose handlers may still run: its
//! store keeps the lock.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use relaybus::store::{ALARM_TIME, LeaseAlarm};
use sqlx::postgres::PgListener;
use sqlx::{AssertSqlSafe, Executor, Row};

use crate::postgres::args::Time;
use crate::postgres::background::{instant, passed_since};
use crate::statements::Statement;

/// From the first look without a sign to the takeover: [`ALARM_TIME`], and what the process may
/// need to hear of the loss.
const GRACE: Duration = ALARM_TIME.saturating_add(Duration::from_millis(500));
/// The least time between two tries to take over a session whose grace has ended.
const TAKEOVER_PAUSE: Duration = Duration::from_millis(100);

/// A locked key, and the start of the server at which it was locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) key: i64,
    pub(crate) start: Time,
}

/// The sign of a store's process.
#[derive(Debug, Default)]
pub(crate) struct Signs(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    mark: Option<Mark>,
    /// The start of the server that the last connection was to.
    start: Option<Time>,
    alarms: Vec<LeaseAlarm>,
    /// Sessions that were opened and not closed.
    sessions: usize,
}

impl Signs {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What the sessions of this process write into their rows.
    pub(crate) fn mark(&self) -> Option<Mark> {
        self.lock().mark
    }

    /// Rings this too from now on: before a session of it reads the mark.
    pub(crate) fn add(&self, alarm: LeaseAlarm) {
        let mut state = self.lock();
        state.alarms.retain(LeaseAlarm::is_heard);
        state.alarms.push(alarm);
    }

    pub(crate) fn opened(&self) {
        self.lock().sessions += 1;
    }

    pub(crate) fn closed(&self) {
        let mut state = self.lock();
        state.sessions = state.sessions.saturating_sub(1);
    }

    /// Whether a session may still have handlers that run.
    pub(crate) fn are_needed(&self) -> bool {
        self.lock().sessions > 0
    }

    /// A connection has locked a key.
    pub(crate) fn begin(&self, mark: Mark) {
        let mut state = self.lock();
        let restarted = state
            .start
            .replace(mark.start)
            .is_some_and(|start| start != mark.start);
        state.mark = Some(mark);
        if restarted {
            state.alarms.iter().for_each(LeaseAlarm::calm);
        }
    }

    /// The connection is lost.
    pub(crate) fn lose(&self) {
        let mut state = self.lock();
        if state.mark.take().is_some() {
            state.alarms.iter().for_each(LeaseAlarm::ring);
        }
    }

    /// The server says that it is starting or ending.
    pub(crate) fn note_restart(&self) {
        self.lock().alarms.iter().for_each(LeaseAlarm::calm);
    }
}

/// Locks a fresh key on a connection that listens.
pub(crate) async fn lock_key(
    listener: &mut PgListener,
    statement: &Statement,
) -> std::result::Result<Mark, sqlx::Error> {
    let row = listener
        .fetch_one(sqlx::raw_sql(AssertSqlSafe(statement.text().to_owned())))
        .await?;
    let number = |place: usize| row.try_get::<i64, _>(place);
    Ok(Mark {
        key: number(0)?,
        start: Time::from(relaybus::clock::Timestamp::from_micros(number(1)?)),
    })
}

/// Sessions of others whose sign a session misses, by their keys, and since when.
#[derive(Debug, Default)]
pub(crate) struct Missed(HashMap<i64, Instant>);

impl Missed {
    /// Takes over what a look has found. The keys that are new.
    pub(crate) fn update(&mut self, keys: &[i64]) -> Vec<i64> {
        self.0.retain(|key, _| keys.contains(key));
        let mut new: Vec<i64> = keys
            .iter()
            .copied()
            .filter(|key| !self.0.contains_key(key))
            .collect();
        // The sessions of one process have one key.
        new.sort_unstable();
        new.dedup();
        self.0.extend(new.iter().map(|&key| (key, instant())));
        new
    }

    /// Those that were missed long enough.
    pub(crate) fn ripe(&self) -> Vec<i64> {
        self.0
            .iter()
            .filter(|(_, since)| passed_since(**since) >= GRACE)
            .map(|(key, _)| *key)
            .collect()
    }

    /// When the next one will have been; soon where a takeover that is due had to give way to
    /// somebody's lock.
    pub(crate) fn ripens_in(&self) -> Option<Duration> {
        self.0
            .values()
            .map(|since| {
                GRACE
                    .saturating_sub(passed_since(*since))
                    .max(TAKEOVER_PAUSE)
            })
            .min()
    }
}
