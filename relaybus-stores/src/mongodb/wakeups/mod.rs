//! Wakes dispatchers when deliveries become available. Each store opens one change stream, which reports inserted
//! deliveries that are due immediately.
//!
//! Each change names the handler and the bucket, so only the session that owns the bucket claims. It also carries the
//! due time, so that the session can move its scan back to that time. A scan normally resumes where the previous one
//! stopped, and would miss a delivery that was committed late until the next sweep.
//!
//! While no stream is open, this store's own commits wake its dispatchers, and polling finds the other deliveries. A
//! reopened stream wakes them once, to cover the changes that it missed. On a sharded cluster, this store's own commits
//! always wake its dispatchers, because `mongos` delays a change for up to ten seconds, until every shard has reported
//! a later time.
//!
//! A stream occupies a connection. If that leaves none in the client's pool for other commands, the store polls
//! instead.
//!
//! The stream watches only inserts, because watching updates would make the server inspect every completion. An admin
//! action therefore announces itself by inserting a dummy document: see [`wake_up_document`].
//!
//! # The filter
//!
//! The server leaves out the buckets that no session of this store claims from. A filter cannot change, so the store
//! replaces the stream when those buckets do.
//!
//! **Invariant:** the filter never costs a session or a callback a wake-up.
//!
//! | Case | Rule |
//! | --- | --- |
//! | A session gains a bucket, or a delivery commits between two streams | The new stream makes every session rescan. |
//! | A write has no majority yet, so that rescan cannot see it | The new stream starts after the last write that has one. |
//! | The buckets change while a stream opens | It finishes opening first, so that the driver can kill its cursor. |
//! | A callback has no session, as for a direct caller of `watch` or a starting bus | The stream reports all buckets. |
//! | Buckets keep moving, as between busy workers | The stream reports all buckets until that ends, because each replacement costs a connection. |
//! | An admin action | Its dummy document has no handler, and passes every filter. |
//! | A sharded cluster | The stream reports all buckets, because replacing it involves every shard. |
//!
//! With the filter, an event costs one `getMore` if all workers run the same handlers without global limits.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use mongodb::bson::{Document, RawDocumentBuf, Timestamp, doc, oid::ObjectId, rawdoc};
use mongodb::change_stream::ChangeStream;
use mongodb::options::{ReadConcern, ReadPreference};
use relaybus::__private::Escaped;
use relaybus::store::{WakeUp, WatchGuard};
use tokio::sync::{oneshot, watch};

use super::connection::server::TIMEOUT;
use super::connection::{Connections, lock};
use super::encoding::documents::BUCKETS;
use super::error::{DriverError, timed_out};
use crate::background::{AbortOnDrop, elapsed_since, instant, sleep, spawn, timeout};
use crate::lanes::LaneSet;
use crate::waking::{Listeners, WakeTargets};

/// How often the store may gain buckets, without a pause of [`STABLE_AFTER`], before it lifts the filter.
const MAX_GAINS: usize = 8;
const STABLE_AFTER: Duration = Duration::from_secs(60);
/// How long the server waits for changes before it responds to the change stream's request for more (`getMore`). An
/// idle stream costs one command per interval.
const MAX_AWAIT_TIME: Duration = Duration::from_secs(10);
/// The initial delay before a failed change stream is reopened. It doubles with each failure, up to [`TIMEOUT`].
const FIRST_BACKOFF: Duration = Duration::from_secs(1);
/// After opening a change stream, the store sends a test command. If that takes this long, the stream is suspected of
/// occupying the last connection of the client's connection pool.
const EXHAUSTION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the store waits before it reopens a change stream that it closed because the stream left no connection in
/// the pool for other commands. The store polls in the meantime.
const EXHAUSTION_BACKOFF: Duration = Duration::from_secs(3_600);

/// A special due time in a wake-up, meaning that anything may have changed. Sessions then scan from the beginning and
/// reload the pauses.
pub(super) const RESCAN_ALL: i64 = i64::MIN;

type StreamTask = Mutex<Option<AbortOnDrop>>;

#[derive(Debug, Default)]
pub(super) struct Wakeups {
    listeners: Listeners,
    /// The task that reads the change stream. It is aborted when the last `WatchGuard` is dropped.
    listener: Mutex<Weak<StreamTask>>,
    /// The buckets that the change stream should leave out.
    ignored: watch::Sender<LaneSet>,
    is_listening: AtomicBool,
    is_stream_slow: AtomicBool,
    earliest_notified: Mutex<Vec<Weak<AtomicI64>>>,
}

impl Wakeups {
    pub(super) fn listeners(&self) -> &Listeners {
        &self.listeners
    }

    /// Registers `wake` to be called when deliveries become available, and opens the change stream if necessary. If
    /// `server` is `None`, no stream is opened, and only this store's own commits call `wake`.
    pub(super) async fn watch(
        self: &Arc<Self>,
        connections: Option<&Arc<Connections>>,
        wake: WakeUp,
    ) -> WatchGuard {
        let guard = self.listeners.watchers.add(wake);
        let Some(connections) = connections else {
            return guard;
        };
        self.update_filter();
        let (opened, is_open) = oneshot::channel();
        let listener = self.listener(connections, opened);
        timeout(MAX_AWAIT_TIME, is_open).await;
        Box::new((guard, listener))
    }

