//! The JSON API under `/api/v1`, which returns the results of `relaybus::admin`, and the downloads of payloads and
//! dead letters.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use relaybus::Error;
use relaybus::admin::words::json_line;
use relaybus::admin::{Action, DeliveryStatus, Export, Plan};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::actions::{self, Operation};
use crate::reading::in_time;
use crate::request::{AuthorizedRequest, ROWS, SCAN_TIMEOUT, status_of};
use crate::site::KINDS;
use crate::subscriptions;

pub(crate) struct Failure(Arc<Error>);

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let body = json!({ "code": self.0.code(), "message": self.0.to_string() });
        (status_of(&self.0), Json(body)).into_response()
    }
}

type Answer = Result<Response, Failure>;

fn json(value: impl Serialize) -> Answer {
    Ok(Json(value).into_response())
}

pub(crate) async fn question(request: AuthorizedRequest) -> Answer {
    in_time(answer(&request)).await
}

async fn answer(request: &AuthorizedRequest) -> Answer {
    let (admin, after) = (&request.admin, request.text("after"));
    let handler = request.handler("handler").await?;
    match request.path.trim_start_matches("/api/v1/") {
        "overview" => json(request.site.overview().await.current().map_err(Failure)?),
        "figures" => json(
            admin
                .figures(
                    request
                        .duration("span")?
                        .unwrap_or(Duration::from_secs(3_600)),
                )
                .await?,
        ),
        "deliveries" => json(
            admin
                .deliveries_within(
                    &request.deliveries(admin.now().await?).await?,
                    ROWS,
                    SCAN_TIMEOUT,
                )
                .await?,
        ),
        "delivery" => json(
            admin
                .explain(
                    &admin
                        .resolve_known(&request.needed::<String>("id")?)
                        .await?,
                )
                .await?,
        ),
        "errors" => {
            let first = usize::from(request.value::<u16>("from")?.unwrap_or(0));
            json(admin.errors(handler.as_ref(), first..first + KINDS).await?)
        }
        "keys" => json(admin.held_keys(handler.as_ref(), after, ROWS).await?),
        "timeline" => json(admin.timeline(&request.needed_key().await?, after).await?),
        "timers" => json(admin.timers(after, ROWS).await?),
        "recurring" => json(admin.recurring().await?),
        "subscriptions" => {
            json(subscriptions::read(admin, &admin.workers().await?, handler.as_ref()).await?)
        }
        "actions" => json(admin.actions(request.value("before")?, ROWS).await?),
        "find" => json(
            admin
                .find_within(&request.needed::<String>("q")?, after, SCAN_TIMEOUT)
                .await?,
        ),
        _ => Ok(StatusCode::NOT_FOUND.into_response()),
    }
}

pub(crate) async fn plan(request: AuthorizedRequest, Json(action): Json<Action>) -> Answer {
    json(actions::plan(&request, action).await?)
}

#[derive(Deserialize)]
pub(crate) struct Confirmed {
    plan: Box<Plan>,
    #[serde(default)]
    reason: String,
}

pub(crate) async fn act(
    request: AuthorizedRequest,
    Json(Confirmed { plan, reason }): Json<Confirmed>,
) -> Answer {
    json(actions::act(&request, Operation::Begin(plan, reason)).await?)
}

pub(crate) async fn payload(request: AuthorizedRequest) -> Answer {
    let event = request.admin.events(&[request.needed("id")?]).await?.pop();
    Ok(event
        .and_then(|event| event.payload)
        .ok_or(StatusCode::NOT_FOUND)
        .into_response())
}

/// Streams dead letters with their events as JSON lines, reading a few at a time.
pub(crate) async fn save(request: AuthorizedRequest) -> Answer {
    let mut query = request.deliveries(request.admin.now().await?).await?;
    (query.status, query.retrying) = (Some(DeliveryStatus::Dead), false);
    // Once the answer has begun, an error can only cut it off.
    request.admin.deliveries(&query, 1).await?;
    let lines = futures_util::stream::try_unfold(request.admin.export(query), lines);
    let headers = [
        (CONTENT_TYPE, "application/x-ndjson"),
        (
            CONTENT_DISPOSITION,
            "attachment; filename=dead-letters.jsonl",
        ),
    ];
    Ok((headers, Body::from_stream(lines)).into_response())
}

async fn lines(mut export: Export) -> Result<Option<(String, Export)>, Error> {
    let batch = export.next_batch().await?;
    Ok(batch.map(|batch| (batch.iter().flat_map(json_line).collect(), export)))
}
