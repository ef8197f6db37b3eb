//! Helpers for the transport contract tests: test events, send functions that behave like the bus, and an inbox that
//! records what it receives.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::BoxFuture;
use relaybus::clock::Timestamp;
use relaybus::event::{EventId, EventType, OrderingKey, RawPayload};
use relaybus::transport::{
    Inbox, Progress, Receive, ReceiveOutcome, Received, SendRequest, Transport,
};
use relaybus::{Envelope, Error, Result};
use tokio::sync::watch;

use super::TransportFactory;

/// 2026-01-01T00:00:00.123Z.
const TIME: Timestamp = Timestamp::from_micros(1_767_225_600_123_000);

/// Creates a test event with this id and ordering key. Its payload contains the id.
#[must_use]
pub fn event(id: &str, key: Option<&str>) -> Envelope {
    let mut event = Envelope::new(
        EventId::new(id).unwrap(),
        EventType::from_static("suite.happened.v1"),
        "suite",
        RawPayload::new(format!(r#"{{"id":"{id}"}}"#)).unwrap(),
        TIME,
    );
    event.key = key.map(|key| OrderingKey::new(key).unwrap());
    event
}

/// Creates an event that cannot be encoded, because its timestamp is after the year 9999.
#[must_use]
pub fn unsendable(id: &str, key: Option<&str>) -> Envelope {
    let mut event = event(id, key);
    event.occurred_at = Timestamp::MAX;
    event
}

/// Sends events that share an ordering key, as the bus would. If the transport supports batches, the events are sent as
/// one batch. Otherwise they are sent one at a time, until the first failure. Returns the number of events that the
/// broker confirmed, and the error of the first event that failed.
pub async fn send(
    transport: &dyn Transport,
    destination: &str,
    events: &[&Envelope],
) -> (usize, Result<()>) {
    let length = if transport.takes_runs() {
        events.len().max(1)
    } else {
        1
    };
    let mut confirmed = 0;
    for run in events.chunks(length) {
        let progress = Progress::default();
        let request = SendRequest::new(destination, run, &progress);
        match transport.publish(request).await {
            Ok(()) => confirmed += run.len(),
            Err(error) => return (confirmed + progress.confirmed(), Err(error)),
        }
    }
    (confirmed, Ok(()))
}

/// Sends `events` to `destination` in order, and waits for the broker to confirm them.
///
/// # Panics
/// Panics if the broker does not confirm every event.
pub async fn send_all(transport: &dyn Transport, destination: &str, events: &[Envelope]) {
    let events: Vec<&Envelope> = events.iter().collect();
    let (confirmed, answer) = send(transport, destination, &events).await;
    assert!(answer.is_ok(), "{answer:?}");
    assert_eq!(confirmed, events.len());
}

/// Creates a transport, connects it and waits until it is ready.
pub async fn connected<F: TransportFactory>(factory: &F, group: &str) -> F::Transport {
    let transport = factory.create(group).await;
    transport.connect().await.unwrap();
    let ready = within(factory.patience(), || transport.is_ready()).await;
    assert!(ready, "it is connected and not ready");
    transport
}

/// Creates a transport that subscribes to `destinations`, and a listener that records the events it receives.
pub async fn listening<F: TransportFactory>(
    factory: &F,
    group: &str,
    destinations: &[String],
) -> (F::Transport, Listener) {
    let listener = Listener::new(factory.patience());
    let transport = listen(factory, group, destinations, &listener).await;
    (transport, listener)
}

/// Creates a transport that subscribes to `destinations` and passes the events it receives to `listener`.
pub async fn listen<F: TransportFactory>(
    factory: &F,
    group: &str,
    destinations: &[String],
    listener: &Listener,
) -> F::Transport {
    let transport = connected(factory, group).await;
    let inbox = Inbox::new(Arc::new(listener.clone()), transport.name());
    transport.subscribe(destinations, inbox).await.unwrap();
    transport
}

/// Waits until `is_so` returns `true`, for at most `patience`. Returns `false` on timeout.
pub async fn within(patience: Duration, is_so: impl Fn() -> bool) -> bool {
    let waiting = async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(patience, waiting).await.is_ok()
}

/// A test inbox that records events and deduplicates them by id, like the bus's inbox. A test can make it fail.
#[derive(Clone)]
pub struct Listener(Arc<Heard>);

struct Heard {
    patience: Duration,
    state: Mutex<State>,
    stored: watch::Sender<usize>,
    is_blocked: watch::Sender<bool>,
}

#[derive(Default)]
struct State {
    stored: Vec<Received>,
    ids: BTreeSet<EventId>,
    /// Whether the next batches fail.
    failures: VecDeque<()>,
    fails_always: bool,
    /// Batches that failed.
    failed: usize,
    refused: BTreeSet<String>,
    invalid: Vec<String>,
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listener").finish_non_exhaustive()
    }
}

impl Listener {
    /// Creates a listener whose waiting methods time out after `patience`.
    #[must_use]
    pub fn new(patience: Duration) -> Self {
        Self(Arc::new(Heard {
            patience,
            state: Mutex::default(),
            stored: watch::Sender::new(0),
            is_blocked: watch::Sender::new(false),
        }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap()
    }

    /// Acts as a slow store: no batch is stored until `work` has finished.
    pub(super) async fn blocked_during(&self, work: impl Future<Output = ()>) {
        self.0.is_blocked.send_replace(true);
        work.await;
        self.0.is_blocked.send_replace(false);
    }

    /// Makes the next `count` attempts to store a batch of received events fail with a retryable error.
    pub fn fail_next(&self, count: usize) {
        self.state().failures.extend(std::iter::repeat_n((), count));
    }

    /// Starts (`true`) or ends (`false`) a simulated store outage, during which every attempt to store received events
    /// fails with a retryable error.
    pub fn fail_always(&self, fails: bool) {
        self.state().fails_always = fails;
    }

    /// Waits until at least one attempt to store a batch of received events has failed.
    ///
    /// # Panics
    /// Panics on timeout.
    pub async fn until_failed(&self) {
        let has_failed = within(self.0.patience, || self.state().failed > 0).await;
        assert!(has_failed, "no batch has come");
    }

    /// Makes the listener permanently reject the event with this id.
    pub fn refuse(&self, id: &str) {
        self.state().refused.insert(id.to_owned());
    }

    /// Returns how many of the failures requested with [`Listener::fail_next`] have not occurred yet.
    #[must_use]
    pub fn failures_left(&self) -> usize {
        self.state().failures.len()
    }

    /// Returns the stored events, in order.
    #[must_use]
    pub fn stored(&self) -> Vec<Received> {
        self.state().stored.clone()
    }

    /// Returns the ids of the stored events, in order.
    #[must_use]
    pub fn ids(&self) -> Vec<String> {
        let state = self.state();
        let ids = state.stored.iter().map(|one| one.event.id.to_string());
        ids.collect()
    }

    /// Returns the reasons that the transport reported for messages that it could not decode.
    #[must_use]
    pub fn invalid(&self) -> Vec<String> {
        self.state().invalid.clone()
    }

    /// Waits until at least `count` events have been stored.
    ///
    /// # Panics
    /// Panics on timeout.
    pub async fn until(&self, count: usize) {
        let mut stored = self.0.stored.subscribe();
        let waiting = stored.wait_for(|stored| *stored >= count);
        let came = tokio::time::timeout(self.0.patience, waiting).await.is_ok();
        let ids = self.ids();
        assert!(came, "only {} of {count} events came: {ids:?}", ids.len());
    }
}

impl Receive for Listener {
    fn receive_all<'a>(
        &'a self,
        _transport: &'a str,
        batch: Vec<Received>,
    ) -> BoxFuture<'a, Result<Vec<Result<ReceiveOutcome>>>> {
        Box::pin(async move {
            let mut is_blocked = self.0.is_blocked.subscribe();
            is_blocked.wait_for(|blocked| !blocked).await.unwrap();
            let mut state = self.state();
            if state.fails_always || state.failures.pop_front().is_some() {
                state.failed += 1;
                return Err(Error::store_retryable("the store is away", "by plan"));
            }
            let mut answers = Vec::new();
            for received in batch {
                let id = &received.event.id;
                answers.push(if state.refused.contains(id.as_str()) {
                    Err(Error::InvalidEnvelope {
                        reason: "it is refused by plan".to_owned(),
                    })
                } else if state.ids.insert(id.clone()) {
                    state.stored.push(received);
                    Ok(ReceiveOutcome::Accepted)
                } else {
                    Ok(ReceiveOutcome::Duplicate)
                });
            }
            let count = state.stored.len();
            drop(state);
            self.0.stored.send_replace(count);
            Ok(answers)
        })
    }

    fn invalid(&self, _transport: &str, _destination: &str, reason: &str) {
        self.state().invalid.push(reason.to_owned());
    }
}
