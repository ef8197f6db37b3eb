//! Actions as data: what is to be done, before anybody has looked whether it can be.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::words::shell_word;
use crate::clock::Timestamp;
use crate::duration::seconds;
use crate::event::{EventId, EventType, OrderingKey};
use crate::handler_id::HandlerId;
use crate::store::operate::{DeadRange, Delivery, ErrorId, PauseTarget, StoredEvent};
use crate::store::{DeliveryId, DeliveryStatus};

/// Something that an operator does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "camelCase", rename_all_fields = "camelCase")]
// A misspelt limit must not widen an action.
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub enum Action {
    /// Dead letters run again, with all their attempts; those of a key in its order.
    Requeue {
        /// Which.
        selection: DeadLetters,
        /// Only so many, the earliest.
        first: Option<u64>,
        /// They become due one after another over this time.
        #[serde(default, with = "seconds::optional")]
        spread: Option<Duration>,
    },
    /// Dead letters are deleted.
    Discard {
        /// Which.
        selection: DeadLetters,
    },
    /// A delivery that waits for its time becomes due.
    RunNow {
        /// Which.
        delivery: DeliveryId,
    },
    /// A waiting delivery becomes a dead letter, and the next of its key runs.
    GiveUp {
        /// Which.
        delivery: DeliveryId,
    },
    /// An event goes to a handler that it never had.
    Deliver {
        /// The delivery that is to be.
        delivery: DeliveryId,
    },
    /// Nothing more of a handler or key starts.
    Pause(PauseTarget),
    /// A pause ends.
    Resume(PauseTarget),
    /// The waiting and dead deliveries of a handler go to another.
    HandOver {
        /// The handler that has them.
        from: HandlerId,
        /// The handler that gets them.
        to: HandlerId,
    },
    /// A session is taken over as if its worker had died.
    EndSession {
        /// Its owner.
        session: String,
    },
    /// What has ended is deleted.
    Purge {
        /// Events whose deliveries all completed at least so long ago.
        #[serde(default, with = "seconds::optional")]
        completed: Option<Duration>,
        /// Dead letters that died at least so long ago.
        #[serde(default, with = "seconds::optional")]
        dead: Option<Duration>,
    },
}

impl Action {
    /// Requeues all of a selection at once.
    #[must_use]
    pub fn requeue(selection: DeadLetters) -> Self {
        Self::Requeue {
            selection,
            first: None,
            spread: None,
        }
    }

    /// A requeue of only the earliest `count`, to see how they end. Other actions stay as they are.
    #[must_use]
    pub fn first(mut self, count: u64) -> Self {
        if let Self::Requeue { first, .. } = &mut self {
            *first = Some(count);
        }
        self
    }

    /// A requeue that is spread over a time. Other actions stay as they are.
    #[must_use]
    pub fn spread(mut self, over: Duration) -> Self {
        if let Self::Requeue { spread, .. } = &mut self {
            *spread = Some(over);
        }
        self
    }

    /// What a button says: `Requeue`, `Run now`.
    #[must_use]
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Requeue { .. } => "Requeue",
            Self::Discard { .. } => "Discard",
            Self::RunNow { .. } => "Run now",
            Self::GiveUp { .. } => "Give up",
            Self::Deliver { .. } => "Deliver",
            Self::Pause(_) => "Pause",
            Self::Resume(_) => "Resume",
            Self::HandOver { .. } => "Hand over",
            Self::EndSession { .. } => "End session",
            Self::Purge { .. } => "Purge",
        }
    }

    /// The command that does it in a terminal.
    #[must_use]
    pub fn command(&self) -> String {
        let written = |span: &Option<Duration>| span.map(in_one_unit);
        let name = self.verb().to_lowercase().replace(' ', "-");
        let command = Command::new(&name);
        let command = match self {
            Self::Requeue {
                selection,
                first,
                spread,
            } => selection
                .command(&name)
                .option("first", *first)
                .option("spread", written(spread)),
            Self::Discard { selection } => selection.command(&name),
            Self::RunNow { delivery } | Self::GiveUp { delivery } | Self::Deliver { delivery } => {
                command.argument(delivery)
            }
            Self::Pause(target) | Self::Resume(target) => command
                .argument(&target.handler)
                .option("key", target.key.as_ref()),
            Self::HandOver { from, to } => command.argument(from).argument(to),
            Self::EndSession { session } => command.argument(session),
            Self::Purge { completed, dead } => command
                .option("completed", written(completed))
                .option("dead", written(dead)),
        };
        command.0
    }
}

/// Who deletes more than a hundred types their number instead of a yes.
pub(super) fn to_type(deletes: u64) -> Option<u64> {
    (deletes > 100).then_some(deletes)
}

