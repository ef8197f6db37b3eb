//! Stores events from external sources, deduplicated by source and id. Routes get no deliveries of them, so a received
//! event is never sent back to the broker.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use futures_util::future::BoxFuture;

use crate::clock::Timestamp;
use crate::engine::{Appending, Engine, Known, MAX_WARNED_TYPES, Origin};
use crate::envelope::{
    DEFAULT_SOURCE, Envelope, MAX_RELATED_ID_BYTES, RECEIVED_HEADER, SQL_SOURCE, check_storable,
};
use crate::error::{Error, Result};
use crate::escaped::Escaped;
use crate::event::{EventId, EventType, OrderingKey};
use crate::handler_id::HandlerId;
use crate::observe::{Interest, InvalidMessage, ReceiveFinished};
use crate::panics::lock;
use crate::store::{AppendBatch, AppendOutcome, NewEvent};
use crate::transport::memory::InboxMemory;
use crate::transport::{Receive, ReceiveOutcome, Received};

/// An answer for each event of a batch.
type Answers = Vec<Result<ReceiveOutcome>>;
/// The event types that have neither a handler here nor a subscription, each with the handlers that other running
/// workers of this service have for it. A type without any is ignored, unless a handler is expected.
type Elsewhere = HashMap<EventType, Arc<[HandlerId]>>;

impl Receive for Engine {
    fn receive_all<'a>(
        &'a self,
        transport: &'a str,
        batch: Vec<Received>,
    ) -> BoxFuture<'a, Result<Answers>> {
        Box::pin(async move {
            if !self.observers.want(Interest::RECEIVE) {
                return self.store_received(batch).await;
            }
            let began = self.clock.monotonic();
            let reported = batch.clone();
            let answers = self.store_received(batch).await;
            let duration = self.clock.monotonic().saturating_sub(began);
            for (place, received) in reported.iter().enumerate() {
                let outcome = match &answers {
                    Ok(answers) => answers
                        .get(place)
                        .map_or(Ok(ReceiveOutcome::Ignored), |answer| {
                            answer.as_ref().copied()
                        }),
                    Err(error) => Err(error),
                };
                let report = ReceiveFinished {
                    transport,
                    system: self.system_of(transport),
                    destination: &received.destination,
                    event: &received.event,
                    duration,
                    outcome,
                };
                self.observers.call(Interest::RECEIVE, |observer| {
                    observer.receive_finished(&report)
                });
            }
            answers
        })
    }

    fn invalid(&self, transport: &str, destination: &str, reason: &str) {
        let report = InvalidMessage {
            transport,
            system: self.system_of(transport),
            destination,
            reason,
        };
        self.observers.call(Interest::RECEIVE, |observer| {
            observer.invalid_message(&report)
        });
    }

    fn ignores<'a>(&'a self, event_type: &'a EventType) -> BoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            let elsewhere: Elsewhere = self.unhandled_types(&[event_type]).await?;
            let is_ignored =
                is_unhandled(event_type, &elsewhere) && !self.expects_a_handler_for(event_type);
            if is_ignored {
                self.warn_unhandled(event_type, false);
            }
            Ok(is_ignored)
        })
    }

    fn __memory(&self) -> Option<&dyn InboxMemory> {
        Some(self)
    }
}

impl Engine {
    fn system_of(&self, transport: &str) -> &str {
        self.transports
            .get(transport)
            .map_or("", |transport| transport.system())
    }

    /// Stores what can be stored and has a handler, with one commit.
    async fn store_received(&self, batch: Vec<Received>) -> Result<Answers> {
        let types: Vec<&EventType> = batch
            .iter()
            .map(|received| &received.event.event_type)
            .collect();
        let elsewhere = self.unhandled_types(&types).await?;
        let now = self.now();
        let mut events = Vec::with_capacity(batch.len());
        // None where the store has the answer.
        let known: Vec<Option<Result<ReceiveOutcome>>> = batch
            .into_iter()
            .map(
                |received| match self.accept(received.event, now, &elsewhere) {
                    Ok(Some(event)) => {
                        events.push(event);
                        None
                    }
                    Ok(None) => Some(Ok(ReceiveOutcome::Ignored)),
                    Err(error) => Some(Err(error)),
                },
            )
            .collect();
        // A sealer's failure is not the message's fault, so it fails the whole batch and the broker delivers it again.
        for event in &mut events {
            self.seal(&mut event.envelope)?;
        }
        let mut stored = self
            .append_received(events, now, &elsewhere)
            .await?
            .into_iter();
        let answered = known
            .into_iter()
            .map(|answer| answer.or_else(|| stored.next()));
        Ok(answered
            .map(|answer| answer.unwrap_or(Ok(ReceiveOutcome::Duplicate)))
            .collect())
    }

