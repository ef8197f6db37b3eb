//! The calls of `wait_for`. This bus's dispatchers report their results directly, and one task polls the store for all
//! waiters. That task runs only while there are waiters.
//!
//! **Invariant:** a waiter gets only a durable result of this bus, or the result of a query that began after it was added.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | The delivery ends before its waiter is added | A new waiter is checked without waiting for the next poll. |
//! | A query returns "pending" after the dispatcher has reported | A waiter's first final result stays. |
//! | The event commits, or its delivery is removed, during a query | The store reads both in one snapshot. |
//! | A waiter is added while the task ends | Both decide under the same lock. |
//! | A waiter is dropped | The task owns the query, and forgets the waiter before its next one. |

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

use super::Engine;
use crate::error::{Error, Result};
use crate::escaped::Escaped;
use crate::event::OrderingKey;
use crate::handler_id::HandlerId;
use crate::observe::AttemptInfo;
use crate::panics::lock;
use crate::store::DeliveryId;
use crate::store::operate::{DeliveryOutcome, MAX_SOUGHT, Sought};
use crate::task;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a waiter outlasts its timeout if the store has not answered it yet.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// A waiter's latest result.
type Seen = Option<Result<DeliveryOutcome, Arc<Error>>>;

#[derive(Default)]
pub(crate) struct Waiters {
    state: Mutex<State>,
    added: Notify,
}

#[derive(Default)]
struct State {
    by_delivery: BTreeMap<DeliveryId, Vec<Waiter>>,
    poller: Option<JoinHandle<()>>,
}

struct Waiter {
    key: Option<OrderingKey>,
    is_new: bool,
    seen: watch::Sender<Seen>,
}

impl Engine {
    /// Waits for a delivery, once `is_valid` has succeeded. That check counts toward the timeout.
    pub(crate) async fn wait_for(
        self: &Arc<Self>,
        sought: Sought,
        is_valid: impl Future<Output = Result>,
        timeout: Duration,
    ) -> Result<DeliveryOutcome> {
        let (sender, mut seen) = watch::channel(None);
        let mut first: watch::Receiver<Seen> = seen.clone();
        let ended = async {
            is_valid.await?;
            self.add_waiter(sought, sender);
            let last: Seen = (seen.wait_for(is_final).await.ok()).and_then(|seen| seen.clone());
            last.unwrap_or(Ok(DeliveryOutcome::Pending))
                .map_err(|error| {
                    Error::store("could not wait for the delivery", Some(error.into()))
                })
        };
        let expired = async {
            self.clock.sleep(timeout).await;
            tokio::select! {
                biased;
                () = async { drop(first.wait_for(is_pending).await) } => {}
                () = self.clock.sleep(FIRST_CHECK_TIMEOUT) => {}
            }
        };
        tokio::select! {
            biased;
            outcome = ended => outcome,
            () = expired => Ok(DeliveryOutcome::Pending),
        }
    }

    fn add_waiter(self: &Arc<Self>, (id, key): Sought, seen: watch::Sender<Seen>) {
        let mut state = lock(&self.waiters.state);
        let is_new: bool = true;
        (state.by_delivery.entry(id).or_default()).push(Waiter { key, is_new, seen });
        match &state.poller {
            Some(poller) if !poller.is_finished() => self.waiters.added.notify_one(),
            _ => state.poller = Some(task::spawn(poll(self.clone()))),
        }
    }
}

impl Waiters {
    /// Reports a result that this bus has made durable.
    pub(crate) fn report(&self, attempt: AttemptInfo<'_>, outcome: DeliveryOutcome) {
        let state = lock(&self.state);
        if !state.by_delivery.is_empty() {
            let handler: HandlerId = attempt.handler.clone();
            let id = DeliveryId::new(handler, attempt.event.id.clone());
            for waiter in state.by_delivery.get(&id).into_iter().flatten() {
                send(&waiter.seen, Ok(outcome));
            }
        }
    }

    /// Returns `all` waiters or the new ones. Returns `None`, which ends the task, if none is left.
    fn due(&self, all: bool) -> Option<(Vec<Sought>, Vec<watch::Sender<Seen>>)> {
        let mut state = lock(&self.state);
        let (mut sought, mut senders) = (Vec::new(), Vec::new());
        state.by_delivery.retain(|id, waiters| {
            waiters.retain(|one| !one.seen.is_closed() && !is_final(&one.seen.borrow()));
            for waiter in waiters.iter_mut().filter(|one| all || one.is_new) {
                waiter.is_new = false;
                sought.push((id.clone(), waiter.key.clone()));
                senders.push(waiter.seen.clone());
            }
            !waiters.is_empty()
        });
        if state.by_delivery.is_empty() {
            state.poller = None;
            return None;
        }
        Some((sought, senders))
    }
}

async fn poll(engine: Arc<Engine>) {
    let (clock, mut next_poll) = (&engine.clock, Duration::ZERO);
    loop {
        let began: Duration = clock.monotonic();
        let Some((sought, senders)) = engine.waiters.due(began >= next_poll) else {
            return;
        };
        if began >= next_poll {
            next_poll = began + POLL_INTERVAL;
        }
        for (sought, senders) in sought.chunks(MAX_SOUGHT).zip(senders.chunks(MAX_SOUGHT)) {
            check(&engine, sought, senders).await;
        }
        // New waiters gather meanwhile, so that a stream of them cannot keep a connection busy.
        let took: Duration = clock.monotonic().saturating_sub(began);
        clock.sleep((took * 4).min(POLL_INTERVAL / 2)).await;
        tokio::select! {
            biased;
            () = engine.waiters.added.notified() => {}
            () = clock.sleep(next_poll.saturating_sub(clock.monotonic())) => {}
        }
    }
}

async fn check(engine: &Engine, sought: &[Sought], senders: &[watch::Sender<Seen>]) {
    match engine.store.admin().delivery_facts(sought).await {
        Ok(found) => {
            for (sender, facts) in senders.iter().zip(found) {
                send(sender, Ok(facts.outcome()));
            }
        }
        Err(
            error @ Error::Store {
                retryable: true, ..
            },
        ) => {
            tracing::debug!(error = %Escaped(&error), "could not check the awaited deliveries: the next poll tries again");
        }
        Err(error) => {
            let error: Arc<Error> = Arc::new(error);
            for sender in senders {
                send(sender, Err(error.clone()));
            }
        }
    }
}

/// Wakes the waiter only for its first result and for its final one.
fn send(sender: &watch::Sender<Seen>, result: Result<DeliveryOutcome, Arc<Error>>) {
    let new: Seen = Some(result);
    sender.send_if_modified(|seen| {
        let is_news: bool = seen.is_none() || is_pending(seen) && is_final(&new);
        if is_news {
            *seen = new;
        }
        is_news
    });
}

#[allow(clippy::ref_option, reason = "a channel passes its value like this")]
fn is_pending(seen: &Seen) -> bool {
    matches!(seen, Some(Ok(DeliveryOutcome::Pending)))
}

#[allow(clippy::ref_option, reason = "a channel passes its value like this")]
fn is_final(seen: &Seen) -> bool {
    seen.is_some() && !is_pending(seen)
}
