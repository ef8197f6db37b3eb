//! Rate limits in the dashboard.

use std::time::Duration;

use axum::Router;
use relaybus::{Envelope, Error, Event, Handler, MemoryStore, RelayBus};

use crate::subscriptions::confirm;
use crate::{LOOK, TOKEN, ask, dashboard, page};

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("mail.requested.v1", tenant = tenant)]
struct Requested {
    tenant: String,
}

/// Also checks that the tenant's name is HTML-escaped.
#[tokio::test]
async fn only_users_with_full_access_can_end_a_rate_limit() {
    let send = Handler::new(
        "send",
        async |_: Envelope<Requested>, _| -> relaybus::Result {
            Err(Error::tenant_rate_limited(Duration::from_secs(3_600)))
        },
    );
    let bus = RelayBus::builder(MemoryStore::new())
        .handler(send)
        .build()
        .unwrap();
    let tenant: String = "<i>acme".to_owned();
    bus.publish_detached(Requested { tenant }).await.unwrap();
    bus.drain().await.unwrap();
    let router: &Router = &dashboard(bus.admin()).router();
    for path in ["", "/handlers?id=send"] {
        for who in [TOKEN, LOOK] {
            let html: String = ask(router, path, &[who], "").await.1;
            assert!(
                html.contains("Rate limits")
                    && html.contains("&lt;i&gt;acme")
                    && !html.contains("<i>"),
                "{html}"
            );
            assert_eq!(html.contains("Resume…"), who == TOKEN, "{path}");
        }
    }
    let html: String = page(router, "").await;
    let (before, _) = html.split_once(r#"">Resume…"#).unwrap();
    let (_, link) = before.rsplit_once(r#"href="/ops"#).unwrap();
    confirm(router, &page(router, link).await).await;
    assert!(
        !page(router, "/handlers?id=send")
            .await
            .contains("Rate limits")
    );
}

#[tokio::test(start_paused = true)]
#[allow(clippy::disallowed_methods, reason = "the test runs in virtual time")]
async fn a_handlers_page_shows_its_global_limits_and_the_worker_that_enforces_them() {
    let send: Handler = Handler::new("send", async |_: Envelope<Requested>, _| {})
        .global_concurrency(3)
        .global_rate(100, Duration::from_secs(60));
    let bus: RelayBus<MemoryStore> = RelayBus::builder(MemoryStore::new())
        .handler(send)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    // sleep: virtual time, until the worker has taken ownership of the globally limited handler.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let owner: String = bus.admin().workers().await.unwrap().remove(0).id;
    let html: String = page(&dashboard(bus.admin()).router(), "/handlers?id=send").await;
    for part in [
        "global_concurrency = 3, global_rate = &quot;100/m&quot;",
        &format!("<dt>Owner</dt><dd class=\"mono\">{owner}</dd>"),
    ] {
        assert!(html.contains(part), "{part}: {html}");
    }
}
