//! Gives every error of the JSON API the same form, including those of the framework and the guards.

use axum::Json;
use axum::body::to_bytes;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use serde_json::json;

/// The longest text of a rejection that is passed on.
const MAX_BYTES: usize = 16_384;

pub(crate) async fn as_json(request: Request, next: Next) -> Response {
    let response: Response = next.run(request).await;
    let status: StatusCode = response.status();
    let is_json: bool = response
        .headers()
        .get(CONTENT_TYPE)
        .is_some_and(|media| media == "application/json");
    if status.as_u16() < 400 || is_json {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let text = to_bytes(body, MAX_BYTES).await.unwrap_or_default();
    let message: &str = match std::str::from_utf8(&text) {
        Ok("") | Err(_) => status.canonical_reason().unwrap_or_default(),
        Ok(text) => text,
    };
    let code: &str = match status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::MISDIRECTED_REQUEST => {
            "RELAYBUS_FORBIDDEN"
        }
        _ => "RELAYBUS_CONFIGURATION",
    };
    head.headers.remove(CONTENT_TYPE);
    head.headers.remove(CONTENT_LENGTH);
    (head, Json(json!({ "code": code, "message": message }))).into_response()
}
