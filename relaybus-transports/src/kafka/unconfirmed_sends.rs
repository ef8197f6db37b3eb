//! Tracks records that were still queued when their send timed out or was cancelled.
//!
//! The client still sends them when the broker recovers. If each retry queued another copy, an outage would fill the
//! queue and then the topic with duplicates. An unfinished send therefore stores its delivery futures here, and its
//! retry awaits them.
//!
//! Topics share a producer's queue, in which no record expires. Once a topic's unacknowledged records fill its share,
//! it may queue no more, so that a topic without a leader cannot block the others.

use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::pin::Pin;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{MaybeDone, maybe_done};
use rdkafka::ClientConfig;
use rdkafka::error::RDKafkaErrorCode as Code;
use rdkafka::producer::DeliveryFuture;
use relaybus::Envelope;
use relaybus::clock::{Clock, SystemClock, Timestamp};
use relaybus::event::EventId;

use super::producer::answer_of;
use crate::shared::background::{lock, sleep};

/// How long a delivery report is kept for a retry, which may run on another worker instead. This is twice a route's
/// default maximum backoff.
const KEPT_FOR: Duration = Duration::from_secs(600);
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// How often a send that waits for queue space recounts its topic's unacknowledged records.
const ROOM_INTERVAL: Duration = Duration::from_millis(50);
/// One topic's records from timed-out or cancelled sends may fill `1 / SHARES` of the producer queue.
const SHARES: usize = 8;

/// An amount of space in the producer queue.
#[derive(Clone, Copy, Default)]
pub(super) struct Load {
    records: usize,
    bytes: usize,
}

impl Load {
    /// Returns how much of the producer queue one topic may fill, given the producer's settings.
    pub(super) fn share_of(config: &ClientConfig) -> Self {
        let setting = |name| config.get(name)?.parse().ok().filter(|limit| *limit > 0);
        let share = |limit: Option<usize>| limit.unwrap_or(usize::MAX).div_ceil(SHARES);
        Self {
            records: share(setting("queue.buffering.max.messages")),
            bytes: share(setting("queue.buffering.max.kbytes")).saturating_mul(1024),
        }
    }

    fn add(&mut self, left: &Left) {
        self.records += 1;
        self.bytes += left.bytes;
    }

    fn fills(self, share: Self) -> bool {
        self.records >= share.records || self.bytes >= share.bytes
    }
}

/// The pending records of one topic.
#[derive(Default)]
pub(super) struct Pending {
    table: Mutex<Table>,
    line: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Table {
    records: HashMap<EventId, Left>,
    swept: Timestamp,
    /// The records that were unacknowledged at the last count, plus those added since.
    unanswered: Load,
}

struct Left {
    delivery: MaybeDone<DeliveryFuture>,
    content: u64,
    bytes: usize,
    since: Timestamp,
}

impl Left {
    fn is_answered(&mut self) -> bool {
        (&mut self.delivery).now_or_never().is_some()
    }
}

impl Pending {
    /// Removes and returns the delivery future of the record that an earlier send queued for this event.
    fn take(&self, event: &Envelope) -> Option<MaybeDone<DeliveryFuture>> {
        let mut table = lock(&self.table);
        if table.records.is_empty() {
            return None;
        }
        table.sweep(SystemClock::default().now());
        let left = table.records.remove(&event.id)?;
        (left.content == content_of(event)).then_some(left.delivery)
    }

    /// Waits until the unacknowledged records are below `share`. Only the first waiting send polls.
    pub(super) async fn room(&self, share: Load) {
        let is_full = || lock(&self.table).unanswered.fills(share);
        if !is_full() {
            return;
        }
        let _first_in_line = self.line.lock().await;
        while is_full() {
            sleep(ROOM_INTERVAL).await;
            lock(&self.table).count();
        }
    }
}

impl Table {
    fn sweep(&mut self, now: Timestamp) {
        if now.since(self.swept) >= SWEEP_INTERVAL {
            self.swept = now;
            self.records
                .retain(|_, left| now.since(left.since) < KEPT_FOR || !left.is_answered());
        }
    }

    fn count(&mut self) {
        self.unanswered = Load::default();
        for left in self.records.values_mut() {
            if !left.is_answered() {
                self.unanswered.add(left);
            }
        }
    }
}

/// A hash that distinguishes a retry from another event with the same id. It omits the headers, because each attempt
/// has its own trace context.
fn content_of(event: &Envelope) -> u64 {
    let mut hasher = DefaultHasher::new();
    (
        event.event_type.as_str(),
        event.payload.as_str(),
        event.occurred_at,
    )
        .hash(&mut hasher);
    hasher.finish()
}

/// The queued records whose acknowledgements a send awaits, in order. On drop, they move to `Pending` for the retry.
pub(super) struct Awaited<'a> {
    pending: &'a Pending,
    records: VecDeque<(&'a Envelope, MaybeDone<DeliveryFuture>)>,
}

impl<'a> Awaited<'a> {
    pub(super) fn new(pending: &'a Pending) -> Self {
        Self {
            pending,
            records: VecDeque::new(),
        }
    }

    /// The record that an earlier send has queued for this event, if there is one.
    pub(super) fn left_for(pending: &'a Pending, event: &'a Envelope) -> Option<Self> {
        let records = [(event, pending.take(event)?)].into();
        Some(Self { pending, records })
    }

    pub(super) fn push(&mut self, event: &'a Envelope, delivery: DeliveryFuture) {
        self.records.push_back((event, maybe_done(delivery)));
    }

    pub(super) async fn next(&mut self) -> Option<Result<(), Code>> {
        (&mut self.records.front_mut()?.1).await;
        let (_, mut delivery) = self.records.pop_front()?;
        Pin::new(&mut delivery).take_output().map(answer_of)
    }
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        for (event, delivery) in self.records.drain(..) {
            let left = Left {
                delivery,
                content: content_of(event),
                bytes: event.payload.as_str().len() + event.headers.as_json().len(),
                since: SystemClock::default().now(),
            };
            let mut table = lock(&self.pending.table);
            table.unanswered.add(&left);
            table.records.insert(event.id.clone(), left);
        }
    }
}
