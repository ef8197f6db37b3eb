//! The health and readiness endpoints, which need no authentication. They share the cached overview with the pages.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use relaybus::bus::HealthStatus;

use crate::request::AuthorizedRequest;
use crate::site::Site;

/// Only authenticated requests get the health report, because its errors contain host names.
pub(crate) async fn health(
    State(site): State<Arc<Site>>,
    request: Result<AuthorizedRequest, Response>,
) -> Response {
    match &site.settings.bus {
        Some(bus) if request.is_ok() => {
            let health = bus.health().await;
            (status(health.status == HealthStatus::Up), Json(health)).into_response()
        }
        _ => ready(State(site)).await.into_response(),
    }
}

pub(crate) async fn ready(State(site): State<Arc<Site>>) -> StatusCode {
    status(match &site.settings.bus {
        Some(bus) => bus.is_ready(),
        None => site.overview().await.error.is_none(),
    })
}

fn status(is_well: bool) -> StatusCode {
    if is_well {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    }
}
