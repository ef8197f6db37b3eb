//! `relaybus web` in headless Chromium. What the browser does is in `browser.mjs`.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::admin::{Actor, Level};
use relaybus::recurring::{Recurring, cron};
use relaybus::{Envelope, Error, Event, Handler, OnDead, RelayBus};
use relaybus_servers::{Process, run, tools};
use relaybus_stores::SqliteStore;
use relaybus_web::Dashboard;
use serde::{Deserialize, Serialize};

use crate::incident_drill::{Evening, HOSTILE, SECRET, installed, until};
use crate::subscriptions::subscribe;

const CHROMIUM: &str = "chromium-headless-shell";
/// The npm packages that the browser script needs. Neither has dependencies.
const PACKAGES: [&str; 2] = ["playwright-core@1.66.1", "axe-core@4.14.2"];

pub(crate) fn browse(evening: &Evening, play: &str, scripts: &str) {
    let cli: Command = evening.command(env!("CARGO_BIN_EXE_relaybus"));
    browse_with(cli, evening.folder.path(), [play, scripts, HOSTILE]);
}

/// Runs a play on the dashboard of the CLI `web`. The play can use `text`.
pub(crate) fn browse_with(mut web: Command, folder: &Path, play: [&str; 3]) {
    web.args(["web", "--listen", "127.0.0.1:0", "--hide", "email"]);
    let mut web = Process::start(web, folder).unwrap();
    browse_at(&web.wait_for_link().unwrap(), play);
}

fn browse_at(link: &str, [play, scripts, text]: [&str; 3]) {
    let packages = tools::once(&PACKAGES.join("-"), |folder| {
        std::fs::create_dir(folder)?;
        let arguments = ["install", "--ignore-scripts", "--no-audit", "--prefix"];
        run(Command::new(tools::required("npm", "Node.js 26")?)
            .args(arguments)
            .arg(folder)
            .args(PACKAGES))
    });
    let mut node = Command::new(tools::required("node", "Node.js 26").unwrap());
    node.arg(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/operate/browser.mjs"
    ))
    .args([play, scripts, link, text, SECRET])
    .env("NODE_PATH", packages.unwrap().join("node_modules"))
    .env("CHROMIUM", installed(CHROMIUM, CHROMIUM));
    run(&mut node).unwrap_or_else(|error| panic!("{error}"));
}

#[test]
fn every_page_is_accessible_and_renders_hostile_data_safely() {
    let evening = Evening::on_sqlite();
    evening.turn_hostile();
    subscribe(
        &evening,
        "legacy.export",
        &["order.placed.v1", "product.changed.v1"],
    );
    subscribe(&evening, "crm.sync", &["customer.updated.v1"]);
    add_a_schedule_and_a_rate_limit(&evening);
    evening.sh(0, "relaybus setup --timers");
    let long: String = "x".repeat(1_024);
    let timers = [("trial:account-7", "1m"), (HOSTILE, "3d"), (&long, "4d")];
    crate::timers::set(&evening, "orders.db", &timers);
    evening.sh(
        0,
        "relaybus pause crm.sync --key customer-17 --reason 'waiting for the import' --yes",
    );
    browse(&evening, "look", "on");
}

#[derive(Event, Clone, Serialize, Deserialize)]
#[event("invoice.reminder.requested.v1", tenant = tenant)]
struct Reminder {
    tenant: String,
}

fn add_a_schedule_and_a_rate_limit(evening: &Evening) {
    evening.sh(0, "relaybus setup --scheduling");
    let reminder = || Reminder {
        tenant: "northwind_traders".to_owned(),
    };
    let schedule = cron!("30 2 29 2 *", "America/Los_Angeles");
    let send = Handler::new(
        "reminders.send",
        async |_: Envelope<Reminder>, _| -> relaybus::Result {
            Err(Error::tenant_rate_limited(Duration::from_secs(3_600)))
        },
    );
    evening.runtime.block_on(async {
        let store = SqliteStore::builder(evening.folder.path().join("orders.db")).scheduling(true);
        let bus = RelayBus::builder(store.build().await.unwrap())
            .handler(send)
            .recurring(Recurring::new("leap_day_reminders", schedule, move |_| {
                reminder()
            }))
            .build()
            .unwrap();
        bus.publish_detached(reminder()).await.unwrap();
        bus.drain().await.unwrap();
    });
}

