//! Simulates an unreliable email provider and warehouse, for trying out and testing the shop.
#![allow(clippy::unwrap_used, reason = "a simulator may panic")]

use std::collections::{BTreeMap, HashSet};
use std::future::pending;
use std::sync::{Arc, Mutex};

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde_json::Value;
use tokio::net::TcpListener;

/// The requests that were received and those that were completed, by idempotency key.
#[derive(Default)]
struct Requests {
    seen: HashSet<String>,
    done: BTreeMap<String, Value>,
}

type SharedRequests = State<Arc<Mutex<Requests>>>;

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let app = Router::new()
        .route(
            "/",
            get(async |State(requests): SharedRequests| {
                Json(requests.lock().unwrap().done.clone())
            }),
        )
        .route("/mails", post(mail))
        .route("/parcels", post(parcel))
        .with_state(Arc::default());
    let address = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "127.0.0.1:3001".to_owned());
    let listener = TcpListener::bind(address).await?;
    println!("listening on http://{}", listener.local_addr()?);
    axum::serve(listener, app).await
}

/// Simulates the email provider, which responds to the first request for each key with 503. It never responds to an
/// email for `hang@example.com`.
async fn mail(
    State(requests): SharedRequests,
    headers: HeaderMap,
    Json(mail): Json<Value>,
) -> StatusCode {
    if !mail["to"].as_str().unwrap().contains('@') {
        return StatusCode::UNPROCESSABLE_ENTITY;
    }
    if mail["to"] == "hang@example.com" {
        pending::<()>().await;
    }
    let mut requests = requests.lock().unwrap();
    if requests.seen.insert(key(&headers)) {
        return StatusCode::SERVICE_UNAVAILABLE;
    }
    requests.done.insert(key(&headers), mail);
    StatusCode::OK
}

/// Simulates the warehouse, which ships the parcel but never responds to the first request for each key.
async fn parcel(
    State(requests): SharedRequests,
    headers: HeaderMap,
    Json(parcel): Json<Value>,
) -> StatusCode {
    let is_new = requests
        .lock()
        .unwrap()
        .done
        .insert(key(&headers), parcel)
        .is_none();
    if is_new {
        pending::<()>().await;
    }
    StatusCode::OK
}

fn key(headers: &HeaderMap) -> String {
    headers["idempotency-key"].to_str().unwrap().to_owned()
}
