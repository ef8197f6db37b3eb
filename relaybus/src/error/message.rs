//! The message of each error.

use std::fmt;

use super::Error;
use crate::event::EventType;

impl fmt::Display for Error {
    #[allow(clippy::too_many_lines, reason = "one message for each variant")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Configuration { message }
            | Self::UnknownCatalogEvent { message }
            | Self::DuplicateRouteEvent { message }
            | Self::WireTypeCollision { message }
            | Self::WireTypesUnsupported { message }
            | Self::TransactionRequired { message }
            | Self::Lifecycle { message }
            | Self::Store { message, .. }
            | Self::Seal { message, .. }
            | Self::Transport { message, .. } => f.write_str(message),
            Self::Forbidden { actor } => write!(
                f,
                "`{actor}` is not allowed to perform admin actions: ask a user who is allowed to perform them"
            ),
            Self::TransactionEnded { .. } => write!(
                f,
                "the transaction had ended before the bus could commit it, because a nested transaction was cancelled or failed, application code committed or rolled back, or the database rolled back after an error that was ignored: await nested transactions to their end, return errors, and leave the commit to the code that began the transaction"
            ),
            Self::TransactionTimeout {
                budget,
                source: Some(source),
            } if source.is::<KeyWait>() => write!(
                f,
                "the transaction exceeded its timeout of {budget:?} and was rolled back, while a publish waited for an ordering key or the database: look for another open transaction that has published with that key"
            ),
            Self::TransactionTimeout { budget, .. } => write!(
                f,
                "the transaction exceeded its timeout of {budget:?} and was rolled back: move slow calls out of it"
            ),
            Self::TransactionIsolationConflict { wanted, running } => write!(
                f,
                "the running transaction has isolation level `{running}`, but `{wanted}` is required: open the outer transaction at that level"
            ),
            Self::NonRetryable { message, .. } => {
                write!(f, "the handler gave up without a retry: {message}")
            }
            Self::EventValidation {
                event_type, reason, ..
            } => write!(f, "the payload of `{event_type}` is not valid: {reason}"),
            Self::EventIdConflict {
                id,
                stored,
                refused,
            } => write!(
                f,
                "the id `{id}` belongs to an event of type `{stored}`, so this `{refused}` was not stored: give each event an id of its own, such as `{refused}:{id}`"
            ),
            Self::EventTypeMismatch {
                handler,
                takes,
                event_type,
            } => write!(
                f,
                "handler `{handler}` takes {}, and this delivery is of type `{event_type}`: if that is a newer version, deploy a handler for it and requeue the delivery; if that is an earlier name of the same payload, write `formerly = \"{event_type}\"` in the event's `#[event(..)]` and requeue the delivery, else give the handler an id of its own",
                listed(takes)
            ),
            Self::InvalidEnvelope { reason } => {
                write!(f, "the received message is not a valid event: {reason}")
            }
            Self::LeaseLost => write!(
                f,
                "the lease of the delivery was lost while its handler ran: it runs again elsewhere"
            ),
            Self::HandlerTimeout { timeout } => write!(
                f,
                "the handler did not finish within its timeout of {timeout:?}"
            ),
            Self::DispatcherStopped => write!(
                f,
                "the bus stopped before the handler finished: the delivery was released and will run again"
            ),
            Self::AttemptsExhausted {
                attempts,
                max_attempts,
            } => write!(
                f,
                "the delivery's workers ended {attempts} times without an answer, which uses up its {max_attempts} attempts"
            ),
            Self::DrainIncomplete { batches } => write!(
                f,
                "deliveries were still due after {batches} batches: check whether a handler publishes the event type that it handles"
            ),
            Self::HandlerPanicked { message } => write!(f, "the handler panicked: {message}"),
            Self::ObserverPanicked { message } => write!(f, "an observer hook panicked: {message}"),
            Self::Handler { .. } => write!(f, "the handler failed"),
            Self::SessionLost => write!(
                f,
                "the worker's session with the store has ended: the worker will open a new session"
            ),
            Self::SerializationFailure { .. } => write!(
                f,
                "the database could not serialize the transaction, because it conflicted with another: run it again, which `transaction_at` does for you, and so does `#[transaction]` with an isolation level, such as `#[transaction(isolation = \"repeatable read\")]`"
            ),
            Self::SubscriptionsChanged { .. } => write!(
                f,
                "the subscriptions changed while the events were being stored: publish them again"
            ),
            Self::EventIdTaken { events } => write!(
                f,
                "{} event ids belong to events from other sources: publish again",
                events.len()
            ),
            Self::Postponed { delay } => {
                write!(f, "the handler postponed the delivery by {delay:?}")
            }
            Self::RateLimited { delay, of_tenant } => write!(
                f,
                "the {} is rate limited for {delay:?}",
                if *of_tenant {
                    "event's tenant or key"
                } else {
                    "handler"
                }
            ),
            Self::PayloadErased => write!(
                f,
                "the event's payload was erased by the retention option `payloads`: discard the delivery, and publish the event again with a new id"
            ),
        }
    }
}

/// Event types in words; a consumer of a large catalog has many.
fn listed(types: &[EventType]) -> String {
    const SHOWN: usize = 5;
    let mut text: Vec<String> = types
        .iter()
        .take(SHOWN)
        .map(|name| format!("`{name}`"))
        .collect();
    if types.len() > SHOWN {
        text.push(format!("{} more", types.len() - SHOWN));
    }
    text.join(", ")
}

/// The cause of an [`Error::TransactionTimeout`] that expired while a publish was waiting for its ordering key.
#[derive(Debug)]
pub(crate) struct KeyWait {
    pub(crate) key: String,
    pub(crate) source: Option<crate::BoxError>,
}

impl std::fmt::Display for KeyWait {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the publish's first key is {:?}", self.key)
    }
}

impl std::error::Error for KeyWait {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(self.source.as_deref()?)
    }
}
