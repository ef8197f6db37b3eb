//! OpenTelemetry metrics and traces for relaybus.
//!
//! [`Telemetry`] creates an observer (for metrics) and a tracer (for spans), which you pass to the bus builder. Your
//! application configures the OpenTelemetry SDK and exporters. The page `relaybus::docs::telemetry` shows the setup and
//! lists every metric and span.
//!
//! ```
//! use relaybus::{MemoryStore, RelayBus};
//!
//! # let meters = opentelemetry_sdk::metrics::SdkMeterProvider::builder().build();
//! # let tracers = opentelemetry_sdk::trace::SdkTracerProvider::builder().build();
//! let telemetry = relaybus_otel::Telemetry::global().meter_provider(&meters).tracer_provider(&tracers);
//! let bus = RelayBus::builder(MemoryStore::new())
//!     .observer(telemetry.observer())
//!     .tracer(telemetry.tracer())
//!     .backlog_interval("30s")
//!     .build()?;
//! # Ok::<(), relaybus::Error>(())
//! ```
#![cfg_attr(docsrs, feature(doc_cfg))]

mod attributes;
mod backlog;
mod latest;
mod metrics;
pub mod names;
mod propagation;
mod spans;
mod worker;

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

/// Connects a bus to OpenTelemetry. It holds the meter, tracer and propagator that the bus reports to.
#[doc(alias("prometheus", "otlp"))]
#[derive(Clone, Debug)]
#[must_use]
pub struct Telemetry {
    meter: Meter,
    spans: Spans,
}

impl Telemetry {
    /// Creates a `Telemetry` that uses the **current** global meter and tracer providers, and W3C Trace Context
    /// propagation. Set the global providers before you call this: without a provider nothing is recorded, and a
    /// provider that is set later is ignored.
    ///
    /// Each version of `opentelemetry` has its own global providers, so a service that uses another version than this
    /// crate exports nothing. Pass your providers to [`Telemetry::meter_provider`] and [`Telemetry::tracer_provider`],
    /// which turn that mismatch into a compile error.
    pub fn global() -> Self {
        Self {
            meter: global::meter_with_scope(scope()),
            spans: Spans {
                tracer: Arc::new(global::tracer_with_scope(scope())),
                propagator: Arc::new(W3c::new()),
            },
        }
    }

    /// Sets the meter provider for metrics. Defaults to the global provider.
    pub fn meter_provider(mut self, provider: &impl MeterProvider) -> Self {
        self.meter = provider.meter_with_scope(scope());
        self
    }

    /// Sets the tracer provider for spans, such as an `SdkTracerProvider`. Defaults to the global provider.
    pub fn tracer_provider(mut self, provider: &impl ObjectSafeTracerProvider) -> Self {
        self.spans.tracer = Arc::new(BoxedTracer::new(provider.boxed_tracer(scope())));
        self
    }

    /// Sets the propagator that injects the trace context into event headers and extracts it again. Defaults to W3C
    /// Trace Context; the global propagator is not used.
    pub fn propagator(
        mut self,
        propagator: impl TextMapPropagator + Send + Sync + 'static,
    ) -> Self {
        self.spans.propagator = Arc::new(propagator);
        self
    }

    /// Returns an observer that records the metrics of one bus. The gauges are reported only if the bus has a
    /// `backlog_interval`, and only until the bus stops.
    #[must_use]
    pub fn observer(&self) -> Arc<dyn Observer> {
        Arc::new(Metrics::new(&self.meter))
    }

    /// Returns a tracer that creates spans for publishing, sending and handling events.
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
