//! Response times of the dashboard with a million deliveries and a thousand error groups.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use relaybus::admin::{Admin, HandlerId};
use relaybus::event::OrderingKey;
use relaybus::store::{
    AppendBatch, ClaimRequest, EventStore, HandlerSlots, SessionRequest, Settlement, TurnRequest,
    Verdict,
};
use relaybus::{BoxError, Error, observe::ErrorInfo};
use relaybus_web::{Access, Dashboard};
use tower::ServiceExt;

use crate::figures::{Figure, Outcome};
use crate::postgres::events::{event, id};

const HANDLERS: [&str; 4] = [
    "billing.invoice",
    "crm.sync",
    "mail.confirm",
    "search.index",
];
const TOKEN: &str = "the-token-of-this-benchmark-and-of-nobody-else";
const ROUNDS: usize = 5;

/// Events for four handlers; a quarter has one key, another quarter 10,000. One delivery of fifty is dead.
pub(crate) async fn fill<S: EventStore + Clone>(store: &S, smoke: bool) -> Result<(), BoxError> {
    store.setup().await?;
    let admin = Admin::over(store.clone());
    let (events, batch) = if smoke { (500, 10) } else { (250_000, 250) };
    let handlers: Arc<[_]> = HANDLERS.map(HandlerId::from_static).into();
    for first in (0..events).step_by(batch) {
        let (now, dies) = (admin.now().await?, first < events / 50);
        let one = |number| {
            let mut event = event(number, &handlers, now);
            let key = [Some(0), Some(number % 40_000), None, None][number % 4].filter(|_| !dies);
            event.envelope.key = key.map(|key| OrderingKey::stored(format!("key-{key}")));
            event
        };
        store
            .append_alone(&AppendBatch::new(
                (first..first + batch).map(one).collect(),
                now,
            ))
            .await?;
        if dies {
            bury(store, &admin, batch).await?;
        }
    }
    Ok(())
}

/// Buries `count` deliveries of each handler, each with another kind of error.
async fn bury(store: &impl EventStore, admin: &Admin, count: usize) -> Result<(), BoxError> {
    for handler in HANDLERS.map(HandlerId::from_static) {
        let now = admin.now().await?;
        let owner = format!("bench-{}", now.as_micros());
        let request =
            SessionRequest::new(owner, vec![handler.clone()], Duration::from_secs(60), now);
        let mut session = store.open_session(&request).await?;
        let (slots, mut kinds) = ([HandlerSlots::new(handler, count)], 0..count);
        while !kinds.is_empty() {
            let mut request = TurnRequest::new(now).claiming(ClaimRequest::new(&slots, count, 1));
            request.sweep = true;
            let runs = store.turn(&mut session, &request).await?.runs;
            let claimed = runs
                .into_iter()
                .flat_map(|run| run.deliveries)
                .zip(&mut kinds);
            let burials: Vec<_> = claimed
                .map(|(one, kind)| Settlement::new(one.lease, burial(kind)))
                .collect();
            store.settle(&mut session, &burials, now).await?;
        }
        store.close_session(session, now).await?;
    }
    Ok(())
}

fn burial(kind: usize) -> Verdict {
    // In letters, because numbers do not tell kinds apart.
    let name: String = kind
        .to_string()
        .bytes()
        .map(|digit| char::from(digit - b'0' + b'k'))
        .collect();
    let error = ErrorInfo::of(&Error::non_retryable(format!("service {name} is closed"))).to_json();
    Verdict::Bury {
        error,
        charge: true,
    }
}

/// Medians of each page: for the first viewer, who waits for the reading that all share, and for the next.
pub(crate) async fn measure(store: impl EventStore + Clone) -> Outcome {
    let delivery = format!("/delivery?id=crm.sync%23{}", id(200_000));
    let pages = [
        "/",
        "/handlers?id=crm.sync",
        "/deliveries",
        &delivery,
        "/dead",
        "/dead?handler=crm.sync",
        "/keys",
        "/workers",
        "/actions",
    ];
    let mut figures = Vec::new();
    for page in pages {
        let mut times: [Vec<Duration>; 2] = [Vec::new(), Vec::new()];
        for _ in 0..ROUNDS {
            let dashboard = dashboard(Admin::over(store.clone()));
            for times in &mut times {
                let began = Instant::now();
                open(&dashboard, page).await?;
                times.push(began.elapsed());
            }
        }
        for (times, viewer) in times.into_iter().zip(["first", "next"]) {
            let samples = times.iter().map(|time| time.as_secs_f64() * 1e3);
            let name = format!("{}: {page:.38}, {viewer}", store.name());
            figures.push(Figure::median(&name, samples, "ms"));
        }
    }
    store.close().await?;
    Ok(figures)
}

pub(crate) fn dashboard(admin: Admin) -> Router {
    Dashboard::new(admin).access(Access::bearer(TOKEN)).router()
}

pub(crate) async fn open(dashboard: &Router, page: &str) -> Result<(), BoxError> {
    let request = Request::get(page)
        .header("host", "localhost")
        .header("authorization", format!("Bearer {TOKEN}"));
    let response = dashboard
        .clone()
        .oneshot(request.body(Body::empty())?)
        .await?;
    if !response.status().is_success() {
        return Err(format!("`{page}` returned status {}", response.status()).into());
    }
    to_bytes(response.into_body(), usize::MAX).await?;
    Ok(())
}
