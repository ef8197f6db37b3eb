//! What the views say about deliveries that admin actions have met, compared with what the handlers did.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::admin::{Action, Actor, Admin, DeadLetters, HandlerId, PauseTarget, Retries, Why};
use relaybus::bus::RetentionOptions;
use relaybus::event::{EventId, OrderingKey};
use relaybus::store::{DeliveryId, DeliveryStatus, EventStore};
use relaybus::{DispatcherOptions, Envelope, Error, Handler, OnDead, RelayBus};
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::{KEYS, Opened, opened};
use tokio::sync::watch;

use crate::checks::until;

/// The handlers of [`act_on_claims`], each named after the action that meets it.
const TARGETS: [&str; 11] = [
    "run-now",
    "give-up",
    "deliver",
    "requeue",
    "discard",
    "run-retries",
    "give-up-retries",
    "pause",
    "unsubscribe",
    "hand-over",
    "backfill",
];

/// A handler and an event id.
type Call = (String, String);

/// The calls that have begun and those that have ended.
#[derive(Clone, Default)]
struct Calls(Arc<Mutex<[Vec<Call>; 2]>>);

/// Publishes the event `e`, which one handler handles and five dead-letter.
async fn publish_and_reject(database: &TestDatabase) {
    database.open().await.setup().await.unwrap();
    let builder = RelayBus::builder(database.open().await);
    let dying = ["discarded", "purged", "expired", "retired", "old"].map(|name| {
        let handle = async |_: Envelope<Opened>, _| Err::<(), _>(Error::non_retryable("rejected"));
        let on_dead = if name == "discarded" {
            OnDead::Park
        } else {
            OnDead::Release
        };
        Handler::new(name, handle).on_dead(on_dead)
    });
    let builder = builder.handler(Handler::new("handled", |_: Envelope<Opened>, _| async {}));
    let worker: RelayBus = dying
        .into_iter()
        .fold(builder, |builder, one| builder.handler(one))
        .build()
        .unwrap();
    worker.publish_detached(opened(0)).id("e").await.unwrap();
    worker.drain().await.unwrap();
    worker.stop().await.unwrap();
}

pub(crate) async fn done_means_handled_in_every_view(database: &TestDatabase) {
    publish_and_reject(database).await;
    let brief = RetentionOptions::default().dead("1ms");
    let bus = RelayBus::builder(database.open().await)
        .retention(brief)
        .build()
        .unwrap();
    let admin: Admin = bus.admin().allow_unknown_handlers();
    let requeue = |name: &str| Action::requeue(DeadLetters::of(id(name)));

    act(&admin, action("discard", "discarded", "e"))
        .await
        .unwrap();
    let plan = admin.plan(requeue("retired")).await.unwrap();
    let requeued = admin.act(plan, &Actor::new("test"), "").await.unwrap();
    act(&admin, action("unsubscribe", "retired", "e"))
        .await
        .unwrap();
    let trial = admin.trial(&requeued).await.unwrap();
    assert_eq!((trial.handled, trial.gone), (0, 1));
    act(&admin, requeue("old")).await.unwrap();
    act(&admin, action("hand-over", "old", "e")).await.unwrap();
    act(&admin, requeue("purged")).await.unwrap();
    until("the dead letter has expired", async || {
        bus.purge_expired().await.unwrap().dead == 1
    })
    .await;
    act(&admin, action("give-up", "purged", "e").release())
        .await
        .unwrap();
    let (completed, dead) = (None, Some(Duration::ZERO));
    act(&admin, Action::Purge { completed, dead })
        .await
        .unwrap();
    for _ in 0..101 {
        act(&admin, action("pause", "other", "e")).await.unwrap();
    }

    for name in ["discarded", "purged", "expired", "retired"] {
        assert_eq!(
            views(&admin, name, "e").await,
            (Why::Removed, None),
            "{name}"
        );
    }
    assert_eq!(views(&admin, "old", "e").await, (Why::HandedOver, None));
    assert_eq!(
        views(&admin, "new", "e").await.1,
        Some(DeliveryStatus::Pending)
    );
    assert_eq!(
        views(&admin, "handled", "e").await,
        (Why::Done, Some(DeliveryStatus::Completed))
    );

    // The old id gets the delivery back, and handles it.
    let (from, to) = (id("new"), id("old"));
    act(&admin, Action::HandOver { from, to }).await.unwrap();
    let old = RelayBus::builder(database.open().await)
        .handler(Handler::new("old", |_: Envelope<Opened>, _| async {}));
    assert_eq!(old.build().unwrap().drain().await.unwrap(), 1);
    assert_eq!(views(&admin, "old", "e").await.0, Why::Done);
    assert_eq!(views(&admin, "new", "e").await.0, Why::HandedOver);
}

