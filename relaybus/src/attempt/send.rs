//! Runs one attempt of a route: sends consecutive events of one key to the transport in a single request.
//!
//! ```text
//! e1 e2 e3    e4                       e5 e6
//! confirmed   has the request's error  released without counting an attempt; they follow e4
//! ```
//!
//! Events that the broker has confirmed are not sent again, even if the request then fails, times out, panics or is
//! cancelled. A route never decodes payloads, so it can send events of any type.

use std::borrow::Cow;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use smallvec::SmallVec;
use tracing::Instrument;

use super::guarded::guarded;
use super::outcome::{Ending, Failure};
use super::reports;
use super::verdict::exhausted;
use crate::cancel::Cancel;
use crate::engine::{Engine, HandlerSpec, RouteTarget};
use crate::envelope::Envelope;
use crate::error::Error;
use crate::observe::{Interest, TransportSent};
use crate::panics::{dropped, panicked};
use crate::store::{Claimed, original_id};
use crate::trace::{self, TraceSpan};
use crate::transport::{Progress, SendRequest};

/// The result of sending a run.
#[derive(Debug)]
pub(crate) struct Sent {
    /// The number of deliveries that the broker confirmed, counted from the start of the run.
    pub(crate) confirmed: usize,
    /// How the attempt of the first unconfirmed delivery ended, if there is one.
    pub(crate) next: Option<Ending>,
}

impl Sent {
    pub(crate) fn nothing(ending: Ending) -> Self {
        Self {
            confirmed: 0,
            next: Some(ending),
        }
    }
}

/// Sends a run, in the span of its first delivery.
pub(crate) async fn send_run(
    engine: &Engine,
    spec: &HandlerSpec,
    route: &RouteTarget,
    run: &[Claimed],
    cancel: &Cancel,
) -> Sent {
    let Some(first) = run.first() else {
        return Sent {
            confirmed: 0,
            next: None,
        };
    };
    // A delivery that was claimed before forms a run of its own, so only the first can have used attempts.
    if let Some(error) = exhausted(spec, first.attempts) {
        return Sent::nothing(Ending::Failed(Failure::of(&error)));
    }
    let (run, unreadable) = readable_part(engine, run);
    let unreadable = unreadable.map(|error| Ending::Failed(Failure::kept(error, &engine.store)));
    if run.is_empty() {
        return Sent {
            confirmed: 0,
            next: unreadable,
        };
    }
    let sending = Sending {
        engine,
        spec,
        route,
        run: &run,
        cancel,
    };
    let sent = pin!(sending.observed())
        .instrument(first.info().span())
        .await;
    Sent {
        next: sent.next.or(unreadable),
        ..sent
    }
}

/// The run with its payloads opened, up to the first delivery that cannot be read, and that delivery's error.
fn readable_part<'r>(engine: &Engine, run: &'r [Claimed]) -> (Cow<'r, [Claimed]>, Option<Error>) {
    let mut part = Cow::Borrowed(run);
    for (index, claimed) in run.iter().enumerate() {
        match engine.readable(claimed) {
            Ok(Cow::Borrowed(_)) => {}
            Ok(Cow::Owned(opened)) => part.to_mut()[index] = opened,
            Err(error) => {
                part.to_mut().truncate(index);
                return (part, Some(error));
            }
        }
    }
    (part, None)
}

struct Sending<'a> {
    engine: &'a Engine,
    spec: &'a HandlerSpec,
    route: &'a RouteTarget,
    run: &'a [Claimed],
    cancel: &'a Cancel,
}

impl Sending<'_> {
    /// Sends the run and reports each event to the observers and the tracer.
    async fn observed(&self) -> Sent {
        let engine = self.engine;
        let started = reports::started(engine, self.spec, self.run);
        let began = engine
            .observers
            .want(Interest::SEND)
            .then(|| engine.clock.monotonic());
        let (progress, mut spans) = (Progress::default(), Vec::new());
        let ending = AssertUnwindSafe(self.publish(&progress, &mut spans))
            .catch_unwind()
            .await;
        let ending = ending.unwrap_or_else(|panic| Ending::Failed(panicked(panic)));
        let confirmed = match ending {
            Ending::Succeeded => self.run.len(),
            _ => progress.confirmed().min(self.run.len()),
        };
        let mut spans = spans.into_iter();
        for (index, claimed) in self.run.iter().enumerate() {
            let error = ending.error().filter(|_| index >= confirmed);
            self.report(claimed, began, error);
            trace::finish(spans.next(), error);
            reports::finished(engine, self.spec, claimed, started, error);
        }
        let next = if confirmed < self.run.len() {
            Some(ending.kept(&engine.store))
        } else {
            dropped(ending);
            None
        };
        Sent { confirmed, next }
    }

    async fn publish(
        &self,
        progress: &Progress,
        spans: &mut Vec<Box<dyn TraceSpan>>,
    ) -> Ending<Error> {
        let outgoing = self
            .run
            .iter()
            .map(|claimed| self.outgoing(&claimed.event, spans));
        let outgoing: SmallVec<[_; 1]> = outgoing.collect();
        let events: SmallVec<[&Envelope; 1]> = outgoing.iter().map(Cow::as_ref).collect();
        let request = SendRequest::new(&self.route.destination, &events, progress);
        let answer = guarded(
            self.route.transport.publish(request),
            self.spec.timeout,
            self.engine.clock.as_ref(),
            &self.cancel.token,
            spans.first().map(Box::as_ref),
        );
        Ending::of(answer.await, self.cancel)
    }

    /// Returns the event as it will be sent, with the trace context of a new span that is added to `spans`.
    fn outgoing<'e>(
        &self,
        stored: &'e Envelope,
        spans: &mut Vec<Box<dyn TraceSpan>>,
    ) -> Cow<'e, Envelope> {
        let mut event = Cow::Borrowed(stored);
        // A transport knows types, and what they are called on the wire, by their present names.
        if let Some(name) = self.spec.types.present_name(&stored.event_type) {
            event.to_mut().event_type = name.clone();
        }
        if let Some(id) = original_id(stored) {
            event.to_mut().id = id;
        }
        if let Some(tracer) = &self.engine.tracer {
            let span = tracer.send(
                self.route.transport.system(),
                &self.route.destination,
                &event,
            );
            let context = span.headers();
            if !context.is_empty()
                && let Ok(headers) = stored.headers.with(context)
            {
                event.to_mut().headers = headers;
            }
            spans.push(span);
        }
        event
    }

    fn report(&self, claimed: &Claimed, began: Option<Duration>, error: Option<&Error>) {
        let Some(began) = began else { return };
        let report = TransportSent {
            attempt: claimed.info(),
            transport: self.route.transport.name(),
            system: self.route.transport.system(),
            destination: &self.route.destination,
            duration: self.engine.clock.monotonic().saturating_sub(began),
            error,
        };
        let observers = &self.engine.observers;
        observers.call(Interest::SEND, |observer| observer.transport_sent(&report));
    }
}
