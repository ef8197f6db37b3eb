//! The engine: the state that publishing, attempts, the dispatcher and the bus share.
//!
//! The engine does not depend on those modules or on the type of the store. Because it is not generic, it is compiled
//! once in this crate rather than again in every application.

mod after_commit;
mod appending;
mod batching;
pub(crate) mod cause;
mod decoders;
mod erasing;
mod forgotten;
mod handler_health;
mod handlers;
mod isolated;
mod key_wait;
mod middleware;
mod options;
mod other_workers;
mod own_transaction;
mod payload_keys;
mod registration;
mod repeated_warning;
pub(crate) mod retention;
mod sealing;
mod store_answers;
mod store_time;
mod subscribers;
mod takers;
mod timer_body;
mod transaction_health;
mod waiters;
mod wake;

pub use crate::event::envelope::DEFAULT_SOURCE;
pub(crate) use appending::Appending;
pub(crate) use erasing::FinishedEvents;
pub(crate) use forgotten::{is_left_out, unknown_names};
pub(crate) use handler_health::HandlerHealth;
pub use handlers::HandlerInfo;
pub(crate) use handlers::{DynCall, HandlerSpec, Handlers, Kind, Naming, RouteTarget};
pub(crate) use isolated::{Announcement, Isolated, within};
pub use middleware::HandlerCall;
pub(crate) use middleware::{Middleware, ReadyLayers, TransactionSlot, call};
pub use options::*;
pub(crate) use payload_keys::{MAX_WARNED_TYPES, implicit_key};
pub(crate) use registration::{Given, Surroundings, assemble};
pub(crate) use retention::{DEFAULTS, Records, Retention};
pub(crate) use store_answers::StoreAnswers;
pub(crate) use store_time::StoreClock;
pub(crate) use subscribers::Known;
pub(crate) use takers::Origin;
pub(crate) use timer_body::TimerBody;
pub use timer_body::event_of_timer;
pub(crate) use waiters::Waiters;
pub(crate) use wake::Wake;

use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use crate::clock::Clock;
use crate::error::Error;
use crate::event::{EventId, EventIds, EventType, HandlerId};
use crate::observe::{Interest, Observers, PublishFinished};
use crate::panics::lock;
use crate::retry::RetryPolicy;
use crate::seal::Sealer;
use crate::store::{AnyStore, Sharer, WakeUp, Watchers};
use crate::task::Chance;
use crate::text::Escaped;
use crate::trace::Tracer;
use crate::transport::Transport;
use after_commit::CommitPolls;
use subscribers::Subscribers;
use transaction_health::TransactionHealth;

/// Makes event ids, when the user wants other ones than version 7 UUIDs.
pub(crate) type IdMaker = Arc<dyn Fn() -> EventId + Send + Sync>;

/// The shared state of a bus.
pub(crate) struct Engine {
    pub(crate) store: AnyStore,
    pub(crate) time: Arc<StoreClock>,
    /// This bus's membership among the buses that share the store. The last one to leave closes the store.
    pub(crate) sharer: Sharer,
    pub(crate) options: BusOptions,
    pub(crate) handlers: Handlers,
    pub(crate) subscribers: Subscribers,
    pub(crate) transports: BTreeMap<String, Arc<dyn Transport>>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) chance: Chance,
    pub(crate) ids: EventIds,
    pub(crate) id_maker: Option<IdMaker>,
    pub(crate) observers: Observers,
    pub(crate) tracer: Option<Arc<dyn Tracer>>,
    pub(crate) sealer: Option<Box<dyn Sealer>>,
    pub(crate) finished_events: Arc<FinishedEvents>,
    pub(crate) waiters: Waiters,
    pub(crate) middleware: Option<Middleware>,
    /// Wakes the dispatchers of the running bus.
    pub(crate) dispatchers: Watchers,
    /// Does the same for the store's `watch`. The store recognizes this callback by its address.
    pub(crate) wake_dispatchers: WakeUp,
    /// The store wakes the dispatcher itself, after each commit that stored something due.
    pub(crate) hears_commits: AtomicBool,
    /// The bus has started and nobody has stopped it.
    pub(crate) is_running: AtomicBool,
    /// Whether this bus has ever published an event in its caller's transaction.
    pub(crate) has_published: AtomicBool,
    pub(crate) store_answers: StoreAnswers,
    pub(crate) transactions: TransactionHealth,
    /// Asks the reporter to state which handlers are failing, and to compare that with the other workers.
    pub(crate) compare_health: tokio::sync::Notify,
    /// Why recurring events cannot be published, by the name of the schedule.
    pub(crate) schedule_problems: Mutex<BTreeMap<String, String>>,
    pub(crate) warned_unrouted: Mutex<HashSet<EventType>>,
    pub(crate) warned_received: Mutex<HashSet<(EventType, &'static str)>>,
    /// Routes, each with a former name that it has sent under the present one.
    pub(crate) warned_relabelled: Mutex<HashSet<(HandlerId, EventType)>>,
    pub(crate) commit_polls: Arc<CommitPolls>,
    pub(crate) worker_id: OnceLock<String>,
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine")
            .field("store", &self.store)
            .field("source", &self.options.source)
            .finish_non_exhaustive()
    }
}

