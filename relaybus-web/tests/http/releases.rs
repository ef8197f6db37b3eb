//! The routes and JSON fields of earlier releases still exist.

#[path = "../../../tests/releases/lists.rs"]
mod lists;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};

use crate::{FORM, JSON, TOKEN, ask, bus, dashboard};

#[tokio::test]
async fn every_released_route_responds_with_its_status_and_fields() {
    for list in lists::of_each_release("routes.txt") {
        let bus = bus().await;
        bus.start().await.unwrap();
        let router = dashboard(bus.admin()).probes(&bus).router();
        #[cfg(feature = "prometheus")]
        let router = router.merge(relaybus_web::metrics(prometheus::Registry::new()));
        assert_eq!(ask(&router, "/no-such-route", &[TOKEN], "").await.0, 404);

        let (mut plan, mut failures) = (String::new(), Vec::new());
        for entry in list {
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
}
