//! The dedicated connections for publishes without a transaction, and the queue of publishers waiting for them.
//!
//! The pool pings each connection that is returned to it, which would cost every publish a second round trip. Also,
//! a statement with many events costs little more than a statement with one. These publishes therefore share a few
//! dedicated connections. A publisher that finds a free connection sends on it, in its own future. Otherwise it
//! joins a queue. The publisher that gets the next returned connection sends its own events and the queued ones in
//! one statement, then notifies the other publishers.
//!
//! Invariants:
//! - *Every permit is held or free.* A permit is the right to use one of these connections. Each permit, with or
//!   without an open connection, is held by exactly one [`ConnectionPermit`], is in `free`, or has not been used yet.
//!   Dropping a [`ConnectionPermit`] for any reason passes it to the first waiting publisher. A publisher therefore
//!   only waits while all permits are held.
//! - *A connection is only reused when it is idle.* It is taken out of its [`ConnectionPermit`] while a statement runs.
//!   If the statement's future is dropped or its result is unknown, the connection is closed.
//! - *Every waiting publisher gets an outcome.* It is notified that its events are stored, or it receives the permit,
//!   or it finds that the publisher that was sending its events has been dropped. In the last case its events may or
//!   may not be stored.
//! - *Key locks are only waited for briefly.* An application transaction may hold a key's lock indefinitely.
//!   Waiting for it here would block events with other keys, and could make that transaction the victim of a
//!   deadlock. The connections therefore have a `lock_timeout`. A publish that hits it retries alone on a pool
//!   connection, and waits for the lock there. For the next second, publishes with that key go directly to the pool
//!   (`contended_keys`).
//!
//! Races and failures:
//! - *A waiting publisher is dropped.* Its events are skipped, unless they are already part of a statement.
//! - *The sending publisher is dropped.* Its connection is closed, but the server may still run the statement. The
//!   other publishers each resend alone, with a statement that treats an existing event as stored. If the batched
//!   statement and a resend insert the same event at once, the primary key admits one insert, and the other waits for
//!   the outcome. The two statements cannot deadlock, because the batched statement takes all its key locks before it
//!   writes, and each resend holds only its own locks.
//! - *A statement fails.* None of its events are stored. Each publisher resends alone, so no publisher receives
//!   another publisher's error.
//! - *No connection can be opened, or the queue stalls.* The publisher falls back to the pool.
//! - *Two statements contain events with the same key.* As in every append, the sequence number is assigned under
//!   the key's lock. A statement takes its locks in numeric order, so these connections cannot deadlock with each
//!   other.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use relaybus::store::{AppendBatch, NewEvent};
use sqlx::Connection;
use sqlx::postgres::PgConnection;
use tokio::sync::oneshot;

use crate::postgres::background::{AbortOnDrop, SERVER_TIMEOUT, lock, sleep, spawn, timeout};
use crate::postgres::connection::login::CurrentOptions;
use crate::postgres::connection::pooler::{ServerLink, adapt_options, connect};

/// The number of dedicated connections that all publishes without a transaction share. While one waits for its commit,
/// the other can send. Publishers that wait for a connection are batched into one statement, so more connections would
/// mean smaller batches.
pub(crate) const PUBLISHING_CONNECTIONS: usize = 2;
/// The maximum number of events in one statement on the dedicated publishing connections. `MAX_BYTES` limits their
/// total size. A larger batch uses the connection pool, so that small publishes do not wait behind it.
pub(crate) const MAX_EVENTS: usize = 100;
pub(crate) const MAX_BYTES: usize = 256 << 10;
/// The interval of the check for idle connections. A connection that stays unused between two checks is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a publisher waits for one of the dedicated publishing connections before it falls back to the connection
/// pool. This is longer than a typical disk stall, because such a stall would delay commits on the pool too.
const QUEUE_TIMEOUT: Duration = SERVER_TIMEOUT;
const SETTINGS: [(&str, &str); 4] = [
    ("default_transaction_isolation", "read committed"),
    // The wait for an ordering key's lock, in milliseconds. It is longer than another publisher's commit takes. It is
    // shorter than the server's `deadlock_timeout`, so that a deadlock fails this statement rather than an application
    // transaction.
    ("lock_timeout", "50"),
    ("plan_cache_mode", "force_generic_plan"),
    ("jit", "off"),
];

