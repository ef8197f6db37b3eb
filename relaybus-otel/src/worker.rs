//! The gauges that describe this worker. They do not depend on the store.

use std::time::Duration;

use opentelemetry::metrics::Meter;
use relaybus::observe::WorkerChecked;

use crate::attributes::text;
use crate::latest::Latest;
use crate::names::{self, Metric};

pub(crate) struct Worker(Latest<Reading>);

#[derive(Default)]
struct Reading {
    problems: Vec<(&'static str, usize)>,
    attempts: Vec<Attempt>,
}

struct Attempt {
    handler: String,
    duration: Duration,
    timeout: Duration,
}

impl Worker {
    pub(crate) fn new(meter: &Meter) -> Self {
        let latest = Latest::<Reading>::default();
        latest.gauge(meter, names::WORKER_PROBLEMS, |reading, gauge| {
            for &(kind, count) in &reading.problems {
                gauge.observe(count as f64, &[text(names::PROBLEM_KIND, kind)]);
            }
        });
        let per_handler = |metric: Metric, value: fn(&Attempt) -> Duration| {
            latest.gauge(meter, metric, move |reading, gauge| {
                for attempt in &reading.attempts {
                    let handler = text(names::HANDLER, &attempt.handler);
                    gauge.observe(value(attempt).as_secs_f64(), &[handler]);
                }
            });
        };
        per_handler(names::WORKER_LONGEST_ATTEMPT, |attempt| attempt.duration);
        per_handler(names::WORKER_ATTEMPT_TIMEOUT, |attempt| attempt.timeout);
        Self(latest)
    }

    pub(crate) fn keep(&self, report: &WorkerChecked<'_>) {
        let attempts = report.longest_attempts.iter().map(|attempt| Attempt {
            handler: attempt.handler.to_string(),
            duration: attempt.duration,
            timeout: attempt.timeout.unwrap_or_default(),
        });
        *self.0.lock() = Some(Reading {
            problems: report.problems.to_vec(),
            attempts: attempts.collect(),
        });
    }

    pub(crate) fn forget(&self) {
        *self.0.lock() = None;
    }
}
