//! The latest reading behind a set of gauges, which is exported whenever metrics are collected.
//!
//! The gauges are observed and not recorded, because a recorded value is exported permanently, even after its bus has
//! stopped or its store has failed.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use opentelemetry::metrics::{AsyncInstrument, Meter};

use crate::names::Metric;

/// The gauges are absent while there is no reading.
#[derive(Default)]
pub(crate) struct Latest<T>(Arc<Mutex<Option<T>>>);

impl<T: Send + 'static> Latest<T> {
    pub(crate) fn gauge(
        &self,
        meter: &Meter,
        metric: Metric,
        observe: impl Fn(&T, &dyn AsyncInstrument<f64>) + Send + Sync + 'static,
    ) {
        // A provider never drops a callback.
        let latest = Arc::downgrade(&self.0);
        meter
            .f64_observable_gauge(metric.name)
            .with_unit(metric.unit)
            .with_description(metric.description)
            .with_callback(move |gauge| {
                if let Some(latest) = latest.upgrade().map(Self)
                    && let Some(reading) = &*latest.lock()
                {
                    observe(reading, gauge);
                }
            })
            .build();
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Option<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
