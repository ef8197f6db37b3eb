//! Reports the results of deliveries to observers and the log, once those results are durable.

use super::failures::PendingFailure;
use crate::attempt::Successor;
use crate::engine::Engine;
use crate::escaped::Escaped;
use crate::observe::{
    AttemptInfo, DeliveryCompleted, DeliveryDead, Interest, LeaseLost, Observers, RetryScheduled,
    log_attempt,
};
use crate::store::Verdict;
use crate::store::operate::ErrorId;

pub(super) fn completed(engine: &Engine, attempt: AttemptInfo<'_>) {
    engine.delivery_finished(&attempt.event.id);
    if engine.failure_streaks.succeeded(attempt.handler) {
        log_attempt!(info, attempt, "deliveries succeed again");
    }
    let report = DeliveryCompleted { attempt };
    engine.observers.call(Interest::DELIVERY, |observer| {
        observer.delivery_completed(&report)
    });
}

pub(super) fn lost(observers: &Observers, attempt: AttemptInfo<'_>) {
    let report = LeaseLost { attempt };
    observers.call(Interest::DELIVERY, |observer| observer.lease_lost(&report));
    log_attempt!(warn, attempt, "lease lost while the delivery was running");
}

pub(super) fn failed(engine: &Engine, failure: &PendingFailure) {
    let Some((error, delay)) = &failure.report else {
        return;
    };
    let (observers, attempt) = (&engine.observers, failure.info());
    if let Some(spec) = engine.handlers.by_id.get(attempt.handler) {
        match &failure.settlement.verdict {
            Verdict::Bury { error, .. } => spec.meter.died(ErrorId::of(&spec.id, error)),
            _ if failure.is_requested => {}
            _ => spec.meter.failed(),
        }
    }
    if let Some(delay) = *delay {
        if failure.is_requested {
            log_attempt!(info, attempt, ?delay, reason = %Escaped(&error.message), "the handler asked to wait: the attempt does not count toward the attempt limit");
        } else if failure.left_to == Some(Successor::Healthy) {
            log_attempt!(
                debug,
                attempt,
                ?delay,
                "the handler is failing on this worker, which leaves the retry to another worker"
            );
        } else if failure.left_to == Some(Successor::OtherVersion) {
            log_attempt!(warn, attempt, ?delay, error = %Escaped(&error.message), "the delivery waits for a worker of another version: the attempt does not count toward the attempt limit");
        } else if matches!(failure.settlement.verdict, Verdict::Postpone { .. }) {
            log_attempt!(warn, attempt, ?delay, error = %Escaped(&error.message), "attempt failed because of a database error and does not count toward the attempt limit: retry scheduled");
        } else if never_gives_up(engine, attempt)
            && engine
                .failure_streaks
                .failed(attempt.handler, engine.clock.monotonic())
        {
            log_attempt!(warn, attempt, ?delay, error = %Escaped(&error.message), "deliveries are failing and will be retried until they succeed");
        } else {
            log_attempt!(debug, attempt, ?delay, error = %Escaped(&error.message), "retry scheduled");
        }
        let report = RetryScheduled {
            attempt,
            delay,
            error,
        };
        observers.call(Interest::DELIVERY, |observer| {
            observer.retry_scheduled(&report)
        });
    } else {
        engine.delivery_finished(&attempt.event.id);
        log_attempt!(warn, attempt, error = %Escaped(&error.message), "delivery dead-lettered");
        let report = DeliveryDead { attempt, error };
        observers.call(Interest::DELIVERY, |observer| {
            observer.delivery_dead(&report)
        });
    }
}

fn never_gives_up(engine: &Engine, attempt: AttemptInfo<'_>) -> bool {
    let spec = engine.handlers.by_id.get(attempt.handler);
    spec.is_some_and(|spec| spec.retry.attempts.is_none())
}
