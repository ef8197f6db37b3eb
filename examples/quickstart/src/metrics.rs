//! `--metrics`: serves the bus's metrics for Prometheus to scrape.

use std::collections::HashSet;
use std::sync::OnceLock;

use axum::{Router, http::StatusCode, routing::get};
use opentelemetry::{Key, KeyValue};
use opentelemetry_sdk::{Resource, metrics::SdkMeterProvider};
use prometheus::{Registry, TextEncoder};
use relaybus::{bus::RelayBusBuilder, store::EventStore};
use relaybus_otel::Telemetry;
use tokio::net::TcpListener;

use crate::Result;
use crate::report::say;

/// The meter provider, which is set only with `--metrics`.
static METERS: OnceLock<SdkMeterProvider> = OnceLock::new();

/// Serves `GET /metrics` in the background, if an address was given.
pub async fn serve(address: Option<&str>) -> Result {
    let Some(address) = address else {
        return Ok(());
    };
    let listener = TcpListener::bind(address).await.map_err(|error| {
        format!(
            "cannot listen on the address in `--metrics {address}` ({error}): try `127.0.0.1:9464`"
        )
    })?;
    let registry = Registry::new();
    // The dashboard and the alerts need these as labels of every series.
    let labels = HashSet::from(["service.name", "service.version"].map(Key::from));
    let reader = opentelemetry_prometheus::exporter()
        .with_registry(registry.clone())
        .with_resource_selector(labels)
        .build()?;
    let service = Resource::builder()
        .with_service_name("quickstart")
        .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")));
    let meters = SdkMeterProvider::builder().with_resource(service.build());
    METERS.get_or_init(|| meters.with_reader(reader).build());

    let page = get(move || async move {
        let text = TextEncoder::new().encode_to_string(&registry.gather());
        text.map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)
    });
    let address = listener.local_addr()?;
    say(format_args!(
        "serving metrics (Ctrl-C to stop): http://{address}/metrics"
    ));
    tokio::spawn(axum::serve(listener, Router::new().route("/metrics", page)).into_future());
    Ok(())
}

/// Adds the observer that records the bus's metrics, if metrics are enabled.
pub fn with_observer<S: EventStore>(bus: RelayBusBuilder<S>) -> RelayBusBuilder<S> {
    let Some(meters) = METERS.get() else {
        return bus;
    };
    let telemetry = Telemetry::global().meter_provider(meters);
    bus.observer(telemetry.observer()).backlog_interval("1s")
}

/// Keeps the process running if metrics are enabled, because the import may finish before the first scrape.
pub async fn serve_until_ctrl_c() -> Result {
    if METERS.get().is_some() {
        tokio::signal::ctrl_c().await?;
    }
    Ok(())
}
