//! Mistyped names, bulk actions, proxies and the form of API errors.

use axum::Router;
use axum::body::Body;
use axum::http::Request;
use relaybus::admin::{Action, Actor, Admin, DeadLetters, HandlerId};
use relaybus::{BoxError, Envelope, EventBatch, Handler, MemoryStore, RelayBus, RetryPolicy};
use serde_json::{Value, json};
use tower::ServiceExt;

use super::{
    BASE64_URL_SAFE_NO_PAD, Duration, Engine, JSON, Joined, LOOK, PAUSE, TOKEN, ask, bus,
    dashboard, page,
};

#[tokio::test]
async fn a_mistyped_handler_id_is_an_error_on_every_endpoint() {
    let router: &Router = &dashboard(bus().await.admin()).router();
    let paths: &str = "/handlers?id=maill /figures?id=maill /deliveries?handler=maill /dead?handler=maill /keys?handler=maill \
        /save?handler=maill /delivery?id=maill%23e-1 /plan?backfill=maill /api/v1/errors?handler=maill \
        /api/v1/deliveries?handler=maill /api/v1/delivery?id=maill%23e-1 /api/v1/subscriptions?handler=maill";
    let pause: String = PAUSE.replace("mail", "maill");
    for (path, body) in paths
        .split(' ')
        .map(|path| (path, ""))
        .chain([("/api/v1/plan", pause.as_str())])
    {
        let (status, text, _) = ask(router, path, &[TOKEN, JSON], body).await;
        assert!(
            status == 400 && text.contains("did you mean `mail`?"),
            "{path}: {status} {text}"
        );
    }
    assert_eq!(
        ask(
            router,
            "/api/v1/plan?allowUnknownHandler=true",
            &[TOKEN, JSON],
            &pause
        )
        .await
        .0,
        200
    );
}

