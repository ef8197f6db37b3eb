//! Records whose send has given up while they were queued.
//!
//! The client sends them all the same when the broker is back. If each retry queued another copy, an
//! outage would fill the queue and then the topic with them. So a send that ends early leaves the
//! answers that it waited for here, and its retry waits for those.

use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Mutex;
use std::time::Duration;

use futures_util::FutureExt;
use rdkafka::error::RDKafkaErrorCode as Code;
use rdkafka::producer::DeliveryFuture;
use relaybus::Envelope;
use relaybus::clock::{Clock, SystemClock, Timestamp};
use relaybus::event::EventId;

use super::producer::answer;
use crate::shared::background::lock;

/// How long an answer waits for its retry, which another worker may have made. Twice the longest wait
/// of a route with default settings.
const KEPT_FOR: Duration = Duration::from_secs(600);
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The pending records of one topic.
#[derive(Default)]
pub(super) struct Pending(Mutex<Table>);

#[derive(Default)]
struct Table {
    records: HashMap<EventId, Left>,
    swept: Timestamp,
}

struct Left {
    delivery: DeliveryFuture,
    content: u64,
    since: Timestamp,
}

impl Pending {
    /// The answer to the record that an earlier send has queued for this event.
    pub(super) fn take(&self, event: &Envelope) -> Option<DeliveryFuture> {
        let mut table = lock(&self.0);
        if table.records.is_empty() {
            return None;
        }
        table.sweep(SystemClock::default().now());
        let left = table.records.remove(&event.id)?;
        (left.content == content_of(event)).then_some(left.delivery)
    }
}

impl Table {
    fn sweep(&mut self, now: Timestamp) {
        if now.since(self.swept) >= SWEEP_INTERVAL {
            self.swept = now;
            self.records.retain(|_, left| {
                now.since(left.since) < KEPT_FOR || (&mut left.delivery).now_or_never().is_none()
            });
        }
    }
}

/// Tells another event under the same id from a retry. Headers do not count: each attempt has its own trace.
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

/// The records that a send waits for, in their order. Dropping it leaves them pending.
pub(super) struct Awaited<'a> {
    pending: &'a Pending,
    records: VecDeque<(&'a Envelope, DeliveryFuture)>,
}

impl<'a> Awaited<'a> {
    pub(super) fn new(pending: &'a Pending) -> Self {
        Self {
            pending,
            records: VecDeque::new(),
        }
    }

    pub(super) fn push(&mut self, event: &'a Envelope, delivery: DeliveryFuture) {
        self.records.push_back((event, delivery));
    }

    pub(super) async fn next(&mut self) -> Option<Result<(), Code>> {
        let answer = answer(&mut self.records.front_mut()?.1).await;
        self.records.pop_front();
        Some(answer)
    }
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        for (event, delivery) in self.records.drain(..) {
            let left = Left {
                delivery,
                content: content_of(event),
                since: SystemClock::default().now(),
            };
            lock(&self.pending.0).records.insert(event.id.clone(), left);
        }
    }
}
