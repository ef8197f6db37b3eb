//! What observers and the handler's meter are told when an attempt starts and when it ends.

use std::time::Duration;

use crate::engine::{Engine, HandlerSpec};
use crate::error::Error;
use crate::observe::{HandlerFinished, HandlerStarted, Interest};
use crate::store::Claimed;

/// The start of attempts whose duration somebody wants to know.
#[derive(Clone, Copy)]
pub(super) struct Started {
    at: Duration,
    /// What their times count for in the meter.
    weight: u64,
}

/// Tells that their attempts start.
pub(super) fn started(
    engine: &Engine,
    spec: &HandlerSpec,
    deliveries: &[Claimed],
) -> Option<Started> {
    let weight = if engine.options.reports {
        spec.meter.start()
    } else {
        0
    };
    if weight == 0 && !engine.observers.want(Interest::HANDLER) {
        return None;
    }
    let now = engine.now();
    for claimed in deliveries {
        spec.meter.waited(now.since(claimed.lease.due_at), weight);
        let attempt = claimed.info();
        #[allow(deprecated, reason = "older observers read the deprecated fields")]
        let report = HandlerStarted {
            handler: attempt.handler,
            event_type: &claimed.event.event_type,
            event_id: &claimed.event.id,
            route: attempt.is_route(),
            attempt,
            latency: now.since(claimed.event.occurred_at),
            stored_latency: now.since(claimed.stored_at),
        };
        engine.observers.call(Interest::HANDLER, |observer| {
            observer.handler_started(&report)
        });
    }
    Some(Started {
        at: engine.clock.monotonic(),
        weight,
    })
}

pub(super) fn finished(
    engine: &Engine,
    spec: &HandlerSpec,
    claimed: &Claimed,
    started: Option<Started>,
    error: Option<&Error>,
) {
    if error.is_none() {
        spec.meter.handled();
    }
    let Some(started) = started else { return };
    let attempt = claimed.info();
    #[allow(deprecated, reason = "older observers read the deprecated fields")]
    let report = HandlerFinished {
        handler: attempt.handler,
        event_type: &claimed.event.event_type,
        event_id: &claimed.event.id,
        route: attempt.is_route(),
        attempt,
        duration: engine.clock.monotonic().saturating_sub(started.at),
        error,
    };
    spec.meter.ran(report.duration, started.weight);
    engine.observers.call(Interest::HANDLER, |observer| {
        observer.handler_finished(&report)
    });
}
