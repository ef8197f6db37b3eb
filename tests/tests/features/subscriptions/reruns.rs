//! The record that `--again` has created a delivery.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::admin::{Action, DeadLetters, Why};
use relaybus::registry::BatchContext;
use relaybus::retry::{Attempts, RetryOverrides};
use relaybus::{
    AnyTransaction, DispatcherOptions, Envelope, Event, Handler, OnDead, RelayBus, Result, State,
    consumer, handlers,
};
use relaybus_servers::memory::{capped, capped_argument};
use relaybus_tests::database::{StoreOptions, TestDatabase, open};
use relaybus_tests::deployment::{Closed, Opened, closed};
use rustix::process::{Signal, getpid, kill_process};

use super::again::{again, delivery, publish_numbered, start};
use super::kit::{Bus, Handled, act, api, builder, finish, id, in_time, run, started, until};

/// Whether each call was a rerun, with its event's id.
#[derive(Clone, Default)]
struct Calls(Arc<Mutex<Vec<(String, bool)>>>);

impl Calls {
    /// A handler with two attempts, which fails if `fails` says so for `is_rerun()`.
    fn handler(&self, id: &str, fails: fn(bool) -> bool) -> Handler {
        let calls: Self = self.clone();
        let handler = Handler::new(id, move |event: Envelope<Opened>, context| {
            calls
                .0
                .lock()
                .unwrap()
                .push((event.id.to_string(), context.is_rerun()));
            std::future::ready((!fails(context.is_rerun())).ok_or("failed"))
        });
        let retry = RetryOverrides {
            attempts: Some(Attempts::Limited(2)),
            ..RetryOverrides::NONE
        };
        handler.retry(retry).on_dead(OnDead::Release)
    }

    fn flags(&self) -> Vec<bool> {
        self.0.lock().unwrap().iter().map(|call| call.1).collect()
    }
}

async fn until_dead(bus: &Bus) {
    until("the rerun is dead", async || {
        bus.statistics().await.unwrap().dead == 1
    })
    .await;
}

pub(crate) async fn a_rerun_stays_one_across_a_retry_a_requeue_and_a_hand_over(
    database: &TestDatabase,
) {
    let calls = Calls::default();
    let bus: Bus = start(
        builder(database, None)
            .await
            .handler(calls.handler("old", |is_rerun| is_rerun)),
    )
    .await;
    publish_numbered(&bus, [0]).await;
    in_time(bus.until_idle()).await.unwrap();
    assert_eq!(act(&bus, again("old", 0)).await, 1);
    until_dead(&bus).await;
    finish([bus]).await;
    let (api, from, to) = (api(database).await, id("old"), id("new"));
    act(&api, Action::HandOver { from, to }).await;
    assert_eq!(
        act(&api, Action::requeue(DeadLetters::of(id("new")))).await,
        1
    );
    let bus: Bus = started(database, [calls.handler("new", |_| false)]).await;
    in_time(bus.until_idle()).await.unwrap();
    publish_numbered(&bus, [10]).await;
    finish([bus]).await;
    assert_eq!(calls.flags(), [false, true, true, true, false]);
}

pub(crate) async fn a_rerun_stays_one_after_a_kill(database: &TestDatabase) {
    if let Some(argument) = capped_argument() {
        let (name, address) = argument.split_once(' ').unwrap();
        let doomed = Handler::new("hook", |_: Envelope<Opened>, _| async {
            kill_process(getpid(), Signal::KILL).unwrap()
        });
        let bus = RelayBus::builder(open(address, name, StoreOptions::SMALL_POOL).await.unwrap());
        let bus = bus
            .dispatcher(DispatcherOptions::default().lease("3s"))
            .handler(doomed)
            .build()
            .unwrap();
        bus.start().await.unwrap();
        return std::future::pending().await;
    }
    let (api, calls) = (api(database).await, Calls::default());
    publish_numbered(&api, [0]).await;
    run(database, [calls.handler("hook", |_| false)]).await;
    assert_eq!(act(&api, again("hook", 0)).await, 1);
    let mut doomed = capped(
        2_048,
        &format!("{} {}", database.name(), database.address()),
    )
    .unwrap();
    assert_eq!(doomed.output().unwrap().status.code(), None);
    let bus: Bus = started(database, [calls.handler("hook", |_| false)]).await;
    until("the rerun has run", async || calls.flags().len() == 2).await;
    finish([bus]).await;
    assert_eq!(calls.flags(), [false, true]);
}

