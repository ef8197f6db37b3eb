//! HTTP tests of the dashboard: authentication, access levels, and an unavailable store. The
//! browser tests are in `relaybus-cli`.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

#[path = "http/incidents.rs"]
mod incidents;
#[path = "http/operators.rs"]
mod operators;
#[path = "http/plans.rs"]
mod plans;
#[path = "http/rate_limits.rs"]
mod rate_limits;
#[path = "http/recurring.rs"]
mod recurring;
#[path = "http/releases.rs"]
mod releases;
#[path = "http/subscriptions.rs"]
mod subscriptions;
#[path = "http/timers.rs"]
mod timers;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::ConnectInfo;
use axum::http::{HeaderMap, Request};
use axum::{Extension, Router};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use relaybus::admin::{Actor, Admin, Level};
use relaybus::clock::Timestamp;
use relaybus::store::{Intercepted, Interceptor, Outbox};
use relaybus::{Envelope, Error, Event, Handler, MemoryStore, RelayBus};
use relaybus_web::{Access, Dashboard};
use tower::ServiceExt;

const TOKEN: &str = "authorization: Bearer act";
const LOOK: &str = "authorization: Bearer look";
const MARIA: &str = "authorization: Basic bWFyaWE6b3Blbg==";
const JSON: &str = "content-type: application/json";
const FORM: &str = "content-type: application/x-www-form-urlencoded";
const PAUSE: &str = r#"{"do":"pause","handler":"mail"}"#;
/// The dashboard's read-only paths, separated by spaces. The first is the overview, whose path is
/// empty.
const READABLE: &str = " /handlers /handlers?id=mail&span=90d /figures /deliveries?status=dead /delivery?id=mail%23e-1 \
    /dead /dead?handler=mail /keys /timeline?key=k /api/v1/timeline?key=k /workers /find?q=e-1 /actions /save /api/v1/overview /api/v1/figures /api/v1/keys \
    /api/v1/deliveries?status=dead /api/v1/delivery?id=mail%23e-1 /api/v1/errors /api/v1/actions /api/v1/find?q=e-1 \
    /subscriptions /api/v1/subscriptions /timers /api/v1/timers";

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("user.joined.v1")]
struct Joined {
    about: Box<serde_json::value::RawValue>,
}

/// A bus with one dead letter, whose error quotes its payload.
async fn bus() -> RelayBus<MemoryStore> {
    let refuses = |_: Envelope<Joined>, _| async {
        Err::<(), _>(Error::non_retryable("nightingale of 'Leipzig' is unknown"))
    };
    let bus = RelayBus::builder(MemoryStore::new())
        .handler(Handler::new("mail", refuses))
        .build()
        .unwrap();
    let about = r#"[{"city":"Leipzig","limit":12500.00,"nickName":{"is":"nightingale"}},
        "{\"password\":\"nightingale\"}"]"#;
    let about = serde_json::from_str(about).unwrap();
    bus.publish_detached(Joined { about })
        .id("e-1")
        .await
        .unwrap();
    bus.drain().await.unwrap();
    bus
}

fn dashboard(admin: Admin) -> Dashboard<Access> {
    let access = Access::bearer("act")
        .or(Access::bearer("read").at_most(Level::Read))
        .or(Access::bearer("look").at_most(Level::Look))
        .or(Access::bearer(""))
        .or(Access::basic("maria", "open"))
        .or(Access::header("x-user").only_from([10, 0, 0, 1].into()))
        .or(Access::from_extension::<Actor>());
    Dashboard::new(admin)
        .access(access)
        .hosts(["orders.example"])
        .hide(["nickname"])
}

