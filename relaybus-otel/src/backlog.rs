//! The gauges: the last reading of the backlog, handed out whenever metrics are collected.
//!
//! They are observed and not recorded, because a recorded value stays for ever: "nothing waits"
//! would outlive the bus that said it, and a store that no longer answers.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use opentelemetry::metrics::{AsyncInstrument, Meter};
use relaybus::observe::BacklogRead;

use crate::attributes::text;
use crate::names::{self, Metric};

/// The last reading, while there is one.
#[derive(Default)]
pub(crate) struct Backlog(Mutex<Option<Reading>>);

#[derive(Default)]
struct Reading {
    all: Waiting,
    by_handler: BTreeMap<String, Waiting>,
}

#[derive(Clone, Copy, Default)]
struct Waiting {
    count: u64,
    oldest_age: Duration,
    rate_limits: u64,
}

impl Backlog {
    pub(crate) fn new(meter: &Meter) -> Arc<Self> {
        let backlog = Arc::<Self>::default();
        backlog.gauges(meter, names::PENDING, names::HANDLER_WAITING, |waiting| {
            waiting.count as f64
        });
        backlog.gauges(
            meter,
            names::OLDEST_AGE,
            names::HANDLER_OLDEST_AGE,
            |waiting| waiting.oldest_age.as_secs_f64(),
        );
        backlog.gauge(meter, names::HANDLER_RATE_LIMITS, |reading, gauge| {
            for (handler, waiting) in &reading.by_handler {
                gauge.observe(waiting.rate_limits as f64, &[text(names::HANDLER, handler)]);
            }
        });
        backlog
    }

    fn gauges(
        self: &Arc<Self>,
        meter: &Meter,
        all: Metric,
        each: Metric,
        value: fn(Waiting) -> f64,
    ) {
        self.gauge(meter, all, move |reading, gauge| {
            gauge.observe(value(reading.all), &[])
        });
        self.gauge(meter, each, move |reading, gauge| {
            for (handler, waiting) in &reading.by_handler {
                gauge.observe(value(*waiting), &[text(names::HANDLER, handler)]);
            }
        });
    }

    fn gauge(
        self: &Arc<Self>,
        meter: &Meter,
        metric: Metric,
        observe: impl Fn(&Reading, &dyn AsyncInstrument<f64>) + Send + Sync + 'static,
    ) {
        // A provider never lets go of a callback.
        let backlog = Arc::downgrade(self);
        meter
            .f64_observable_gauge(metric.name)
            .with_unit(metric.unit)
            .with_description(metric.description)
            .with_callback(move |gauge| {
                if let Some(backlog) = backlog.upgrade()
                    && let Some(reading) = &*backlog.lock()
                {
                    observe(reading, gauge);
                }
            })
            .build();
    }

    pub(crate) fn keep(&self, report: &BacklogRead<'_>) {
        let mut reading = self.lock();
        let reading = reading.get_or_insert_default();
        reading.all = Waiting {
            count: report.statistics.pending,
            oldest_age: report.oldest_age,
            rate_limits: 0,
        };
        // A store does not name a queue that has run empty: its line goes to zero.
        for waiting in reading.by_handler.values_mut() {
            *waiting = Waiting::default();
        }
        for queue in report.queues {
            let age = queue
                .oldest_due_at
                .map(|due| report.queues_read_at.since(due));
            let waiting = Waiting {
                count: queue.waiting.number(),
                oldest_age: age.unwrap_or_default(),
                rate_limits: 0,
            };
            reading
                .by_handler
                .insert(queue.handler.to_string(), waiting);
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
        *self.lock() = None;
    }

    fn lock(&self) -> MutexGuard<'_, Option<Reading>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
