//! The liveness lock: an advisory lock that a process holds on the connection with which it listens for notifications.
//! It lets other workers detect a dead process without waiting for its lease to expire.
//!
//! When a process dies, the server releases its lock within milliseconds. Once per poll interval, when a worker
//! checks the lanes, it tries to take the locks of the other sessions. If a lock is free, the worker suspends that
//! session, which immediately frees the session's idle lanes. The session's in-flight deliveries are taken over
//! [`GRACE`] later, as if its lease had expired. The liveness lock can only shorten a lease, never extend it.
//!
//! # Rules
//!
//! - *Each connection uses a new lock key*, and locks it before the key is written to the rows of the process's
//!   sessions. A key that was found free therefore stays free. The worker that found it can time the grace period
//!   on its own clock: at takeover, the session either still has the same free key or is not taken over.
//! - *A key is valid only for the server start during which it was locked.* The key's low 32 bits identify that start,
//!   and workers ignore a free lock whose key is from an earlier start. So a restart, a failover or a backend crash
//!   releases every lock, but causes no takeover.
//! - *If a live process loses the connection*, each of its sessions gets an *alarm*, a warning that it may be taken
//!   over. Each session records in its row that it has no liveness lock, and once the server confirms this, only its
//!   lease counts. Without a confirmation, the session cancels its handlers after
//!   [`ALARM_TIME`](relaybus::store::ALARM_TIME), before any takeover can happen. Reconnecting does not extend that
//!   deadline.
//! - *After a server restart* the alarm is withdrawn, because the old keys are no longer valid.
//! - *A suspension advances the session's statement number*, so that a turn in progress cannot claim from lanes that now
//!   belong to other workers. A session that finds its number outdated adopts the number in its row, rereads its
//!   lanes, and keeps the deliveries that it has claimed.
//! - *The connection that holds the lock runs no transactions*, because the server's timeouts could end them and
//!   close the connection. Neither those timeouts nor a silent network release the lock while the process is alive.
//!   An unreachable worker is detected by its lease instead.
//!
//! The model checker for the lease protocol explores these rules with lost connections and restarts at every point. A
//! delivery can still run twice if a process is frozen while its connection is cut, because it cannot cancel its
//! handlers. The same happens when a process is frozen for longer than its lease.
//!
//! Behind a pooler in transaction mode there is no liveness lock, and only the lease counts. The same applies to a
//! session that was dropped without being closed: its handlers may still be running, and its store still holds the
//! lock.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use relaybus::store::{ALARM_TIME, LeaseAlarm};
use sqlx::postgres::PgListener;
use sqlx::{AssertSqlSafe, Executor, Row};

use crate::postgres::background::{elapsed_since, instant, lock};
use crate::postgres::encoding::args::Time;
use crate::statements::Statement;

/// The delay between finding another worker's liveness lock missing and taking over that worker's sessions. A live
/// worker that has lost the lock needs time to notice that, and then cancels its handlers within [`ALARM_TIME`].
const GRACE: Duration = ALARM_TIME.saturating_add(Duration::from_millis(500));
/// The minimum delay between two attempts to take over a session whose liveness lock has been missing for [`GRACE`].
const TAKEOVER_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Identifies a liveness lock: its advisory lock key, and the start time of the server on which it was acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LockIdentity {
    pub(crate) key: i64,
    pub(crate) start: Time,
}

/// The state of a store's liveness lock, which all of its sessions in this process share.
#[derive(Debug, Default)]
pub(crate) struct LivenessLock(Mutex<LockState>);

#[derive(Debug, Default)]
struct LockState {
    identity: Option<LockIdentity>,
    /// The start time of the server on which the lock was last acquired. A different value reveals a restart.
    start: Option<Time>,
    alarms: Vec<LeaseAlarm>,
    /// The number of sessions that are still open.
    sessions: usize,
}

impl LivenessLock {
    /// The lock that this process currently holds, if any. Its sessions write the lock's key to their rows.
    pub(crate) fn identity(&self) -> Option<LockIdentity> {
        lock(&self.0).identity
    }