#[tokio::test]
async fn every_error_of_the_api_is_json() {
    let router: &Router = &dashboard(bus().await.admin()).router();
    let large: String = " ".repeat(3 << 20);
    for (path, headers, body, expected) in [
        ("/api/v1/plan", &[TOKEN, JSON][..], r#"{"do":"retry"}"#, 422),
        ("/api/v1/plan", &[TOKEN, JSON], "{", 400),
        ("/api/v1/plan", &[TOKEN, JSON], &large, 413),
        ("/api/v1/plan", &[TOKEN], PAUSE, 415),
        ("/api/v1/plan", &[LOOK, JSON], PAUSE, 403),
        ("/api/v1/plan", &[TOKEN], "", 405),
        ("/api/v1/overview", &[], "", 401),
        ("/api/v1/overview", &[TOKEN, "host: a.test"], "", 421),
        ("/api/v1/nothing", &[TOKEN], "", 404),
        ("/api/v1/overview/more", &[TOKEN], "", 404),
        ("/api/v1/deliveries?since=30", &[TOKEN], "", 400),
    ] {
        let (status, text, _) = ask(router, path, headers, body).await;
        let error: Value = serde_json::from_str(&text).unwrap_or_default();
        assert!(
            status == expected && error["code"].is_string() && error["message"].is_string(),
            "{path}: {status} {text}"
        );
    }
}

#[tokio::test]
async fn links_include_the_path_prefix_of_a_reverse_proxy() {
    let bus = bus().await;
    let (plain, fixed): (Router, Router) = (
        dashboard(bus.admin()).router(),
        dashboard(bus.admin()).base_path("shop/").router(),
    );
    for (router, header, prefix) in [
        (&plain, "x-forwarded-prefix: /shop/", "/shop/ops"),
        (&fixed, "x-forwarded-prefix: /other", "/shop/ops"),
        (&plain, "x-forwarded-prefix: //a.test\\", "/a.test%5C/ops"),
    ] {
        let text: String = ask(router, "/dead", &[TOKEN, header], "").await.1;
        let links = [" href=\"", " src=\"", " action=\""]
            .into_iter()
            .flat_map(|name| text.split(name).skip(1));
        let links: Vec<&str> = links.filter(|link| !link.starts_with('#')).collect();
        assert!(
            links.len() > 10 && links.iter().all(|link| link.starts_with(prefix)),
            "{text}"
        );
    }
    let request = Request::get("http://localhost/ops/").header("authorization", "Bearer act");
    let nested: Router = Router::new().nest_service("/ops", plain);
    assert_eq!(
        nested
            .oneshot(request.body(Body::empty()).unwrap())
            .await
            .unwrap()
            .status(),
        200
    );
}

#[tokio::test]
async fn discarding_dead_letters_never_silently_ignores_a_filter() {
    let router: &Router = &dashboard(bus().await.admin()).router();
    let discard = Action::Discard {
        selection: DeadLetters::of(HandlerId::from_static("mail")),
    };
    let path: String = format!(
        "/plan?action={}",
        BASE64_URL_SAFE_NO_PAD.encode(serde_json::to_vec(&discard).unwrap())
    );
    assert_eq!(
        ask(router, &format!("{path}&first=1"), &[TOKEN], "")
            .await
            .0,
        400
    );
    assert!(
        page(router, &format!("{path}&message=UNKNOWN"))
            .await
            .contains("1 dead letter of mail")
    );
    // Filtering by a redacted value must match nothing, or a user could confirm a guess of that value.
    assert!(
        page(router, &format!("{path}&message=nightingale"))
            .await
            .contains("0 dead letters of mail")
    );
}

/// Starts a bus with seven deliveries that wait for a retry. One has the key `u6`.
async fn retrying() -> RelayBus<MemoryStore> {
    let long = Duration::from_secs(3_000 * 86_400);
    let fails =
        |_: Envelope<Joined>, _| async { Err::<(), BoxError>("the partner is down".into()) };
    let policy = RetryPolicy {
        attempts: None,
        initial_delay: long,
        factor: 1.0,
        max_delay: long,
    };
    let bus = RelayBus::builder(MemoryStore::new())
        .retry(policy)
        .handler(Handler::new("mail", fails))
        .build()
        .unwrap();
    let joined = |_| Joined {
        about: serde_json::from_str("1").unwrap(),
    };
    bus.publish_all_detached((0..6).map(joined).collect::<EventBatch>())
        .await
        .unwrap();
    bus.publish_detached(joined(6)).key("u6").await.unwrap();
    bus.drain().await.unwrap();
    bus.start().await.unwrap();
    bus
}

#[tokio::test]
async fn the_overview_reports_retrying_deliveries_until_an_operator_dead_letters_them() {
    let bus = retrying().await;
    let router: &Router = &dashboard(bus.admin()).router();
    let overview =
        async || serde_json::from_str::<Value>(&page(router, "/api/v1/overview").await).unwrap();
    assert!(
        page(router, "/timeline?key=u6")
            .await
            .contains(">retrying<")
    );
    let before: Value = overview().await;
    assert_eq!(
        (
            &before["totals"]["retrying"]["count"],
            before["needs"].as_array().unwrap().len()
        ),
        (&json!(7), 1)
    );
    assert!(
        page(router, "/deliveries?status=retrying&handler=mail")
            .await
            .contains("Run all now…")
    );

    let action: &str =
        r#"{"do":"giveUpRetries","selection":{"handler":"mail","message":"partner"}}"#;
    let packed: String = BASE64_URL_SAFE_NO_PAD.encode(action);
    let preview: String = page(router, &format!("/plan?action={packed}")).await;
    let releasing: Action = serde_json::from_str::<Action>(action).unwrap().release();
    let action: &str = &serde_json::to_string(&releasing).unwrap();
    let link: String = BASE64_URL_SAFE_NO_PAD.encode(action);
    assert!(preview.contains(&link), "{preview}");
    let plan: String = ask(router, "/api/v1/plan", &[TOKEN, JSON], action).await.1;
    let record: String = ask(
        router,
        "/api/v1/act",
        &[TOKEN, JSON],
        &format!("{{\"plan\":{plan}}}"),
    )
    .await
    .1;
    assert!(record.contains("7 dead-lettered"), "{record}");
    assert!(
        !ask(router, "/api/v1/actions", &[LOOK], "")
            .await
            .1
            .contains("partner")
    );
    let after: Value = overview().await;
    assert_eq!(
        [
            &after["totals"]["retrying"]["count"],
            &after["totals"]["dead"]["count"]
        ],
        [0, 7]
    );
    assert!(page(router, "/handlers").await.contains("has dead letters"));
    bus.stop().await.unwrap();
}

#[tokio::test]
async fn the_overview_preserves_backticks_in_an_operators_name_and_pause_reason() {
    let admin: Admin = bus().await.admin();
    let pause: Action = serde_json::from_str(PAUSE).unwrap();
    let plan = admin.plan(pause).await.unwrap();
    admin
        .act(plan, &Actor::new("a`b`"), "see `<i>`")
        .await
        .unwrap();
    let overview: String = page(&dashboard(admin).router(), "").await;
    for expected in ["Paused by a`b` at", "“see `&lt;i&gt;`”"] {
        assert!(overview.contains(expected), "{expected}: {overview}");
    }
}
