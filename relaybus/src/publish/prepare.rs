//! Combines drafts with the publisher's settings into the batch that the store appends.

use std::sync::Arc;
use std::time::Duration;

use super::draft::{Content, Draft};
use crate::clock::Timestamp;
use crate::engine::Engine;
use crate::engine::cause;
use crate::error::{Error, Result};
use crate::event::{Envelope, EventId, Headers, MAX_RELATED_ID_BYTES, OrderingKey, check_name};
use crate::store::{AppendBatch, NewEvent};
use crate::trace::{TRACEPARENT, TRACESTATE};

/// The settings from a publish builder. The first invalid setting is recorded, and its error is returned when the
/// builder is awaited.
#[derive(Debug, Default)]
pub(crate) struct PublishSettings {
    pub(super) key: Option<Option<OrderingKey>>,
    pub(super) delay: Option<Duration>,
    pub(super) at: Option<Timestamp>,
    pub(super) timer: Option<String>,
    pub(super) max_wait: Option<Duration>,
    pub(super) in_order: bool,
    pub(super) headers: Vec<(String, String)>,
    pub(super) correlation_id: Option<Arc<str>>,
    pub(super) causation_id: Option<Arc<str>>,
    pub(super) id: Option<EventId>,
    /// Whether the id alone identifies the event, whatever its source.
    pub(super) is_global_id: bool,
    pub(super) occurred_at: Option<Timestamp>,
    fault: Option<Error>,
}

impl PublishSettings {
    /// Returns a setting's value if it is valid, and otherwise records its error.
    pub(super) fn valid<T>(&mut self, value: Result<T>) -> Option<T> {
        value.map_err(|error| self.fault.get_or_insert(error)).ok()
    }

    /// Like [`Self::valid`], for a correlation id or a causation id.
    pub(super) fn related_id(&mut self, what: &str, id: String) -> Option<Arc<str>> {
        self.valid(check_name(what, &id, MAX_RELATED_ID_BYTES))?;
        Some(id.into())
    }

    /// Returns the first invalid setting, or else the first pair of settings that contradict each other.
    pub(super) fn check(&mut self) -> Result {
        let is_timer: bool = self.timer.is_some();
        self.fault.take().map_or(Ok(()), Err)?;
        Err(Error::configuration(match (self.at, self.max_wait) {
            (Some(_), _) if self.delay.is_some() => {
                "`at` and `delay` both say when the event is due: keep one"
            }
            (Some(_), Some(_)) => {
                "`max_wait` limits how long a `delay` is extended, so it does not apply to `at`: use `delay`"
            }
            (_, Some(_)) if !is_timer => "`max_wait` applies only to a timer: add `.timer(name)`",
            (_, Some(max_wait)) if Some(max_wait) < self.delay => {
                "`max_wait` is shorter than `delay`: raise it, or lower the delay"
            }
            _ if is_timer && self.id.is_some() => {
                "a timer's event cannot have its own `id`, because the timer can fire more than once: its name identifies it"
            }
            _ if is_timer && self.in_order => {
                "`in_order` does not apply to a timer, whose event joins its key's order when it fires: remove it"
            }
            _ => return Ok(()),
        }))
    }
}

/// Turns drafts into a batch whose events have no handlers yet. Also returns whether all of them are delayed.
///
/// `span_headers` come from the tracer, and the caller's own headers override them.
pub(super) fn prepare(
    engine: &Engine,
    drafts: Vec<Draft>,
    settings: &mut PublishSettings,
    span_headers: Vec<(String, String)>,
) -> Result<(AppendBatch, bool)> {
    let now = engine.time.now();
    let headers = joined_headers(std::mem::take(&mut settings.headers), span_headers)?;
    let mut batch = AppendBatch::new(Vec::with_capacity(drafts.len()), now);
    let mut are_delayed: bool = true;
    batch.by_store_clock = true;
    let (correlation, causation) = (settings.correlation_id.take(), settings.causation_id.take());
    let correlation = correlation.or_else(cause::correlation_id);
    let causation = causation.or_else(cause::event_id);
    let decoders = &engine.handlers.decoders;
    for draft in drafts {
        let (event_type, formerly) = (draft.event_type, draft.formerly);
        let content: Content = draft.content?;
        let own: PublishSettings = draft.settings.map(|own| *own).unwrap_or_default();
        let (at, delay) = match (own.at, own.delay) {
            (None, None) => (settings.at, settings.delay),
            own => own,
        };
        let delay: Duration = at.map(|at| at.since(now)).or(delay).unwrap_or_default();
        let (due_at, is_delayed) = (now.after(delay), !delay.is_zero());
        are_delayed &= is_delayed;
        // The store must not shift a point in time.
        batch.by_store_clock &= at.is_none() || !is_delayed;
        let id: Option<EventId> = own.id.or_else(|| settings.id.clone());
        let fresh_id = id.is_none() && engine.id_maker.is_none();
        let other_names = if fresh_id {
            Vec::new()
        } else {
            [formerly, engine.handlers.other_names(&event_type)].concat()
        };
        let id = id.unwrap_or_else(|| engine.next_id());
        let occurred_at = own.occurred_at.or(settings.occurred_at).unwrap_or(now);
        let mut envelope = Envelope::new(
            id,
            event_type,
            engine.options.source.clone(),
            content.payload,
            occurred_at,
        );
        envelope.key = own
            .key
            .or_else(|| settings.key.clone())
            .map_or(content.key, Ok)?;
        let headers: Headers = match own.headers.is_empty() {
            true => headers.clone(),
            false => {
                let common = headers
                    .iter()
                    .map(|(name, value)| (name.to_owned(), value.to_owned()));
                joined_headers(own.headers, common.collect())?
            }
        };
        envelope.headers = match content.scheduling {
            Some(scheduling) => scheduling.write_to(&headers)?,
            None => headers,
        };
        if let Some(correlation) = own.correlation_id.or_else(|| correlation.clone()) {
            envelope.correlation_id = correlation;
        }
        envelope.causation_id = own.causation_id.or_else(|| causation.clone());
        let mut event = NewEvent::new(envelope, Arc::default(), due_at);
        event.extends_known = !cause::is_rerun();
        if !fresh_id && !settings.is_global_id {
            event.allow_alias();
        }
        decoders.check(draft.rust_type, &event.envelope)?;
        engine.seal(&mut event.envelope)?;
        event.fresh_id = fresh_id;
        event.other_names = other_names;
        event.formerly = formerly;
        let keeps_order: bool = own.in_order || settings.in_order || settings.timer.is_some();
        event.is_unordered = is_delayed && !keeps_order && event.envelope.key.is_some();
        batch.events.push(event);
    }
    Ok((batch, are_delayed))
}

fn joined_headers(own: Vec<(String, String)>, span: Vec<(String, String)>) -> Result<Headers> {
    // A caller that passes its own trace context replaces the span's as a whole.
    let own_trace = own.iter().any(|(name, _)| name == TRACEPARENT);
    let span = span
        .into_iter()
        .filter(|(name, _)| !(own_trace && (name == TRACEPARENT || name == TRACESTATE)));
    Headers::new(span.chain(own))
}
