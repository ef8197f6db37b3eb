//! The observer: each report of a bus becomes measurements.

use opentelemetry::KeyValue;
use opentelemetry::metrics::{Counter, Histogram, Meter};
use relaybus::Error;
use relaybus::observe::{
    BacklogRead, ClaimFinished, DeliveryDead, ErrorInfo, FailureCaught, HandlerFinished,
    HandlerStarted, InvalidMessage, LeaseLost, Observer, PublishFinished, ReceiveFinished,
    RetryScheduled, Stage, TransportSent, WorkerChecked,
};
use relaybus::transport::ReceiveOutcome;

use crate::attributes::{Shape, ended, error_type, failed, only_type};
use crate::backlog::Backlog;
use crate::names::{self, Metric, OUTBOX, Operation};
use crate::worker::Worker;

/// The steps of an SDK are for milliseconds: in seconds nearly everything would fall into one.
const SECONDS: &[f64] = &[
    0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0,
    120.0, 300.0, 600.0,
];
/// The first step has the claims that found nothing.
const SIZES: &[f64] = &[
    0.0, 1.0, 2.0, 5.0, 10.0, 25.0, 50.0, 100.0, 250.0, 500.0, 1000.0, 2500.0,
];
/// With the default policy, a delivery reaches this attempt within nine minutes.
const MANY_ATTEMPTS: u32 = 10;
/// The code of a message that is no event, whose report has only a text.
const INVALID_ENVELOPE: &str = "RELAYBUS_INVALID_ENVELOPE";

pub(crate) struct Metrics {
    operation_duration: Histogram<f64>,
    process_duration: Histogram<f64>,
    latency: Histogram<f64>,
    claim_deliveries: Histogram<f64>,
    claim_lanes: Histogram<f64>,
    published: Counter<u64>,
    sent: Counter<u64>,
    consumed: Counter<u64>,
    invalid: Counter<u64>,
    retried: Counter<u64>,
    retried_often: Counter<u64>,
    dead_lettered: Counter<u64>,
    lease_lost: Counter<u64>,
    failures: Counter<u64>,
    backlog: Backlog,
    worker: Worker,
}

impl Metrics {
    pub(crate) fn new(meter: &Meter) -> Self {
        let histogram = |metric: Metric, steps: &[f64]| {
            meter
                .f64_histogram(metric.name)
                .with_unit(metric.unit)
                .with_description(metric.description)
                .with_boundaries(steps.to_vec())
                .build()
        };
        let counter = |metric: Metric| {
            meter
                .u64_counter(metric.name)
                .with_unit(metric.unit)
                .with_description(metric.description)
                .build()
        };
        Self {
            operation_duration: histogram(names::OPERATION_DURATION, SECONDS),
            process_duration: histogram(names::PROCESS_DURATION, SECONDS),
            latency: histogram(names::LATENCY, SECONDS),
            claim_deliveries: histogram(names::CLAIM_DELIVERIES, SIZES),
            claim_lanes: histogram(names::CLAIM_LANES, SIZES),
            published: counter(names::PUBLISHED),
            sent: counter(names::SENT),
            consumed: counter(names::CONSUMED),
            invalid: counter(names::INVALID),
            retried: counter(names::RETRIED),
            retried_often: counter(names::RETRIED_OFTEN),
            dead_lettered: counter(names::DEAD_LETTERED),
            lease_lost: counter(names::LEASE_LOST),
            failures: counter(names::FAILURES),
            backlog: Backlog::new(meter),
            worker: Worker::new(meter),
        }
    }
}

impl Observer for Metrics {
    fn publish_finished(&self, report: &PublishFinished<'_>) {
        let list = Shape::Operation(Operation::Publish).of(OUTBOX, only_type(report.event_types));
        self.operation_duration
            .record(report.duration.as_secs_f64(), &ended(list, report.error));
        for alike in report.event_types.chunk_by(PartialEq::eq) {
            let list = ended(Shape::Place.of(OUTBOX, only_type(alike)), report.error);
            self.published.add(alike.len() as u64, &list);
        }
    }

