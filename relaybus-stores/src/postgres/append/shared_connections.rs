//! The dedicated connections for publishes without a transaction, and the queue of publishers waiting for them.
//!
//! The pool pings each connection that is returned to it, which would cost every publish a second round trip. Also,
//! a statement with many events costs little more than a statement with one. These publishes therefore share a few
//! dedicated connections. A publisher that finds a free connection sends on it, in its own future. Otherwise it
//! joins a queue. The publisher that gets the next returned connection sends its own events and the queued ones in
//! one statement, then notifies the other publishers.
//!
//! Invariants:
//! - *Every slot is held or free.* Each slot, with or without an open connection, is held by exactly one [`Slot`],
//!   is in `free`, or has not been used yet. Dropping a [`Slot`] for any reason passes it to the first waiting
//!   publisher. A publisher therefore only waits while all slots are held.
//! - *A connection is only reused when it is idle.* It is taken out of its [`Slot`] while a statement runs. If the
//!   statement's future is dropped or its result is unknown, the connection is closed.
//! - *Every waiting publisher gets an outcome.* It is notified that its events are stored, or it receives the slot,
//!   or it finds that the sender has gone. In the last case its events may or may not be stored.
//! - *Key locks are only waited for briefly.* An application transaction may hold a key's lock indefinitely.
//!   Waiting for it here would block events with other keys, and could make that transaction the victim of a
//!   deadlock. The connections therefore have a `lock_timeout`. A publish that hits it retries alone on a pool
//!   connection, and waits for the lock there. For the next second, publishes with that key go directly to the pool
//!   (`contended_keys`).
//!
//! Races and failures:
//! - *A waiting publisher is dropped.* Its events are skipped, unless they are already part of a statement.
//! - *The sending publisher is dropped.* Its connection is closed, but the server may still run the statement. The
//!   other publishers each resend alone, with a statement that treats an existing event as stored. The primary key
//!   admits one of the two inserts, and the other waits for it to end. They cannot deadlock, because the batched
//!   statement takes all its key locks before it writes, and each resend holds only its own locks.
//! - *A statement fails.* None of its events are stored. Each publisher resends alone, so no publisher receives
//!   another publisher's error.
//! - *No connection can be opened, or the queue stalls.* The publisher falls back to the pool.
//! - *Two statements contain events with the same key.* As in every append, the sequence number is assigned under
//!   the key's lock. A statement takes its locks in numeric order, so these connections cannot deadlock with each
//!   other.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use relaybus::store::{AppendBatch, NewEvent};
use sqlx::postgres::PgConnection;
use sqlx::{ConnectOptions, Connection};
use tokio::sync::oneshot;

use crate::postgres::background::{AbortOnDrop, SERVER_TIMEOUT, pause, spawn, timed_out, within};
use crate::postgres::connection::login::Login;
use crate::postgres::connection::pooler::Way;
use crate::postgres::connection::pooler::reached;

/// Connections of their own that publishes have. While one waits for its commit the other sends;
/// with more of them, fewer events share a statement.
pub(crate) const PUBLISHING_CONNECTIONS: usize = 2;
/// What one statement carries at most. What is larger by itself goes by the pool, so that nothing
/// small waits behind it.
pub(crate) const MAX_EVENTS: usize = 100;
pub(crate) const MAX_BYTES: usize = 256 << 10;
/// A connection that lay idle from one look to the next is closed.
const IDLE: Duration = Duration::from_secs(30);
/// How long a publish waits for a connection before it takes the pool's way: longer than a disk
/// makes commits wait, because then the pool's commits wait too.
const WAIT: Duration = SERVER_TIMEOUT;
const SETTINGS: [(&str, &str); 4] = [
    ("default_transaction_isolation", "read committed"),
    // Milliseconds: longer than commits take, shorter than a server lets a deadlock last.
    ("lock_timeout", "50"),
    ("plan_cache_mode", "force_generic_plan"),
    ("jit", "off"),
];

/// A publish as others send it.
pub(crate) struct Parcel {
    pub(crate) batch: AppendBatch,
    bytes: usize,
}

impl Parcel {
    pub(crate) fn of(batch: &AppendBatch) -> Self {
        Self {
            batch: batch.clone(),
            bytes: bytes_of(batch),
        }
    }
}

/// About as many bytes as a batch sends.
pub(crate) fn bytes_of(batch: &AppendBatch) -> usize {
    let of = |event: &NewEvent| {
        event.envelope.payload.as_str().len() + event.envelope.headers.as_json().len()
    };
    batch.events.iter().map(of).sum()
}

