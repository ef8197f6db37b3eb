//! The routes and JSON fields of earlier releases still exist.

#[path = "../../../tests/releases/lists/limits.rs"]
mod limits;
#[path = "../../../tests/releases/lists/mod.rs"]
mod lists;

use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use relaybus::{Envelope, Error, Event, Handler, MemoryStore, OnDead, RelayBus, Result};
use serde::{Deserialize, Serialize};

use crate::{FORM, JSON, TOKEN, ask, bus, dashboard};

#[derive(Event, Serialize, Deserialize)]
#[event("text.requested.v1", tenant = account)]
struct Text {
    account: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("entry.booked.v1")]
struct Booked {}

#[tokio::test]
async fn http_endpoints_keep_the_status_codes_and_fields_of_earlier_releases() {
    check_on(bus().await, "routes.txt").await;
}

#[tokio::test]
async fn responses_about_optional_features_keep_the_fields_of_earlier_releases() {
    let bus: RelayBus<MemoryStore> = bus().await;
    use_features(bus.store().clone()).await.unwrap();
    check_on(bus, "routes-features.txt").await;
}

#[tokio::test]
async fn responses_about_limits_and_schedules_keep_the_fields_of_earlier_releases() {
    let bus: RelayBus<MemoryStore> = bus().await;
    let worker = limits::start_worker(bus.store().clone()).await.unwrap();
    check_on(bus, "routes-limits.txt").await;
    worker.stop().await.unwrap();
}

#[tokio::test]
async fn responses_about_timers_keep_the_fields_of_earlier_releases() {
    let store = MemoryStore::new().timers(true);
    let bus = RelayBus::builder(store).build().unwrap();
    let publish = bus.publish_detached(Booked {}).delay("1d");
    publish.timer("trial:7").await.unwrap();
    check_on(bus, "routes-timers.txt").await;
}

/// Creates durable subscriptions, a rate limit and a parked key in `store`.
async fn use_features(store: MemoryStore) -> Result {
    let send: Handler = Handler::new("text.send", async |_: Envelope<Text>, _| -> Result {
        Err(Error::tenant_rate_limited(Duration::from_secs(3_600)))
    });
    let book: Handler = Handler::new("ledger.book", async |_: Envelope<Booked>, _| -> Result {
        Err(Error::non_retryable("the account is closed"))
    });
    let worker = RelayBus::builder(store)
        .durable_subscriptions(true)
        .handler(send)
        .handler(book.on_dead(OnDead::Park))
        .build()?;
    let account: String = "acme".to_owned();
    worker.publish_detached(Text { account }).id("t-1").await?;
    for id in ["b-1", "b-2"] {
        worker.publish_detached(Booked {}).id(id).key("a-1").await?;
    }
    worker.drain().await?;
    worker.start().await?;
    worker.stop().await?;
    Ok(())
}

async fn check_on(bus: RelayBus<MemoryStore>, list: &str) {
    bus.start().await.unwrap();
    let router = dashboard(bus.admin()).probes(&bus).router();
    #[cfg(feature = "prometheus")]
    let router = router.merge(relaybus_web::metrics(prometheus::Registry::new()));
    assert_eq!(ask(&router, "/no-such-route", &[TOKEN], "").await.0, 404);

    let (mut plan, mut failures) = (String::new(), Vec::new());
    for entry in lists::read(list) {
        let mut words = entry.request.splitn(3, ' ');
        let (expected, path) = (words.next().unwrap(), words.next().unwrap());
        if path == "/metrics" && !cfg!(feature = "prometheus") {
            continue;
        }
        let body = words
            .next()
            .unwrap_or_default()
            .replace("<plan>", &plan)
            .replace("<base64 plan>", &BASE64_URL_SAFE_NO_PAD.encode(&plan));
        let media = if body.starts_with('{') { JSON } else { FORM };
        let (status, response, _) =
            ask(&router, path.trim_end_matches('/'), &[TOKEN, media], &body).await;
        if status.to_string() != expected {
            failures.push(format!("`{}` returned {status}", entry.request));
        }
        failures.extend(entry.check_fields(&response).err());
        if path == "/api/v1/plan" {
            plan = response;
        }
    }
    bus.stop().await.unwrap();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
