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
    ///
    /// - The gauges appear one interval after `start`, and a handler's once it has had a delivery or a rate limit.
    /// - The handlers' counts and ages come from one query whose result the workers share. It runs every ten seconds, or after 40
    ///   times its own duration if that is longer, whatever the `backlog_interval`.
    /// - Only `relaybus.deliveries.running` counts claimed deliveries, including those whose attempt has not started.
    /// - `relaybus.handler.rate_limits` includes the limits of tenants, and stays at zero unless the store has scheduling.
    /// - `relaybus.worker.longest_attempt` is zero until an attempt has run for the `lease`. A handler without `transactional` or
    ///   `batch` appears sooner if it blocks its thread for five seconds beyond its timeout. `run_once` and `drain` are not
    ///   included.
    /// - Duration histograms have 18 bucket boundaries, from 1 ms to 600 s.
    #[must_use]
    pub fn observer(&self) -> Arc<dyn Observer> {
        Arc::new(Metrics::new(&self.meter))
    }

    /// Returns a tracer that creates spans for publishing, sending and handling events.
    ///
    /// - `publish` and `send` are producer spans, and `process` is a consumer span. Each attempt gets its own span.
    /// - A `traceparent` header that the publisher sets is kept. An event without a valid one starts a new trace.
    /// - A call that publishes events of several types has a span named just `publish`, without a destination.
    /// - A failed span has the error status, `error.type` and an `exception` event. If the future is dropped, the type is
    ///   `cancelled`.
    /// - A postponed or rate-limited attempt has not failed. Its span has an event named `postponed` or `rate_limited`.
    /// - A handler that takes one event at a time runs in that event's context, even in a shared transaction.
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
