//! Reports the start and the end of an attempt to observers and to the handler's built-in metrics.

use std::time::Duration;

use super::work::Member;
use crate::engine::{Engine, HandlerSpec};
use crate::error::Error;
use crate::observe::{HandlerFinished, HandlerStarted, Interest, LeaseLost};
use crate::store::Claimed;

/// The start time of an attempt that is being measured.
#[derive(Clone, Copy)]
pub(super) struct Started {
    at: Duration,
    /// The sampling weight of this attempt's timings in the metrics.
    weight: u64,
}

/// Reports that the attempts of these deliveries start now, or started at the monotonic time `began`.
pub(super) fn started(
    engine: &Engine,
    spec: &HandlerSpec,
    deliveries: &[Claimed],
    began: Option<Duration>,
) -> Option<Started> {
    let weight = if engine.options.reports {
        spec.meter.start()
    } else {
        0
    };
    if weight == 0 && !engine.observers.want(Interest::HANDLER) {
        return None;
    }
    let ago: Duration = began.map_or(Duration::ZERO, |began| {
        engine.clock.monotonic().saturating_sub(began)
    });
    let now = engine.time.now().before(ago);
    for claimed in deliveries {
        spec.meter.waited(now.since(claimed.lease.due_at), weight);
        let report = HandlerStarted {
            attempt: claimed.info(),
            latency: now.since(claimed.event.occurred_at),
            stored_latency: now.since(claimed.stored_at),
        };
        engine.observers.call(Interest::HANDLER, |observer| {
            observer.handler_started(&report)
        });
    }
    Some(Started {
        at: began.unwrap_or_else(|| engine.clock.monotonic()),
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
    let report = HandlerFinished {
        attempt: claimed.info(),
        duration: engine.clock.monotonic().saturating_sub(started.at),
        error,
    };
    spec.meter.ran(report.duration, started.weight);
    engine.observers.call(Interest::HANDLER, |observer| {
        observer.handler_finished(&report)
    });
}

/// Reports a lost lease for the members that follow another of their key. The dispatcher releases those without a
/// report, although a commit that was in doubt may have completed them.
pub(super) fn lost_behind(engine: &Engine, members: &[Member]) {
    for pair in members.windows(2).filter(|pair| pair[0].run == pair[1].run) {
        let attempt = pair[1].claimed.info();
        engine.observers.call(Interest::DELIVERY, |observer| {
            observer.lease_lost(&LeaseLost { attempt })
        });
    }
}
