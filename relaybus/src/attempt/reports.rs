//! What observers are told when an attempt starts and when it ends.

use std::time::Duration;

use crate::engine::Engine;
use crate::error::Error;
use crate::observe::{HandlerFinished, HandlerStarted, Interest};
use crate::store::Claimed;

/// Tells that their attempts start. When that was, if anybody will ask how long they took.
pub(super) fn started(engine: &Engine, deliveries: &[Claimed]) -> Option<Duration> {
    if !engine.observers.want(Interest::HANDLER) {
        return None;
    }
    let now = engine.now();
    for claimed in deliveries {
        let report = HandlerStarted {
            attempt: claimed.info(),
            latency: now.since(claimed.event.occurred_at),
            stored_latency: now.since(claimed.stored_at),
        };
        engine.observers.call(Interest::HANDLER, |observer| {
            observer.handler_started(&report)
        });
    }
    Some(engine.clock.monotonic())
}

pub(super) fn finished(
    engine: &Engine,
    claimed: &Claimed,
    started: Option<Duration>,
    error: Option<&Error>,
) {
    let Some(started) = started else { return };
    let report = HandlerFinished {
        attempt: claimed.info(),
        duration: engine.clock.monotonic().saturating_sub(started),
        error,
    };
    engine.observers.call(Interest::HANDLER, |observer| {
        observer.handler_finished(&report)
    });
}
