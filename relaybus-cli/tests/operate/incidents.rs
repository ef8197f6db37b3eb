//! Incidents in which the CLI could give a false all-clear.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use relaybus::admin::{HandlerView, Plan};
use relaybus::retry::RetryOverrides;
use relaybus::{
    BoxError, DispatcherOptions, Envelope, Error, Event, EventBatch, Handler, RelayBus,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::incident_drill::{Evening, until};

const ID: &str = "01a2af68-1c40-7c3a-9f55-2a41c0e7d8b1";

/// An event whose handlers fail with the message in `error`.
#[derive(Event, Serialize, Deserialize)]
#[event("payment.due.v1", key = key)]
struct Due {
    key: Option<String>,
    error: String,
    more: Value,
}

fn due(error: &str) -> Due {
    Due {
        key: None,
        error: error.to_owned(),
        more: Value::Null,
    }
}

fn many(count: usize, event: impl Fn(usize) -> Due) -> EventBatch {
    (0..count).map(event).collect()
}

fn bus_of(evening: &Evening, handlers: impl IntoIterator<Item = Handler>) -> RelayBus {
    let options = DispatcherOptions::default().poll_interval("200ms");
    let builder = RelayBus::builder(evening.bus.store().clone())
        .source("payments")
        .dispatcher(options);
    handlers
        .into_iter()
        .fold(builder, |builder, handler| builder.handler(handler))
        .build()
        .unwrap()
}

fn refusing(id: &str) -> Handler {
    Handler::new(id, |event: Envelope<Due>, _| async move {
        Err::<(), _>(Error::non_retryable(event.payload.error))
    })
    .on_dead(relaybus::OnDead::Release)
}

fn view(evening: &Evening, handler: &str) -> HandlerView {
    let views: Vec<HandlerView> = evening
        .runtime
        .block_on(evening.bus.admin().handlers())
        .unwrap();
    views
        .into_iter()
        .find(|view| view.queue.handler == handler)
        .unwrap()
}

#[track_caller]
fn says(evening: &Evening, code: i32, line: &str, parts: &[&str]) -> String {
    let printed: String = evening.sh(code, line);
    for part in parts {
        assert!(printed.contains(part), "{line}: no `{part}` in\n{printed}");
    }
    printed
}

fn planned(evening: &Evening, command: &str) -> u64 {
    let plan: Plan =
        serde_json::from_str(&evening.sh(0, &format!("relaybus {command} --dry-run --json")))
            .unwrap();
    plan.count.unwrap().number()
}

/// The number of successful calls for each event id.
type Handled = Arc<Mutex<HashMap<String, u64>>>;

/// Starts a handler that fails 340 deliveries and has five delayed ones.
fn outage(evening: &Evening, is_back: &Arc<AtomicBool>, handled: &Handled) -> RelayBus {
    let (flag, counter) = (is_back.clone(), handled.clone());
    let notify = Handler::new("partner.notify", move |event: Envelope<Due>, _| {
        let is_back: bool = flag.load(SeqCst);
        if is_back {
            *counter
                .lock()
                .unwrap()
                .entry(event.id.to_string())
                .or_default() += 1;
        }
        std::future::ready(
            is_back
                .then_some(())
                .ok_or(BoxError::from(event.payload.error)),
        )
    });
    let long = Some(Duration::from_secs(3_000 * 86_400));
    let bus: RelayBus = bus_of(
        evening,
        [notify.retry(RetryOverrides {
            initial_delay: long,
            max_delay: long,
            ..RetryOverrides::NONE
        })],
    );
    evening.runtime.block_on(async {
        bus.start().await.unwrap();
        let keyed = |number: usize| Due {
            key: number.is_multiple_of(2).then(|| format!("k{number}")),
            ..due("partner answered 503")
        };
        bus.publish_all_detached(many(230, keyed)).await.unwrap();
        bus.publish_all_detached(many(110, |_| due("partner said \"Unknown Account\"")))
            .await
            .unwrap();
        bus.publish_all_detached(many(5, |_| due("")))
            .delay("1d")
            .await
            .unwrap();
    });
    bus
}

/// Checks that the CLI reports a failing handler's retries and can resolve them. Each store's tests call this.
pub(crate) fn retries_are_shown_and_mended(evening: &Evening) {
    let (is_back, handled): (Arc<AtomicBool>, Handled) = Default::default();
    let bus: RelayBus = outage(evening, &is_back, &handled);
    let counts = |retrying: u64, dead: u64, done: usize| {
        until(|| {
            let view: HandlerView = view(evening, "partner.notify");
            let seen = (
                view.retrying.number(),
                view.delayed().number(),
                view.queue.dead.number(),
                handled.lock().unwrap().len(),
            );
            (seen == (retrying, 5, dead, done))
                .then_some(())
                .ok_or(format!("{seen:?}"))
        });
    };
    counts(340, 0, 0);
    says(
        evening,
        1,
        "relaybus status",
        &[
            "340 deliveries are waiting for a retry",
            "retrying 340",
            "relaybus run-now partner.notify",
        ],
    );
    let count_retries = "relaybus list --status retrying --all --json | wc -l";
    says(evening, 0, count_retries, &["340"]);
    assert_eq!(planned(evening, "run-now partner.notify --key k4"), 1);
    says(
        evening,
        1,
        "relaybus run-now partner.notify --first 2 --yes",
        &["2 retries brought forward", "2 failed again"],
    );
    counts(340, 0, 0);
    says(
        evening,
        0,
        "relaybus give-up partner.notify --message 'unknown account' --yes",
        &["110 dead-lettered"],
    );
    counts(230, 110, 0);

    // With a long `--spread`, each delivery is rescheduled once and still counts as retrying.
    let spread_at = Instant::now();
    says(
        evening,
        0,
        "relaybus run-now partner.notify --spread '2 hours' --yes",
        &["230 retries brought forward"],
    );
    until(|| {
        (view(evening, "partner.notify").retrying.number() == 230)
            .then_some(())
            .ok_or(String::new())
    });
    is_back.store(true, SeqCst);
    evening.sh(0, "relaybus run-now partner.notify --yes");
    // Only on MongoDB, a retry that becomes due during `run-now` can run twice. The spread makes one due every 31 s.
    let repeats = u64::from(evening.is_on_mongodb()) * spread_at.elapsed().as_secs() / 31;
    counts(0, 110, 230);
    says(
        evening,
        1,
        "relaybus run-now partner.notify --yes",
        &["0 retries", "Nothing to do"],
    );
    evening.runtime.block_on(bus.stop()).unwrap();
    let calls: u64 = handled.lock().unwrap().values().sum();
    assert!(calls <= 230 + repeats, "{calls} calls");
}

fn with_refused_payments() -> Evening {
    let evening = Evening::on_sqlite();
    let bus: RelayBus = bus_of(&evening, [refusing("pay.charge")]);
    let gateway = |error: &str| due(&format!("gateway said {{\"error\":\"{error}\"}}"));
    evening.runtime.block_on(async {
        bus.publish_detached(Due { key: Some("customer-7".into()), ..gateway("rate_limited") }).await.unwrap();
        for batch in [many(2_500, |_| gateway("card_declined")), many(25, |_| due("rule a failed")), many(25, |_| due("rule b failed"))] {
            bus.publish_all_detached(batch).await.unwrap();
            bus.drain().await.unwrap();
        }
        let more: Value = json!({ "apiKey": "k-111", "X-API-KEY": "k-222", "Set-Cookie": "k-333", "db": "postgres://u:k-444@db/x", "text": "{x}\n postgres://u:k-444@db" });
        bus.publish_detached(Due { more, ..due("cannot reach amqp://u:k-555@broker with k-111") }).id("secretive").await.unwrap();
        bus.drain().await.unwrap();
    });
    evening
}

#[test]
fn dead_letter_commands_show_the_commonest_error_first_and_apply_filters() {
    let evening: Evening = with_refused_payments();
    says(
        &evening,
        1,
        "relaybus status",
        &["4 error groups; 2,501 failed with “gateway said"],
    );
    says(&evening, 0, "relaybus dead list --limit 1", &["2,501"]);
    says(
        &evening,
        0,
        "relaybus list --status dead --key customer-7",
        &["rate_limited"],
    );
    assert_eq!(
        planned(&evening, "dead requeue pay.charge --message RATE_LIMITED"),
        1
    );
    says(
        &evening,
        0,
        "relaybus dead save pay.charge --message rate_limited | wc -l",
        &["1 saved", "--message rate_limited"],
    );
    says(
        &evening,
        2,
        "relaybus dead discard pay.charge --message '' --yes",
        &["a part of the error message"],
    );

    for line in [
        "relaybus show secretive",
        "relaybus dead save pay.charge#secretive",
    ] {
        let printed: String = evening.sh(0, line);
        assert!(
            printed.contains("with [hidden]")
                && (2..=5).all(|digit| !printed.contains(&format!("k-{digit}{digit}{digit}"))),
            "{printed}"
        );
    }
    says(
        &evening,
        1,
        "relaybus dead requeue pay.charge --message k-111 --dry-run",
        &["Nothing to do"],
    );
    says(
        &evening,
        1,
        "relaybus dead discard pay.charge --message hidden --dry-run",
        &["Nothing to do"],
    );
    says(
        &evening,
        0,
        "relaybus list --message rule",
        &["--status dead"],
    );
    let hint: String = says(
        &evening,
        0,
        "relaybus dead save pay.charge >/dev/null",
        &["redacted in 1,", "--unhidden"],
    );
    assert!(!hint.contains("relaybus dead discard"), "{hint}");
    says(
        &evening,
        0,
        "relaybus purge --completed 0s --dry-run",
        &["may be kept", "1 min"],
    );
}

fn with_two_mails() -> Evening {
    let evening = Evening::on_sqlite();
    let bus: RelayBus = bus_of(&evening, [refusing("mail.send"), refusing("mail.archive")]);
    evening.runtime.block_on(async {
        bus.publish_detached(Due {
            more: json!("Müller"),
            ..due("no")
        })
        .id(ID)
        .await
        .unwrap();
        bus.publish_detached(due("no"))
            .id("follower")
            .correlation_id(ID)
            .await
            .unwrap();
        bus.drain().await.unwrap();
    });
    evening
}

#[test]
fn a_mistyped_name_fails_with_a_suggestion() {
    let evening: Evening = with_two_mails();
    for command in [
        "pause mail.snd --yes",
        "resume mail.snd --yes",
        "list --handler mail.snd",
        "keys --handler mail.snd",
        "handlers mail.snd",
        "subscriptions mail.snd",
        "dead mail.snd",
        "dead save mail.snd",
        "dead requeue mail.snd --yes",
        "run-now mail.snd --yes",
        "give-up Mail.Send --yes",
        "show mail.snd#follower",
        "deliver mail.snd#follower --yes",
        "hand-over search.reindex mail.snd --yes",
        "backfill mail.snd --yes",
        "unsubscribe mail.snd --yes",
    ] {
        says(
            &evening,
            2,
            &format!("relaybus {command}"),
            &["did you mean `mail.send`?"],
        );
    }
    says(
        &evening,
        0,
        "relaybus pause mail.new --allow-unknown-handler --yes && relaybus resume mail.new --yes",
        &["Paused", "Resumed"],
    );
    says(&evening, 2, "relaybus stauts", &["'status'"]);
    says(&evening, 2, "relaybus requeue", &["'dead requeue'"]);
}

#[test]
fn pasted_ids_are_accepted_despite_case_quotes_or_missing_hyphens() {
    let evening: Evening = with_two_mails();
    let upper: String = ID.to_uppercase();
    for id in [
        format!("mail.send#{upper}"),
        format!("$'mail.send#{ID}\\r'"),
        format!("'\"mail.send#{ID}\",'"),
        format!("mail.send#{}", ID.replace('-', "")),
    ] {
        says(
            &evening,
            0,
            &format!("relaybus show {id}"),
            &["dead-lettered"],
        );
    }
    says(
        &evening,
        2,
        &format!("relaybus show {upper}"),
        &["several handlers", &format!("`mail.send#{ID}`")],
    );
    says(
        &evening,
        0,
        &format!("relaybus find {upper}"),
        &["mail.send#follower"],
    );
    says(&evening, 0, "relaybus find MÜLLER", &[ID]);
    evening.sh(0, "relaybus dead discard mail.send --yes");
    says(
        &evening,
        0,
        &format!("relaybus show {upper}"),
        &["for mail.archive", "mail.send: removed"],
    );

    let workers: Value = serde_json::from_str(&evening.sh(0, "relaybus workers --json")).unwrap();
    let (worker, session) = (
        workers[0]["id"].as_str().unwrap(),
        workers[0]["sessions"][0]["owner"].as_str().unwrap(),
    );
    says(
        &evening,
        0,
        &format!("relaybus end-session {worker} --dry-run"),
        &[session],
    );
}

/// Also checks that invalid URLs get specific errors.
#[test]
fn the_cli_accepts_common_variants_of_a_store_url() {
    let evening = Evening::on_sqlite();
    for address in [
        "'sqlite://orders.db?mode=rwc'",
        "'\"sqlite:orders.db\"'",
        "$'orders.db\\r'",
        "sqlite://%6Frders.db",
    ] {
        says(
            &evening,
            1,
            &format!("relaybus status --store {address}"),
            &["120 dead letters"],
        );
    }
    says(
        &evening,
        2,
        "relaybus status --store 'sqlite://orders.db?vfs=x'",
        &["`vfs`"],
    );
    for options in ["--store other.db", "--table-prefix outbox_"] {
        says(
            &evening,
            2,
            &format!("relaybus status {options}"),
            &["no store was found", "--table-prefix"],
        );
    }
    says(
        &evening,
        2,
        "relaybus status --store postgres://ops:12/x@127.0.0.1/shop",
        &["percent-encode"],
    );
    for command in ["status", "dead", "show", "list --since", "pause"] {
        for address in [
            "postgres://ops:swordfish@127.0.0.1/shop",
            "'postgres://ops:a/b swordfish@127.0.0.1'",
            "'host=db password=swordfish'",
        ] {
            let printed: String = evening.sh(2, &format!("relaybus {command} {address}"));
            assert!(!printed.contains("swordfish"), "{printed}");
        }
    }
}
