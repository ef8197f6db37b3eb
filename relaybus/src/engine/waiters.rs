//! The calls of `wait_for`. This bus's dispatchers report their results directly, and one task polls the store for all
//! waiters of a tokio runtime. That task runs only while there are such waiters, so no waiter depends on another's runtime.
//!
//! **Invariant:** a waiter gets only a durable result of this bus, or the result of a query that began after it was added.
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | The delivery ends before its waiter is added | A new waiter is checked without waiting for the next poll. |
//! | A query returns "pending" after the dispatcher has reported | A waiter returns its first final result. |
//! | The event commits, or its delivery is removed, during a query | The store reads both in one snapshot. |
//! | A waiter is added while the task ends | Both decide under the same lock. |
//! | A waiter is dropped | The task owns the query, and forgets the waiter before its next one. |

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::runtime::{Handle, Id};
use tokio::sync::{Notify, mpsc::UnboundedSender};
use tokio::task::JoinHandle;

use super::Engine;
use super::repeated_warning::RepeatedWarning;
use crate::error::Error;
use crate::event::{EventId, HandlerId, OrderingKey};
use crate::observe::AttemptInfo;
use crate::panics::lock;
use crate::store::DeliveryId;
use crate::store::operate::{DeliveryOutcome, MAX_SOUGHT, Sought};
use crate::text::Escaped;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Passes each result to a waiter. An error is permanent.
type Results = UnboundedSender<Result<DeliveryOutcome, Arc<Error>>>;

#[derive(Default)]
pub(crate) struct Waiters {
    state: Mutex<State>,
    /// For the waits that time out inside a handler.
    pub(crate) timeouts: RepeatedWarning,
}

#[derive(Default)]
struct State {
    by_delivery: BTreeMap<DeliveryId, Vec<Waiter>>,
    /// The task of each runtime, which is notified of a new waiter.
    pollers: HashMap<Id, (JoinHandle<()>, Arc<Notify>)>,
}

struct Waiter {
    key: Option<OrderingKey>,
    runtime: Id,
    is_new: bool,
    results: Results,
}

impl Waiters {
    /// Adds a waiter until the receiver of `results` is dropped.
    pub(crate) fn add(engine: &Arc<Engine>, (id, key): Sought, results: Results) {
        let (mut state, is_new) = (lock(&engine.waiters.state), true);
        let runtime: Id = Handle::current().id();
        let waiter = Waiter {
            key,
            runtime,
            is_new,
            results,
        };
        state.by_delivery.entry(id).or_default().push(waiter);
        state.pollers.retain(|_, (task, _)| !task.is_finished());
        let poller = (state.pollers.entry(runtime)).and_modify(|(_, added)| added.notify_one());
        poller.or_insert_with(|| {
            let added: Arc<Notify> = Arc::default();
            (
                crate::task::spawn(poll(engine.clone(), runtime, added.clone())),
                added,
            )
        });
    }

    /// Reports a result that this bus has made durable.
    pub(crate) fn report(&self, attempt: AttemptInfo<'_>, outcome: DeliveryOutcome) {
        let state = lock(&self.state);
        if !state.by_delivery.is_empty() {
            let id = DeliveryId::new(attempt.handler.clone(), attempt.event.id.clone());
            for waiter in state.by_delivery.get(&id).into_iter().flatten() {
                drop(waiter.results.send(Ok(outcome)));
            }
        }
    }

    /// Whether a caller is waiting for this handler.
    pub(crate) fn awaits(&self, handler: &HandlerId) -> bool {
        let from = DeliveryId::new(handler.clone(), EventId::stored(String::new()));
        let state = lock(&self.state);
        let own = (state.by_delivery.range(from..)).take_while(|(id, _)| id.handler() == handler);
        own.flat_map(|(_, waiters)| waiters)
            .any(|one| !one.results.is_closed())
    }

    /// Returns `all` of the runtime's waiters or the new ones. Returns `None`, which ends the task, if none is left.
    fn due(&self, runtime: Id, all: bool) -> Option<(Vec<Sought>, Vec<Results>)> {
        let (mut state, mut due) = (lock(&self.state), Vec::new());
        state.by_delivery.retain(|id, waiters| {
            waiters.retain(|one| !one.results.is_closed());
            for one in waiters
                .iter_mut()
                .filter(|one| one.runtime == runtime && (all || one.is_new))
            {
                one.is_new = false;
                due.push(((id.clone(), one.key.clone()), one.results.clone()));
            }
            !waiters.is_empty()
        });
        let is_needed: bool =
            (state.by_delivery.values().flatten()).any(|one| one.runtime == runtime);
        if !is_needed {
            state.pollers.remove(&runtime);
        }
        is_needed.then(|| due.into_iter().unzip())
    }
}

async fn poll(engine: Arc<Engine>, runtime: Id, added: Arc<Notify>) {
    let (clock, mut next_poll) = (&engine.clock, Duration::ZERO);
    let mut began: Duration = clock.monotonic();
    while let Some((sought, results)) = engine.waiters.due(runtime, began >= next_poll) {
        if began >= next_poll {
            next_poll = began + POLL_INTERVAL;
        }
        for (sought, results) in sought.chunks(MAX_SOUGHT).zip(results.chunks(MAX_SOUGHT)) {
            check(&engine, sought, results).await;
        }
        // New waiters gather meanwhile, so that a stream of them cannot keep a connection busy.
        let took: Duration = clock.monotonic().saturating_sub(began);
        clock.sleep((took * 4).min(POLL_INTERVAL / 2)).await;
        let left: Duration = next_poll.saturating_sub(clock.monotonic());
        engine.clock.timeout(left, added.notified()).await;
        began = clock.monotonic();
    }
}

async fn check(engine: &Engine, sought: &[Sought], results: &[Results]) {
    let found = engine.store.admin().delivery_facts(sought).await;
    let found: Vec<_> = match found.map_err(Arc::new) {
        Ok(found) => found.into_iter().map(|one| Ok(one.outcome())).collect(),
        Err(error) if error.is_transient() => {
            return tracing::debug!(error = %Escaped(&error), "could not check the awaited deliveries: the next poll tries again");
        }
        Err(error) => vec![Err(error); sought.len()],
    };
    for (waiter, result) in results.iter().zip(found) {
        drop(waiter.send(result));
    }
}