    pub(super) async fn unhandled_types(&self, received: &[&EventType]) -> Result<Elsewhere> {
        let unhandled = |known: &Known| -> HashSet<&EventType> {
            received
                .iter()
                .copied()
                .filter(|name| {
                    known
                        .handlers_of(&self.handlers, name, Origin::Received)
                        .is_empty()
                })
                .collect()
        };
        if unhandled(&self.subscribers.known()).is_empty() {
            return Ok(Elsewhere::new());
        }
        // A subscription that the cache lacks must not make this bus discard an event.
        let types = unhandled(&*self.reload_subscriptions().await?);
        // The workers of release 0.11.0 do not subscribe by default.
        let others = if types.is_empty() || self.options.durable_subscriptions == Some(true) {
            Vec::new()
        } else {
            self.handlers_of_service().await?
        };
        let takers = |event_type: &EventType| {
            let takers = others
                .iter()
                .filter(|(_, types)| types.contains(event_type));
            let ids: BTreeSet<&HandlerId> = takers.map(|(id, _)| id).collect();
            (event_type.clone(), ids.into_iter().cloned().collect())
        };
        Ok(types.into_iter().map(takers).collect())
    }

    /// The event to store, or `None` if the service has no use for its type.
    pub(super) fn accept(
        &self,
        mut event: Envelope,
        now: Timestamp,
        elsewhere: &Elsewhere,
    ) -> Result<Option<NewEvent>> {
        check(&event)?;
        if is_unhandled(&event.event_type, elsewhere) {
            let is_kept = self.expects_a_handler_for(&event.event_type);
            self.warn_unhandled(&event.event_type, is_kept);
            if !is_kept {
                return Ok(None);
            }
            event.headers = event.headers.with([(RECEIVED_HEADER, "true")])?;
        }
        if self.options.keys_from_payloads {
            let is_handled_here = !self.handlers.local_of(&event.event_type).is_empty();
            self.handlers.payload_keys.fill(&mut event, is_handled_here);
        }
        let unnamed_source = match event.source.strip_prefix(&*self.options.source) {
            Some("") => Some(DEFAULT_SOURCE),
            Some(rest) if rest.strip_prefix('/') == Some(SQL_SOURCE) => Some(SQL_SOURCE),
            _ => None,
        };
        let formerly = self.handlers.former_names(&event.event_type);
        let other_names = self.handlers.other_names(&event.event_type).to_vec();
        let mut event = NewEvent::new(event, Arc::default(), now);
        event.other_names = other_names;
        event.is_received = true;
        event.unnamed_source = unnamed_source;
        event.formerly = formerly;
        event.allow_alias();
        Ok(Some(event))
    }

    /// A service that receives without any handler is waiting for its first worker, which adopts the stored events.
    fn expects_a_handler_for(&self, event_type: &EventType) -> bool {
        let known = self.subscribers.known();
        let has_no_handler = self.handlers.local_types().next().is_none()
            && known.subscriptions.iter().all(|one| one.handler.is_route());
        has_no_handler || self.handles_a_version_of(event_type)
    }

    /// Whether the service handles another version of the type, so that it probably needs this one after an upgrade.
    pub(super) fn handles_a_version_of(&self, event_type: &EventType) -> bool {
        let known = self.subscribers.known();
        let local = known
            .subscriptions
            .iter()
            .filter(|one| !one.handler.is_route());
        let mut types = self
            .handlers
            .local_types()
            .chain(local.map(|one| &one.event_type));
        types.any(|handled| handled != event_type && handled.is_version_of(event_type))
    }

