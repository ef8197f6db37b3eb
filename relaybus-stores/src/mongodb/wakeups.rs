//! Wake-ups: one change stream a store tells of deliveries that were inserted and are due.
//!
//! It tells their handlers and buckets, so only their owners claim: see `waking`.
//! It also tells when they became due. A claim does not read from the beginning, so one that a long
//! transaction stored would lie behind it until the next sweep.
//!
//! While there is no stream, commits of this store wake its dispatchers and the poll finds the
//! rest. A stream that comes back wakes once, for what it has missed. On a sharded cluster, commits of this store
//! always wake, because `mongos` holds a change back for up to ten seconds until every shard has reported a later time.
//!
//! A stream occupies a connection. If the client's pool then has none for other commands, the store polls instead.
//!
//! An operator's step is heard as a [`bell`]. Listening for updates would make the server look into
//! each completion.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use mongodb::bson::{Document, RawDocumentBuf, doc, oid::ObjectId, rawdoc};
use mongodb::change_stream::ChangeStream;
use mongodb::options::{ReadConcern, ReadPreference};
use relaybus::__private::Escaped;
use relaybus::store::{WakeUp, WatchGuard};
use tokio::sync::oneshot;

use super::connection::lock;
use super::connection::server::{PATIENCE, Server};
use super::error::{DriverError, timed_out};
use crate::background::{AbortOnDrop, instant, passed_since, pause, spawn, within};
use crate::waking::{Listeners, Targets};

/// How long the server keeps a question for changes: an idle stream costs one command in that time.
const WAIT: Duration = Duration::from_secs(10);
/// Pause before a new stream, doubled up to [`PATIENCE`].
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// How long a command may take beside a new stream before the stream is suspected of using the last connection.
const STARVED_AFTER: Duration = Duration::from_secs(2);
/// Pause after a stream has starved the pool.
const STARVED_PAUSE: Duration = Duration::from_secs(3_600);

/// What a session hears when anything may have changed, the pauses too.
pub(super) const ANYTHING: i64 = i64::MIN;

type Listener = Mutex<Option<AbortOnDrop>>;

#[derive(Debug, Default)]
pub(super) struct Wakeups {
    pub(super) listeners: Listeners,
    /// It ends with the last watch.
    listener: Mutex<Weak<Listener>>,
    is_listening: AtomicBool,
    is_stream_slow: AtomicBool,
    heard: Mutex<Vec<Weak<AtomicI64>>>,
}

impl Wakeups {
    /// Without a server, only commits of this store wake.
    pub(super) async fn watch(
        self: &Arc<Self>,
        server: Option<&Arc<Server>>,
        wake: WakeUp,
    ) -> WatchGuard {
        let guard = self.listeners.watchers.add(wake);
        let Some(server) = server else {
            return guard;
        };
        let (opened, is_open) = oneshot::channel();
        let listener = self.listener(server, opened);
        within(WAIT, is_open).await;
        Box::new((guard, listener))
    }

    fn listener(
        self: &Arc<Self>,
        server: &Arc<Server>,
        opened: oneshot::Sender<()>,
    ) -> Arc<Listener> {
        let mut running = lock(&self.listener);
        running.upgrade().unwrap_or_else(|| {
            let task = spawn(Arc::clone(self).listen(Arc::clone(server), opened));
            let listener = Arc::new(Mutex::new(Some(task)));
            *running = Arc::downgrade(&listener);
            listener
        })
    }

    /// Where a session finds the earliest due time that was heard of since it last looked.
    pub(super) fn earliest_heard(&self) -> Arc<AtomicI64> {
        let earliest = Arc::new(AtomicI64::new(i64::MAX));
        let mut all = lock(&self.heard);
        all.retain(|session| session.strong_count() > 0);
        all.push(Arc::downgrade(&earliest));
        earliest
    }

    /// This store has committed something that is due.
    pub(super) fn committed(&self) {
        if !self.is_prompt() {
            self.listeners.watchers.wake();
        }
    }

    /// Whether the stream reports every commit without delay.
    pub(super) fn is_prompt(&self) -> bool {
        self.is_listening.load(Ordering::Relaxed) && !self.is_stream_slow.load(Ordering::Relaxed)
    }

    pub(super) fn close(&self) {
        if let Some(listener) = lock(&self.listener).upgrade() {
            lock(&listener).take();
        }
    }

