//! Admin actions as plain data, before they are validated or planned.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::filters::{Filter, Retries, filter_of, has_message};
use super::words::shell_word;
use crate::clock::{Timestamp, in_one_unit, seconds};
use crate::event::{EventId, EventType, HandlerId, OrderingKey};
use crate::store::operate::{DeadRange, Delivery, ErrorId, PauseTarget};
use crate::store::{DeliveryId, DeliveryStatus};

/// An operation that changes the store, such as requeuing dead letters or pausing a handler.
///
/// Pass it to [`Admin::plan`](super::Admin::plan) to preview its effect, then pass the plan to
/// [`Admin::act`](super::Admin::act) to execute it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "camelCase", rename_all_fields = "camelCase")]
// A misspelt limit must not widen an action.
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub enum Action {
    /// Retries dead letters, with their attempt counts reset. Dead letters with the same ordering key run in
    /// their original order.
    ///
    /// It includes only deliveries that were dead when the plan was made. Newer pending events of a key wait for the requeued
    /// delivery. If the key was not parked, workers take up to one poll interval to notice, and first finish what they have claimed.
    #[doc(alias("retry", "redrive", "replay"))]
    Requeue {
        /// The dead letters to requeue.
        selection: DeadLetters,
        /// If set, only this many of the earliest dead letters are requeued.
        first: Option<u64>,
        /// If set, the requeued deliveries become due at even intervals over this duration, instead of all at once.
        #[serde(default, with = "seconds::optional")]
        spread: Option<Duration>,
    },
    /// Deletes dead letters permanently.
    Discard {
        /// The dead letters to delete.
        selection: DeadLetters,
    },
    /// Makes a scheduled retry or a delayed delivery due immediately.
    RunNow {
        /// The delivery to run.
        delivery: DeliveryId,
    },
    /// Dead-letters a pending delivery. The dead letter parks its key if the handler's [`OnDead`](crate::OnDead) says so.
    ///
    /// That setting comes from the bus that this `Admin` belongs to, or from the workers' reports. Without either, the default applies.
    #[doc(alias("dead_letter", "skip"))]
    GiveUp {
        /// The delivery to dead-letter.
        delivery: DeliveryId,
        /// Whether the later deliveries with the same ordering key run even if the handler parks keys.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        release: bool,
    },
    /// Delivers a stored event to a handler that it was not published for. A delayed event keeps its due time.
    /// An erased event is not delivered.
    Deliver {
        /// The id of the new delivery, which names the handler and the event.
        delivery: DeliveryId,
    },
    /// Gives a handled event to its handler once more, with the same idempotency key. Like a requeue, the delivery keeps its
    /// event's place in the key. It does nothing for an erased event, or if the delivery is unfinished, dead or removed.
    #[doc(alias("rerun", "resend", "redeliver"))]
    DeliverAgain {
        /// The handled delivery.
        delivery: DeliveryId,
    },
    /// Pauses a handler, or one of its ordering keys, so that no new attempts start.
    Pause(PauseTarget),
    /// Resumes a paused handler or ordering key. Resuming a handler also ends all of its rate limits.
    Resume(PauseTarget),
    /// Reassigns a handler's pending deliveries and dead letters to another handler, typically after a rename.
    #[doc(alias("reassign", "rename"))]
    HandOver {
        /// The old handler id.
        from: HandlerId,
        /// The new handler id.
        to: HandlerId,
    },
    /// Ends a worker's session (its registration in the store, which owns the deliveries that it is processing) as if
    /// the worker had died, so that its deliveries are retried.
    EndSession {
        /// The session's id, as in [`Session::owner`](super::Session::owner).
        session: String,
    },
    /// Deletes old completed events, old dead letters, or both.
    #[doc(alias("cleanup", "prune"))]
    Purge {
        /// If set, deletes the events whose deliveries all completed at least this long ago.
        #[serde(default, with = "seconds::optional")]
        completed: Option<Duration>,
        /// If set, deletes the deliveries that were dead-lettered at least this long ago.
        #[serde(default, with = "seconds::optional")]
        dead: Option<Duration>,
    },
    /// Removes the durable subscriptions of a handler that no longer exists, so that its backlog stops growing.
    #[doc(alias = "retire")]
    Unsubscribe {
        /// The handler or route.
        handler: HandlerId,
        /// If set, only the subscription to this event type is removed.
        event_type: Option<EventType>,
        /// Whether to also delete the pending deliveries and dead letters of the removed subscriptions.
        #[serde(default)]
        discard: bool,
    },
    /// Delivers the stored events of a subscribed handler's types that the handler never had. The handler is paused
    /// meanwhile, so that events with the same ordering key run in order. Erased events are skipped.
    ///
    /// During a backfill, a resume and a second backfill are rejected, because new events would overtake past ones. So
    /// is a pause of the whole handler, if the end of the backfill would undo it. Single keys can be paused at any
    /// time. An operator's earlier pause and the handler's rate limits remain.
    ///
    /// A delayed event keeps its due time. Those that are overdue follow their key's other past events, in due order. The
    /// plan of a route's backfill lists the sources that it takes.
    #[doc(alias = "catch up")]
    Backfill {
        /// The handler. It must have a durable subscription. A route gets no received event.
        handler: HandlerId,
        /// If set, only events that were stored at or after this time are delivered.
        since: Option<Timestamp>,
    },
    /// Does a [`Backfill`](Self::Backfill) that also repeats the handled events, like [`DeliverAgain`](Self::DeliverAgain). It cannot
    /// [rebuild a read model](crate::docs::rebuilding).
    #[doc(alias = "replay")]
    BackfillAgain {
        /// The handler or route. It must have a durable subscription.
        handler: HandlerId,
        /// Only events that were stored at or after this time are delivered. `None` is rejected.
        since: Option<Timestamp>,
    },
    /// Answers that a handler needs none of the events that were waiting when it subscribed. A handler that was held for
    /// this answer then runs. The events stay stored, so a later backfill can still deliver them.
    SkipBackfill {
        /// The handler or route.
        handler: HandlerId,
    },
    /// Makes scheduled retries due immediately. Delayed deliveries that have never failed are left alone.
    #[non_exhaustive]
    RunRetries {
        /// The retries to run.
        selection: Retries,
        /// If set, only this many retries are run.
        first: Option<u64>,
        /// If set, the retries become due at even intervals over this duration. None is postponed.
        #[serde(default, with = "seconds::optional")]
        spread: Option<Duration>,
    },
    /// Dead-letters pending deliveries that have failed, like [`Action::GiveUp`].
    #[non_exhaustive]
    GiveUpRetries {
        /// The retries to dead-letter.
        selection: Retries,
        /// Whether the later deliveries with the same ordering key run even if the handler parks keys.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        release: bool,
    },
    /// Cancels a pending timer, so that its event is never published.
    #[non_exhaustive]
    CancelTimer {
        /// The timer's name.
        name: String,
    },
    /// Removes a recorded retention setting, so that it no longer applies to the store.
    ClearRetention {
        /// The setting, as in [`RetentionRecord::setting`](super::RetentionRecord::setting).
        setting: String,
    },
    /// Erases the payloads, headers and error texts of the stored events with one ordering key. It changes nothing if they
    /// have unfinished deliveries, dead letters or timers, unless `discard` is set. A handler can erase its own event's
    /// key. See [the manual](crate::docs::customers#erasing-a-key).
    #[doc(alias("forget", "gdpr"))]
    #[non_exhaustive]
    EraseKey {
        /// The ordering key.
        key: OrderingKey,
        /// Unless this is empty, only events and timers of these types are erased, with their `DeadLettered` events.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        types: Vec<EventType>,
        /// Whether to delete the unfinished deliveries, dead letters and timers.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        discard: bool,
    },
}