/// The result of a publisher's request for a shared connection.
pub(crate) enum SendOutcome {
    /// The publisher got a slot and sends its events itself.
    Send(Slot),
    /// Another publisher has stored the events.
    Stored,
    /// The events were not sent. The publisher falls back to the pool.
    Unsent,
    /// The events were sent, but the result is unknown. The publisher resends them on its own.
    InDoubt,
}

/// The line.
#[derive(Debug)]
pub(crate) struct Publishing {
    login: Login,
    way: Arc<Way>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Connections that nobody uses. The last one was used last.
    free: Vec<Free>,
    /// Slots that are held or free.
    taken: usize,
    waiting: VecDeque<Waiting>,
    /// The number of who came last.
    last: u64,
    is_closed: bool,
    /// Closes what is idle.
    sweeper: Option<AbortOnDrop>,
}

#[derive(Debug)]
struct Free {
    connection: PgConnection,
    is_shared: bool,
    /// It lay here at the last look.
    was_here: bool,
}

struct Waiting {
    number: u64,
    /// Nothing when it must be sent alone.
    parcel: Option<Parcel>,
    answer: oneshot::Sender<Answer>,
}

impl std::fmt::Debug for Waiting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Waiting")
            .field("number", &self.number)
            .finish_non_exhaustive()
    }
}

enum Answer {
    Send(Slot),
    Stored,
}

impl State {
    /// The first that still waits.
    fn first(&mut self) -> Option<Waiting> {
        std::iter::from_fn(|| self.waiting.pop_front()).find(|one| !one.answer.is_closed())
    }
}

