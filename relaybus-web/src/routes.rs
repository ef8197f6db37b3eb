//! The routes. All of them except the assets and probes take an [`AuthorizedRequest`], which exists only for an
//! authenticated request.

use std::sync::Arc;

use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, IF_NONE_MATCH, SET_COOKIE};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::from_fn;
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::{any, get, post};
use axum::{Form, Router};
use relaybus::Error;
use relaybus::admin::{ActionRecord, Plan};
use relaybus::store::stable_hash;
use serde::Deserialize;

use crate::actions::{self, Operation};
use crate::assets::ASSETS;
use crate::request::{AuthorizedRequest, parameters, status_of, unpacked};
use crate::site::Site;
use crate::view::frame::{Page, frame};
use crate::{api, api_errors, guard, input, pages, probes};

pub(crate) fn router<S: Clone + Send + Sync + 'static>(site: Site) -> Router<S> {
    let api = Router::new()
        .route("/payload", get(api::payload))
        .route("/save", get(api::save))
        .route("/api/v1/plan", post(api::plan))
        .route("/api/v1/act", post(api::act))
        .route("/api/v1/{question}", get(api::question))
        .route("/api/v1/{question}/{*unknown}", any(StatusCode::NOT_FOUND));
    let mut router = api
        .route_layer(from_fn(api_errors::as_json))
        .route("/plan", get(plan).post(plan))
        .route("/act", post(act))
        .route("/theme", post(theme))
        .route("/health", get(probes::health))
        .route("/ready", get(probes::ready));
    for path in pages::PATHS.into_iter().filter(|path| *path != "/plan") {
        router = router.route(path, get(page));
    }
    for asset in ASSETS.iter() {
        let headers = [
            (CONTENT_TYPE, asset.media),
            (CACHE_CONTROL, "max-age=31536000, immutable"),
        ];
        router = router.route(&asset.path, get((headers, asset.text)));
    }
    router
        .route_layer(from_fn(guard::finish))
        .with_state(Arc::new(site))
}

/// Redirects to an address that has the plan's id and the page that led to it. A reload or the Back button then shows the
/// same plan, which runs only once. An action that is too long for an address is posted.
async fn plan(mut request: AuthorizedRequest, headers: HeaderMap, form: String) -> Response {
    request.form = parameters(&form);
    if !request.may_act() || request.text("plan").is_some() {
        return page(request, headers).await;
    }
    let mut id = [0; 16];
    if getrandom::fill(&mut id).is_err() {
        return (
            StatusCode::SERVICE_UNAVAILABLE,
            "The operating system gave no random numbers.",
        )
            .into_response();
    }
    let mut link = request.but("plan", format!("{:032x}", u128::from_le_bytes(id)));
    if let (None, Some(from)) = (request.text("back"), request.origin()) {
        link = link.with("back", from);
    }
    Redirect::temporary(&link.0).into_response()
}

async fn page(request: AuthorizedRequest, headers: HeaderMap) -> Response {
    let reading = request.site.overview().await;
    let (status, page) = match &reading.value {
        None => (StatusCode::SERVICE_UNAVAILABLE, pages::unread()),
        Some(overview) => match pages::page(&request, overview).await {
            Ok(page) => (StatusCode::OK, page),
            Err(error) => (status_of(&error), Page::failed(&request, &error)),
        },
    };
    let html = frame(&request, &reading, page);
    let tag = format!("\"{:016x}\"", stable_hash(&html));
    if status.is_success()
        && headers
            .get(IF_NONE_MATCH)
            .is_some_and(|known| *known == tag)
    {
        return (StatusCode::NOT_MODIFIED, [(ETAG, tag)]).into_response();
    }
    (status, [(ETAG, tag)], Html(html)).into_response()
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Confirmed {
    plan: String,
    reason: String,
    typed: String,
    continued: Option<u64>,
    abandoned: Option<u64>,
}

async fn act(request: AuthorizedRequest, Form(form): Form<Confirmed>) -> Response {
    match carry_out(&request, form).await {
        Ok(record) => {
            Redirect::to(&request.onward("/actions").with("done", record.number).0).into_response()
        }
        Err(error) => {
            let reading = request.site.overview().await;
            let html: String = frame(&request, &reading, Page::failed(&request, &error).still());
            (status_of(&error), Html(html)).into_response()
        }
    }
}

async fn carry_out(request: &AuthorizedRequest, form: Confirmed) -> Result<ActionRecord, Error> {
    actions::admit(request)?;
    let (to_type, operation) = if let Some(number) = form.abandoned {
        (None, Operation::Abandon(number))
    } else if let Some(number) = form.continued {
        let begun = request.admin.action(number).await?;
        (begun.number_to_type(), Operation::Continue(number))
    } else {
        let plan: Box<Plan> = unpacked("plan", &form.plan)?;
        (plan.number_to_type(), Operation::Begin(plan, form.reason))
    };
    if let Some(count) = to_type.filter(|count| input::count(&form.typed).ok() != Some(*count)) {
        return Err(Error::configuration(format!(
            "nothing was deleted: start again, and type `{count}` to confirm"
        )));
    }
    actions::act_for_page(request, operation).await
}

async fn theme(request: AuthorizedRequest) -> impl IntoResponse {
    let next = match request.theme {
        None => "dark",
        Some("dark") => "light",
        Some(_) => "",
    };
    let cookie = format!("relaybus-theme={next}; Path=/; Max-Age=31536000; HttpOnly; SameSite=Lax");
    let here = request
        .text("back")
        .filter(|back| request.page_at(back).is_some());
    (
        [(SET_COOKIE, cookie)],
        Redirect::to(here.unwrap_or(&request.to("/").0)),
    )
}