impl Action {
    /// Creates an action that requeues all dead letters in `selection`. The requeued deliveries are due immediately.
    #[must_use]
    pub fn requeue(selection: DeadLetters) -> Self {
        Self::Requeue {
            selection,
            first: None,
            spread: None,
        }
    }

    /// Creates an action that makes all scheduled retries in `selection` due immediately.
    #[must_use]
    pub fn run_retries(selection: Retries) -> Self {
        Self::RunRetries {
            selection,
            first: None,
            spread: None,
        }
    }

    /// Creates an action that dead-letters all retries in `selection`.
    #[must_use]
    pub fn give_up_retries(selection: Retries) -> Self {
        Self::GiveUpRetries {
            selection,
            release: false,
        }
    }

    /// Creates an action that dead-letters one pending delivery.
    #[must_use]
    pub fn give_up(delivery: DeliveryId) -> Self {
        Self::GiveUp {
            delivery,
            release: false,
        }
    }

    /// Makes an action that gives up deliveries let the later events of their keys run. It has no effect on other actions.
    #[must_use]
    pub fn release(mut self) -> Self {
        if let Self::GiveUp { release, .. } | Self::GiveUpRetries { release, .. } = &mut self {
            *release = true;
        }
        self
    }

    /// Creates an action that cancels the timer with this name.
    #[must_use]
    pub fn cancel_timer(name: impl Into<String>) -> Self {
        Self::CancelTimer { name: name.into() }
    }