impl Engine {
    /// The backoff for a delivery whose worker crashed, which is the same as after a failed attempt. Uses the default
    /// policy for handlers that this process does not have.
    pub(crate) fn after_crash(&self, handler: &HandlerId, attempts: u32) -> Duration {
        let retry = self
            .handlers
            .by_id
            .get(handler)
            .map_or_else(RetryPolicy::default, |spec| spec.retry);
        retry.delay(attempts, self.chance.unit())
    }

    /// Sleeps before retrying a transaction that has had `runs` conflicts. The upper bound doubles with each conflict,
    /// and jitter keeps the conflicting transactions from colliding again.
    pub(crate) fn pause_after_conflict(&self, runs: u32) -> impl Future<Output = ()> {
        const FIRST: Duration = Duration::from_millis(5);
        const LAST: Duration = Duration::from_millis(500);
        let longest = FIRST.saturating_mul(2_u32.saturating_pow(runs.saturating_sub(1)));
        self.clock
            .sleep(longest.min(LAST).mul_f64(self.chance.unit()))
    }

    /// Reports the end of a publish. Its `duration` is `None` if no observer wants to know.
    pub(crate) fn report_publish(
        &self,
        event_types: &[EventType],
        duration: Option<Duration>,
        error: Option<&Error>,
    ) {
        let Some(duration) = duration else { return };
        let report = PublishFinished {
            event_types,
            duration,
            error,
        };
        self.observers
            .call(Interest::PUBLISH, |one| one.publish_finished(&report));
    }

    /// Called after a commit through this bus. Wakes the dispatcher, unless the store does so itself.
    pub(crate) fn committed(&self) {
        if !self.hears_commits.load(Ordering::Relaxed) {
            self.dispatchers.wake();
        }
    }

    /// The name under which operators know this bus.
    pub(crate) fn worker_id(&self) -> &str {
        let name = || format!("{}-{:08x}", self.options.source, self.chance.bits() >> 96);
        self.worker_id.get_or_init(name)
    }

    pub(crate) fn next_id(&self) -> EventId {
        match &self.id_maker {
            Some(make) => make(),
            None => self.ids.next(self.clock.now(), &self.chance),
        }
    }

    pub(crate) fn has_warned_unrouted(&self, event_type: &EventType) -> bool {
        lock(&self.warned_unrouted).contains(event_type)
    }

    /// Warns about an unrouted event type, once.
    pub(crate) fn warn_unrouted(&self, event_type: &EventType) {
        let mut warned = lock(&self.warned_unrouted);
        if warned.insert(event_type.clone()) {
            let forgotten = self.forgotten_handler_of(event_type);
            tracing::warn!(event_type = %Escaped(&event_type), forgotten, "event has no handler and no route: it is stored, and waits for the first worker that takes its type");
        }
    }
}