    fn claim_finished(&self, report: &ClaimFinished<'_>) {
        let list = Shape::Operation(Operation::Claim).of(OUTBOX, "");
        if report.error.is_none() {
            self.claim_deliveries.record(report.claimed as f64, &list);
            self.claim_lanes.record(report.lanes as f64, &list);
        }
        self.operation_duration
            .record(report.duration.as_secs_f64(), &ended(list, report.error));
    }

    fn handler_started(&self, report: &HandlerStarted<'_>) {
        let kind = if report.attempt.is_route() {
            "route"
        } else {
            "handler"
        };
        let list = Shape::Started(kind).of_attempt(report.attempt);
        self.latency.record(report.latency.as_secs_f64(), &list);
    }

    fn handler_finished(&self, report: &HandlerFinished<'_>) {
        // The time of a route is that of its send.
        if !report.attempt.is_route() {
            let list = ended(Shape::Processed.of_attempt(report.attempt), report.error);
            self.process_duration
                .record(report.duration.as_secs_f64(), &list);
        }
    }

    fn transport_sent(&self, report: &TransportSent<'_>) {
        let list = Shape::Operation(Operation::Send).of(report.system, report.destination);
        let list = ended(list, report.error);
        self.sent.add(1, &list);
        self.operation_duration
            .record(report.duration.as_secs_f64(), &list);
    }

    fn receive_finished(&self, report: &ReceiveFinished<'_>) {
        let system = if report.system.is_empty() {
            OUTBOX
        } else {
            report.system
        };
        let list = |shape: Shape| ended(shape.of(system, report.destination), report.outcome.err());
        self.consumed
            .add(1, &list(Shape::Received(outcome(report.outcome))));
        let list = list(Shape::Operation(Operation::Receive));
        self.operation_duration
            .record(report.duration.as_secs_f64(), &list);
    }

    fn invalid_message(&self, report: &InvalidMessage<'_>) {
        let list = Shape::Place.of(report.system, report.destination);
        self.invalid.add(1, &failed(&list, INVALID_ENVELOPE));
    }

    fn backlog(&self, report: &BacklogRead<'_>) {
        self.backlog.keep(report);
    }

    fn worker_checked(&self, report: &WorkerChecked<'_>) {
        self.worker.keep(report);
    }

    fn bus_stopped(&self) {
        self.backlog.forget();
        self.worker.forget();
    }

    fn retry_scheduled(&self, report: &RetryScheduled<'_>) {
        let list = Shape::Delivery.of_attempt(report.attempt);
        let list = failed(&list, error_type(report.error));
        self.retried.add(1, &list);
        if report.attempt.number >= MANY_ATTEMPTS {
            self.retried_often.add(1, &list);
        }
    }

    fn delivery_dead(&self, report: &DeliveryDead<'_>) {
        let list = Shape::Delivery.of_attempt(report.attempt);
        self.dead_lettered
            .add(1, &failed(&list, error_type(report.error)));
    }

    fn lease_lost(&self, report: &LeaseLost<'_>) {
        self.lease_lost
            .add(1, &Shape::Delivery.of_attempt(report.attempt));
    }

    fn failure(&self, report: &FailureCaught<'_>) {
        if report.stage == Stage::Backlog {
            self.backlog.forget();
        }
        let stage = KeyValue::new(names::FAILURE_STAGE, report.stage.as_str());
        let error = ErrorInfo::of(report.error);
        self.failures.add(1, &failed(&[stage], error_type(&error)));
    }
}

fn outcome(outcome: Result<ReceiveOutcome, &Error>) -> &'static str {
    match outcome {
        Ok(ReceiveOutcome::Accepted) => "accepted",
        Ok(ReceiveOutcome::Duplicate) => "duplicate",
        Ok(_) => "ignored",
        Err(Error::InvalidEnvelope { .. } | Error::EventIdConflict { .. }) => "invalid",
        Err(_) => "error",
    }
}
