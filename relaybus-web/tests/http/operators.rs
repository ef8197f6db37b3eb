//! The way from a problem to its deliveries and to an action: links, counts and the fields of forms.

use axum::Router;
use relaybus::admin::{Action, Actor, DeadLetters, HandlerId, PauseTarget};
use relaybus::event::OrderingKey;
use relaybus::{Envelope, Error, Event, Handler, MemoryStore, RelayBus};

use super::subscriptions::confirm;
use super::{Duration, TOKEN, ask, dashboard, page};

const LEDGER: HandlerId = HandlerId::from_static("ledger");

#[derive(Event, serde::Serialize, serde::Deserialize)]
#[event("entry.booked.v1")]
struct Booked {
    is_valid: bool,
}

pub(crate) fn ledger() -> RelayBus<MemoryStore> {
    ledger_on(MemoryStore::new())
}

/// A bus whose handler dead-letters invalid entries, which parks their keys.
fn ledger_on(store: MemoryStore) -> RelayBus<MemoryStore> {
    let book = async |event: Envelope<Booked>, _| match event.payload.is_valid {
        true => Ok(()),
        false => Err(Error::non_retryable("the account is closed")),
    };
    let builder = RelayBus::builder(store).handler(Handler::new("ledger", book));
    builder.build().unwrap()
}

/// Publishes the events `<key>.0`, `<key>.1` and so on.
pub(crate) async fn publish(bus: &RelayBus<MemoryStore>, key: &str, validity: &[bool]) {
    for (number, &is_valid) in validity.iter().enumerate() {
        let publish = bus.publish_detached(Booked { is_valid });
        publish
            .id(format!("{key}.{number}"))
            .key(key)
            .await
            .unwrap();
    }
}

pub(crate) async fn park(bus: &RelayBus<MemoryStore>, keys: std::ops::Range<u32>) {
    for number in keys {
        publish(bus, &format!("a{number}"), &[false, true, true]).await;
    }
    bus.drain().await.unwrap();
}

async fn act(bus: &RelayBus<MemoryStore>, action: Action) {
    let plan = bus.admin().plan(action).await.unwrap();
    bus.admin()
        .act(plan, &Actor::new("maria"), "")
        .await
        .unwrap();
}

fn pause(key: Option<&str>) -> Action {
    Action::Pause(PauseTarget {
        handler: LEDGER,
        key: key.map(|key| OrderingKey::new(key).unwrap()),
    })
}

/// The value of the last `attribute` before `text`.
#[track_caller]
pub(crate) fn before(page: &str, text: &str, attribute: &str) -> String {
    assert!(page.contains(text), "no `{text}` in {page}");
    let (head, _) = page.split_once(text).unwrap();
    let (_, value) = head.rsplit_once(&format!("{attribute}=\"")).unwrap();
    value.split('"').next().unwrap().replace("&amp;", "&")
}

pub(crate) async fn follow(router: &Router, from: &str, text: &str) -> String {
    let link: String = before(from, &format!(">{text}<"), "href");
    page(router, link.strip_prefix("/ops").unwrap()).await
}

/// Follows a link of the problem whose headline contains `headline`.
async fn follow_problem(router: &Router, headline: &str, text: &str) -> String {
    let overview: String = page(router, "").await;
    let problem = overview.split("<li>").find(|one| one.contains(headline));
    assert!(problem.is_some(), "no `{headline}` in {overview}");
    follow(router, problem.unwrap(), text).await
}

#[tokio::test]
async fn a_pause_or_a_missing_worker_links_to_the_waiting_deliveries() {
    for (action, headline, lists_other_keys) in [
        (Some(pause(None)), " is paused", true),
        (Some(pause(Some("a1"))), "Key a1 is paused", false),
        (None, "No worker is running", true),
    ] {
        let bus = ledger();
        publish(&bus, "a1", &[true]).await;
        publish(&bus, "a2", &[true]).await;
        if let Some(action) = action {
            act(&bus, action).await;
        }
        let router: &Router = &dashboard(bus.admin()).router();
        let list: String = follow_problem(router, headline, "View deliveries").await;
        assert_eq!(
            (list.contains(">a1.0<"), list.contains(">a2.0<")),
            (true, lists_other_keys)
        );
    }
}

#[tokio::test]
async fn a_handler_that_fails_without_retries_links_to_its_dead_letters() {
    let bus = ledger();
    bus.start().await.unwrap();
    park(&bus, 0..20).await;
    // The shutdown stores the metrics.
    bus.stop().await.unwrap();
    let bus = ledger_on(bus.store().clone());
    bus.start().await.unwrap();
    let router: &Router = &dashboard(bus.admin()).router();
    let list: String = follow_problem(router, "Most attempts of", "View dead letters").await;
    assert!(list.contains(">a12.0<"), "{list}");
    let overview: String = page(router, "/api/v1/overview").await;
    assert!(!overview.contains("run-now"), "{overview}");
    bus.stop().await.unwrap();
}

