//! Reports the results of deliveries to observers and the log, once those results are durable.

use super::failures::PendingFailure;
use crate::attempt::Successor;
use crate::engine::Engine;
use crate::error::{Error, ErrorInfo};
use crate::observe::{
    AttemptInfo, DeliveryCompleted, DeliveryDead, Interest, LeaseLost, Observers, RetryScheduled,
    Stage, log_attempt,
};
use crate::store::Verdict;
use crate::store::operate::{DeliveryOutcome, ErrorId};
use crate::text::Escaped;

const FAILING: &str = "deliveries are failing and will be retried";
const CONFLICTING: &str = "the handler's transactions keep conflicting and will be retried: \
    give events that write the same document or row the same key, or set `concurrency = 1`";

pub(super) fn completed(engine: &Engine, attempt: AttemptInfo<'_>) {
    engine.delivery_finished(attempt.handler, &attempt.event.id);
    engine.waiters.report(attempt, DeliveryOutcome::Done);
    // A first attempt says nothing about the events that have failed.
    if attempt.number > 1
        && let Some(spec) = engine.handlers.by_id.get(attempt.handler)
        && spec.health.warning.resolve()
    {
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
    let (spec, now) = (
        engine.handlers.by_id.get(attempt.handler),
        engine.clock.monotonic(),
    );
    if let Some(spec) = spec {
        match &failure.settlement.verdict {
            Verdict::DeadLetter { error, .. } => spec.meter.died(ErrorId::of(&spec.id, error)),
            _ if failure.is_requested || failure.left_to == Some(Successor::Healthy) => {}
            _ => spec.meter.failed(),
        }
    }
    if let Some(delay) = *delay {
        if failure.is_requested {
            log_attempt!(info, attempt, ?delay, reason = %Escaped(&error.message), "the handler asked to wait: the attempt does not count toward the attempt limit");
        } else if failure.left_to == Some(Successor::Healthy) {
            // No retry may ever fail on this worker.
            if let Verdict::Postpone { error, .. } = &failure.settlement.verdict
                && spec.is_some_and(|spec| {
                    spec.health.fails_on_many_keys() && spec.health.warning.is_due(now)
                })
            {
                let message = ErrorInfo::from_json(error)
                    .map(|own| own.message)
                    .unwrap_or_default();
                log_attempt!(warn, attempt, ?delay, error = %Escaped(&message), "{FAILING}");
            }
            log_attempt!(
                debug,
                attempt,
                ?delay,
                "the handler is failing on this worker, which leaves the retry to another worker"
            );
        } else if failure.left_to == Some(Successor::OtherVersion) {
            log_attempt!(warn, attempt, ?delay, error = %Escaped(&error.message), "the delivery waits for a worker of another version: the attempt does not count toward the attempt limit");
        } else if failure.is_conflict {
            if spec.is_some_and(|spec| spec.health.conflict_warning.is_due(now)) {
                // MongoDB's errors are very long, but their start tells a conflict from an election.
                let start = &error.message[..error.message.floor_char_boundary(120)];
                log_attempt!(warn, attempt, error = %Escaped(start), "{CONFLICTING}");
            }
            log_attempt!(debug, attempt, ?delay, error = %Escaped(&error.message), "retry scheduled");
        } else if matches!(failure.settlement.verdict, Verdict::Postpone { .. }) {
            log_attempt!(warn, attempt, ?delay, error = %Escaped(&error.message), "attempt failed because of a database error and does not count toward the attempt limit: retry scheduled");
        } else if spec.is_some_and(|spec| spec.health.warns_of_retry(attempt.number, delay, now)) {
            log_attempt!(warn, attempt, ?delay, error = %Escaped(&error.message), "{FAILING}");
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
        dead_lettered(engine, failure, error);
    }
}

fn dead_lettered(engine: &Engine, failure: &PendingFailure, error: &ErrorInfo) {
    let attempt = failure.info();
    let spec = engine.handlers.by_id.get(attempt.handler);
    engine.delivery_finished(attempt.handler, &attempt.event.id);
    engine.waiters.report(attempt, DeliveryOutcome::Dead);
    log_attempt!(warn, attempt, error = %Escaped(&error.message), "delivery dead-lettered");
    let settlement = &failure.settlement;
    if settlement.may_park
        && settlement.lease.key.is_some()
        && spec.is_some_and(|spec| spec.parks())
    {
        log_attempt!(
            warn,
            attempt,
            "the key's later events wait until this delivery is requeued or discarded: `relaybus status` shows how"
        );
    }
    let report = DeliveryDead { attempt, error };
    engine.observers.call(Interest::DELIVERY, |observer| {
        observer.delivery_dead(&report)
    });
}

/// Observers learn of every transaction that a handler could not use. The log repeats a failure to open one at a
/// limited rate.
pub(super) fn no_transaction(engine: &Engine, attempt: AttemptInfo<'_>, error: &Error) {
    let (health, stage) = (&engine.transactions, Stage::Dispatch);
    if !health.has_failed() || health.warning.is_due(engine.clock.monotonic()) {
        return engine.observers.failure_of(attempt, stage, error);
    }
    engine.observers.tell_failure(stage, error, Some(attempt));
}
