//! Calls a route's transport: sends consecutive events of one key to the transport in a single request.
//!
//! ```text
//! e1 e2 e3    e4                       e5 e6
//! confirmed   has the request's error  released without counting an attempt; they follow e4
//! ```
//!
//! Events that the broker has confirmed are not sent again, even if the request then fails, times out, panics or is
//! cancelled. A route never decodes payloads, so it can send events of any type.

use std::borrow::Cow;
use std::time::Duration;

use smallvec::SmallVec;

use super::guarded::guarded;
use super::outcome::Ending;
use super::work::{Progress, Runner};
use crate::engine::{Kind, RouteTarget};
use crate::error::Error;
use crate::event::{DEFAULT_SOURCE, Envelope, SQL_SOURCE};
use crate::observe::{Interest, TransportSent};
use crate::panics::lock;
use crate::store::{Claimed, original_id};
use crate::text::Escaped;
use crate::trace::TraceSpan;
use crate::transport::SendRequest;

pub(super) async fn send(
    runner: &Runner<'_>,
    route: &RouteTarget,
    deliveries: &[Claimed],
    progress: &mut Progress,
) -> Ending<Error> {
    let engine = runner.engine;
    progress.sent_at = engine
        .observers
        .want(Interest::SEND)
        .then(|| engine.clock.monotonic());
    let events = deliveries
        .iter()
        .map(|one| outgoing(runner, route, &one.event, &mut progress.spans));
    let events: SmallVec<Cow<'_, Envelope>, 1> = events.collect();
    let events: SmallVec<&Envelope, 1> = events.iter().map(Cow::as_ref).collect();
    let request = SendRequest::new(&route.destination, &events, &progress.sent);
    let span = progress.spans.first().map(Box::as_ref);
    let answer = guarded(runner, route.transport.publish(request), span);
    Ending::of(answer.await)
}

/// Returns the event as it will be sent, with the trace context of a new span that is added to `spans`.
fn outgoing<'e>(
    runner: &Runner<'_>,
    route: &RouteTarget,
    stored: &'e Envelope,
    spans: &mut Vec<Box<dyn TraceSpan>>,
) -> Cow<'e, Envelope> {
    let mut event = Cow::Borrowed(stored);
    // A transport knows event types, and their wire names, only by their current names.
    if let Some(name) = runner.spec.types.present_name(&stored.event_type) {
        event.to_mut().event_type = name.clone();
        let relabelled = (runner.spec.id.clone(), stored.event_type.clone());
        if lock(&runner.engine.warned_relabelled).insert(relabelled) {
            tracing::warn!(
                route = %Escaped(&runner.spec.id),
                stored_as = %Escaped(&stored.event_type),
                sent_as = %Escaped(&name),
                "a route sends events of a former name under the present name, with their payloads unchanged: \
                 if the shape or the meaning has changed too, remove `formerly` and route both event types"
            );
        }
    }
    if let Some(id) = original_id(stored) {
        event.to_mut().id = id;
    }
    // Other services use the default sources too, and receivers would take equal ids for duplicates.
    let own = &runner.engine.options.source;
    match &*stored.source {
        _ if &**own == DEFAULT_SOURCE => {}
        DEFAULT_SOURCE => event.to_mut().source = own.clone(),
        SQL_SOURCE => event.to_mut().source = format!("{own}/{SQL_SOURCE}").into(),
        _ => {}
    }
    if let Some(tracer) = &runner.engine.tracer {
        let span = tracer.send(route.transport.system(), &route.destination, &event);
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

/// Reports the end of a send that `began` at that monotonic time. Does nothing for a local handler.
pub(super) fn report(
    runner: &Runner<'_>,
    claimed: &Claimed,
    began: Option<Duration>,
    error: Option<&Error>,
) {
    let (Some(began), Kind::Route(route)) = (began, &runner.spec.kind) else {
        return;
    };
    let report = TransportSent {
        attempt: claimed.info(),
        transport: route.transport.name(),
        system: route.transport.system(),
        destination: &route.destination,
        duration: runner.engine.clock.monotonic().saturating_sub(began),
        error,
    };
    let observers = &runner.engine.observers;
    observers.call(Interest::SEND, |observer| observer.transport_sent(&report));
}
