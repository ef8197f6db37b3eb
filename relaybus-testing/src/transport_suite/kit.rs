//! What the cases share: events, sends as the bus makes them, and an inbox that remembers.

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

/// An event of this id and key; its payload has the id.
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

/// An event that no wire can carry: it happened after the year 9999.
#[must_use]
pub fn unsendable(id: &str, key: Option<&str>) -> Envelope {
    let mut event = event(id, key);
    event.occurred_at = Timestamp::MAX;
    event
}

/// Sends events of one key as the bus does: in a run where the transport takes them, else one by one up
/// to the first that fails. How many were confirmed, and the error of the next.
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

/// Sends everything.
///
/// # Panics
/// When something is not confirmed.
pub async fn send_all(transport: &dyn Transport, destination: &str, events: &[Envelope]) {
    let events: Vec<&Envelope> = events.iter().collect();
    let (confirmed, answer) = send(transport, destination, &events).await;
    assert!(answer.is_ok(), "{answer:?}");
    assert_eq!(confirmed, events.len());
}

/// A transport that is connected and ready.
pub async fn connected<F: TransportFactory>(factory: &F, group: &str) -> F::Transport {
    let transport = factory.create(group).await;
    transport.connect().await.unwrap();
    let ready = within(factory.patience(), || transport.is_ready()).await;
    assert!(ready, "it is connected and not ready");
    transport
}

/// A transport that listens there, and what it hears.
pub async fn listening<F: TransportFactory>(
    factory: &F,
    group: &str,
    destinations: &[String],
) -> (F::Transport, Listener) {
    let listener = Listener::new(factory.patience());
    let transport = listen(factory, group, destinations, &listener).await;
    (transport, listener)
}

/// A transport that listens there for this listener.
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

/// Waits until something is so, this long at most.
pub async fn within(patience: Duration, is_so: impl Fn() -> bool) -> bool {
    let waiting = async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(patience, waiting).await.is_ok()
}

/// An inbox that stores each id once, as the bus does, and fails on demand.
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
    /// One that waits so long for what it expects.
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

    /// The next batches cannot be stored for the moment.
    pub fn fail_next(&self, count: usize) {
        self.state().failures.extend(std::iter::repeat_n((), count));
    }

    /// No batch can be stored, until told otherwise.
    pub fn fail_always(&self, fails: bool) {
        self.state().fails_always = fails;
    }

    /// Waits until a batch could not be stored.
    ///
    /// # Panics
    /// When none comes.
    pub async fn until_failed(&self) {
        let has_failed = within(self.0.patience, || self.state().failed > 0).await;
        assert!(has_failed, "no batch has come");
    }

    /// The event of this id can never be stored.
    pub fn refuse(&self, id: &str) {
        self.state().refused.insert(id.to_owned());
    }

    /// Failures that are still to come.
    #[must_use]
    pub fn failures_left(&self) -> usize {
        self.state().failures.len()
    }

    /// What was stored, in its order.
    #[must_use]
    pub fn stored(&self) -> Vec<Received> {
        self.state().stored.clone()
    }

    /// The ids of what was stored.
    #[must_use]
    pub fn ids(&self) -> Vec<String> {
        let state = self.state();
        let ids = state.stored.iter().map(|one| one.event.id.to_string());
        ids.collect()
    }

    /// Why messages were no events.
    #[must_use]
    pub fn invalid(&self) -> Vec<String> {
        self.state().invalid.clone()
    }

    /// Waits until so many events were stored.
    ///
    /// # Panics
    /// When they do not come.
    pub async fn until(&self, count: usize) {
        let mut stored = self.0.stored.subscribe();
        let waiting = stored.wait_for(|stored| *stored >= count);
        let came = tokio::time::timeout(self.0.patience, waiting).await.is_ok();
        assert!(came, "of {count} events there came {:?}", self.ids());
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
