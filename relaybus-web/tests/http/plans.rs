//! The ways out of a plan or an error, and the plans of an erasure.

use axum::Router;
use relaybus::admin::{Action, Actor};
use relaybus::event::OrderingKey;

use super::operators::{before, follow, ledger, park, publish};
use super::subscriptions::confirm;
use super::{BASE64_URL_SAFE_NO_PAD, Engine, FORM, LOOK, TOKEN, ask, dashboard, page};

const ERASE: &str = "Erase the key a1…";
const DISCARD_WORK: &str = "Also delete unfinished work…";

fn erase(key: &str) -> Action {
    Action::erase_key(OrderingKey::new(key).unwrap())
}

fn packed(action: &Action) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(serde_json::to_vec(action).unwrap())
}

/// Opens `path` from the page at `from`.
async fn open(router: &Router, path: &str, from: &str) -> String {
    let referer: String = format!("referer: http://orders.example/ops{from}");
    ask(router, path, &[TOKEN, &referer], "").await.1
}

/// Submits the form "Update the plan" with `field`.
async fn update(router: &Router, plan: &str, field: &str) -> String {
    let (_, form) = plan.split_once(r#"id="update""#).unwrap();
    let mut query = form_urlencoded::Serializer::new(String::new());
    for name in ["action", "back"] {
        if let Some((_, rest)) = form.split_once(&format!(r#"name="{name}" value=""#)) {
            query.append_pair(name, &rest.split('"').next().unwrap().replace("&amp;", "&"));
        }
    }
    let path: String = format!("/plan?{}&update=true&{field}", query.finish());
    open(router, &path, "/plan?plan=1").await
}

#[tokio::test]
async fn a_changed_plan_leads_back_to_the_page_on_which_the_action_began() {
    let bus = ledger();
    park(&bus, 1..2).await;
    let router: &Router = &dashboard(bus.admin()).router();
    let first: String = format!("/plan?action={}", packed(&erase("a1")));
    // Without a referer, the erasure still knows its timeline.
    for (from, back) in [
        ("/timeline?keyOf=a1.0", "/ops/timeline?keyOf=a1.0"),
        ("/elsewhere", "/ops/timeline?key=a1"),
        (&first, "/ops/timeline?key=a1"),
    ] {
        let refused: String = open(router, &first, from).await;
        assert_eq!(before(&refused, ">Go back<", "href"), back);
        let wider: String = follow(router, &refused, DISCARD_WORK).await;
        assert_eq!(before(&wider, ">Cancel<", "href"), back);
        let narrower: String = update(router, &wider, "type=other.v1").await;
        assert_eq!(before(&narrower, ">Cancel<", "href"), back);
        let done: String = confirm(router, &narrower).await;
        assert!(done.contains("0 events erased"), "{done}");
        assert_eq!(before(&done, ">Go back<", "href"), back);
    }
    let backfill: String = open(router, "/plan?backfill=ledger", "/subscriptions").await;
    let dated: String = update(router, &backfill, "since=2020-01-01").await;
    assert!(dated.contains("stored since 2020-01-01"), "{dated}");
    assert_eq!(before(&dated, ">Cancel<", "href"), "/ops/subscriptions");
}

#[tokio::test]
async fn the_theme_button_of_a_posted_plan_leads_to_a_page_that_exists() {
    let router: &Router = &dashboard(ledger().admin()).router();
    let form: String = format!("action={}", packed(&erase(&"k".repeat(9_000))));
    let (status, plan, _) = ask(router, "/plan?back=/ops/keys", &[TOKEN, FORM], &form).await;
    assert_eq!(status, 200);
    let theme: String = before(&plan, "<button>Theme", "action");
    let next = ask(router, theme.strip_prefix("/ops").unwrap(), &[TOKEN], "x").await;
    assert_eq!(next.2["location"], "/ops/keys");
}

#[tokio::test]
async fn an_error_page_links_back() {
    let router: &Router = &dashboard(ledger().admin()).router();
    for (path, from, back) in [
        ("/plan?dead=soon", "/actions", "/ops/actions"),
        ("/handlers?id=ledgr", "/handlers", "/ops/handlers"),
        ("/handlers?id=ledgr", "/plan?dead=0s", "/ops"),
    ] {
        let failed: String = open(router, path, from).await;
        assert!(failed.contains(r#"id="failure""#), "{failed}");
        assert_eq!(before(&failed, ">Go back<", "href"), back);
    }
    let failed = ask(router, "/act?back=/ops/dead", &[TOKEN, FORM], "plan=x").await;
    assert_eq!(before(&failed.1, ">Go back<", "href"), "/ops/dead");
}

#[tokio::test]
async fn the_types_of_an_erasure_can_be_corrected_and_removed() {
    let bus = ledger();
    publish(&bus, "a1", &[true]).await;
    bus.drain().await.unwrap();
    let router: &Router = &dashboard(bus.admin()).router();
    let mut plan: String = follow(router, &page(router, "/timeline?key=a1").await, ERASE).await;
    for (typed, shown, flags) in [
        ("a.v1,b.v1+", "a.v1, b.v1", "--type a.v1 --type b.v1 "),
        ("b.v1", "b.v1", "--type b.v1 "),
        ("", "", ""),
    ] {
        plan = update(router, &plan, &format!("type={typed}")).await;
        assert!(
            plan.contains(&format!(">relaybus erase {flags}a1<")),
            "{plan}"
        );
        assert_eq!(before(&plan, "name=\"update\"", "value"), shown);
    }
}

#[tokio::test]
async fn advice_names_buttons_instead_of_flags() {
    let bus = ledger();
    publish(&bus, "a1", &[true]).await;
    bus.drain().await.unwrap();
    let router: &Router = &dashboard(bus.admin()).router();
    let erasure: String = format!("/plan?action={}", packed(&erase("a1")));
    let outdated: String = page(router, &erasure).await;
    publish(&bus, "a1", &[true, true]).await;
    let form: String = format!(
        "plan={}",
        before(&outdated, ">Reason<", "name=\"plan\" value")
    );
    let give_up = Action::give_up("ledger#a1.1".parse().unwrap());
    for (html, button) in [
        (page(router, &erasure).await, DISCARD_WORK),
        (
            ask(router, "/act", &[TOKEN, FORM], &form).await.1,
            DISCARD_WORK,
        ),
        (page(router, "/actions").await, DISCARD_WORK),
        (
            page(router, "/plan?unsubscribe=ledger").await,
            "Also discard the deliveries…",
        ),
        (
            page(router, &format!("/plan?action={}", packed(&give_up))).await,
            "Also let later events run…",
        ),
    ] {
        assert!(html.contains(&format!("“{button}”")), "{html}");
        assert!(!html.contains("--") && !html.contains("Action::"), "{html}");
    }
}

#[tokio::test]
async fn an_erasure_that_has_outgrown_its_plan_says_so_and_can_be_continued_or_abandoned() {
    for (choice, outcome) in [
        ("continued=1", "4 events erased, 4 deliveries deleted"),
        ("abandoned=1", "abandoned it"),
    ] {
        let bus = ledger();
        park(&bus, 1..2).await;
        let router: &Router = &dashboard(bus.admin()).router();
        let path: String = format!("/plan?action={}", packed(&erase("a1").discard_work()));
        let plan: String = page(router, &path).await;
        publish(&bus, "a1", &[true; 4]).await;
        let stopped: String = confirm(router, &plan).await;
        assert!(stopped.contains(">Continue<") && stopped.contains(">Abandon the rest<"));
        let timeline: String = page(router, "/timeline?key=a1").await;
        let viewed: String = ask(router, "/actions?done=1", &[LOOK], "").await.1;
        assert!(!viewed.contains("Continue"), "{viewed}");
        assert_eq!(ask(router, "/plan?continue=1", &[LOOK], "").await.0, 403);
        let asked: String = follow(router, &timeline, "Continue…").await;
        for html in [stopped, timeline, viewed, asked] {
            assert!(
                html.contains("more to delete than its plan showed"),
                "{html}"
            );
            assert!(!html.contains("in progress") && !html.contains("actions abandon"));
        }
        assert_eq!(ask(router, "/act", &[TOKEN, FORM], choice).await.0, 303);
        let done: String = page(router, "/actions?done=1").await;
        assert!(
            done.contains(outcome) && !done.contains("more to delete"),
            "{done}"
        );
    }
}

#[tokio::test]
async fn the_audit_log_explains_an_erasure_that_has_stopped_in_another_process() {
    let bus = ledger();
    park(&bus, 1..2).await;
    let (admin, actor) = (bus.admin(), Actor::new("maria"));
    let plan = admin.plan(erase("a1").discard_work()).await.unwrap();
    publish(&bus, "a1", &[true; 4]).await;
    admin.act(plan, &actor, "").await.unwrap_err();
    let log: String = page(&dashboard(admin).router(), "/actions").await;
    assert!(
        log.contains("more to delete") && !log.contains("in progress"),
        "{log}"
    );
}
