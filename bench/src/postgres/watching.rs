//! The ways in which a bus is watched while it is measured.

use std::time::Duration;

use opentelemetry_sdk::metrics::SdkMeterProvider;
use relaybus::BoxError;
use relaybus::admin::Admin;
use relaybus::bus::RelayBusBuilder;
use relaybus_otel::Telemetry;
use relaybus_stores::PostgresStore;

use crate::postgres::pages;

/// How often a browser fetches its page.
pub(super) const REFRESH: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub(crate) enum Watching {
    Nothing,
    /// The worker's reports, as by default.
    Figures,
    /// Those, the metrics of OpenTelemetry, and a dashboard that is first fetched after this time.
    Everything(SdkMeterProvider, Duration),
}

impl Watching {
    pub(super) fn everything(first_fetch: Duration) -> Result<Self, BoxError> {
        let reader =
            opentelemetry_prometheus::exporter().with_registry(prometheus::Registry::new());
        let provider = SdkMeterProvider::builder()
            .with_reader(reader.build()?)
            .build();
        Ok(Self::Everything(provider, first_fetch))
    }

    pub(super) fn of(&self, bus: RelayBusBuilder<PostgresStore>) -> RelayBusBuilder<PostgresStore> {
        match self {
            Self::Nothing => bus.reports(false),
            Self::Figures => bus,
            Self::Everything(provider, _) => {
                bus.observer(Telemetry::global().meter_provider(provider).observer())
            }
        }
    }

    /// Ends only when a page fails.
    pub(super) async fn look(&self, admin: Admin) -> Result<(), BoxError> {
        let Self::Everything(_, first_fetch) = self else {
            return std::future::pending().await;
        };
        let dashboard = pages::dashboard(admin);
        tokio::time::sleep(*first_fetch).await;
        loop {
            pages::open(&dashboard, "/").await?;
            tokio::time::sleep(REFRESH).await;
        }
    }
}
