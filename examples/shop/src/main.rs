//! Starts the bus and the HTTP server, and shuts them down gracefully.

use std::time::Duration;
use std::{env, io};

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use relaybus::bus::RetentionOptions;
use relaybus::{BoxError, RelayBus, clock::parse_duration};
use shop::Store;
use shop::handlers::fulfilment;
use shop::metrics::Metrics;
use shop::orders::{self, Shop};
use shop::partners::Partners;
use tokio::net::TcpListener;
use tokio::signal::ctrl_c;
#[cfg(unix)]
use tokio::signal::unix::{SignalKind, signal};
use tower_http::timeout::TimeoutLayer;
use tower_http::trace::{DefaultMakeSpan, TraceLayer};
use tracing::Level;

/// Creates the shop's tables. The advisory lock makes this safe when several processes start at once.
const SCHEMA: &str = concat!(
    "SELECT pg_advisory_xact_lock(2026);",
    include_str!("schema.sql")
);

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt::init();
    let url = env::var("DATABASE_URL").map_err(|_| "set DATABASE_URL to a PostgreSQL URL")?;
    let store = Store::builder(url).timers(true);
    // Behind a pooler in transaction mode, wake-ups need a direct connection.
    let store = match setting("DATABASE_LISTEN_URL", "").as_str() {
        "" => store.build()?,
        direct_url => store.listen_url(direct_url).build()?,
    };
    sqlx::raw_sql(SCHEMA).execute(store.pool()).await?;

    let partners = Partners {
        http: reqwest::Client::new(),
        mail_url: setting("MAIL_URL", "http://127.0.0.1:3001/mails"),
        warehouse_url: setting("WAREHOUSE_URL", "http://127.0.0.1:3001/parcels"),
    };
    let version = setting("APP_VERSION", "development");
    let metrics = Metrics::new(&version)?;
    let builder = RelayBus::builder(store)
        .source("shop")
        .version(version)
        .observer(metrics.observer())
        .backlog_interval("30s")
        // The table `customers` can be rebuilt only from its whole history.
        .retention(RetentionOptions::default().keep_completed())
        .module::<fulfilment>()
        .provide(partners);
    let bus = match setting("HANDLER_TIMEOUT", "30s").as_str() {
        "none" => builder.build()?,
        timeout => builder.handler_timeout(parse_duration(timeout)?).build()?,
    };
    bus.start().await?;

    let remind_after = parse_duration(&setting("REMIND_AFTER", "3d"))?;
    let cancel_after = parse_duration(&setting("CANCEL_AFTER", "7d"))?;
    let balance_timeout = Duration::from_secs(2);
    let app = orders::routes()
        // The timeout keeps a stalled client from blocking the shutdown.
        .layer(TimeoutLayer::with_status_code(StatusCode::REQUEST_TIMEOUT, Duration::from_secs(10)))
        .layer(TraceLayer::new_for_http().make_span_with(DefaultMakeSpan::new().level(Level::INFO)))
        .route("/live", get(live))
        .route("/ready", get(ready))
        .route("/metrics", get(move || async move { metrics.render() }))
        .with_state(Shop { bus: bus.clone(), remind_after, cancel_after, balance_timeout });
    let listener = TcpListener::bind(setting("ADDRESS", "127.0.0.1:3000")).await?;
    tracing::info!("listening on http://{}", listener.local_addr()?);

    // Stop the HTTP server first, because `bus.stop()` closes the connection pool that the requests use.
    axum::serve(listener, app)
        .with_graceful_shutdown(shutdown_signal()?)
        .await?;
    bus.stop().await?;
    tracing::info!("stopped");
    Ok(())
}

/// The liveness check. It fails only if the process needs a restart, and not during a database outage.
async fn live(State(shop): State<Shop>) -> StatusCode {
    health_status(shop.bus.is_alive())
}

/// The readiness check. It fails while requests should go to another instance.
async fn ready(State(shop): State<Shop>) -> StatusCode {
    health_status(shop.bus.is_ready())
}

fn health_status(is_healthy: bool) -> StatusCode {
    if is_healthy {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    }
}

/// Returns a future that completes on Ctrl-C or SIGTERM, which Kubernetes, Docker and systemd send to stop a service.
/// Windows sends a shutdown event instead of SIGTERM.
fn shutdown_signal() -> io::Result<impl Future<Output = ()>> {
    #[cfg(unix)]
    let mut terminate = signal(SignalKind::terminate())?;
    #[cfg(windows)]
    let mut terminate = tokio::signal::windows::ctrl_shutdown()?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = ctrl_c() => {}
        }
    })
}

fn setting(name: &str, default: &str) -> String {
    env::var(name).unwrap_or_else(|_| default.to_owned())
}
