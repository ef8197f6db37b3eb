//! Reports the results of deliveries to observers and the log, once those results are durable.

use super::failures::PendingFailure;
use crate::engine::Engine;
use crate::observe::{
    AttemptInfo, DeliveryCompleted, DeliveryDead, Interest, LeaseLost, Observers, RetryScheduled,
    log_attempt,
};
use crate::store::Verdict;
use crate::store::operate::ErrorId;

pub(super) fn completed(observers: &Observers, attempt: AttemptInfo<'_>) {
    let report = DeliveryCompleted { attempt };
    observers.call(Interest::DELIVERY, |observer| {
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
            _ => spec.meter.failed(),
        }
    }
    if let Some(delay) = *delay {
        if matches!(failure.settlement.verdict, Verdict::Postpone { .. }) {
            log_attempt!(warn, attempt, ?delay, error = %error.message, "attempt failed because of a database error and does not count toward the attempt limit: retry scheduled");
        } else {
            log_attempt!(debug, attempt, ?delay, error = %error.message, "retry scheduled");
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
        log_attempt!(warn, attempt, error = %error.message, "delivery dead-lettered");
        let report = DeliveryDead { attempt, error };
        observers.call(Interest::DELIVERY, |observer| {
            observer.delivery_dead(&report)
        });
    }
}
