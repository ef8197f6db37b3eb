//! Listing subscriptions, unsubscribing and backfilling in the dashboard.

use std::time::Duration;

use axum::Router;
use relaybus::admin::{Admin, NeedKind};
use relaybus::{DispatcherOptions, Envelope, Error, Event, Handler, MemoryStore, RelayBus};
use serde_json::Value;

use crate::operators::{before, follow};
use crate::{FORM, LOOK, TOKEN, ask, dashboard, page};

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("parcel.shipped.v1")]
struct Shipped {}

/// Builds a worker whose long poll interval makes a backfill wait 20 seconds before it scans events.
fn worker(store: &MemoryStore, id: &str) -> RelayBus<MemoryStore> {
    let handle = |_: Envelope<Shipped>, _| async { Ok::<(), Error>(()) };
    RelayBus::builder(store.clone())
        .dispatcher(DispatcherOptions::default().poll_interval("10s"))
        .handler(Handler::new(id, handle))
        .build()
        .unwrap()
}

async fn publish_without_handlers(store: &MemoryStore) {
    let publisher = RelayBus::builder(store.clone()).build().unwrap();
    publisher.publish_detached(Shipped {}).await.unwrap();
}

/// Submits the form of a confirmation page, and returns the page that the dashboard redirects to.
pub(crate) async fn confirm(router: &Router, plan_page: &str) -> String {
    let (_, rest) = plan_page.split_once(r#"name="plan" value=""#).unwrap();
    let form: String = format!("plan={}", rest.split('"').next().unwrap());
    let address: String = before(plan_page, r#"name="plan""#, "action");
    let path: &str = address.strip_prefix("/ops").unwrap();
    let (status, body, headers) = ask(router, path, &[TOKEN, FORM], &form).await;
    assert_eq!(status, 303, "{body}");
    let location: &str = headers["location"].to_str().unwrap();
    page(router, location.strip_prefix("/ops").unwrap()).await
}

async fn advance_until(is_done: impl AsyncFn() -> bool) {
    for _ in 0..600 {
        if is_done().await {
            return;
        }
        tokio::time::advance(Duration::from_secs(1)).await;
    }
    unreachable!("the condition did not hold within ten minutes of virtual time");
}

async fn assert_listed_as_text(router: &Router) {
    for path in ["/subscriptions", "/handlers?id=%3Ci%3Eold"] {
        for who in [TOKEN, LOOK] {
            let html: String = ask(router, path, &[who], "").await.1;
            assert!(
                html.contains("parcel.shipped.v1") && html.contains("no worker"),
                "{html}"
            );
            assert!(
                html.contains("&lt;i&gt;old") && !html.contains("<i>"),
                "{html}"
            );
            assert_eq!(html.contains("Unsubscribe…"), who == TOKEN, "{path}");
        }
    }
}

/// Also checks that the handler id is HTML-escaped.
#[tokio::test]
async fn only_users_with_full_access_can_unsubscribe_a_removed_handler() {
    let store = MemoryStore::new();
    let retired = worker(&store, "<i>old");
    retired.start().await.unwrap();
    retired.stop().await.unwrap();
    let admin: Admin = retired.admin();
    let router: &Router = &dashboard(admin.clone()).router();

    let listed: Value = serde_json::from_str(&page(router, "/api/v1/subscriptions").await).unwrap();
    assert_eq!(listed[0]["handler"], "<i>old");
    assert_eq!(listed[0]["eventType"], "parcel.shipped.v1");
    assert_eq!(listed[0]["isReady"], true);
    assert_eq!(listed[0]["workers"], serde_json::json!([]));
    assert_eq!(
        page(
            router,
            "/api/v1/subscriptions?handler=other&allowUnknownHandler=true"
        )
        .await,
        "[]"
    );
    assert!(
        !page(router, "/subscriptions")
            .await
            .contains("Unsubscribe…"),
        "every worker may only be down"
    );
    let other = RelayBus::builder(store.clone())
        .durable_subscriptions(false)
        .handler(Handler::raw("other", ["other.v1"], async |_, _| ()))
        .build()
        .unwrap();
    other.start().await.unwrap();
    while admin.overview().await.unwrap().totals.workers == 0 {
        tokio::task::yield_now().await;
    }
    // A dashboard caches its overview, so create a new dashboard after each change to the store.
    let router: &Router = &dashboard(admin.clone()).router();
    assert_listed_as_text(router).await;

    publish_without_handlers(&store).await;
    let router: &Router = &dashboard(admin.clone()).router();
    let overview: String = page(router, "").await;
    assert!(
        overview.contains("View handler") && !overview.contains("Unsubscribe…"),
        "{overview}"
    );
    assert!(
        page(router, "/handlers?id=%3Ci%3Eold")
            .await
            .contains("Delete its deliveries…")
    );
    let path: &str = "/plan?unsubscribe=%3Ci%3Eold&type=parcel.shipped.v1";
    assert_eq!(ask(router, path, &[LOOK], "").await.0, 403);
    assert!(
        page(router, path)
            .await
            .contains("the handler keeps 1 delivery")
    );
    let plan: String = page(router, &format!("{path}&discard=true")).await;
    assert!(
        plan.contains("--type parcel.shipped.v1 --discard"),
        "{plan}"
    );
    let done: String = confirm(router, &plan).await;
    assert!(
        done.contains("1 subscription removed and 1 delivery discarded"),
        "{done}"
    );
    assert_eq!(admin.subscriptions().await.unwrap(), []);
    assert!(
        page(router, "/subscriptions")
            .await
            .contains("No subscriptions.")
    );
}

#[tokio::test]
async fn a_subscribed_handler_without_a_worker_is_counted_and_can_be_paused() {
    let bus = worker(&MemoryStore::new(), "mail");
    bus.start().await.unwrap();
    bus.stop().await.unwrap();
    let router: &Router = &dashboard(bus.admin()).router();
    let overview: String = page(router, "").await;
    let count: &str = r#"Handlers <span class="count">1<"#;
    assert!(overview.contains(count), "{overview}");
    let handler: String = follow(router, &follow(router, &overview, "All 1").await, "mail").await;
    confirm(router, &follow(router, &handler, "Pause…").await).await;
    let paused: String = page(router, "/handlers?id=mail").await;
    assert!(
        paused.contains(count) && paused.contains("Resume…"),
        "{paused}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_dashboard_flags_missed_events_and_shows_the_progress_of_their_backfill() {
    let store = MemoryStore::new();
    let earlier_version = Handler::raw("mail", ["parcel.shipped.v0"], |_, _| async {});
    let old = RelayBus::builder(store.clone()).handler(earlier_version);
    let (old, new) = (old.build().unwrap(), worker(&store, "mail"));
    old.start().await.unwrap();
    old.stop().await.unwrap();
    publish_without_handlers(&store).await;
    new.start().await.unwrap();
    let admin: Admin = new.admin();
    advance_until(async || {
        let needs = admin.needs().await.unwrap();
        needs.iter().any(|need| need.kind == NeedKind::Missed)
    })
    .await;
    let router: &Router = &dashboard(admin.clone()).router();
    let overview: String = page(router, "").await;
    for expected in [
        "has not taken 1 event",
        "<code>relaybus backfill mail --none</code>",
        r#"class="badge dead""#,
        "Backfill…",
    ] {
        assert!(overview.contains(expected), "{expected}: {overview}");
    }
    let handler: String = page(router, "/handlers?id=mail").await;
    assert!(handler.contains(r#"name="backfill""#));
    let can_unsubscribe =
        |version: u8| handler.contains(&format!("<option>parcel.shipped.v{version}"));
    assert!(can_unsubscribe(0) && !can_unsubscribe(1), "{handler}");

    let dated: String = page(router, "/plan?backfill=mail&since=2020-01-01T00:00:00Z").await;
    assert!(
        dated.contains("stored since 2020-01-01 00:00:00"),
        "{dated}"
    );
    let invalid = ask(router, "/plan?backfill=mail&since=soon", &[TOKEN], "").await;
    assert_eq!(invalid.0, 400);
    let running: String =
        confirm(router, &page(router, "/plan?backfill=mail&since=7d").await).await;
    assert!(
        running.contains("events so far") && running.contains("in progress"),
        "{running}"
    );
    assert!(page(router, "").await.contains("View action"));

    advance_until(async || admin.action(1).await.unwrap().is_finished).await;
    let done: String = page(router, "/actions").await;
    assert!(
        done.contains("1 delivery added after scanning 1 event") && !done.contains("in progress"),
        "{done}"
    );
}

#[tokio::test]
async fn only_a_finished_delivery_can_be_delivered_again() {
    let bus: RelayBus<MemoryStore> = worker(&MemoryStore::new(), "hook");
    bus.publish_detached(Shipped {}).id("e").await.unwrap();
    let (router, path) = (&dashboard(bus.admin()).router(), "/delivery?id=hook%23e");
    assert!(!page(router, path).await.contains("Deliver again…"));
    assert_eq!(bus.drain().await.unwrap(), 1);
    assert!(
        !ask(router, path, &[LOOK], "")
            .await
            .1
            .contains("Deliver again…")
    );
    let html: String = page(router, path).await;
    let (before, _) = html.split_once(r#"">Deliver again…"#).unwrap();
    let (_, link) = before.rsplit_once(r#"href="/ops"#).unwrap();
    let plan: String = page(router, &link.replace("&amp;", "&")).await;
    assert!(plan.contains("repeats its writes") && plan.contains("relaybus deliver --again"));
    confirm(router, &plan).await;
    assert_eq!(bus.drain().await.unwrap(), 1);
}
