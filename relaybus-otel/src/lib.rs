//! OpenTelemetry metrics and traces of relaybus.
//!
//! [`Telemetry`] makes the observer and the tracer of a bus; the SDK and its exporters are yours.
//! The page `relaybus::docs::telemetry` sets them up and lists what is recorded.
//!
//! ```
//! use relaybus::{MemoryStore, RelayBus};
//!
//! let telemetry = relaybus_otel::Telemetry::global();
//! let bus = RelayBus::builder(MemoryStore::new())
//!     .observer(telemetry.observer())
//!     .tracer(telemetry.tracer())
//!     .backlog_interval("30s")
//!     .build()?;
//! # Ok::<(), relaybus::Error>(())
//! ```

mod attributes;
mod backlog;
mod metrics;
pub mod names;
mod propagation;
mod spans;

use std::sync::Arc;

use opentelemetry::InstrumentationScope;
use opentelemetry::global::{self, BoxedTracer, ObjectSafeTracerProvider};
use opentelemetry::metrics::{Meter, MeterProvider};
use opentelemetry::propagation::TextMapPropagator;
use relaybus::observe::Observer;
use relaybus::trace::Tracer;

use crate::metrics::Metrics;
use crate::propagation::W3c;
use crate::spans::Spans;

/// Where the metrics and spans of a bus go.
#[derive(Clone, Debug)]
#[must_use]
pub struct Telemetry {
    meter: Meter,
    spans: Spans,
}

impl Telemetry {
    /// With the providers that are global **now**, and W3C Trace Context. Set them first: without a
    /// provider nothing is recorded, and one that is set later is not noticed.
    pub fn global() -> Self {
        Self {
            meter: global::meter_with_scope(scope()),
            spans: Spans {
                tracer: Arc::new(global::tracer_with_scope(scope())),
                propagator: Arc::new(W3c::new()),
            },
        }
    }

    /// Where metrics are created. Defaults to the global provider.
    pub fn meter_provider(mut self, provider: &impl MeterProvider) -> Self {
        self.meter = provider.meter_with_scope(scope());
        self
    }

    /// Where spans are created, such as an `SdkTracerProvider`. Defaults to the global provider.
    pub fn tracer_provider(mut self, provider: &impl ObjectSafeTracerProvider) -> Self {
        self.spans.tracer = Arc::new(BoxedTracer::new(provider.boxed_tracer(scope())));
        self
    }

    /// What writes a context into the headers of an event and reads it back. Defaults to W3C Trace
    /// Context, whatever the global propagator is.
    pub fn propagator(
        mut self,
        propagator: impl TextMapPropagator + Send + Sync + 'static,
    ) -> Self {
        self.spans.propagator = Arc::new(propagator);
        self
    }

    /// The metrics of one bus. Its gauges need the bus's `backlog_interval`, and end with the bus.
    #[must_use]
    pub fn observer(&self) -> Arc<dyn Observer> {
        Arc::new(Metrics::new(&self.meter))
    }

    /// The spans of a bus.
    #[must_use]
    pub fn tracer(&self) -> Arc<dyn Tracer> {
        Arc::new(self.spans.clone())
    }
}

fn scope() -> InstrumentationScope {
    InstrumentationScope::builder(env!("CARGO_PKG_NAME"))
        .with_version(env!("CARGO_PKG_VERSION"))
        .build()
}

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