/// A copy of the batch of a publisher that waits for a connection. The publisher that gets the next connection can send
/// it together with its own batch.
pub(crate) struct QueuedBatch {
    pub(crate) batch: AppendBatch,
    bytes: usize,
}

impl QueuedBatch {
    pub(crate) fn of(batch: &AppendBatch) -> Self {
        Self {
            batch: batch.clone(),
            bytes: bytes_of(batch),
        }
    }
}

/// Estimates the size of a batch from its payloads and headers.
pub(crate) fn bytes_of(batch: &AppendBatch) -> usize {
    let of = |event: &NewEvent| {
        event.envelope.payload.as_str().len() + event.envelope.headers.as_json().len()
    };
    batch.events.iter().map(of).sum()
}

/// The result of a publisher's request for one of the dedicated publishing connections.
pub(crate) enum SendOutcome {
    /// The publisher may use a connection, and sends its events itself.
    Send(ConnectionPermit),
    /// Another publisher has stored the events, in one statement with its own.
    Stored,
    /// The events were not sent. The publisher falls back to the pool.
    Unsent,
    /// Another publisher took the events to send them, but did not confirm that they are stored. The waiting publisher
    /// resends them on its own.
    InDoubt,
}

/// The dedicated connections that all publishes without a transaction share, and the queue of publishers that wait for
/// them.
#[derive(Debug)]
pub(crate) struct SharedConnections {
    login: CurrentOptions,
    link: Arc<ServerLink>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The idle connections, with the most recently used one last.
    free: Vec<IdleConnection>,
    /// How many of the `PUBLISHING_CONNECTIONS` are accounted for: those that publishers are using or opening, plus the
    /// idle ones in `free`.
    taken: usize,
    waiting: VecDeque<Waiting>,
    /// The ticket number of the publisher that joined the queue most recently.
    last: u64,
    is_closed: bool,
    /// The background task that closes idle connections.
    idle_closer: Option<AbortOnDrop>,
}

#[derive(Debug)]
struct IdleConnection {
    connection: PgConnection,
    is_shared: bool,
    /// Whether the connection has been unused since the previous check for idle connections.
    was_idle: bool,
}

struct Waiting {
    number: u64,
    /// A copy of the waiting publisher's batch, which the next publisher to get a connection may send with its own.
    /// `None` if the batch must be sent alone, because its events may already exist.
    queued: Option<QueuedBatch>,
    reply: oneshot::Sender<Reply>,
}

impl std::fmt::Debug for Waiting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Waiting")
            .field("number", &self.number)
            .finish_non_exhaustive()
    }
}

enum Reply {
    Send(ConnectionPermit),
    Stored,
}

impl State {
    /// Takes the first publisher from the queue, skipping those whose future was dropped.
    fn first(&mut self) -> Option<Waiting> {
        std::iter::from_fn(|| self.waiting.pop_front()).find(|one| !one.reply.is_closed())
    }

    /// Takes the idle connections that `selects` accepts, which frees their permits. Close or drop them only after
    /// unlocking the state.
    fn take_idle(&mut self, selects: fn(&mut IdleConnection) -> bool) -> Vec<IdleConnection> {
        let idle: Vec<IdleConnection> = self.free.extract_if(.., selects).collect();
        self.taken -= idle.len();
        idle
    }
}

impl SharedConnections {
    pub(crate) fn new(login: CurrentOptions, link: Arc<ServerLink>) -> Arc<Self> {
        Arc::new(Self {
            login,
            link,
            state: Mutex::default(),
        })
    }

