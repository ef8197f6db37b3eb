//! The reasons for a delivery's state, with their descriptions and suggested actions.

use serde::Serialize;

use super::action::{Action, DeadLetters};
use super::words::{counted, exactly, span, time};
use crate::clock::Timestamp;
use crate::event::{HandlerId, OrderingKey};
use crate::store::operate::{Count, Delivery, Pause, PauseTarget};
use crate::store::{DeliveryId, RateLimit};

/// The reason for a delivery's current state, as determined by [`Admin::explain`](super::Admin::explain).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "is", rename_all = "camelCase", rename_all_fields = "camelCase")]
#[non_exhaustive]
pub enum Why {
    /// The event is not in the store.
    Unknown,
    /// The event exists, but no delivery of it was created for this handler.
    NotAddressed,
    /// The handler has handled the event.
    Done,
    /// The delivery was deleted unhandled, by an admin action or by the retention of dead letters.
    Removed,
    /// A hand-over has given the delivery to another handler.
    HandedOver,
    /// The delivery is in the dead-letter queue.
    Dead {
        /// When the delivery was dead-lettered.
        at: Timestamp,
        /// The number of attempts that were made.
        attempts: u32,
    },
    /// A worker has claimed the delivery.
    Running {
        /// The worker's id.
        worker: String,
        /// The id of the session (the worker's registration in the store) that owns the delivery.
        session: String,
        /// The number of the current attempt, starting at 1.
        attempt: u32,
        /// When the attempt started. Workers report this only for attempts that have run for at least the configured
        /// lease duration.
        since: Option<Timestamp>,
        /// When the worker's lease (its time-limited right to process the delivery) expires. A time in the past means
        /// that the worker has died or stopped renewing it.
        lease_until: Timestamp,
    },
    /// The delivery is waiting behind another delivery with the same ordering key.
    Behind {
        /// The earliest unfinished delivery with this ordering key, which blocks the later ones.
        first: Box<Delivery>,
        /// Why the blocking delivery has not finished yet.
        because: Box<Why>,
        /// The number of deliveries ahead of this one, including `first`.
        ahead: Count,
        /// The number of deliveries waiting behind this one.
        behind: Count,
    },
    /// The delivery's handler or ordering key is paused.
    Paused(Pause),
    /// The delivery is not due yet, because it was delayed or is waiting for a retry.
    Later {
        /// When the delivery becomes due.
        due_at: Timestamp,
        /// The number of attempts that have failed.
        attempts: u32,
        /// The attempt limit, or `None` if it is unknown or unlimited.
        allowed: Option<u32>,
    },
    /// No live worker runs the delivery's handler.
    NoWorker {
        /// A handler with a similar id, which may be the same handler after a rename.
        similar: Option<HandlerId>,
    },
    /// Every worker that runs the handler was at its concurrency limit or its share of the slots, according to its latest status report.
    Busy {
        /// How many deliveries the handler can process at once, summed over its workers.
        slots: u64,
        /// The number of the handler's deliveries that are due before this one, counted up to 200.
        ahead: Count,
    },
    /// The delivery is ready, and a worker with spare capacity will pick it up.
    Next {
        /// Whether the delivery has already been due for more than two poll intervals.
        is_late: bool,
    },
    /// The delivery is a dead letter that blocks the later deliveries of its ordering key, until an operator requeues
    /// or discards it.
    #[non_exhaustive]
    Parked {
        /// The blocked ordering key.
        key: OrderingKey,
        /// When the delivery was dead-lettered.
        at: Timestamp,
        /// The number of attempts that were made.
        attempts: u32,
    },
    /// The handler has reported a rate limit, for all its deliveries or for this one's tenant.
    RateLimited(RateLimit),
    /// The delivery is due, and starts when its handler's global limits allow it.
    #[non_exhaustive]
    GlobalLimit {
        /// The limit that holds the delivery back, as the handler's attribute writes it, such as `global_concurrency = 3`.
        /// While the handler has no owner, this lists all of its limits.
        limits: String,
        /// The id of the worker that enforces them, or `None` while the workers elect one.
        owner: Option<String>,
    },
}