#[tokio::test]
async fn blocked_keys_include_paused_keys_and_those_that_wait_for_a_spread_requeue() {
    let bus = ledger();
    park(&bus, 1..3).await;
    let requeue = Action::requeue(DeadLetters::of(LEDGER));
    act(&bus, requeue.spread(Duration::from_secs(3_600))).await;
    publish(&bus, "a3", &[true, true]).await;
    act(&bus, pause(Some("a3"))).await;
    let router: &Router = &dashboard(bus.admin()).router();
    let keys: String = page(router, "/keys").await;
    for (key, cause, action) in [
        (">a2<", "due at ", "Run now…"),
        (">a3<", "paused", "Resume this key…"),
    ] {
        let row: &str = keys.split("<tr>").find(|row| row.contains(key)).unwrap();
        let row: &str = row.split("</tr>").next().unwrap();
        assert!(row.contains(cause) && row.contains(action), "{row}");
    }
}

#[tokio::test]
async fn a_paused_key_counts_its_first_delivery_as_waiting() {
    let bus = ledger();
    publish(&bus, "a1", &[true]).await;
    act(&bus, pause(Some("a1"))).await;
    let keys: String = page(&dashboard(bus.admin()).router(), "/keys").await;
    assert!(
        keys.contains(r#">1<span class="narrow inline"> waiting"#),
        "{keys}"
    );
}

#[tokio::test]
async fn the_list_of_dead_letters_states_its_order_and_which_end_a_limit_takes() {
    let bus = ledger();
    for number in 0..3 {
        park(&bus, number..number + 1).await;
    }
    let router: &Router = &dashboard(bus.admin()).router();
    let list: String = page(router, "/deliveries?status=dead&handler=ledger").await;
    assert!(list.contains("newest dead letter first") && list.contains("Only the oldest"));
    assert!(list.find(">a2.0<").unwrap() < list.find(">a0.0<").unwrap());
    let requeue: String = before(&list, ">Requeue all…<", "value");
    let plan: String = page(router, &format!("/plan?action={requeue}&first=1")).await;
    assert!(plan.contains("The oldest 1 of 3"), "{plan}");
    let done: String = confirm(router, &plan).await;
    assert!(before(&done, ">Open delivery<", "href").ends_with("a0.0"));
}

/// A reason in the form of the requeue would not reach the plan of the discard beside it.
#[tokio::test]
async fn only_the_plan_asks_for_a_reason() {
    let bus = ledger();
    park(&bus, 0..1).await;
    let router: &Router = &dashboard(bus.admin()).router();
    let dead: String = page(router, "/dead").await;
    let discard: String = before(&dead, ">Discard all…<", "value");
    let plan: String = page(router, &format!("/plan?action={discard}")).await;
    assert!(!dead.contains(r#"name="reason""#) && plan.contains(r#"name="reason""#));
}

#[tokio::test]
async fn a_search_for_an_event_leads_to_the_timeline_of_its_key() {
    let bus = ledger();
    publish(&bus, "a1", &[true]).await;
    let keyless = bus.publish_detached(Booked { is_valid: true });
    keyless.id("alone").await.unwrap();
    let router: &Router = &dashboard(bus.admin()).router();
    for (text, key) in [
        ("a1.0", "a1"),
        ("ledger%23a1.0", "a1"),
        ("a1", "a1"),
        ("b2", "b2"),
    ] {
        let found: String = page(router, &format!("/find?q={text}")).await;
        let link: String = before(&found, ">Timeline of this key<", "href");
        assert_eq!(link, format!("/ops/timeline?key={key}"));
    }
    assert!(!page(router, "/find?q=alone").await.contains("of this key"));
}

#[tokio::test(start_paused = true)]
async fn the_counts_on_the_dead_letter_page_agree_while_more_arrive() {
    let bus = ledger();
    park(&bus, 0..36).await;
    let router: &Router = &dashboard(bus.admin()).router();
    page(router, "").await;
    park(&bus, 36..40).await;
    let dead: String = page(router, "/dead").await;
    let requeue: String = before(&dead, ">Requeue…<", "name=\"action\" value");
    let plan: String = page(router, &format!("/plan?action={requeue}")).await;
    assert!(dead.contains("hot\">36<") && dead.contains(">All 36<"));
    assert!(plan.contains("36 dead letters of ledger"), "{plan}");
}

#[tokio::test]
async fn a_search_shows_each_handlers_status_and_links_the_event() {
    let bus = ledger();
    publish(&bus, "a1", &[true, false, true]).await;
    bus.drain().await.unwrap();
    let router: &Router = &dashboard(bus.admin()).router();
    for (event, status) in [("a1.0", "done"), ("a1.1", "dead"), ("a1.2", "pending")] {
        let found: String = page(router, &format!("/find?q={event}")).await;
        assert!(found.contains(&format!("</svg>{status}<")), "{found}");
        let link: String = before(&found, &format!(">{event}</a>"), "href");
        assert_eq!(link, format!("/ops/delivery?id=ledger%23{event}"));
    }
}

#[tokio::test]
async fn the_result_of_a_single_requeue_links_to_its_delivery() {
    let bus = ledger();
    park(&bus, 1..2).await;
    let router: &Router = &dashboard(bus.admin()).router();
    let delivery: String = page(router, "/delivery?id=ledger%23a1.0").await;
    let done: String = confirm(router, &follow(router, &delivery, "Requeue…").await).await;
    assert_eq!(
        before(&done, ">Open delivery<", "href"),
        "/ops/delivery?id=ledger%23a1.0"
    );
}

#[tokio::test]
async fn fields_accept_grouped_digits_and_surrounding_spaces() {
    let bus = ledger();
    park(&bus, 0..3).await;
    let router: &Router = &dashboard(bus.admin()).router();
    let filter: &str = "status=dead&handler=ledger&message=is+closed+&type=entry.booked.v1+";
    let json: String = page(router, &format!("/api/v1/deliveries?{filter}")).await;
    assert!(json.contains("ledger#a2.0"), "{json}");
    let list: String = page(router, &format!("/deliveries?{filter}")).await;
    let requeue: String = before(&list, ">Requeue all…<", "value");
    for (first, status, expected) in [
        ("1,000", 200, ">3 dead letters"),
        ("+2+", 200, "The oldest 2 of 3"),
        ("1,5", 400, "is not a whole number"),
    ] {
        let path: String = format!("/plan?action={requeue}&{filter}&first={first}");
        let (answer, plan, _) = ask(router, &path, &[TOKEN], "").await;
        assert!(answer == status && plan.contains(expected), "{plan}");
    }
}

#[tokio::test]
async fn a_plan_never_cancels_to_another_site() {
    let bus = ledger();
    park(&bus, 0..1).await;
    let router: &Router = &dashboard(bus.admin()).router();
    for (query, referer) in [
        ("&back=//elsewhere.example", ""),
        ("", "referer: http://orders.example//elsewhere.example"),
    ] {
        let path: String = format!("/plan?dead=0s&completed=1d{query}");
        let plan: String = ask(router, &path, &[TOKEN, referer], "").await.1;
        assert_eq!(before(&plan, ">Cancel<", "href"), "/ops");
    }
}

#[tokio::test]
async fn a_key_leads_to_its_timeline_which_erases_it() {
    let bus = ledger();
    park(&bus, 0..2).await;
    let router: Router = dashboard(bus.admin()).router();
    let timeline: String = follow(&router, &page(&router, "/dead").await, "a1").await;
    for shown in ["a1.0", "a1.2", "the account is closed", "pending"] {
        assert!(timeline.contains(shown), "no `{shown}` in {timeline}");
    }
    assert!(!timeline.contains("a0.0"));
    let viewed: String = ask(&router, "/timeline?key=a1", &[super::LOOK], "").await.1;
    assert!(viewed.contains("a1.0") && !viewed.contains("Erase"));
    assert!(page(&router, "/timeline").await.contains(r#"name="key""#));
    let found: String = page(&router, "/find?q=a1").await;
    assert!(
        follow(&router, &found, "Timeline of this key")
            .await
            .contains("a1.2")
    );

    let refused: String = follow(&router, &timeline, "Erase the key a1…").await;
    assert!(
        refused.contains("1 dead letter of") && !refused.contains(r#"name="plan""#),
        "{refused}"
    );
    let plan: String = follow(&router, &refused, "Also delete unfinished work…").await;
    let done: String = confirm(&router, &plan).await;
    assert!(
        done.contains("3 events erased, 3 deliveries deleted"),
        "{done}"
    );
    let erased: String = page(&router, "/api/v1/timeline?key=a1").await;
    assert_eq!(erased.matches(r#""isErased":true,"deliveries""#).count(), 3);
    let after: String = page(&router, "/timeline?key=a1").await;
    assert!(
        after.contains("3 erased events")
            && after.contains("3 deliveries removed")
            && !after.contains("a1.0"),
        "{after}"
    );
    assert_eq!(
        page(&router, "/find?q=a1")
            .await
            .matches("> erased<")
            .count(),
        3
    );
    let other: String = page(&router, "/api/v1/timeline?key=a0").await;
    assert_eq!(other.matches(r#""isErased":false,"deliveries""#).count(), 3);
    let delivery: String = page(&router, "/delivery?id=ledger%23a1.1").await;
    assert!(delivery.contains("have been erased"), "{delivery}");
}