/// As [`parse_duration`](crate::clock::parse_duration) reads it.
fn in_one_unit(span: Duration) -> String {
    let millis = span.as_millis();
    let mut units = [
        (86_400_000, "d"),
        (3_600_000, "h"),
        (60_000, "m"),
        (1_000, "s"),
    ]
    .into_iter();
    let (size, unit) = units
        .find(|(size, _)| millis.is_multiple_of(*size))
        .unwrap_or((1, "ms"));
    format!("{}{unit}", millis / size)
}

/// A command of the program `relaybus`, as a shell reads it.
pub(super) struct Command(pub(super) String);

impl Command {
    pub(super) fn new(name: &str) -> Self {
        Self(format!("relaybus {name}"))
    }

    pub(super) fn argument(self, value: impl ToString) -> Self {
        Self(format!("{} {}", self.0, shell_word(&value.to_string())))
    }

    fn option(self, name: &str, value: Option<impl ToString>) -> Self {
        let Some(value) = value.map(|value| value.to_string()) else {
            return self;
        };
        // A key such as `--yes` must stay a value.
        let between = if value.starts_with('-') { '=' } else { ' ' };
        Self(format!(
            "{} --{name}{between}{}",
            self.0,
            shell_word(&value)
        ))
    }
}

/// A selection of the dead letters of one handler. What is `None` does not matter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct DeadLetters {
    /// The handler.
    pub handler: HandlerId,
    /// The kind of error.
    pub error: Option<ErrorId>,
    /// One event.
    pub event: Option<EventId>,
    /// The type of event.
    pub event_type: Option<EventType>,
    /// The ordering key.
    pub key: Option<OrderingKey>,
    /// Died at this time or later.
    pub since: Option<Timestamp>,
    /// Died at this time or earlier: when the operator looked. A plan makes it its own time at the latest.
    pub until: Option<Timestamp>,
}

impl DeadLetters {
    /// All of a handler.
    #[must_use]
    pub fn of(handler: HandlerId) -> Self {
        Self {
            handler,
            error: None,
            event: None,
            event_type: None,
            key: None,
            since: None,
            until: None,
        }
    }

    /// This one.
    #[must_use]
    pub fn one(delivery: &DeliveryId) -> Self {
        Self {
            event: Some(delivery.event_id().clone()),
            ..Self::of(delivery.handler().clone())
        }
    }

    /// Only of this kind of error.
    #[must_use]
    pub fn error(mut self, error: ErrorId) -> Self {
        self.error = Some(error);
        self
    }

    /// Only what was dead at this time, or at the earlier one that it has already.
    #[must_use]
    pub fn until(mut self, until: Timestamp) -> Self {
        self.until = Some(self.until.map_or(until, |earlier| earlier.min(until)));
        self
    }

    /// The part of the selection that a store has an index for.
    pub(super) fn range(&self) -> DeadRange {
        DeadRange {
            handler: self.handler.clone(),
            error_id: self.error,
            died: self.since.unwrap_or(Timestamp::EPOCH)..=self.until.unwrap_or(Timestamp::MAX),
        }
    }

    pub(super) fn is_its_range(&self) -> bool {
        self.event.is_none() && self.event_type.is_none() && self.key.is_none()
    }

    /// Whether this is one of them.
    #[must_use]
    pub fn has(&self, delivery: &Delivery) -> bool {
        delivery.status == DeliveryStatus::Dead
            && *delivery.id.handler() == self.handler
            && delivery
                .died_at
                .is_some_and(|at| self.range().died.contains(&at))
            && (self.error.is_none() || self.error == delivery.error_id)
            && (self.key.is_none() || self.key == delivery.key)
            && self
                .event
                .as_ref()
                .is_none_or(|event| event == delivery.id.event_id())
            && self
                .event_type
                .as_ref()
                .is_none_or(|name| *name == delivery.event_type)
    }

    /// Whether a dead letter of this event may have been among them, as far as the event tells.
    pub(super) fn may_have_had(&self, stored: &StoredEvent) -> bool {
        let event = &stored.envelope;
        self.until.is_none_or(|until| stored.stored_at <= until)
            && (self.key.is_none() || self.key == event.key)
            && self.event.iter().all(|id| *id == event.id)
            && self.event_type.iter().all(|name| *name == event.event_type)
    }

    fn command(&self, name: &str) -> Command {
        let command = Command::new("dead").argument(name);
        let command = match &self.event {
            Some(event) => command.argument(DeliveryId::new(self.handler.clone(), event.clone())),
            None => command.argument(&self.handler),
        };
        command
            .option("error", self.error)
            .option("type", self.event_type.as_ref())
            .option("key", self.key.as_ref())
            .option("since", self.since)
            .option("until", self.until)
    }
}