#[test]
fn an_expired_login_asks_to_sign_in_again() {
    browse(&Evening::on_sqlite(), "expired", "on");
}

/// Also checks that the dashboard rejects cross-site actions.
#[test]
fn dashboard_pages_update_live() {
    let evening = Evening::on_sqlite();
    browse(&evening, "live", "on");
    assert_eq!(
        evening.sh(0, "relaybus actions").lines().count(),
        2,
        "the titles, and its own pause"
    );
}

#[test]
fn the_dashboard_can_abandon_or_continue_an_interrupted_discard_of_dead_letters() {
    let evening = Evening::on_sqlite();
    evening.add_dead_letters(1_500);
    evening.interrupt_a_discard();
    evening.interrupt_a_discard();
    browse(&evening, "interrupted", "on");
    assert_eq!(evening.dead(), 0);
}

#[test]
fn going_back_to_a_confirmed_plan_does_not_repeat_it() {
    let evening = Evening::on_sqlite();
    browse(&evening, "repeat", "on");
    assert_eq!(
        evening
            .sh(0, "relaybus actions")
            .matches("requeued")
            .count(),
        1
    );
}

/// The key `account-7` has three timers.
fn evening_with_timers() -> Evening {
    let evening = Evening::on_sqlite();
    evening.sh(0, "relaybus setup --timers");
    let timers = [("trial:a", "1d"), ("trial:b", "2d"), ("trial:c", "3d")];
    crate::timers::set(&evening, "orders.db", &timers);
    evening
}

#[test]
fn every_kind_of_plan_leads_back_to_the_page_on_which_it_began() {
    let evening = evening_with_timers();
    subscribe(&evening, "legacy.export", &["product.changed.v1"]);
    browse(&evening, "waysBack", "on");
}

#[test]
fn an_erasure_covers_what_its_plan_shows_and_asks_before_it_deletes_more() {
    let evening = evening_with_timers();
    let outgrow = "relaybus erase account-7 --discard --dry-run --json";
    let plan: String = evening.sh(0, outgrow);
    crate::timers::set(&evening, "orders.db", &[("trial:d", "4d")]);
    let cli: Command = evening.command(env!("CARGO_BIN_EXE_relaybus"));
    browse_with(cli, evening.folder.path(), ["outgrown", "on", &plan]);
    assert_eq!(evening.sh(0, "relaybus timers"), "No pending timers.\n");
}

/// The CLI has no option for this level, so the test embeds the dashboard.
#[test]
fn a_view_only_user_sees_no_payload_and_no_action() {
    let evening = evening_with_timers();
    subscribe(&evening, "legacy.export", &["product.changed.v1"]);
    evening.add_dead_letters(500);
    evening.interrupt_a_discard();
    let store = SqliteStore::builder(evening.folder.path().join("orders.db")).timers(true);
    let admin = relaybus::admin::Admin::over(evening.runtime.block_on(store.build()).unwrap());
    let listen = Dashboard::new(admin.at_most(Level::Look))
        .listen_locally(([127, 0, 0, 1], 0).into(), Actor::new("guest"));
    let server = evening.runtime.block_on(listen).unwrap();
    let link: String = server.link().to_owned();
    evening.runtime.spawn(server.run());
    browse_at(&link, ["viewOnly", "on", ""]);
}

#[test]
fn a_plan_covers_exactly_what_its_form_shows() {
    let evening = Evening::on_sqlite();
    browse(&evening, "fields", "on");
    browse(&Evening::on_sqlite(), "fields", "off");
    let plan: &str = "relaybus dead requeue billing.invoice --first 1,000 --dry-run";
    assert!(evening.sh(0, plan).contains("120 dead letters"));
}