impl Why {
    /// Returns one sentence that explains why the delivery is in its current state. The sentence has no final full
    /// stop.
    #[must_use]
    pub fn sentence(&self, now: Timestamp) -> String {
        match self {
            Self::Unknown => UNKNOWN.into(),
            Self::NotAddressed => NOT_ADDRESSED.into(),
            Self::Done => DONE.into(),
            Self::Removed => REMOVED.into(),
            Self::HandedOver => "The delivery was handed over to another handler".into(),
            Self::Dead { at, attempts } => dead_lettered(*at, *attempts, now),
            Self::Parked { key, at, attempts } => {
                let dead: String = dead_lettered(*at, *attempts, now);
                format!("{dead}, and blocks the key {key} until it is requeued or discarded")
            }
            Self::Running {
                worker,
                lease_until,
                ..
            } if *lease_until <= now => format!(
                "The lease of worker {worker} has expired: the next worker that polls takes over the delivery"
            ),
            Self::Running {
                worker,
                attempt,
                since,
                lease_until,
                ..
            } => {
                let since = since
                    .map(|since| format!(" (since {})", time(since, now)))
                    .unwrap_or_default();
                let until = time(*lease_until, now);
                format!(
                    "Attempt {attempt} is running on worker {worker}{since}, leased until {until}"
                )
            }
            Self::Behind { .. } => BEHIND.into(),
            Self::Paused(pause) => paused(pause, now),
            Self::RateLimited(limit) => rate_limited(limit, now),
            Self::Later {
                due_at,
                attempts: 0,
                ..
            } => {
                let (at, wait) = (time(*due_at, now), span(due_at.since(now)));
                format!("The delivery is due at {at}, in {wait}")
            }
            Self::Later {
                due_at,
                attempts,
                allowed,
            } => {
                let failed = failed_times(*attempts, *allowed);
                let wait = span(due_at.since(now));
                format!("The delivery {failed} and will be retried in {wait}")
            }
            Self::NoWorker { similar: None } => "No worker runs this delivery's handler".into(),
            Self::NoWorker {
                similar: Some(similar),
            } => {
                format!(
                    "No worker runs this delivery's handler, which may have been renamed to {similar}"
                )
            }
            Self::Busy { slots, ahead } => {
                let ahead = counted(*ahead, "delivery is", "deliveries are");
                format!(
                    "The handler cannot start more attempts, because all the slots that it can use are taken ({slots}); {ahead} due before this one"
                )
            }
            Self::GlobalLimit { limits, owner } => global_limit(limits, owner.as_deref()),
            Self::Next { is_late: false } => NEXT.into(),
            Self::Next { is_late: true } => LATE.into(),
        }
    }

    /// Returns the actions that an operator can take for the delivery `id` in this state, least drastic first.
    #[must_use]
    pub fn remedies(&self, id: &DeliveryId) -> Vec<Action> {
        let delivery = id.clone();
        match self {
            Self::NotAddressed => vec![Action::Deliver { delivery }],
            Self::Dead { .. } | Self::Parked { .. } => {
                let selection = DeadLetters::one(id);
                vec![
                    Action::requeue(selection.clone()),
                    Action::Discard { selection },
                ]
            }
            Self::Running { session, .. } => vec![Action::EndSession {
                session: session.clone(),
            }],
            // Only a dead letter that releases its key helps this delivery.
            Self::Behind { first, because, .. } => because
                .remedies(&first.id)
                .into_iter()
                .map(Action::release)
                .collect(),
            Self::Paused(pause) => vec![Action::Resume(pause.target.clone())],
            Self::RateLimited(limit) => {
                vec![Action::Resume(PauseTarget::new(&limit.handler, None))]
            }
            Self::Later { .. } => vec![
                Action::RunNow {
                    delivery: id.clone(),
                },
                Action::give_up(delivery),
            ],
            Self::NoWorker { similar: Some(to) } => {
                vec![Action::HandOver {
                    from: id.handler().clone(),
                    to: to.clone(),
                }]
            }
            _ => Vec::new(),
        }
    }
}

const BEHIND: &str = "The delivery is waiting behind an earlier event with the same key";
const NEXT: &str = "The delivery is due, and a worker will claim it shortly";
const DONE: &str = "The delivery is done: the handler has handled the event";
const REMOVED: &str = "The delivery was removed without being handled, by an admin action or by the retention of dead letters";
const UNKNOWN: &str =
    "No such event exists: it was rolled back or purged, or it is in another database";
const NOT_ADDRESSED: &str = "The event was stored for other handlers only: the publisher did not know this handler, \
    or the handler id is misspelled";
const LATE: &str = "The delivery is due, and a free worker should already have claimed it: if this persists \
    and the handler's queue makes no progress, it is a bug in relaybus";

fn dead_lettered(at: Timestamp, attempts: u32, now: Timestamp) -> String {
    let attempts = exactly(attempts.into(), "attempt", "attempts");
    let at = time(at, now);
    format!("The delivery was dead-lettered at {at} after {attempts}")
}

fn rate_limited(limit: &RateLimit, now: Timestamp) -> String {
    let what = match &limit.tenant {
        Some(tenant) => format!("tenant {tenant}"),
        None => "handler".to_owned(),
    };
    let (at, wait) = (time(limit.until, now), span(limit.until.since(now)));
    format!("The delivery's {what} is rate limited until {at}, which is in {wait}")
}

fn global_limit(limits: &str, owner: Option<&str>) -> String {
    let waits: String = format!("The delivery waits for the handler's global limit ({limits})");
    match owner {
        Some(owner) => format!("{waits}, which worker {owner} enforces"),
        None => format!("{waits}, and for a worker to become its owner"),
    }
}

fn paused(pause: &Pause, now: Timestamp) -> String {
    let what = if pause.target.key.is_some() {
        "key"
    } else {
        "handler"
    };
    let sentence = format!(
        "The delivery's {what} was paused by {} at {}",
        pause.actor,
        time(pause.since, now)
    );
    match pause.reason.as_str() {
        "" => sentence,
        reason => format!("{sentence}: {reason}"),
    }
}

pub(super) fn failed_times(attempts: u32, allowed: Option<u32>) -> String {
    match (attempts, allowed) {
        (_, Some(allowed)) => format!("has failed {attempts} of {allowed} allowed attempts"),
        (1, None) => "has failed once".to_owned(),
        (_, None) => format!("has failed {attempts} times"),
    }
}
