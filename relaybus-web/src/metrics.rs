//! The Prometheus endpoint.

/// Returns a router that serves the Prometheus metrics of `registry` at `/metrics`, without authentication.
/// Merge it with the dashboard's router, or serve it on a separate port.
#[doc(alias = "prometheus")]
pub fn metrics<S: Clone + Send + Sync + 'static>(
    registry: prometheus::Registry,
) -> axum::Router<S> {
    let page = axum::routing::get(move || async move {
        let text = prometheus::TextEncoder::new().encode_to_string(&registry.gather());
        (
            [("content-type", prometheus::TEXT_FORMAT)],
            text.map_err(|_| axum::http::StatusCode::INTERNAL_SERVER_ERROR),
        )
    });
    axum::Router::new().route("/metrics", page)
}