impl Publishing {
    pub(crate) fn new(login: Login, way: Arc<Way>) -> Arc<Self> {
        Arc::new(Self {
            login,
            way,
            state: Mutex::default(),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a turn, or until another has sent what `parcel` makes.
    pub(crate) async fn enter(
        self: &Arc<Self>,
        parcel: impl FnOnce() -> Option<Parcel>,
    ) -> SendOutcome {
        let (number, mut answer) = {
            let mut state = self.state();
            if state.is_closed {
                return SendOutcome::Unsent;
            }
            if let Some(free) = state.free.pop() {
                return SendOutcome::Send(self.slot(Some(free.connection), free.is_shared));
            }
            if state.taken < PUBLISHING_CONNECTIONS {
                state.taken += 1;
                return SendOutcome::Send(self.slot(None, false));
            }
            state.last += 1;
            let number = state.last;
            let (answer, heard) = oneshot::channel();
            state.waiting.push_back(Waiting {
                number,
                parcel: parcel(),
                answer,
            });
            (number, heard)
        };
        let heard = match within(WAIT, &mut answer).await {
            Some(heard) => heard,
            None if self.leave(number) => return SendOutcome::Unsent,
            // It is in a statement, or the slot is on its way.
            None => answer.await,
        };
        match heard {
            Ok(Answer::Send(slot)) => SendOutcome::Send(slot),
            Ok(Answer::Stored) => SendOutcome::Stored,
            Err(_) => SendOutcome::InDoubt,
        }
    }

    /// Whether it was still in the line.
    fn leave(&self, number: u64) -> bool {
        let mut state = self.state();
        let place = state
            .waiting
            .iter()
            .position(|waiting| waiting.number == number);
        place.is_some_and(|place| state.waiting.remove(place).is_some())
    }

    fn slot(self: &Arc<Self>, connection: Option<PgConnection>, is_shared: bool) -> Slot {
        Slot {
            publishing: Arc::clone(self),
            connection,
            is_shared,
        }
    }

    /// Gives a slot to the first that waits.
    fn give(self: &Arc<Self>, connection: Option<PgConnection>, is_shared: bool) {
        let first = {
            let mut state = self.state();
            match (state.first(), connection) {
                (Some(first), connection) => (first, connection),
                (None, Some(connection)) if !state.is_closed => {
                    state.free.push(Free {
                        connection,
                        is_shared,
                        was_here: false,
                    });
                    return self.sweep(&mut state);
                }
                (None, _) => {
                    state.taken -= 1;
                    return;
                }
            }
        };
        // Outside of the lock: a slot that nobody hears of is dropped, and so comes back here.
        drop(
            first
                .0
                .answer
                .send(Answer::Send(self.slot(first.1, is_shared))),
        );
    }

    fn sweep(self: &Arc<Self>, state: &mut State) {
        if state.sweeper.is_none() {
            state.sweeper = Some(spawn(close_idle(Arc::downgrade(self))));
        }
    }

    /// Ends the connections that nobody uses, and those in use when they come back.
    pub(crate) async fn close(&self) {
        for free in self.end() {
            let _ = within(SERVER_TIMEOUT, free.connection.close()).await;
        }
    }

    /// Closes the free connections. A later publish opens a new one.
    pub(crate) async fn close_free(&self) {
        let free: Vec<Free> = {
            let mut state = self.state();
            state.taken -= state.free.len();
            std::mem::take(&mut state.free)
        };
        for one in free {
            let _ = within(SERVER_TIMEOUT, one.connection.close()).await;
        }
    }

    /// As [`Publishing::close`], at once.
    pub(crate) fn force_close(&self) {
        drop(self.end());
    }

    fn end(&self) -> Vec<Free> {
        let mut state = self.state();
        state.is_closed = true;
        state.sweeper = None;
        let waiting = std::mem::take(&mut state.waiting);
        let free = std::mem::take(&mut state.free);
        state.taken -= free.len();
        drop(state);
        drop(waiting);
        free
    }

    /// Forgets the connections that nobody uses: one of them was found dead.
    fn forget(&self) {
        let mut state = self.state();
        let free = std::mem::take(&mut state.free);
        state.taken -= free.len();
        drop(state);
        drop(free);
    }
}

/// Closes what lay idle from one look to the next.
async fn close_idle(publishing: Weak<Publishing>) {
    loop {
        pause(IDLE).await;
        let Some(publishing) = publishing.upgrade() else {
            return;
        };
        let idle: Vec<Free> = {
            let mut state = publishing.state();
            let idle: Vec<Free> = state
                .free
                .extract_if(.., |free| std::mem::replace(&mut free.was_here, true))
                .collect();
            state.taken -= idle.len();
            idle
        };
        for free in idle {
            let _ = within(SERVER_TIMEOUT, free.connection.close()).await;
        }
    }
}

/// The right to send on a connection. Dropped, it goes to the next.
pub(crate) struct Slot {
    publishing: Arc<Publishing>,
    connection: Option<PgConnection>,
    /// Its last statement was sent for several.
    is_shared: bool,
}

impl Slot {
    /// The connection, out of the slot; opened when there is none.
    pub(crate) async fn connection(&mut self) -> Result<PgConnection, sqlx::Error> {
        if let Some(connection) = self.connection.take() {
            return Ok(connection);
        }
        let options = reached(
            self.publishing.login.options(),
            self.publishing.way.reach(),
            &SETTINGS,
        );
        let opened = within(SERVER_TIMEOUT, options.connect())
            .await
            .unwrap_or_else(timed_out)?;
        self.publishing.way.note_opened();
        Ok(opened)
    }

    /// What waits and fits into a statement beside a batch.
    pub(crate) async fn others(&mut self, batch: &AppendBatch) -> Vec<Companion> {
        // Those that the last statement was sent for have just been told, and are
        // about to come again.
        if self.is_shared {
            tokio::task::yield_now().await;
        }
        let others = self.waiting(batch);
        self.is_shared = !others.is_empty();
        others
    }

    fn waiting(&self, batch: &AppendBatch) -> Vec<Companion> {
        let mut state = self.publishing.state();
        let mut others = Vec::new();
        let (mut events, mut bytes) = (batch.events.len(), 0);
        while let Some(next) = state.first() {
            if bytes == 0 {
                bytes = bytes_of(batch);
            }
            match next {
                Waiting {
                    parcel: Some(parcel),
                    answer,
                    ..
                } if events + parcel.batch.events.len() <= MAX_EVENTS
                    && bytes + parcel.bytes <= MAX_BYTES =>
                {
                    events += parcel.batch.events.len();
                    bytes += parcel.bytes;
                    others.push(Companion { parcel, answer });
                }
                next => {
                    state.waiting.push_front(next);
                    break;
                }
            }
        }
        others
    }

    /// Keeps a connection whose statement was answered.
    pub(crate) fn keep(&mut self, connection: PgConnection) {
        self.connection = Some(connection);
    }

    /// The connection was lost, and what was opened before it may be too.
    pub(crate) fn lost(&self) {
        self.publishing.forget();
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let connection = self.connection.take();
        self.publishing.give(connection, self.is_shared);
    }
}

/// A publish that another sends. Dropped, it is in doubt.
pub(crate) struct Companion {
    pub(crate) parcel: Parcel,
    answer: oneshot::Sender<Answer>,
}

impl Companion {
    /// Its events are stored.
    pub(crate) fn stored(self) {
        // Who was dropped hears nothing.
        let _ = self.answer.send(Answer::Stored);
    }
}
