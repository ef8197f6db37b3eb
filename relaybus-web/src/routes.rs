//! The routes. All of them except the assets and probes take a [`Visit`], which exists only for an authenticated
//! request.

use std::sync::Arc;

use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, IF_NONE_MATCH, SET_COOKIE};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::from_fn;
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use axum::{Form, Router};
use relaybus::Error;
use relaybus::admin::{ActionRecord, Plan};
use relaybus::store::stable_hash;
use serde::Deserialize;

use crate::assets::ASSETS;
use crate::deeds::{self, Deed};
use crate::site::Site;
use crate::view::frame::{Page, frame};
use crate::visit::{Visit, status_of, unpacked};
use crate::{api, guard, pages, probes};

pub(crate) fn router<S: Clone + Send + Sync + 'static>(site: Site) -> Router<S> {
    let mut router = Router::new()
        .route("/act", post(act))
        .route("/theme", post(theme))
        .route("/payload", get(api::payload))
        .route("/save", get(api::save))
        .route("/api/v1/plan", post(api::plan))
        .route("/api/v1/act", post(api::act))
        .route("/api/v1/{question}", get(api::question))
        .route("/health", get(probes::health))
        .route("/ready", get(probes::ready));
    for path in pages::PATHS {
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

async fn page(visit: Visit, headers: HeaderMap) -> Response {
    let reading = visit.site.overview().await;
    let (status, page) = match &reading.value {
        None => (StatusCode::SERVICE_UNAVAILABLE, pages::unread()),
        Some(overview) => match pages::page(&visit, overview).await {
            Ok(page) => (StatusCode::OK, page),
            Err(error) => (status_of(&error), Page::failed(&error)),
        },
    };
    let html = frame(&visit, &reading, page);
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

async fn act(visit: Visit, Form(form): Form<Confirmed>) -> Response {
    match carry_out(&visit, form).await {
        Ok(record) => {
            Redirect::to(&visit.to("/actions").with("done", record.number).0).into_response()
        }
        Err(error) => {
            let reading = visit.site.overview().await;
            (
                status_of(&error),
                Html(frame(&visit, &reading, Page::failed(&error).still())),
            )
                .into_response()
        }
    }
}

async fn carry_out(visit: &Visit, form: Confirmed) -> Result<ActionRecord, Error> {
    deeds::admit(visit)?;
    let (to_type, deed) = if let Some(number) = form.abandoned {
        (None, Deed::Abandon(number))
    } else if let Some(number) = form.continued {
        let begun = visit.admin.action(number).await?;
        (begun.number_to_type(), Deed::Continue(number))
    } else {
        let plan: Box<Plan> = unpacked("plan", &form.plan)?;
        (plan.number_to_type(), Deed::Begin(plan, form.reason))
    };
    if let Some(count) = to_type.filter(|count| count.to_string() != form.typed) {
        return Err(Error::configuration(format!(
            "nothing was deleted: go back and type `{count}` to confirm"
        )));
    }
    deeds::act(visit, deed).await
}

async fn theme(visit: Visit) -> impl IntoResponse {
    let next = match visit.theme {
        None => "dark",
        Some("dark") => "light",
        Some(_) => "",
    };
    let cookie = format!("relaybus-theme={next}; Path=/; Max-Age=31536000; HttpOnly; SameSite=Lax");
    let back = visit.text("back").filter(|back| {
        let is_ours = pages::PATHS
            .iter()
            .any(|path| back.split('?').next() == Some(&visit.to(path).0));
        is_ours && back.bytes().all(|byte| byte.is_ascii_graphic())
    });
    (
        [(SET_COOKIE, cookie)],
        Redirect::to(back.unwrap_or(&visit.to("/").0)),
    )
}