/// Sends a request to the router, nested under `/ops`. Uses `POST` if there is a body. Follows the redirect that
/// gives a plan its id.
async fn ask(
    router: &Router,
    path: &str,
    headers: &[&str],
    sent: &str,
) -> (u16, String, HeaderMap) {
    let method = if sent.is_empty() { "GET" } else { "POST" };
    let mut request = Request::builder()
        .method(method)
        .uri(format!("http://orders.example/ops{path}"));
    for (name, value) in headers.iter().filter_map(|line| line.split_once(": ")) {
        request = request.header(name, value);
    }
    let request = request.body(Body::from(sent.to_owned())).unwrap();
    let nested = Router::new().nest("/ops", router.clone());
    let (head, body) = nested.oneshot(request).await.unwrap().into_parts();
    if head.status == 307 {
        let location: &str = head.headers["location"].to_str().unwrap();
        return Box::pin(ask(
            router,
            location.strip_prefix("/ops").unwrap(),
            headers,
            sent,
        ))
        .await;
    }
    let body = String::from_utf8(to_bytes(body, usize::MAX).await.unwrap().into()).unwrap();
    (head.status.as_u16(), body, head.headers)
}

async fn page(router: &Router, path: &str) -> String {
    ask(router, path, &[TOKEN], "").await.1
}

#[tokio::test]
async fn only_authenticated_users_get_access() {
    let router = &dashboard(bus().await.admin()).router();
    for path in READABLE.split(' ').chain(["/plan", "/payload?id=e-1"]) {
        for wrong in [
            "",
            "authorization: Bearer ",
            "authorization: Bearer ac",
            "authorization: Basic act",
            "x-user: maria",
        ] {
            assert_eq!(ask(router, path, &[wrong], "").await.0, 401, "{path}");
        }
        assert_eq!(ask(router, path, &[TOKEN, "host: a.test"], "").await.0, 421);
    }
    let from = |peer: &str| {
        router
            .clone()
            .layer(Extension(ConnectInfo(peer.parse::<SocketAddr>().unwrap())))
    };
    for (router, headers, status) in [
        (router.clone(), &[MARIA, "host: [::1]:80"][..], 200),
        (
            router.clone().layer(Extension(Actor::new("maria"))),
            &[],
            200,
        ),
        (from("10.0.0.1:1"), &["x-user: maria"], 200),
        (from("10.0.0.1:1"), &["x-user: root", "x-user: maria"], 401),
        (from("10.0.0.2:1"), &["x-user: maria"], 401),
    ] {
        let (answer, page, _) = ask(&router, "", headers, "").await;
        assert_eq!(
            (answer, page.contains("<b>maria</b> (full access)")),
            (status, status == 200),
            "{headers:?}"
        );
    }
}

