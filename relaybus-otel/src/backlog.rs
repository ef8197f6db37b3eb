//! The gauges that describe the whole store.

use std::collections::BTreeMap;
use std::time::Duration;

use opentelemetry::metrics::Meter;
use relaybus::observe::BacklogRead;
use relaybus::store::Statistics;

use crate::attributes::text;
use crate::latest::Latest;
use crate::names::{self, Metric};

pub(crate) struct Backlog(Latest<Reading>);

#[derive(Default)]
struct Reading {
    statistics: Statistics,
    oldest_age: Duration,
    by_handler: BTreeMap<String, Queue>,
}

#[derive(Default)]
struct Queue {
    waiting: u64,
    dead: u64,
    oldest_age: Duration,
    rate_limits: u64,
}

impl Backlog {
    pub(crate) fn new(meter: &Meter) -> Self {
        let latest = Latest::<Reading>::default();
        let total = |metric: Metric, value: fn(&Reading) -> f64| {
            latest.gauge(meter, metric, move |reading, gauge| {
                gauge.observe(value(reading), &[]);
            });
        };
        total(names::PENDING, |all| all.statistics.pending as f64);
        total(names::RUNNING, |all| all.statistics.processing as f64);
        total(names::OLDEST_AGE, |all| all.oldest_age.as_secs_f64());
        let per_handler = |metric: Metric, value: fn(&Queue) -> f64| {
            latest.gauge(meter, metric, move |reading, gauge| {
                for (handler, queue) in &reading.by_handler {
                    gauge.observe(value(queue), &[text(names::HANDLER, handler)]);
                }
            });
        };
        per_handler(names::HANDLER_WAITING, |queue| queue.waiting as f64);
        per_handler(names::HANDLER_DEAD, |queue| queue.dead as f64);
        per_handler(names::HANDLER_RATE_LIMITS, |queue| queue.rate_limits as f64);
        per_handler(names::HANDLER_OLDEST_AGE, |queue| {
            queue.oldest_age.as_secs_f64()
        });
        Self(latest)
    }

    pub(crate) fn keep(&self, report: &BacklogRead<'_>) {
        let mut reading = self.0.lock();
        let reading = reading.get_or_insert_default();
        reading.statistics = *report.statistics;
        reading.oldest_age = report.oldest_age;
        // A store does not list an empty queue, so its gauges return to zero here.
        for queue in reading.by_handler.values_mut() {
            *queue = Queue::default();
        }
        for queue in report.queues {
            let age = queue
                .oldest_due_at
                .map(|due| report.queues_read_at.since(due));
            let counts = Queue {
                waiting: queue.waiting.number(),
                dead: queue.dead.number(),
                oldest_age: age.unwrap_or_default(),
                rate_limits: 0,
            };
            reading.by_handler.insert(queue.handler.to_string(), counts);
        }
        for limit in report.rate_limits {
            reading
                .by_handler
                .entry(limit.handler.to_string())
                .or_default()
                .rate_limits += 1;
        }
    }

    pub(crate) fn forget(&self) {
        *self.0.lock() = None;
    }
}