    fn listener(
        self: &Arc<Self>,
        connections: &Arc<Connections>,
        opened: oneshot::Sender<()>,
    ) -> Arc<StreamTask> {
        let mut running = lock(&self.listener);
        running.upgrade().unwrap_or_else(|| {
            let task = spawn(Arc::clone(self).listen(Arc::clone(connections), opened));
            let listener = Arc::new(Mutex::new(Some(task)));
            *running = Arc::downgrade(&listener);
            listener
        })
    }

    /// Registers a session, and returns a shared value that each wake-up lowers to the due time that it reports. The
    /// session reads and resets the value in each dispatch cycle, and scans from that time.
    pub(super) fn earliest_notified(&self) -> Arc<AtomicI64> {
        let earliest = Arc::new(AtomicI64::new(i64::MAX));
        let mut all = lock(&self.earliest_notified);
        all.retain(|session| session.strong_count() > 0);
        all.push(Arc::downgrade(&earliest));
        earliest
    }

    /// Called after this store has committed a due delivery. Wakes its dispatchers, unless the change stream will do so
    /// promptly.
    pub(super) fn committed(&self) {
        if !self.is_prompt() {
            self.listeners.watchers.wake();
        }
    }

    /// Whether the change stream is open and reports every commit without delay, which it does not on a sharded
    /// cluster.
    pub(super) fn is_prompt(&self) -> bool {
        self.is_listening.load(Ordering::Relaxed) && !self.is_stream_slow.load(Ordering::Relaxed)
    }

    /// Replaces the change stream if the sessions and callbacks now need other buckets.
    pub(super) fn update_filter(&self) {
        // The channel's lock keeps an older result from overwriting a newer one.
        self.ignored.send_if_modified(|ignored| {
            let unwatched = match self.is_stream_slow.load(Ordering::Relaxed) {
                true => LaneSet::default(),
                false => self.listeners.unwatched((0..).take(BUCKETS).collect()),
            };
            std::mem::replace(ignored, unwatched) != unwatched
        });
    }

    pub(super) fn close(&self) {
        if let Some(listener) = lock(&self.listener).upgrade() {
            lock(&listener).take();
        }
    }

    async fn listen(self: Arc<Self>, connections: Arc<Connections>, opened: oneshot::Sender<()>) {
        let (mut opened, mut wait, mut was_blocking) = (Some(opened), FIRST_BACKOFF, false);
        loop {
            let began = instant();
            let ended = tokio::select! {
                ended = self.read_streams(&connections, opened.take()) => Some(ended),
                () = self.detect_pool_exhaustion(&connections) => None,
            };
            if self.is_listening.swap(false, Ordering::Relaxed)
                && elapsed_since(began) > MAX_AWAIT_TIME
            {
                wait = FIRST_BACKOFF;
            }
            let blocks =
                ended.is_none() && responds_within(&connections, EXHAUSTION_TIMEOUT / 4).await;
            // A brief stall looks the same, so only two such streams in a row count.
            if std::mem::replace(&mut was_blocking, blocks) && blocks {
                tracing::warn!(
                    "the MongoDB client's connection pool is too small for a change stream, so events from other processes are only found by polling: raise `maxPoolSize`"
                );
                sleep(EXHAUSTION_BACKOFF).await;
            } else if let (Some(Err(error)), FIRST_BACKOFF) = (ended, wait) {
                tracing::warn!(
                    error = %Escaped(&error.kind),
                    "the MongoDB change stream is unavailable: until it is restored, events from other processes are only found by polling"
                );
            }
            sleep(wait).await;
            wait = (wait * 2).min(TIMEOUT);
        }
    }

    /// Detects an exhausted connection pool: resolves if a test command times out after the stream has opened, and
    /// otherwise never resolves.
    async fn detect_pool_exhaustion(&self, connections: &Connections) {
        loop {
            sleep(Duration::from_millis(100)).await;
            if self.is_listening.load(Ordering::Relaxed) {
                break;
            }
        }
        if responds_within(connections, EXHAUSTION_TIMEOUT).await {
            std::future::pending::<()>().await;
        }
    }

    async fn read_streams(
        &self,
        connections: &Connections,
        mut opened: Option<oneshot::Sender<()>>,
    ) -> Result<(), DriverError> {
        let (mut filter, mut gains) = (self.ignored.subscribe(), 0);
        loop {
            let (began, is_filtered) = (instant(), gains < MAX_GAINS);
            let ignored = match is_filtered {
                true => *filter.borrow_and_update(),
                false => LaneSet::default(),
            };
            let opening = timeout(TIMEOUT, open(connections, ignored, opened.is_none()));
            let stream = opening.await.ok_or_else(timed_out)??;
            self.is_stream_slow
                .store(connections.is_sharded(), Ordering::Relaxed);
            // A change outdates a filtered stream, and the end of the changes an unfiltered one.
            let outdated = async {
                while timeout(STABLE_AFTER, filter.changed()).await.is_some() != is_filtered {}
            };
            tokio::select! {
                biased;
                ended = self.read_stream(stream, opened.take()) => return ended,
                () = outdated => {}
            }
            if !is_filtered || elapsed_since(began) >= STABLE_AFTER {
                gains = 0;
            } else if !ignored.without(*filter.borrow()).is_empty() {
                gains += 1;
            }
        }
    }