    /// Creates an action that erases the data of the ordering key `key`.
    #[must_use]
    pub fn erase_key(key: OrderingKey) -> Self {
        Self::EraseKey {
            key,
            types: Vec::new(),
            discard: false,
        }
    }

    /// Limits an erasure to these event types, in addition to those of earlier calls. It has no effect on other actions.
    #[must_use]
    pub fn of_types(mut self, event_types: impl IntoIterator<Item = EventType>) -> Self {
        if let Self::EraseKey { types, .. } = &mut self {
            types.extend(event_types);
        }
        self
    }

    /// Lets an erasure delete its key's unfinished deliveries, dead letters and timers, as `--discard` does. It has no
    /// effect on other actions.
    #[must_use]
    pub fn discard_work(mut self) -> Self {
        if let Self::EraseKey { discard, .. } = &mut self {
            *discard = true;
        }
        self
    }

    /// Returns the handlers that the action names.
    #[must_use]
    pub fn handlers(&self) -> Vec<&HandlerId> {
        match self {
            Self::Requeue { selection, .. } | Self::Discard { selection } => {
                vec![&selection.handler]
            }
            Self::RunRetries { selection, .. } | Self::GiveUpRetries { selection, .. } => {
                vec![&selection.handler]
            }
            Self::RunNow { delivery }
            | Self::GiveUp { delivery, .. }
            | Self::Deliver { delivery }
            | Self::DeliverAgain { delivery } => {
                vec![delivery.handler()]
            }
            Self::Pause(target) | Self::Resume(target) => vec![&target.handler],
            Self::HandOver { from, to } => vec![from, to],
            Self::Unsubscribe { handler, .. }
            | Self::Backfill { handler, .. }
            | Self::BackfillAgain { handler, .. }
            | Self::SkipBackfill { handler } => vec![handler],
            Self::EndSession { .. }
            | Self::Purge { .. }
            | Self::CancelTimer { .. }
            | Self::EraseKey { .. }
            | Self::ClearRetention { .. } => Vec::new(),
        }
    }

    /// Limits a requeue action to the earliest `count` dead letters. Use this to test a fix on a few dead letters
    /// before you requeue the rest. It limits [`Action::RunRetries`] in the same way, and has no effect on other actions.
    #[must_use]
    pub fn first(mut self, count: u64) -> Self {
        if let Self::Requeue { first, .. } | Self::RunRetries { first, .. } = &mut self {
            *first = Some(count);
        }
        self
    }

    /// Spreads a requeue action evenly over the duration `over`, so that the dead letters do not all become due at
    /// once. It spreads [`Action::RunRetries`] in the same way, and has no effect on other actions.
    #[must_use]
    pub fn spread(mut self, over: Duration) -> Self {
        if let Self::Requeue { spread, .. } | Self::RunRetries { spread, .. } = &mut self {
            *spread = Some(over);
        }
        self
    }

    /// The `first` and the `spread` of an action that has them.
    pub(super) fn pacing(&self) -> (Option<u64>, Option<Duration>) {
        match *self {
            Self::Requeue { first, spread, .. } | Self::RunRetries { first, spread, .. } => {
                (first, spread)
            }
            _ => (None, None),
        }
    }

    /// The handler and the start of a backfill, if this is one.
    pub(crate) fn backfill(&self) -> Option<(&HandlerId, Option<Timestamp>)> {
        match self {
            Self::Backfill { handler, since } | Self::BackfillAgain { handler, since } => {
                Some((handler, *since))
            }
            _ => None,
        }
    }

