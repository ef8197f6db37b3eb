//! Starts the shop, and stops it in order.

use std::time::Duration;
use std::{env, io};

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use relaybus::{BoxError, RelayBus, RetryPolicy, clock::parse_duration};
use shop::Store;
use shop::handlers::fulfilment;
use shop::orders::{self, Shop};
use shop::partners::Partners;
use tokio::net::TcpListener;
use tokio::signal::ctrl_c;
#[cfg(unix)]
use tokio::signal::unix::{SignalKind, signal};
use tower_http::timeout::TimeoutLayer;
use tower_http::trace::{DefaultMakeSpan, TraceLayer};
use tracing::Level;

/// Several processes may start at once: one creates the tables, the others wait.
const SCHEMA: &str = concat!(
    "SELECT pg_advisory_xact_lock(2026);",
    include_str!("schema.sql")
);

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt::init();
    let url = env::var("DATABASE_URL").map_err(|_| "DATABASE_URL names no database")?;
    let store = Store::builder(url).timers(true).build()?;
    sqlx::raw_sql(SCHEMA).execute(store.pool()).await?;

    let partners = Partners {
        http: reqwest::Client::new(),
        mail_url: setting("MAIL_URL", "http://127.0.0.1:3001/mails"),
        warehouse_url: setting("WAREHOUSE_URL", "http://127.0.0.1:3001/parcels"),
    };
    // Retries for about 34 hours. The default policy gives up within nine minutes.
    let retry: RetryPolicy = RetryPolicy {
        attempts: Some(80),
        max_delay: Duration::from_hours(1),
        ..RetryPolicy::default()
    };
    let bus = RelayBus::builder(store)
        .source("shop")
        .version(env!("CARGO_PKG_VERSION"))
        .durable_subscriptions(true)
        .retry(retry)
        .handler_timeout("30s")
        .module::<fulfilment>()
        .provide(partners)
        .build()?;
    bus.start().await?;

    let remind_after = parse_duration(&setting("REMIND_AFTER", "3d"))?;
    let cancel_after = parse_duration(&setting("CANCEL_AFTER", "7d"))?;
    let app = orders::routes()
        // A client that stalls must not hold up the stop.
        .layer(TimeoutLayer::with_status_code(StatusCode::REQUEST_TIMEOUT, Duration::from_secs(10)))
        .layer(TraceLayer::new_for_http().make_span_with(DefaultMakeSpan::new().level(Level::INFO)))
        .route("/live", get(live))
        .route("/ready", get(ready))
        .with_state(Shop { bus: bus.clone(), remind_after, cancel_after });
    let listener = TcpListener::bind(setting("ADDRESS", "127.0.0.1:3000")).await?;
    tracing::info!("listening on http://{}", listener.local_addr()?);

    // Requests end first, then the handlers, then the connections that both use.
    axum::serve(listener, app)
        .with_graceful_shutdown(told_to_stop()?)
        .await?;
    bus.stop().await?;
    tracing::info!("stopped");
    Ok(())
}

/// Fails when only a restart helps: never because the database is away.
async fn live(State(shop): State<Shop>) -> StatusCode {
    answer(shop.bus.is_alive())
}

/// Fails when requests had better go to another instance.
async fn ready(State(shop): State<Shop>) -> StatusCode {
    answer(shop.bus.is_ready())
}

fn answer(is_well: bool) -> StatusCode {
    if is_well {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    }
}

/// SIGTERM is how Kubernetes, Docker and systemd stop a service. Windows sends a shutdown event instead.
fn told_to_stop() -> io::Result<impl Future<Output = ()>> {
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