    /// Waits until the caller may use one of the shared connections, or until another publisher has sent the caller's
    /// batch together with its own. `queued` copies the batch for that purpose, and is called only if the caller has to
    /// wait.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        queued: impl FnOnce() -> Option<QueuedBatch>,
    ) -> SendOutcome {
        let (number, mut reply) = {
            let mut state = lock(&self.state);
            if state.is_closed {
                return SendOutcome::Unsent;
            }
            if let Some(free) = state.free.pop() {
                return SendOutcome::Send(self.permit(Some(free.connection), free.is_shared));
            }
            if state.taken < PUBLISHING_CONNECTIONS {
                state.taken += 1;
                return SendOutcome::Send(self.permit(None, false));
            }
            state.last += 1;
            let number = state.last;
            let (reply, received) = oneshot::channel();
            state.waiting.push_back(Waiting {
                number,
                queued: queued(),
                reply,
            });
            (number, received)
        };
        let received = match timeout(QUEUE_TIMEOUT, &mut reply).await {
            Some(received) => received,
            None if self.leave(number) => return SendOutcome::Unsent,
            // The wait timed out, but this publisher has already left the queue: another publisher is sending its batch
            // or passing it a permit.
            None => reply.await,
        };
        match received {
            Ok(Reply::Send(permit)) => SendOutcome::Send(permit),
            Ok(Reply::Stored) => SendOutcome::Stored,
            Err(_) => SendOutcome::InDoubt,
        }
    }

    /// Removes a publisher from the queue, and returns whether it was still there.
    fn leave(&self, number: u64) -> bool {
        let mut state = lock(&self.state);
        let index = state
            .waiting
            .iter()
            .position(|waiting| waiting.number == number);
        index.is_some_and(|index| state.waiting.remove(index).is_some())
    }

    fn permit(
        self: &Arc<Self>,
        connection: Option<PgConnection>,
        is_shared: bool,
    ) -> ConnectionPermit {
        ConnectionPermit {
            shared: Arc::clone(self),
            connection,
            is_shared,
        }
    }

    /// Passes the right to use a connection, and the connection if it is open, to the first waiting publisher. If none
    /// is waiting, the connection becomes idle.
    fn release(self: &Arc<Self>, connection: Option<PgConnection>, is_shared: bool) {
        let (first, connection) = {
            let mut state = lock(&self.state);
            match (state.first(), connection) {
                (Some(first), connection) => (first, connection),
                (None, Some(connection)) if !state.is_closed => {
                    state.free.push(IdleConnection {
                        connection,
                        is_shared,
                        was_idle: false,
                    });
                    let start = || spawn(close_idle(Arc::downgrade(self)));
                    state.idle_closer.get_or_insert_with(start);
                    return;
                }
                (None, _) => {
                    state.taken -= 1;
                    return;
                }
            }
        };
        // Pass the connection to the waiting publisher without holding the mutex. If that publisher has been cancelled,
        // its permit is dropped here, which calls this method again and locks the mutex.
        let permit = self.permit(connection, is_shared);
        drop(first.reply.send(Reply::Send(permit)));
    }

    /// Closes the idle connections now, and those in use when they are released.
    pub(crate) async fn close(&self) {
        close_all(self.end()).await;
    }

    /// Closes the idle connections. A later publish opens a new one.
    pub(crate) async fn close_free(&self) {
        let idle = lock(&self.state).take_idle(|_| true);
        close_all(idle).await;
    }

    /// Like [`SharedConnections::close`], but does not wait: it drops the idle connections instead of closing them
    /// gracefully.
    pub(crate) fn force_close(&self) {
        drop(self.end());
    }

    fn end(&self) -> Vec<IdleConnection> {
        let mut state = lock(&self.state);
        state.is_closed = true;
        state.idle_closer = None;
        let waiting = std::mem::take(&mut state.waiting);
        let free = state.take_idle(|_| true);
        drop(state);
        drop(waiting);
        free
    }
}