    /// Logs each type without a handler once.
    fn warn_unhandled(&self, event_type: &EventType, is_kept: bool) {
        let mut warned = lock(&self.warned_ignored);
        if warned.len() >= MAX_WARNED_TYPES || !warned.insert(event_type.clone()) {
            return;
        }
        if is_kept && !self.handles_a_version_of(event_type) {
            self.warn_unrouted(event_type);
        } else if is_kept {
            tracing::warn!(event_type = %Escaped(&event_type), "a received event type has no handler, but another version of it has, so its events are stored without a delivery: deploy a handler for it, then run `relaybus backfill` for that handler, unless the sender publishes each event in both versions");
        } else {
            tracing::warn!(event_type = %Escaped(&event_type), "a received event type has no handler: events of this type are acknowledged and not stored");
        }
    }

    async fn append_received(
        &self,
        events: Vec<NewEvent>,
        now: Timestamp,
        elsewhere: &Elsewhere,
    ) -> Result<Answers> {
        if events.is_empty() {
            return Ok(Vec::new());
        }
        let mut batch = AppendBatch::new(events, now);
        batch.by_store_clock = true;
        match self.append_batch(&mut batch, elsewhere).await {
            Err(error) if error.is_retryable() => Err(error),
            Err(error) if batch.events.len() == 1 => Ok(vec![Err(error)]),
            Ok(outcomes) => Ok(outcomes.into_iter().map(Ok).collect()),
            Err(_) => {
                // One of them spoils the batch, of which nothing was stored: each has its own answer.
                let mut answers = Vec::with_capacity(batch.events.len());
                for event in std::mem::take(&mut batch.events) {
                    batch.events = vec![event];
                    answers.push(match self.append_batch(&mut batch, elsewhere).await {
                        Err(error) if error.is_retryable() => return Err(error),
                        answer => answer.map(|outcomes| {
                            outcomes
                                .first()
                                .copied()
                                .unwrap_or(ReceiveOutcome::Duplicate)
                        }),
                    });
                }
                Ok(answers)
            }
        }
    }

    async fn append_batch(
        &self,
        batch: &mut AppendBatch,
        elsewhere: &Elsewhere,
    ) -> Result<Vec<ReceiveOutcome>> {
        let mut appending = Appending::received(self, elsewhere);
        appending.address(batch);
        let appended = loop {
            match self.store.outbox().append_alone(batch).await {
                Ok(appended) => break appending.finish(batch, appended),
                Err(error) => appending.correct(batch, error, None).await?,
            }
        };
        self.committed();
        let outcome = |outcome: &AppendOutcome| match outcome {
            AppendOutcome::Stored { .. } => ReceiveOutcome::Accepted,
            AppendOutcome::Known { .. } => ReceiveOutcome::Duplicate,
        };
        Ok(appended.outcomes.iter().map(outcome).collect())
    }
}

fn is_unhandled(event_type: &EventType, elsewhere: &Elsewhere) -> bool {
    elsewhere
        .get(event_type)
        .is_some_and(|handlers| handlers.is_empty())
}

/// A broker's message may carry anything; what cannot be stored can never be handled.
fn check(event: &Envelope) -> Result<()> {
    let invalid = |reason: String| Error::InvalidEnvelope { reason };
    EventId::new(event.id.as_str()).map_err(|error| invalid(error.to_string()))?;
    check_storable(event.payload.as_str()).map_err(|reason| invalid(reason.to_owned()))?;
    check_storable(event.headers.as_json())
        .map_err(|reason| invalid(format!("in its headers, {reason}")))?;
    if let Some(key) = &event.key {
        OrderingKey::new(key.as_str()).map_err(|error| invalid(error.to_string()))?;
    }
    let texts = [
        ("source", Some(&event.source)),
        ("correlation id", Some(&event.correlation_id)),
        ("causation id", event.causation_id.as_ref()),
    ];
    for (what, text) in texts {
        if text.is_some_and(|text| text.contains('\0')) {
            return Err(invalid(format!("its {what} has a NUL character")));
        }
        if let Some(text) = text.filter(|text| text.len() > MAX_RELATED_ID_BYTES) {
            return Err(invalid(format!(
                "its {what} has {} bytes, more than the limit of {MAX_RELATED_ID_BYTES}",
                text.len()
            )));
        }
    }
    Ok(())
}
