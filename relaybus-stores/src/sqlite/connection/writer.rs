//! The one connection that the store itself writes through.
//!
//! Invariant: a text of several statements runs to its end, or is rolled back, whatever becomes of
//! the future that asked for it. The caller's own task runs it, so that nothing waits for another
//! task to wake up; when that future is dropped in the middle, a task of the store takes over what
//! it was doing, with the connection and its lock.
//!
//! Interleavings: two callers' texts never mix, because whoever runs one holds the connection's
//! lock, first come first served. An error in the middle of a text leaves SQLite's transaction
//! open or, after some errors, already ended; `ROLLBACK` is sent in any case, and a connection
//! that can no longer be trusted is closed. A call that was dropped before it got the connection
//! leaves no trace.
#![allow(
    clippy::disallowed_methods,
    reason = "a task of the store: the rest of a dropped call"
)]

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use relaybus::store::Database;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use sqlx::{ConnectOptions, Connection, Executor};
use tokio::sync::Mutex;

use super::call::{Call, Outcome, run};
use super::fair_lock::{FairLock, Role};
use crate::background::{instant, passed_since};
use crate::sqlite::error;

/// A write that takes longer has probably waited for another transaction's lock.
const SLOW_WRITE: Duration = Duration::from_millis(100);

/// The answers of all calls of a job, each with one outcome a statement.
type Answers = Vec<Vec<Outcome>>;

/// The writer of one store.
#[derive(Debug)]
pub(crate) struct Writer {
    state: Arc<Mutex<State>>,
    closed: Arc<AtomicBool>,
    database: Database,
}

/// What the store has sent to SQLite so far.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// The number of calls, for the tests of the budgets.
    pub(crate) writes: AtomicU64,
    pub(crate) reads: AtomicU64,
    /// The totals so far, and as of the last dispatch cycle of any session.
    blocked: std::sync::Mutex<[Blocked; 2]>,
}

/// The duration of the store's slow writes, and how many of them failed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Blocked {
    pub(crate) time: Duration,
    pub(crate) failures: u64,
}

impl Counters {
    pub(crate) fn write_took<T>(&self, time: Duration, result: &sqlx::Result<T>) {
        if time > SLOW_WRITE {
            let [total, _] = &mut *self.blocked();
            total.time += time;
            total.failures += u64::from(result.is_err());
        }
    }

    /// The totals for a dispatch cycle.
    pub(crate) fn note_blocked(&self) -> Blocked {
        let [total, noted] = &mut *self.blocked();
        *noted = *total;
        *total
    }

    /// The baseline of a new session, which thereby learns how long `setup` and its own opening have waited.
    pub(crate) fn noted(&self) -> Blocked {
        self.blocked()[1]
    }

    fn blocked(&self) -> std::sync::MutexGuard<'_, [Blocked; 2]> {
        self.blocked
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

impl Writer {
    pub(crate) fn new(
        options: SqliteConnectOptions,
        gate: Arc<FairLock>,
        counters: Arc<Counters>,
        database: Database,
    ) -> Self {
        let state = State {
            options,
            gate,
            counters,
            connection: None,
        };
        Self {
            state: Arc::new(Mutex::new(state)),
            closed: Arc::default(),
            database,
        }
    }

    /// Runs calls one after another on the writer's connection. The first begins a transaction and
    /// the last commits it.
    pub(crate) async fn run(&self, role: Role, calls: Vec<Call>) -> Result<Answers, sqlx::Error> {
        error::refuse_inside(&self.database)?;
        let mut state = Arc::clone(&self.state).lock_owned().await;
        if self.closed.load(Ordering::Acquire) {
            return Err(sqlx::Error::PoolClosed);
        }
        Carried::new(async move {
            let began = instant();
            let answers = state.transact(role, calls).await;
            state.counters.write_took(passed_since(began), &answers);
            answers
        })
        .await
    }

    /// Opens the connection if it is not open yet.
    pub(crate) async fn open(&self) -> Result<(), sqlx::Error> {
        self.run(Role::Other, Vec::new()).await.map(drop)
    }

    /// Lets what was begun end, then closes the connection.
    pub(crate) async fn close(&self) {
        let mut state = self.state.lock().await;
        self.force_close();
        if let Some(connection) = state.connection.take() {
            // The file stays as it is whatever closing answers.
            let _ = connection.close().await;
        }
    }

    /// Refuses what comes from now on.
    pub(crate) fn force_close(&self) {
        self.closed.store(true, Ordering::Release);
    }
}

/// A future that goes on in a task of its own when it is dropped before its end.
struct Carried<T: Send + 'static>(Option<BoxFuture<'static, T>>);

impl<T: Send + 'static> Carried<T> {
    fn new(future: impl Future<Output = T> + Send + 'static) -> Self {
        Self(Some(Box::pin(future)))
    }
}

impl<T: Send + 'static> Future for Carried<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let Some(future) = &mut self.0 else {
            return Poll::Pending;
        };
        let output = ready!(future.as_mut().poll(context));
        self.0 = None;
        Poll::Ready(output)
    }
}

impl<T: Send + 'static> Drop for Carried<T> {
    fn drop(&mut self) {
        // Outside a runtime nothing can go on: the connection is closed in the middle,
        // which rolls back.
        if let (Some(future), Ok(runtime)) = (self.0.take(), tokio::runtime::Handle::try_current())
        {
            drop(runtime.spawn(async move { drop(future.await) }));
        }
    }
}

#[derive(Debug)]
struct State {
    options: SqliteConnectOptions,
    gate: Arc<FairLock>,
    counters: Arc<Counters>,
    connection: Option<SqliteConnection>,
}

impl State {
    async fn transact(&mut self, role: Role, calls: Vec<Call>) -> Result<Answers, sqlx::Error> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.options.connect().await?,
        };
        let pass = self.gate.enter(role).await;
        let mut answers = Vec::with_capacity(calls.len());
        for call in calls {
            self.counters.writes.fetch_add(1, Ordering::Relaxed);
            match run(&mut connection, call).await {
                Ok(outcomes) => answers.push(outcomes),
                Err(failure) => {
                    // Harmless when SQLite has rolled back by itself: then there is no
                    // transaction to end.
                    let rolled_back = connection.execute("ROLLBACK").await;
                    let gone = rolled_back.is_err_and(|error| error::ends_transaction(&error));
                    if !gone && !error::ends_transaction(&failure) {
                        self.connection = Some(connection);
                    }
                    return Err(failure);
                }
            }
        }
        drop(pass);
        self.connection = Some(connection);
        Ok(answers)
    }
}