pub(crate) async fn the_event_of_a_removed_rerun_stays_done(database: &TestDatabase) {
    let calls = Calls::default();
    let bus: Bus = start(
        builder(database, None)
            .await
            .handler(calls.handler("hook", |is_rerun| is_rerun)),
    )
    .await;
    publish_numbered(&bus, [0]).await;
    in_time(bus.until_idle()).await.unwrap();
    let api: Bus = api(database).await;
    let why = async || api.admin().explain(&delivery("hook", 0)).await.unwrap().why;
    let (selection, completed, dead) = (DeadLetters::of(id("hook")), None, Some(Duration::ZERO));
    for removal in [
        Action::Discard { selection },
        Action::Purge { completed, dead },
    ] {
        assert_eq!(act(&api, again("hook", 0)).await, 1);
        until_dead(&api).await;
        until("the rerun is removed", async || {
            act(&api, removal.clone()).await == 1
        })
        .await;
        assert_eq!(why().await, Why::Done);
    }
    finish([bus]).await;
    assert_eq!(act(&api, again("hook", 0)).await, 1);
    let (handler, event_type, discard) = (id("hook"), None, true);
    assert_eq!(
        act(
            &api,
            Action::Unsubscribe {
                handler,
                event_type,
                discard
            }
        )
        .await,
        1
    );
    assert_eq!(why().await, Why::Done);
}

#[consumer(Opened, id = "batched", batch = 10, concurrency = 1)]
async fn batched(events: Vec<Envelope<Opened>>, context: BatchContext, calls: State<Calls>) {
    let flags = events
        .iter()
        .map(|event| (event.id.to_string(), context.is_rerun(event)));
    calls.0.0.lock().unwrap().extend(flags);
}

pub(crate) async fn a_batch_tells_its_reruns_from_its_first_deliveries(database: &TestDatabase) {
    let (api, calls) = (api(database).await, Calls::default());
    let work = async || {
        finish([start(
            builder(database, None)
                .await
                .provide(calls.clone())
                .handlers(handlers![batched]),
        )
        .await])
        .await;
        let mut all: Vec<(String, bool)> = std::mem::take(&mut calls.0.lock().unwrap());
        all.sort();
        Vec::from_iter(all.into_iter().map(|call| call.1))
    };
    publish_numbered(&api, [0, 2]).await;
    assert_eq!(work().await, [false; 2]);
    for (repeated, new) in [(0, 1), (2, 3)] {
        act(&api, again("batched", repeated)).await;
        publish_numbered(&api, [new]).await;
    }
    assert_eq!(work().await, [true, false, true, false]);
}

/// Publishes one notice under a stable id, and in a rerun a second one that is new.
#[consumer(Opened, id = "notify", transactional)]
async fn notify(
    _: Opened,
    context: &relaybus::HandlerContext,
    tx: &mut AnyTransaction,
    bus: State<RelayBus>,
) -> Result {
    for number in 0..=u32::from(context.is_rerun()) {
        bus.publish(tx, closed(number))
            .id(format!("notice-{number}"))
            .await?;
    }
    Ok(())
}

pub(crate) async fn a_repeated_id_adds_no_delivery_in_a_rerun(database: &TestDatabase) {
    let (mail, sms) = (Handled::default(), Handled::default());
    let first = builder(database, None).await.handlers(handlers![notify]);
    let bus: Bus = start(first.handler(mail.taking("mail", &[Closed::TYPE]))).await;
    publish_numbered(&bus, [0]).await;
    in_time(bus.until_idle()).await.unwrap();
    run(database, [sms.taking("sms", &[Closed::TYPE])]).await;
    act(&bus, again("notify", 0)).await;
    in_time(bus.until_idle()).await.unwrap();
    run(database, [sms.taking("sms", &[Closed::TYPE])]).await;
    mail.assert(0..2);
    sms.assert([1]);

    // Any other publish of that id does add it.
    bus.publish_detached(closed(0))
        .id("notice-0")
        .await
        .unwrap();
    finish([bus]).await;
    run(database, [sms.taking("sms", &[Closed::TYPE])]).await;
    sms.assert(0..2);
}