    /// Returns a short label for the action, such as `Requeue` or `Run now`.
    #[must_use]
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Requeue { .. } => "Requeue",
            Self::Discard { .. } => "Discard",
            Self::RunNow { .. } | Self::RunRetries { .. } => "Run now",
            Self::GiveUp { .. } | Self::GiveUpRetries { .. } => "Give up",
            Self::Deliver { .. } => "Deliver",
            Self::DeliverAgain { .. } => "Deliver again",
            Self::Pause(_) => "Pause",
            Self::Resume(_) => "Resume",
            Self::HandOver { .. } => "Hand over",
            Self::EndSession { .. } => "End session",
            Self::Purge { .. } => "Purge",
            Self::Unsubscribe { .. } => "Unsubscribe",
            Self::Backfill { .. } => "Backfill",
            Self::BackfillAgain { .. } => "Backfill again",
            Self::SkipBackfill { .. } => "Skip past events",
            Self::CancelTimer { .. } => "Cancel timer",
            Self::ClearRetention { .. } => "Clear retention",
            Self::EraseKey { .. } => "Erase",
        }
    }

    /// Returns the `relaybus` CLI command for this action, quoted for a shell.
    #[must_use]
    pub fn command(&self) -> String {
        let written = |span: &Option<Duration>| span.map(in_one_unit);
        let name = self.verb().to_lowercase().replace(' ', "-");
        let name = name.replace("-again", " --again");
        let command = Command::new(&name);
        let command = match self {
            Self::Requeue { selection, .. } | Self::Discard { selection } => {
                selection.command(&name)
            }
            Self::RunRetries { selection, .. } => selection.command(&name),
            Self::GiveUpRetries { selection, release } => {
                selection.command(&name).flag("release", *release)
            }
            Self::GiveUp { delivery, release } => {
                command.argument(delivery).flag("release", *release)
            }
            Self::RunNow { delivery }
            | Self::Deliver { delivery }
            | Self::DeliverAgain { delivery } => command.argument(delivery),
            Self::Pause(target) | Self::Resume(target) => command
                .argument(&target.handler)
                .option("key", target.key.as_ref()),
            Self::HandOver { from, to } => command.argument(from).argument(to),
            Self::ClearRetention { setting } => command.argument(setting),
            Self::EndSession { session } => command.argument(session),
            Self::Purge { completed, dead } => command
                .option("completed", written(completed))
                .option("dead", written(dead)),
            Self::Unsubscribe {
                handler,
                event_type,
                discard,
            } => command
                .argument(handler)
                .option("type", event_type.as_ref())
                .flag("discard", *discard),
            Self::Backfill { handler, since } | Self::BackfillAgain { handler, since } => {
                command.argument(handler).option("since", *since)
            }
            Self::SkipBackfill { handler } => Command::new("backfill")
                .argument(handler)
                .flag("none", true),
            Self::EraseKey {
                key,
                types,
                discard,
            } => command.erasure(key, types, *discard),
            Self::CancelTimer { name } if name.starts_with('-') => {
                Command::new("timers cancel --").argument(name)
            }
            Self::CancelTimer { name } => Command::new("timers cancel").argument(name),
        };
        let (first, spread) = self.pacing();
        let command = command.option("first", first);
        command.option("spread", written(&spread)).0
    }
}

/// To confirm deleting more than 100 deliveries, the operator must type their count instead of `y`.
pub(super) fn to_type(deletes: u64) -> Option<u64> {
    (deletes > 100).then_some(deletes)
}

/// A `relaybus` CLI command, quoted for a shell.
pub(super) struct Command(pub(super) String);

impl Command {
    pub(super) fn new(name: &str) -> Self {
        Self(format!("relaybus {name}"))
    }

    pub(super) fn argument(self, value: impl ToString) -> Self {
        Self(format!("{} {}", self.0, shell_word(&value.to_string())))
    }

    fn erasure(self, key: &OrderingKey, types: &[EventType], discard: bool) -> Self {
        let command = (types.iter()).fold(self, |command, name| command.option("type", Some(name)));
        // The flag without a name ends the options.
        command
            .flag("discard", discard)
            .flag("", key.as_str().starts_with('-'))
            .argument(key)
    }

