//! Timers in the dashboard.

use axum::Router;
use relaybus::clock::VirtualClock;
use relaybus::{Event, MemoryStore, RelayBus};
use serde_json::Value;

use crate::{FORM, LOOK, TOKEN, ask, dashboard, page};

const MENU: &str = r#"href="/ops/timers" data-key"#;

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("trial.ending.v1", key = account)]
struct TrialEnding {
    account: String,
    note: String,
}

fn clock(time: &str) -> VirtualClock {
    VirtualClock::starting_at(time.parse().unwrap())
}

async fn bus_with(names: &[String]) -> RelayBus<MemoryStore> {
    let builder = RelayBus::builder(MemoryStore::new().timers(true));
    let bus = builder
        .clock(clock("2027-01-01T12:00:00Z"))
        .build()
        .unwrap();
    for name in names {
        let (account, note) = ("account-7".to_owned(), "nightingale".to_owned());
        let publish = bus.publish_detached(TrialEnding { account, note });
        publish.delay("1d").timer(name).await.unwrap();
    }
    bus
}

/// The attribute value that follows `start`.
fn after<'a>(html: &'a str, start: &str) -> &'a str {
    html.split_once(start).unwrap().1.split('"').next().unwrap()
}

/// Also checks that the timer's name is HTML-escaped.
#[tokio::test]
async fn a_timer_can_be_cancelled_from_the_dashboard() {
    let bus = bus_with(&["<i>trial\r\n\u{202e}&".to_owned()]).await;
    let router: &Router = &dashboard(bus.admin()).router();
    assert!(page(router, "").await.contains(MENU));
    let list: String = page(router, "/timers").await;
    for part in ["trial.ending.v1", "account-7", "2027-01-02 12:00:00"] {
        assert!(list.contains(part), "{list}");
    }
    let viewed: String = ask(router, "/timers", &[LOOK], "").await.1;
    assert!(viewed.contains("account-7") && !viewed.contains("/plan"));

    let link: &str = after(&list, "/ops/plan?");
    let plan: String = page(router, &format!("/plan?{link}")).await;
    assert!(plan.contains("Keep timer"), "{plan}");
    let form: String = format!("plan={}", after(&plan, r#"name="plan" value=""#));
    assert_eq!(ask(router, "/act", &[LOOK, FORM], &form).await.0, 403);
    assert_eq!(ask(router, "/act", &[TOKEN, FORM], &form).await.0, 303);
    let log: String = page(router, "/actions?done=1").await;
    assert!(log.contains("The timer is cancelled"), "{log}");
    assert!(list.contains("&lt;i&gt;trial") && plan.contains("&lt;i&gt;trial"));
    for html in [&list, &plan, &log] {
        assert!(
            !["<i>", "\u{202e}", "nightingale"]
                .iter()
                .any(|never| html.contains(never))
        );
    }
    assert!(!page(router, "").await.contains(MENU));
    let empty: String = page(router, "/timers").await;
    assert!(empty.contains("No pending timers.") && empty.contains(MENU));
}

#[tokio::test]
async fn the_timer_list_is_paginated_in_html_and_json() {
    let names: Vec<String> = (10..=60).map(|number| format!("trial {number}&")).collect();
    let router: &Router = &dashboard(bus_with(&names).await.admin()).router();
    let first: String = page(router, "/timers").await;
    assert!(first.contains("trial 59") && !first.contains("trial 60"));
    let cursor: &str = after(&first, "/ops/timers?after=");
    let second: String = page(router, &format!("/timers?after={cursor}")).await;
    assert!(second.contains("trial 60") && !second.contains("trial 59"));
    let json: String = page(router, &format!("/api/v1/timers?after={cursor}")).await;
    assert!(!json.contains("nightingale"));
    let json: Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["items"][0]["name"], "trial 60&");
    assert!(json["next"].is_null());
}

#[tokio::test]
async fn the_warning_about_an_overdue_timer_links_to_the_timers_page() {
    let bus = bus_with(&["<i>trial".to_owned()]).await;
    let later = bus.admin().clock(clock("2027-01-02T12:05:00Z"));
    let html: String = page(&dashboard(later).router(), "").await;
    assert!(
        html.contains("The timer &lt;i&gt;trial has been due"),
        "{html}"
    );
    assert!(html.contains(r#"href="/ops/timers">View timers"#), "{html}");
}