pub(crate) async fn no_action_loses_or_repeats_a_running_or_waiting_claim(database: &TestDatabase) {
    let (calls, (open, gate)) = (Calls::default(), watch::channel(false));
    let worker: RelayBus = hold_claims(database, &calls, gate).await;
    act_on_claims(database).await;
    open.send(true).unwrap();
    worker.until_idle().await.unwrap();
    worker.stop().await.unwrap();
    check_outcomes(database, &calls).await;
    let [begun, ended] = calls.0.lock().unwrap().clone();
    assert_eq!(
        (begun.len(), ended.len()),
        (2 * TARGETS.len(), 2 * TARGETS.len())
    );
}

pub(crate) async fn no_action_loses_or_repeats_the_claim_of_a_dead_worker(database: &TestDatabase) {
    let (calls, (_closed, gate)) = (Calls::default(), watch::channel(false));
    // Dropping the runtime ends the worker without a shutdown.
    std::thread::scope(|threads| {
        threads.spawn(|| {
            let runtime = tokio::runtime::Runtime::new().unwrap();
            std::mem::forget(runtime.block_on(hold_claims(database, &calls, gate)));
        });
    });
    act_on_claims(database).await;
    // The rejections advise this, after which the actions apply.
    let admin: Admin = RelayBus::builder(database.open().await)
        .build()
        .unwrap()
        .admin();
    for worker in admin.workers().await.unwrap() {
        for session in worker.sessions {
            act(
                &admin,
                Action::EndSession {
                    session: session.owner,
                },
            )
            .await
            .unwrap();
        }
    }
    act_on_claims(database).await;
    check_outcomes(database, &calls).await;
    for (name, why) in [
        ("unsubscribe", Why::Removed),
        ("hand-over", Why::HandedOver),
    ] {
        for event in ["0", "1"] {
            assert_eq!(views(&admin, name, event).await.0, why, "{name}#{event}");
        }
    }
}

/// Starts a worker on which each handler runs the event `0` until the gate opens, while the event `1` of that key waits.
async fn hold_claims(
    database: &TestDatabase,
    calls: &Calls,
    gate: watch::Receiver<bool>,
) -> RelayBus {
    database.open().await.setup().await.unwrap();
    let worker: RelayBus = worker(database, &TARGETS, calls, gate).await;
    worker.drain().await.unwrap();
    for number in 0..2 {
        let publish = worker.publish_detached(opened(number * KEYS));
        publish.id(number.to_string()).await.unwrap();
    }
    worker.start().await.unwrap();
    let is_running = async || calls.0.lock().unwrap()[0].len() == TARGETS.len();
    until("every handler runs", is_running).await;
    worker
}

/// An action may be rejected or stay unfinished. A backfill adds nothing, because each handler has had both events.
async fn act_on_claims(database: &TestDatabase) {
    let bus: RelayBus = RelayBus::builder(database.open().await).build().unwrap();
    let admin: Admin = bus.admin().allow_unknown_handlers();
    for name in TARGETS {
        for event in ["1", "0"] {
            let done = act(&admin, action(name, name, event)).await;
            println!("{name} {event}: {done:?}");
        }
    }
    let (completed, dead) = (Some(Duration::ZERO), None);
    act(&admin, Action::Purge { completed, dead })
        .await
        .unwrap();
    act(&admin, Action::Resume(whole("pause"))).await.unwrap();
}

/// Lets a new worker finish what is left, and compares every view with the calls.
async fn check_outcomes(database: &TestDatabase, calls: &Calls) {
    let names = Vec::from_iter(TARGETS.into_iter().chain(["new"]));
    let worker: RelayBus = worker(database, &names, calls, watch::channel(true).1).await;
    worker.start().await.unwrap();
    let admin: Admin = worker.admin();
    until("no delivery is left", async || {
        let statistics = worker.statistics().await.unwrap();
        statistics.pending + statistics.processing == 0
    })
    .await;
    let ended: Vec<(String, String)> = calls.0.lock().unwrap()[1].clone();
    for name in names {
        let mut done: Vec<&str> = Vec::new();
        for event in ["0", "1"] {
            let (why, status) = views(&admin, name, event).await;
            let may_be_unhandled: bool = match why {
                Why::Dead { .. } | Why::Parked { .. } => name == "give-up",
                Why::Removed => name == "unsubscribe",
                Why::HandedOver => name == "hand-over",
                Why::NotAddressed => name == "new",
                _ => false,
            };
            match status {
                Some(DeliveryStatus::Completed) => done.push(event),
                _ => assert!(may_be_unhandled, "{name}#{event}: {why:?}"),
            }
        }
        let handled = ended.iter().filter(|(handler, _)| handler == name);
        assert_eq!(
            Vec::from_iter(handled.map(|(_, event)| event)),
            done,
            "{name}"
        );
    }
    let moved = ended
        .iter()
        .filter(|(name, _)| ["hand-over", "new"].contains(&&**name));
    assert_eq!(moved.count(), 2);
    worker.stop().await.unwrap();
}

