//! Why a delivery is where it is: the reasons, their words and their remedies.

use serde::Serialize;

use super::action::{Action, DeadLetters};
use super::records::ActionRecord;
use super::words::{counted, span, time};
use crate::clock::Timestamp;
use crate::handler_id::HandlerId;
use crate::store::DeliveryId;
use crate::store::operate::{Count, Delivery, Pause};

/// Why a delivery is where it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "is", rename_all = "camelCase", rename_all_fields = "camelCase")]
#[non_exhaustive]
pub enum Why {
    /// There is no such event.
    Unknown,
    /// The event was stored for other handlers.
    NotAddressed,
    /// It was handled, unless an action took it away, or the retention of dead letters did, which
    /// leaves no record.
    Done {
        /// Those of the last hundred actions that may have.
        actions: Vec<ActionRecord>,
    },
    /// It gave up.
    Dead {
        /// When.
        at: Timestamp,
        /// After so many attempts.
        attempts: u32,
    },
    /// A worker holds it.
    Running {
        /// The worker.
        worker: String,
        /// The owner of its session.
        session: String,
        /// The attempt, from 1.
        attempt: u32,
        /// Since when; known once it has run for a lease's time.
        since: Option<Timestamp>,
        /// When the lease ends; if that has passed, the worker is gone.
        lease_until: Timestamp,
    },
    /// It waits for another event of its key.
    Behind {
        /// The delivery whose turn it is.
        first: Box<Delivery>,
        /// Why that one is where it is.
        because: Box<Why>,
        /// How many are before this one, the first among them.
        ahead: Count,
        /// How many are behind this one.
        behind: Count,
    },
    /// Its handler or its key is paused.
    Paused(Pause),
    /// Its time has not come.
    Later {
        /// When it is due.
        due_at: Timestamp,
        /// Attempts that failed.
        attempts: u32,
        /// Attempts that it has, where that is known and limited.
        allowed: Option<u32>,
    },
    /// No living worker has its handler.
    NoWorker {
        /// The handler that it may have been renamed to.
        similar: Option<HandlerId>,
    },
    /// No worker had a free slot for it at its last report.
    Busy {
        /// Slots that its handler may take.
        slots: u64,
        /// How many of its handler are due before it, counted up to 200.
        ahead: Count,
    },
    /// A free worker takes it.
    Next {
        /// It has been due for over two poll intervals.
        is_late: bool,
    },
}

impl Why {
    /// The reason as a sentence without its full stop.
    #[must_use]
    pub fn sentence(&self, now: Timestamp) -> String {
        match self {
            Self::Unknown => UNKNOWN.into(),
            Self::NotAddressed => NOT_ADDRESSED.into(),
            Self::Done { actions } if actions.is_empty() => DONE.into(),
            Self::Done { actions } => {
                let numbers: Vec<_> = actions
                    .iter()
                    .map(|action| action.number.to_string())
                    .collect();
                format!(
                    "It was handled, or taken away by action {}",
                    numbers.join(" or ")
                )
            }
            Self::Dead { at, attempts } => {
                let attempts = counted(Count::Exact((*attempts).into()), "attempt", "attempts");
                format!("It gave up at {} after {attempts}", time(*at, now))
            }
            Self::Running {
                worker,
                lease_until,
                ..
            } if *lease_until <= now => {
                format!("Its worker {worker} is gone: the next one that looks takes it over")
            }
            Self::Running {
                worker,
                attempt,
                since,
                lease_until,
                ..
            } => {
                let since = since
                    .map(|since| format!(" since {}", time(since, now)))
                    .unwrap_or_default();
                let until = time(*lease_until, now);
                format!("Attempt {attempt} runs on {worker}{since}, leased until {until}")
            }
            Self::Behind { .. } => "It waits behind an earlier event of its key".into(),
            Self::Paused(pause) => paused(pause, now),
            Self::Later {
                due_at,
                attempts: 0,
                ..
            } => {
                format!(
                    "It is due at {}, in {}",
                    time(*due_at, now),
                    span(due_at.since(now))
                )
            }
            Self::Later {
                due_at,
                attempts,
                allowed,
            } => {
                let failed = failed_times(*attempts, *allowed);
                format!("It {failed}, and runs again in {}", span(due_at.since(now)))
            }
            Self::NoWorker { similar: None } => "No worker runs its handler".into(),
            Self::NoWorker {
                similar: Some(similar),
            } => {
                format!("No worker runs its handler, which may be called {similar} now")
            }
            Self::Busy { slots, ahead } => {
                let ahead = counted(*ahead, "is", "are");
                format!("All slots for its handler are taken ({slots}); {ahead} due before it")
            }
            Self::Next { is_late: false } => "It is due, and a worker takes it in a moment".into(),
            Self::Next { is_late: true } => LATE.into(),
        }
    }

    /// What an operator can do about the delivery that has this reason, the mildest first.
    #[must_use]
    pub fn remedies(&self, id: &DeliveryId) -> Vec<Action> {
        let delivery = id.clone();
        match self {
            Self::NotAddressed => vec![Action::Deliver { delivery }],
            Self::Dead { .. } => {
                let selection = DeadLetters::one(id);
                vec![
                    Action::requeue(selection.clone()),
                    Action::Discard { selection },
                ]
            }
            Self::Running { session, .. } => vec![Action::EndSession {
                session: session.clone(),
            }],
            Self::Behind { first, because, .. } => because.remedies(&first.id),
            Self::Paused(pause) => vec![Action::Resume(pause.target.clone())],
            Self::Later { .. } => vec![
                Action::RunNow {
                    delivery: id.clone(),
                },
                Action::GiveUp { delivery },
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

const DONE: &str = "It was handled, unless it was deleted as a dead letter";
const UNKNOWN: &str =
    "There is no such event: it was rolled back or purged, or is in another database";
const NOT_ADDRESSED: &str = "The event was stored for other handlers: its publisher did not know this one, or its name is mistyped";
const LATE: &str = "It is due, and a free worker should have taken it: if this stays so while its handler's queue \
    stands still, it is a fault of relaybus";

fn paused(pause: &Pause, now: Timestamp) -> String {
    let what = if pause.target.key.is_some() {
        "key"
    } else {
        "handler"
    };
    let sentence = format!(
        "Its {what} was paused by {} at {}",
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
        (_, Some(allowed)) => format!("failed {attempts} of {allowed} times"),
        (1, None) => "failed once".to_owned(),
        (_, None) => format!("failed {attempts} times"),
    }
}