    fn filter(self, filter: Filter<'_>) -> Self {
        self.option("error", filter.error)
            .option("message", filter.message)
            .option("type", filter.event_type)
            .option("key", filter.key)
            .option("since", filter.since)
            .option("until", filter.until)
    }

    fn flag(self, name: &str, is_set: bool) -> Self {
        if is_set {
            Self(format!("{} --{name}", self.0))
        } else {
            self
        }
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

/// A filter that selects dead letters of one handler. A field that is `None` matches every dead letter.
#[doc(alias("dlq", "dead_letter_queue"))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct DeadLetters {
    /// The handler whose dead letters are selected.
    pub handler: HandlerId,
    /// Selects only the dead letters in this error group (dead letters whose errors have the same fingerprint).
    pub error: Option<ErrorId>,
    /// Selects only the dead letter of this event.
    pub event: Option<EventId>,
    /// Selects only events of this type.
    pub event_type: Option<EventType>,
    /// Selects only events with this ordering key.
    pub key: Option<OrderingKey>,
    /// Selects only deliveries that were dead-lettered at or after this time.
    pub since: Option<Timestamp>,
    /// Selects only deliveries that were dead-lettered at or before this time. Set it to the time at which the
    /// operator viewed the list, so that newer dead letters are not included. [`Admin::plan`](super::Admin::plan)
    /// replaces a missing or future value with the current time.
    pub until: Option<Timestamp>,
    /// Selects only dead letters whose last error message contains this text, in any case. Redacted values do not match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

impl DeadLetters {
    /// Selects all dead letters of `handler`.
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
            message: None,
        }
    }

    /// Selects a single dead letter.
    #[must_use]
    pub fn one(delivery: &DeliveryId) -> Self {
        Self {
            event: Some(delivery.event_id().clone()),
            ..Self::of(delivery.handler().clone())
        }
    }

    /// Narrows the selection to one error group (dead letters whose errors have the same fingerprint).
    #[must_use]
    pub fn error(mut self, error: ErrorId) -> Self {
        self.error = Some(error);
        self
    }

    /// Narrows the selection to deliveries that were dead-lettered at or before `until`. If the selection already has
    /// an earlier `until` time, this call has no effect.
    #[must_use]
    pub fn until(mut self, until: Timestamp) -> Self {
        self.until = Some(self.until.map_or(until, |earlier| earlier.min(until)));
        self
    }

    /// The part of the selection that a store has an index for.
    pub(crate) fn range(&self) -> DeadRange {
        filter_of!(self).range(self.handler.clone())
    }

    pub(super) fn is_its_range(&self) -> bool {
        self.event.is_none()
            && self.event_type.is_none()
            && self.key.is_none()
            && self.message.is_none()
    }

    /// Returns whether `delivery` is a dead letter that matches this selection.
    #[must_use]
    pub fn has(&self, delivery: &Delivery) -> bool {
        self.has_apart_from_message(delivery) && has_message(delivery, self.message.as_deref())
    }

    pub(super) fn has_apart_from_message(&self, delivery: &Delivery) -> bool {
        delivery.status == DeliveryStatus::Dead
            && *delivery.id.handler() == self.handler
            && self.event.iter().all(|id| id == delivery.id.event_id())
            && filter_of!(self).has(delivery)
    }

    fn command(&self, name: &str) -> Command {
        let command = Command::new("dead").argument(name);
        let command = match &self.event {
            Some(event) => command.argument(DeliveryId::new(self.handler.clone(), event.clone())),
            None => command.argument(&self.handler),
        };
        command.filter(filter_of!(self))
    }
}

impl Retries {
    fn command(&self, name: &str) -> Command {
        let command = Command::new(name).argument(&self.handler);
        command.filter(filter_of!(self))
    }
}

/// What an unsubscribe action applies to.
#[derive(Clone, Copy)]
pub(super) struct Retired<'a> {
    pub(super) handler: &'a HandlerId,
    pub(super) event_type: Option<&'a EventType>,
    pub(super) discard: bool,
}

impl Retired<'_> {
    pub(super) fn dead_letters(self) -> DeadLetters {
        let mut selection = DeadLetters::of(self.handler.clone());
        selection.event_type = self.event_type.cloned();
        selection
    }
}