async fn worker(
    database: &TestDatabase,
    names: &[&str],
    calls: &Calls,
    gate: watch::Receiver<bool>,
) -> RelayBus {
    let options = DispatcherOptions::default()
        .concurrency(100)
        .poll_interval("100ms")
        .lease("6s");
    let mut builder = RelayBus::builder(database.open().await).dispatcher(options);
    for name in names {
        let (name, calls, gate) = ((*name).to_owned(), calls.clone(), gate.clone());
        let handler = Handler::new(name.clone(), move |event: Envelope<Opened>, _| {
            let (call, calls, mut gate) = (
                (name.clone(), event.id.to_string()),
                calls.clone(),
                gate.clone(),
            );
            async move {
                calls.0.lock().unwrap()[0].push(call.clone());
                gate.wait_for(|is_open| *is_open).await.unwrap();
                calls.0.lock().unwrap()[1].push(call);
            }
        });
        builder = builder.handler(handler.on_dead(OnDead::Release));
    }
    builder.build().unwrap()
}

/// Returns a delivery's explanation and its status, on which `explain`, `find` and the timeline must agree.
async fn views(admin: &Admin, name: &str, event: &str) -> (Why, Option<DeliveryStatus>) {
    let delivery = DeliveryId::new(id(name), EventId::new(event).unwrap());
    let explained = admin.explain(&delivery).await.unwrap();
    let view = explained.event.unwrap();
    let status = view.status_of(&id(name), explained.delivery.as_slice());
    assert_eq!(
        explained.why == Why::Done,
        status == Some(DeliveryStatus::Completed)
    );
    let found = admin.find(event, None).await.unwrap();
    assert_eq!(found.statuses.get(&delivery).copied(), status);
    let key: OrderingKey = view.key.unwrap();
    let (mut listed, mut after) = (None, None);
    while listed.is_none() {
        let page = admin.timeline(&key, after.as_deref()).await.unwrap();
        listed = page.events.into_iter().find(|one| one.event.id == view.id);
        after = page.next;
    }
    let listed = listed.unwrap();
    let own = listed
        .statuses()
        .find(|(handler, _)| handler.as_str() == name);
    assert_eq!(own.and_then(|(_, status)| status), status);
    (explained.why, status)
}

fn action(kind: &str, name: &str, event: &str) -> Action {
    let (handler, delivery) = (
        id(name),
        DeliveryId::new(id(name), EventId::new(event).unwrap()),
    );
    match kind {
        "run-now" => Action::RunNow { delivery },
        "give-up" => Action::give_up(delivery),
        "deliver" => Action::Deliver { delivery },
        "requeue" => Action::requeue(DeadLetters::one(&delivery)),
        "discard" => Action::Discard {
            selection: DeadLetters::one(&delivery),
        },
        "run-retries" => Action::run_retries(Retries::of(handler)),
        "give-up-retries" => Action::give_up_retries(Retries::of(handler)),
        "pause" => Action::Pause(whole(name)),
        "unsubscribe" => Action::Unsubscribe {
            handler,
            event_type: None,
            discard: true,
        },
        "hand-over" => Action::HandOver {
            from: handler,
            to: id("new"),
        },
        _ => Action::Backfill {
            handler,
            since: None,
        },
    }
}

async fn act(admin: &Admin, action: Action) -> relaybus::Result<String> {
    let plan = admin.plan(action).await?;
    Ok(admin.act(plan, &Actor::new("test"), "").await?.outcome)
}

fn whole(name: &str) -> PauseTarget {
    PauseTarget {
        handler: id(name),
        key: None,
    }
}

fn id(name: &str) -> HandlerId {
    HandlerId::new(name).unwrap()
}