    async fn listen(self: Arc<Self>, server: Arc<Server>, opened: oneshot::Sender<()>) {
        let (mut opened, mut wait) = (Some(opened), FIRST_PAUSE);
        loop {
            let began = instant();
            let ended = tokio::select! {
                ended = self.follow(&server, opened.take()) => Some(ended),
                () = self.starves(&server) => None,
            };
            if self.is_listening.swap(false, Ordering::Relaxed) && passed_since(began) > WAIT {
                wait = FIRST_PAUSE;
            }
            if ended.is_none() && answers_within(&server, STARVED_AFTER / 4).await {
                tracing::warn!(
                    "the MongoDB client's connection pool is too small for a change stream, so events from other processes are only found by polling: raise `maxPoolSize`"
                );
                pause(STARVED_PAUSE).await;
            } else if let (Some(Err(error)), FIRST_PAUSE) = (ended, wait) {
                tracing::warn!(
                    error = %Escaped(&error.kind),
                    "the MongoDB change stream is unavailable: until it is restored, events from other processes are only found by polling"
                );
            }
            pause(wait).await;
            wait = (wait * 2).min(PATIENCE);
        }
    }

    /// Resolves if a command gets no answer while a new stream waits for changes.
    async fn starves(&self, server: &Server) {
        loop {
            pause(Duration::from_millis(100)).await;
            if self.is_listening.load(Ordering::Relaxed) {
                break;
            }
        }
        if answers_within(server, STARVED_AFTER).await {
            std::future::pending::<()>().await;
        }
    }

    async fn follow(
        &self,
        server: &Server,
        opened: Option<oneshot::Sender<()>>,
    ) -> Result<(), DriverError> {
        let mut stream = within(PATIENCE, open(server))
            .await
            .ok_or_else(timed_out)??;
        self.is_stream_slow
            .store(server.is_sharded(), Ordering::Relaxed);
        self.is_listening.store(true, Ordering::Relaxed);
        // Whoever still waits for it claims afterwards anyway.
        if opened.is_none_or(|opened| opened.send(()).is_err()) {
            self.hear(ANYTHING);
        }
        let mut last = None;
        while stream.is_alive() {
            let Some(change) = within(PATIENCE, stream.next_if_any())
                .await
                .ok_or_else(timed_out)??
            else {
                continue;
            };
            let commit = change.get_timestamp("clusterTime").ok();
            let due = change.get_i64("due").unwrap_or(ANYTHING);
            let targets = targets_of(&change).unwrap_or_else(Targets::everything);
            // The changes of one commit come one by one.
            if last.is_none_or(|(before, least)| before != commit || due < least) {
                last = Some((commit, due));
                self.hear_of(due, &targets);
            } else {
                self.listeners.wake_sessions(&targets);
            }
        }
        Ok(())
    }

    pub(super) fn hear(&self, due: i64) {
        self.hear_of(due, &Targets::everything());
    }

    fn hear_of(&self, due: i64, targets: &Targets) {
        for earliest in lock(&self.heard).iter().filter_map(Weak::upgrade) {
            earliest.fetch_min(due, Ordering::SeqCst);
        }
        self.listeners.wake(targets);
    }
}

/// A [`bell`] has no handler.
fn targets_of(change: &Document) -> Option<Targets> {
    let bucket = u8::try_from(change.get_i32("l").ok()?).ok()?;
    Some(Targets::one(change.get_str("h").ok()?, bucket))
}

async fn answers_within(server: &Server, limit: Duration) -> bool {
    within(limit, server.command(doc! { "hello": 1 }).into_future())
        .await
        .is_some()
}

/// A document that streams take for a delivery without a due time. A transaction inserts and deletes
/// it, so nobody else sees it.
pub(super) fn bell(id: ObjectId) -> RawDocumentBuf {
    rawdoc! { "_id": id, "l": 0 }
}

async fn open(server: &Server) -> Result<ChangeStream<Document>, DriverError> {
    let due = doc! { "operationType": "insert", "fullDocument.l": { "$exists": true }, "fullDocument.y": { "$exists": false } };
    let told = doc! {
        "clusterTime": 1, "due": { "$ifNull": ["$fullDocument.u", "$fullDocument.d"] },
        "h": "$fullDocument.h", "l": "$fullDocument.l",
    };
    let stream = server
        .outbox
        .watch()
        .pipeline([doc! { "$match": due }, doc! { "$project": told }])
        .selection_criteria(ReadPreference::Primary.into())
        .read_concern(ReadConcern::majority())
        .max_await_time(WAIT);
    Ok(stream.await?.with_type())
}