#[test]
fn plans_and_trials_describe_their_own_deliveries() {
    let evening = Evening::on_sqlite();
    evening.runtime.block_on(async {
        let store = SqliteStore::builder(evening.folder.path().join("orders.db"));
        let mut builder = RelayBus::builder(store.build().await.unwrap());
        for (name, dying) in [("twin.a", 40), ("twin.b", 15)] {
            let handle = move |event: Envelope<Booked>, _| {
                let is_handled: bool = event.payload.lines[0] >= dying;
                std::future::ready(is_handled.ok_or(Error::non_retryable("the ledger is closed")))
            };
            builder = builder.handler(Handler::new(name, handle).on_dead(OnDead::Release));
        }
        let bus = builder.build().unwrap();
        for number in 0..40 {
            let publish = bus.publish_detached(Booked {
                lines: vec![number],
            });
            publish.key("k".repeat(600)).await.unwrap();
        }
        bus.drain().await.unwrap();
    });
    browse(&evening, "plans", "on");
}

#[test]
fn the_selection_follows_its_delivery_while_dead_letters_arrive() {
    browse(&Evening::on_sqlite(), "selection", "on");
}

#[test]
fn every_page_shows_that_it_is_stale_and_how_to_sign_in_again() {
    browse(&Evening::on_sqlite(), "stale", "on");
}

#[test]
fn the_used_sign_in_link_opens_the_dashboard_in_the_browser_that_used_it() {
    browse(&Evening::on_sqlite(), "signedIn", "on");
}

#[derive(Event, Serialize, Deserialize)]
#[event("entry.booked.v1")]
struct Booked {
    lines: Vec<u32>,
}

/// Parks `key` with a dead letter, which succeeds when it is requeued. Checks that the play gets all its events handled.
fn unpark(key: &str, play: &str) {
    let (evening, calls) = (Evening::on_sqlite(), Arc::new(Mutex::new(Vec::new())));
    let seen: Arc<Mutex<Vec<String>>> = calls.clone();
    let book = Handler::new("ledger.book", move |event: Envelope<Booked>, _| {
        let mut seen = seen.lock().unwrap();
        seen.push(event.id.to_string());
        std::future::ready(match seen.len() {
            1 => Err(Error::non_retryable("the account is closed")),
            _ => Ok(()),
        })
    });
    let bus = evening.runtime.block_on(async {
        let store = SqliteStore::builder(evening.folder.path().join("orders.db"));
        let bus = RelayBus::builder(store.build().await.unwrap()).handler(book);
        let bus = bus.build().unwrap();
        for id in ["b-1", "b-2", "b-3"] {
            let lines: Vec<u32> = (0..200).collect();
            let publish = bus.publish_detached(Booked { lines });
            publish.id(id).key(key).await.unwrap();
        }
        bus.drain().await.unwrap();
        bus.start().await.unwrap();
        bus
    });
    browse(&evening, play, "on");
    until(|| {
        let calls = calls.lock().unwrap();
        (*calls == ["b-1", "b-1", "b-2", "b-3"])
            .then_some(())
            .ok_or(format!("{calls:?}"))
    });
    evening.runtime.block_on(bus.stop()).unwrap();
}

#[test]
fn an_operator_gets_from_a_parked_key_to_its_requeue_on_a_phone() {
    unpark("account-7", "parked");
}

#[test]
fn the_actions_and_the_list_of_a_key_of_60_kb_work() {
    unpark(&"ü".repeat(30_000), "longKey");
}

fn every_action(scripts: &str) {
    let evening = Evening::on_sqlite();
    evening.services_are_back();
    subscribe(&evening, "legacy.export", &["product.changed.v1"]);
    browse(&evening, "mend", scripts);
    evening.until_mended();
    let records = evening
        .runtime
        .block_on(evening.bus.admin().actions(None, 50))
        .unwrap();
    assert!(
        records
            .iter()
            .all(|record| record.actor == "maria" && record.reason == "on call")
    );
    assert_eq!(
        records
            .iter()
            .map(|record| record.action.verb())
            .collect::<BTreeSet<_>>()
            .len(),
        12
    );
}

#[test]
fn an_operator_can_fix_a_simulated_incident_with_only_the_keyboard() {
    every_action("on");
}

#[test]
fn the_incident_drill_is_resolved_without_javascript() {
    every_action("off");
}