/// The background task that closes connections which have stayed unused for a whole `IDLE_TIMEOUT` interval.
async fn close_idle(shared: Weak<SharedConnections>) {
    loop {
        sleep(IDLE_TIMEOUT).await;
        let Some(shared) = shared.upgrade() else {
            return;
        };
        let idle =
            lock(&shared.state).take_idle(|free| std::mem::replace(&mut free.was_idle, true));
        close_all(idle).await;
    }
}

async fn close_all(idle: Vec<IdleConnection>) {
    for one in idle {
        let _ = timeout(SERVER_TIMEOUT, one.connection.close()).await;
    }
}

/// The exclusive right to use one of the dedicated publishing connections. A dropped permit passes to the next waiting
/// publisher.
pub(crate) struct ConnectionPermit {
    shared: Arc<SharedConnections>,
    connection: Option<PgConnection>,
    /// Whether the connection's previous statement carried the batches of several publishers. If so, the next sender
    /// yields once, so that those publishers can queue their next batches in time.
    is_shared: bool,
}

impl ConnectionPermit {
    /// Takes the connection out of the permit, or opens one if the permit has none.
    pub(crate) async fn connection(&mut self) -> sqlx::Result<PgConnection> {
        if let Some(connection) = self.connection.take() {
            return Ok(connection);
        }
        let SharedConnections { login, link, .. } = &*self.shared;
        let opened = connect(&adapt_options(login.options(), link.features(), &SETTINGS)).await?;
        link.note_opened();
        Ok(opened)
    }

    /// Takes the batches of the longest-waiting publishers, as many as fit into one statement together with the
    /// caller's `batch`. The caller sends them all.
    pub(crate) async fn take_queued(&mut self, batch: &AppendBatch) -> Vec<BatchedPublish> {
        // `is_shared` means that the connection's previous statement stored the events of several publishers. They have
        // just learned the result, and are likely to publish again. Yield, so that they can join the queue in time for
        // this statement.
        if self.is_shared {
            tokio::task::yield_now().await;
        }
        let others = self.waiting(batch);
        self.is_shared = !others.is_empty();
        others
    }

    fn waiting(&self, batch: &AppendBatch) -> Vec<BatchedPublish> {
        let mut state = lock(&self.shared.state);
        let mut others = Vec::new();
        let (mut events, mut bytes) = (batch.events.len(), 0);
        while let Some(next) = state.first() {
            if bytes == 0 {
                bytes = bytes_of(batch);
            }
            match next {
                Waiting {
                    queued: Some(queued),
                    reply,
                    ..
                } if events + queued.batch.events.len() <= MAX_EVENTS
                    && bytes + queued.bytes <= MAX_BYTES =>
                {
                    events += queued.batch.events.len();
                    bytes += queued.bytes;
                    others.push(BatchedPublish { queued, reply });
                }
                next => {
                    state.waiting.push_front(next);
                    break;
                }
            }
        }
        others
    }

    /// Puts the connection back into the permit after its statement has returned, so that it can be reused.
    pub(crate) fn keep(&mut self, connection: PgConnection) {
        self.connection = Some(connection);
    }

    /// Reports that the permit's connection has failed. This drops the idle connections, which may have failed too.
    pub(crate) fn lost(&self) {
        let idle = lock(&self.shared.state).take_idle(|_| true);
        drop(idle);
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let connection = self.connection.take();
        self.shared.release(connection, self.is_shared);
    }
}

/// The batch of a waiting publisher, which another publisher has taken to send together with its own. Dropping it
/// reports [`SendOutcome::InDoubt`] to the waiting publisher, which then sends the batch itself.
pub(crate) struct BatchedPublish {
    pub(crate) queued: QueuedBatch,
    reply: oneshot::Sender<Reply>,
}

impl BatchedPublish {
    /// Notifies the waiting publisher that its events are stored.
    pub(crate) fn stored(self) {
        // The send fails only if the publisher's future was dropped, which needs no handling.
        let _ = self.reply.send(Reply::Stored);
    }
}