    /// Registers a session's alarm, which warns its dispatcher of a possible takeover when the liveness lock is lost. A
    /// session must call this before it reads the current lock (`identity`) and writes the lock's key to its row.
    /// Otherwise the lock could be lost in between without ringing the session's alarm.
    pub(crate) fn add(&self, alarm: LeaseAlarm) {
        let mut state = lock(&self.0);
        state.alarms.retain(LeaseAlarm::is_heard);
        state.alarms.push(alarm);
    }

    pub(crate) fn opened(&self) {
        lock(&self.0).sessions += 1;
    }

    pub(crate) fn closed(&self) {
        let mut state = lock(&self.0);
        state.sessions = state.sessions.saturating_sub(1);
    }

    /// Whether the lock must be kept, because a session is still open and its handlers may be running.
    pub(crate) fn is_needed(&self) -> bool {
        lock(&self.0).sessions > 0
    }

    /// Records a newly acquired liveness lock. If the server has restarted since the previous lock, tells the
    /// dispatchers that the loss of that lock was harmless (`calm`), because other workers take over no session for a
    /// lock from before a restart.
    pub(crate) fn acquired(&self, identity: LockIdentity) {
        let mut state = lock(&self.0);
        let previous = state.start.replace(identity.start);
        let restarted = previous.is_some_and(|start| start != identity.start);
        state.identity = Some(identity);
        if restarted {
            state.alarms.iter().for_each(LeaseAlarm::calm);
        }
    }

    /// Records that the connection with the liveness lock was lost, and warns every session's dispatcher that other
    /// workers may take over its deliveries.
    pub(crate) fn lost(&self) {
        let mut state = lock(&self.0);
        if state.identity.take().is_some() {
            state.alarms.iter().for_each(LeaseAlarm::ring);
        }
    }

    /// Tells the dispatchers that losing the liveness lock was harmless, so that they need not cancel their handlers.
    /// The server has reported that it is starting up or shutting down, and a restart causes no takeover.
    pub(crate) fn note_restart(&self) {
        lock(&self.0).alarms.iter().for_each(LeaseAlarm::calm);
    }
}

/// Acquires a liveness lock with a new random key, on the connection that listens for wake-ups (`LISTEN`).
pub(crate) async fn lock_key(
    listener: &mut PgListener,
    statement: &Statement,
) -> sqlx::Result<LockIdentity> {
    let row = listener
        .fetch_one(sqlx::raw_sql(AssertSqlSafe(statement.text().to_owned())))
        .await?;
    let number = |index: usize| row.try_get::<i64, _>(index);
    Ok(LockIdentity {
        key: number(0)?,
        start: Time::from(relaybus::clock::Timestamp::from_micros(number(1)?)),
    })
}

/// The keys of other workers' liveness locks that this session has found missing, and when it first noticed each.
#[derive(Debug, Default)]
pub(crate) struct MissingLocks(HashMap<i64, Instant>);

impl MissingLocks {
    /// Replaces the set of missing locks with the result of the latest check. Returns the keys that are newly missing.
    pub(crate) fn update(&mut self, keys: &[i64]) -> Vec<i64> {
        self.0.retain(|key, _| keys.contains(key));
        let is_new = |key: &i64| !self.0.contains_key(key);
        let mut new: Vec<i64> = keys.iter().copied().filter(is_new).collect();
        // A lock key can appear several times, because all sessions of a process share one liveness lock.
        new.sort_unstable();
        new.dedup();
        self.0.extend(new.iter().map(|&key| (key, instant())));
        new
    }

    /// Returns the keys of the liveness locks that have been missing for at least `GRACE`, so that their sessions can
    /// be taken over. A worker that is still alive has had time to cancel its handlers by then.
    pub(crate) fn past_grace(&self) -> Vec<i64> {
        self.0
            .iter()
            .filter(|(_, since)| elapsed_since(**since) >= GRACE)
            .map(|(key, _)| *key)
            .collect()
    }

    /// Returns the time until the next takeover is due, which is `GRACE` after a liveness lock was found missing. A
    /// takeover can be overdue because it found a row locked. The result is therefore at least `TAKEOVER_RETRY_DELAY`,
    /// so that the retries do not form a busy loop.
    pub(crate) fn next_grace_end(&self) -> Option<Duration> {
        self.0
            .values()
            .map(|since| {
                GRACE
                    .saturating_sub(elapsed_since(*since))
                    .max(TAKEOVER_RETRY_DELAY)
            })
            .min()
    }
}