/// Tests read-only access and cross-site requests. Also checks that a resubmitted action runs only once.
#[tokio::test]
async fn unauthorized_admin_actions_are_rejected() {
    let admin = bus().await.admin();
    let router = &dashboard(admin.clone()).router();
    let read_only = &dashboard(admin.clone()).read_only().router();
    let plan = ask(router, "/api/v1/plan", &[TOKEN, JSON], PAUSE).await.1;
    let json = format!(r#"{{"plan":{plan}}}"#);
    let form = format!("plan={}", BASE64_URL_SAFE_NO_PAD.encode(&plan));
    for (router, who, from) in [
        (router, "authorization: Bearer read", ""),
        (read_only, TOKEN, ""),
        (router, MARIA, ""),
        (router, MARIA, "sec-fetch-site: same-site"),
        (router, MARIA, "origin: null"),
        (router, TOKEN, "origin: http://orders.example:81"),
    ] {
        for (path, media, body) in [
            ("/api/v1/plan", JSON, PAUSE),
            ("/api/v1/act", JSON, &json),
            ("/plan", FORM, "dead=0s"),
            ("/act", FORM, &form),
            ("/act", FORM, "continued=1"),
            ("/act", FORM, "abandoned=1"),
        ] {
            assert_eq!(
                ask(router, path, &[who, from, media], body).await.0,
                403,
                "{path} {who} {from}"
            );
        }
    }
    assert_eq!(admin.actions(None, 9).await.unwrap(), []);
    assert!(!page(read_only, "/dead").await.contains("/plan"));
    for _ in 0..2 {
        let own = [MARIA, "origin: https://orders.example", FORM];
        let done = ask(router, "/act", &own, &form).await;
        assert_eq!(done.2["location"], "/ops/actions?done=1");
    }
    assert!(page(router, "").await.contains("is paused"));
    assert!(page(router, "/plan?continue=1").await.contains("Paused"));
    let misspelt = PAUSE.replace('}', r#","Key":"k"}"#);
    let refused = ask(router, "/api/v1/plan", &[TOKEN, JSON], &misspelt).await;
    assert_eq!(refused.0, 422);
}

/// Also checks that view-only users see no payloads.
#[tokio::test]
async fn redacted_fields_appear_in_no_response_or_log() {
    let router = &dashboard(bus().await.admin()).router();
    let file = tempfile::NamedTempFile::new().unwrap();
    // Use a global subscriber. With a thread-local one, other tests could make `tracing` cache a log call as disabled.
    tracing_subscriber::fmt()
        .with_max_level(tracing::Level::TRACE)
        .with_writer(file.reopen().unwrap())
        .init();
    for path in READABLE.split(' ') {
        for (who, never) in [(TOKEN, "nightingale"), (LOOK, "Leipzig")] {
            let (status, body, headers) = ask(router, path, &[who], "").await;
            assert!(status == 200 && !body.contains(never), "{path}: {body}");
            assert!(
                headers["content-security-policy"]
                    .as_bytes()
                    .starts_with(b"default-src 'none'")
            );
            assert_eq!(headers["cache-control"], "no-store");
        }
    }
    for path in [
        "/delivery?id=mail%23e-1",
        "/payload?id=e-1",
        "/save",
        "/api/v1/find?q=Leipzig",
    ] {
        let body = page(router, path).await;
        assert!(
            body.contains("12500.00") && !body.contains("nightingale"),
            "{path}: {body}"
        );
        assert!(!ask(router, path, &[LOOK], "").await.1.contains("12500.00"));
    }
    assert!(
        page(router, "/find?q=nightingale")
            .await
            .contains("No events were found")
    );
    let lines = std::fs::read_to_string(&file).unwrap();
    let ours: String = lines
        .lines()
        .filter(|line| line.contains("relaybus_web"))
        .collect();
    assert!(ours.contains("/find") && !ours.contains("nightingale") && !ours.contains("e-1"));
}

#[tokio::test]
async fn malformed_query_parameters_cause_no_server_error_or_html_injection() {
    let router = &dashboard(bus().await.admin()).router();
    for path in READABLE.replace("/save", "/plan").split(' ') {
        for value in [
            "%00%ff%3Ci%3E",
            "0s",
            "18446744073709551615",
            "mail%23%C3%A9",
        ] {
            for name in
                "id after span since error handler q action event dead before backfill unsubscribe"
                    .split(' ')
            {
                let path = format!("{}?{name}={value}", path.split('?').next().unwrap());
                let (status, body, _) = ask(router, &path, &[TOKEN], "").await;
                assert!(matches!(status, 200 | 400), "{path}: {status}");
                assert!(path.contains("api") || !body.contains("<i>"), "{path}");
            }
        }
    }
    let back = ask(router, "/theme?back=//elsewhere.example", &[TOKEN], "x").await;
    assert_eq!(back.2["location"], "/ops");
}

/// Can make a store hang. It counts dashboard refreshes by counting calls of `server_time`.
#[derive(Default)]
struct Watched(AtomicUsize, AtomicBool);

impl Interceptor for Watched {
    async fn server_time(&self, _: &dyn Outbox) -> relaybus::Result<Option<Timestamp>> {
        let (readings, hangs) = (&self.0, &self.1);
        readings.fetch_add(1, SeqCst);
        if hangs.load(SeqCst) {
            std::future::pending().await
        } else {
            Ok(None)
        }
    }
}

/// All viewers share one cached copy.
#[tokio::test(start_paused = true)]
async fn the_cached_overview_page_is_served_while_the_store_hangs() {
    let store = Intercepted::new(bus().await.store().clone(), Watched::default());
    let Watched(readings, hangs) = &*store;
    let router = &dashboard(Admin::over(store.clone())).router();
    let viewers =
        futures_util::future::join_all((0..20).map(|_| ask(router, "", &[TOKEN], ""))).await;
    let known = format!("if-none-match: {}", viewers[0].2["etag"].to_str().unwrap());
    assert_eq!(ask(router, "", &[TOKEN, &known], "").await.0, 304);
    assert_eq!(readings.load(SeqCst), 1);
    for is_away in [true, false] {
        hangs.store(is_away, SeqCst);
        for _ in 0..2 {
            tokio::time::advance(Duration::from_secs(60)).await;
            page(router, "").await;
        }
        let page = page(router, "").await;
        assert!(page.contains("has 1 dead letter"));
        assert_eq!(page.contains("class=\"stale\""), is_away);
        assert_eq!(page.contains("RELAYBUS_ERROR"), is_away);
        assert_eq!(ask(router, "/ready", &[], "").await.0 == 503, is_away);
    }
}

#[tokio::test]
async fn a_store_without_tables_shows_the_setup_command() {
    let folder = tempfile::tempdir().unwrap();
    let store = relaybus_stores::SqliteStore::open(folder.path().join("new.db"))
        .await
        .unwrap();
    let (status, page, _) = ask(&dashboard(Admin::over(store)).router(), "", &[TOKEN], "").await;
    assert!(status == 503 && page.contains("relaybus setup"), "{page}");
    assert!(!folder.path().join("new.db").exists());
}

#[tokio::test]
async fn health_probes_answer_anonymous_callers_without_details() {
    let bus = bus().await;
    let router = &dashboard(bus.admin()).probes(&bus).router();
    assert_eq!(ask(router, "/health", &[], "").await.0, 503);
    bus.start().await.unwrap();
    let (status, body, _) = ask(router, "/health", &[], "").await;
    assert_eq!((status, body.as_str()), (200, ""));
    assert!(page(router, "/health").await.contains(r#""dead":1"#));
}

#[cfg(feature = "prometheus")]
#[tokio::test]
async fn the_metrics_route_serves_a_prometheus_registry() {
    let registry = prometheus::Registry::new();
    let gauge = prometheus::IntGauge::new("orders", "Orders").unwrap();
    registry.register(Box::new(gauge)).unwrap();
    assert!(
        page(&relaybus_web::metrics(registry), "/metrics")
            .await
            .contains("orders 0")
    );
}

#[tokio::test]
async fn cached_error_messages_are_redacted_according_to_the_access_level_of_the_viewer() {
    let router = &dashboard(bus().await.admin()).router();
    for path in ["/dead", "/handlers?id=mail"] {
        for who in [LOOK, TOKEN, LOOK] {
            let page = ask(router, path, &[who], "").await.1;
            assert_eq!(page.contains("Leipzig"), who == TOKEN, "{path}, {who}");
        }
    }
}

/// The delivery page also indents the nested JSON, whereas the raw payload keeps it as a string.
#[tokio::test]
async fn json_nested_in_a_payload_string_is_redacted() {
    let bus = bus().await;
    let about = r#"["{\"tag\":\"<i>\",\"token\":\"nightingale\"}","{broken","12"]"#;
    let event = Joined {
        about: serde_json::from_str(about).unwrap(),
    };
    bus.publish_detached(event).id("e-2").await.unwrap();
    let router = &dashboard(bus.admin()).router();
    let shown = page(router, "/delivery?id=mail%23e-2").await;
    assert_eq!(shown.matches("JSON in a string").count(), 1, "{shown}");
    for part in [
        r#"<br>      <span class="j-k">&quot;tag&quot;</span>"#,
        "&lt;i&gt;",
        "&quot;{broken&quot;",
        "&quot;12&quot;",
    ] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    assert!(!shown.contains("nightingale"), "{shown}");
    let raw = page(router, "/payload?id=e-2").await;
    assert!(
        raw.contains(&about.replace("nightingale", "[hidden]")),
        "{raw}"
    );
}
