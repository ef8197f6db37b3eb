//! Stores events from external sources, deduplicated by source and id. Routes get no deliveries of them, so a received
//! event is never sent back to the broker.

use std::collections::HashSet;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use crate::clock::Timestamp;
use crate::engine::{Appending, Engine, Known, MAX_WARNED_TYPES, implicit_key};
use crate::error::{Error, Result};
use crate::event::{
    DEFAULT_SOURCE, Envelope, EventId, EventType, MAX_RELATED_ID_BYTES, OrderingKey, SQL_SOURCE,
    check_storable,
};
use crate::observe::{Interest, InvalidMessage, ReceiveFinished};
use crate::panics::lock;
use crate::store::{AppendBatch, AppendOutcome, NewEvent};
use crate::text::Escaped;
use crate::transport::memory::InboxMemory;
use crate::transport::{Receive, ReceiveOutcome, Received};

/// An answer for each event of a batch.
type Answers = Vec<Result<ReceiveOutcome>>;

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
                    Ok(answers) => answers[place].as_ref().copied(),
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
            let is_foreign = |known: &Known| self.is_foreign(known, event_type);
            Ok(is_foreign(&self.subscribers.known())
                && is_foreign(&*self.reload_subscriptions().await?))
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

    /// Stores what can be stored, with one commit.
    async fn store_received(&self, batch: Vec<Received>) -> Result<Answers> {
        let types: Vec<&EventType> = batch
            .iter()
            .map(|received| &received.event.event_type)
            .collect();
        let dropped = self.dropped_types(&types).await?;
        let now = self.time.now();
        let mut events = Vec::with_capacity(batch.len());
        // `Accepted` holds the place of the store's answer.
        let mut answers: Answers = Vec::with_capacity(batch.len());
        for received in batch {
            answers.push(match self.accept(received.event, now, &dropped) {
                Ok(Some(event)) => {
                    events.push(event);
                    Ok(ReceiveOutcome::Accepted)
                }
                Ok(None) => Ok(ReceiveOutcome::Ignored),
                Err(error) => Err(error),
            });
        }
        // A sealer's failure is not the message's fault, so it fails the whole batch and the broker delivers it again.
        for event in &mut events {
            self.seal_received(&mut event.envelope)?;
        }
        let mut stored = self.append_received(events, now).await?.into_iter();
        for answer in &mut answers {
            if let Ok(ReceiveOutcome::Accepted) = answer {
                *answer = stored.next().unwrap_or(Ok(ReceiveOutcome::Duplicate));
            }
        }
        Ok(answers)
    }

    /// The types among `received` that this bus is configured to drop.
    pub(super) async fn dropped_types(
        &self,
        received: &[&EventType],
    ) -> Result<HashSet<EventType>> {
        let mut dropped: HashSet<EventType> = HashSet::new();
        if self.options.drops_unhandled_messages {
            dropped.extend(received.iter().copied().cloned());
            let known: Arc<Known> = self.subscribers.known();
            dropped.retain(|name| self.is_foreign(&known, name));
        }
        if !dropped.is_empty() {
            // A subscription that the cache lacks must not make this bus drop an event.
            let known: Arc<Known> = self.reload_subscriptions().await?;
            dropped.retain(|name| self.is_foreign(&known, name));
        }
        Ok(dropped)
    }

    /// The event to store, or `None` if its type is `dropped`.
    pub(super) fn accept(
        &self,
        mut event: Envelope,
        now: Timestamp,
        dropped: &HashSet<EventType>,
    ) -> Result<Option<NewEvent>> {
        check(&event)?;
        if dropped.contains(&event.event_type) {
            return Ok(None);
        }
        if self.options.keys_from_payloads
            && !self.handlers.payload_keys.fill(&mut event)
            && event.key.is_none()
        {
            event.key = self.implicit_key_of(&event.event_type);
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

    /// Whether the service has handlers, but none for any version of the type. A service without any is waiting for its
    /// first worker.
    fn is_foreign(&self, known: &Known, event_type: &EventType) -> bool {
        let subscribed = known
            .subscriptions
            .iter()
            .filter(|one| !one.handler.is_route());
        let subscribed = subscribed.map(|one| &one.event_type);
        let mut handled = self.handlers.local_types().chain(subscribed).peekable();
        handled.peek().is_some() && !handled.any(|name| name.is_version_of(event_type))
    }

    /// The key for a message without one, whose Rust type this process lacks. A type without a handler may declare a key too.
    fn implicit_key_of(&self, event_type: &EventType) -> Option<OrderingKey> {
        let known: Arc<Known> = self.subscribers.known();
        let mut takers = (known.subscriptions.iter())
            .filter(|one| one.event_type == *event_type && !one.handler.is_route())
            .peekable();
        if takers.peek().is_none() {
            return self
                .handlers
                .local_of(event_type)
                .is_empty()
                .then(|| implicit_key(event_type));
        }
        takers.any(|one| one.details.has_key).then_some(())?;
        if self.is_first_warning(event_type, "key") {
            tracing::warn!(event_type = %Escaped(&event_type), "received events of this type have no ordering key, and this process lacks their Rust type, so they run one at a time: deploy the handler to every process that receives them");
        }
        Some(implicit_key(event_type))
    }

    fn is_first_warning(&self, event_type: &EventType, about: &'static str) -> bool {
        let mut warned = lock(&self.warned_received);
        warned.len() < MAX_WARNED_TYPES && warned.insert((event_type.clone(), about))
    }

    async fn append_received(&self, events: Vec<NewEvent>, now: Timestamp) -> Result<Answers> {
        if events.is_empty() {
            return Ok(Vec::new());
        }
        let mut batch = AppendBatch::new(events, now);
        batch.by_store_clock = true;
        match self.append_batch(&mut batch).await {
            Err(error) if error.is_retryable() => Err(error),
            Err(error) if batch.events.len() == 1 => Ok(vec![Err(error)]),
            Ok(outcomes) => Ok(outcomes.into_iter().map(Ok).collect()),
            Err(_) => {
                // One of them spoils the batch, of which nothing was stored: each has its own answer.
                let mut answers = Vec::with_capacity(batch.events.len());
                for event in std::mem::take(&mut batch.events) {
                    batch.events = vec![event];
                    answers.push(match self.append_batch(&mut batch).await {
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

    async fn append_batch(&self, batch: &mut AppendBatch) -> Result<Vec<ReceiveOutcome>> {
        let mut appending = Appending::received(self);
        appending.address(batch);
        let appended = loop {
            match self.store.outbox().append_alone(batch).await {
                Ok(appended) => break appending.finish(batch, appended),
                Err(error) => appending.correct(batch, error, None).await?,
            }
        };
        self.committed();
        for event in batch
            .events
            .iter()
            .filter(|event| event.handlers.is_empty())
        {
            let event_type: &EventType = &event.envelope.event_type;
            if self.is_first_warning(event_type, "handler") {
                tracing::info!(event_type = %Escaped(&event_type), "a received event type has no handler: its events are stored, and wait for the first worker that takes it");
            }
        }
        let outcome = |outcome: &AppendOutcome| match outcome {
            AppendOutcome::Stored { .. } => ReceiveOutcome::Accepted,
            AppendOutcome::Known { .. } => ReceiveOutcome::Duplicate,
        };
        Ok(appended.outcomes.iter().map(outcome).collect())
    }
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