    async fn read_stream(
        &self,
        mut stream: ChangeStream<Document>,
        opened: Option<oneshot::Sender<()>>,
    ) -> Result<(), DriverError> {
        self.is_listening.store(true, Ordering::Relaxed);
        // Deliveries may have been inserted while no stream was open, so wake all sessions. The wake-up is unnecessary
        // if `opened.send` succeeds: a starting dispatcher was then still waiting for the stream to open, and its first
        // claim finds those deliveries.
        if opened.is_none_or(|opened| opened.send(()).is_err()) {
            self.notify_all(RESCAN_ALL);
        }
        let mut last = None;
        while stream.is_alive() {
            let Some(change) = timeout(TIMEOUT, stream.next_if_any())
                .await
                .ok_or_else(timed_out)??
            else {
                continue;
            };
            let commit = change.get_timestamp("clusterTime").ok();
            let due = change.get_i64("due").unwrap_or(RESCAN_ALL);
            let targets = targets_of(&change).unwrap_or_else(WakeTargets::everything);
            // A transaction's inserts arrive as separate changes. `notify` moves every session's scan back to `due`,
            // which need not be repeated for each insert. So call it for a transaction's first change, and again only
            // for a change whose due time is the earliest so far in that transaction. For any other change, only wake
            // the sessions that own its bucket.
            if last.is_none_or(|(before, least)| before != commit || due < least) {
                last = Some((commit, due));
                self.notify(due, &targets);
            } else {
                self.listeners.wake_sessions(&targets);
            }
        }
        Ok(())
    }

    pub(super) fn notify_all(&self, due: i64) {
        self.notify(due, &WakeTargets::everything());
    }

    fn notify(&self, due: i64, targets: &WakeTargets) {
        for earliest in lock(&self.earliest_notified)
            .iter()
            .filter_map(Weak::upgrade)
        {
            earliest.fetch_min(due, Ordering::SeqCst);
        }
        self.listeners.wake(targets);
    }
}

/// Returns the handler and bucket of the inserted delivery that a change stream event reports. Returns `None` for the
/// dummy document with which an admin action wakes all workers ([`wake_up_document`]), because that has no handler.
fn targets_of(change: &Document) -> Option<WakeTargets> {
    let bucket = u8::try_from(change.get_i32("l").ok()?).ok()?;
    Some(WakeTargets::one(change.get_str("h").ok()?, bucket))
}

async fn responds_within(connections: &Connections, limit: Duration) -> bool {
    timeout(
        limit,
        connections.command(doc! { "hello": 1 }).into_future(),
    )
    .await
    .is_some()
}

/// Returns a dummy document whose insert wakes all workers: their change streams treat it as a delivery without a
/// handler or a due time. It is inserted and deleted in the same transaction, so no query ever sees it.
pub(super) fn wake_up_document(id: ObjectId) -> RawDocumentBuf {
    rawdoc! { "_id": id, "l": 0 }
}

async fn open(
    connections: &Connections,
    ignored: LaneSet,
    reopens: bool,
) -> Result<ChangeStream<Document>, DriverError> {
    let mut due = doc! { "operationType": "insert", "fullDocument.l": { "$exists": true }, "fullDocument.y": { "$exists": false } };
    if !ignored.is_empty() {
        let ignored = Vec::from_iter(ignored.lanes().map(i32::from));
        due.extend(
            doc! { "$or": [{ "fullDocument.l": { "$nin": ignored } }, { "fullDocument.h": null }] },
        );
    }
    let fields = doc! {
        "clusterTime": 1, "due": { "$ifNull": ["$fullDocument.u", "$fullDocument.d"] },
        "h": "$fullDocument.h", "l": "$fullDocument.l",
    };
    let mut stream = connections
        .outbox()
        .watch()
        .pipeline([doc! { "$match": due }, doc! { "$project": fields }])
        .selection_criteria(ReadPreference::Primary.into())
        .read_concern(ReadConcern::majority())
        .max_await_time(MAX_AWAIT_TIME);
    if reopens && let Some(start) = after_majority(&connections.command(doc! { "hello": 1 }).await?)
    {
        stream = stream.start_at_operation_time(start);
    }
    Ok(stream.await?.with_type())
}

/// Returns the time just after the last write that a majority has. `mongos` does not report it.
fn after_majority(hello: &Document) -> Option<Timestamp> {
    let writes = hello.get_document("lastWrite").ok()?;
    let majority = writes.get_document("majorityOpTime").ok()?;
    let mut last = majority.get_timestamp("ts").ok()?;
    last.increment = last.increment.saturating_add(1);
    (last.time > 0).then_some(last)
}
