//! Buses with different retention settings on one store.

use std::time::Duration;

use relaybus::admin::{Action, Actor};
use relaybus::bus::{RetainPayloads, RetentionOptions};
use relaybus::clock::Timestamp;
use relaybus::store::{ERASED_PAYLOAD, EventQuery, EventStore};
use relaybus::{Envelope, Error, Handler, RelayBus};
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::{Opened, opened};

use crate::checks::until;
use crate::recurring::{AtTime, DAY, at_time, prepare};

/// A store with four completed events, a dead letter, and a newest event, which SQLite never deletes.
struct Scene<'a>(&'a TestDatabase, Timestamp);

impl<'a> Scene<'a> {
    async fn new(database: &'a TestDatabase) -> Self {
        let now = prepare(database).await;
        let handler = Handler::new("audit", |event: Envelope<Opened>, _| async move {
            match event.id.as_str() {
                "4" | "5" => Err(Error::non_retryable("rejected")),
                _ => Ok(()),
            }
        });
        let handler = handler.on_dead(relaybus::OnDead::Release);
        let builder = RelayBus::builder(database.open().await).handler(handler);
        let bus = builder.build().unwrap();
        for number in 0..6 {
            let publish = bus.publish_detached(opened(number));
            publish.id(number.to_string()).await.unwrap();
        }
        bus.drain().await.unwrap();
        bus.stop().await.unwrap();
        Self(database, now)
    }

    async fn bus(&self, age: Duration, retention: RetentionOptions) -> RelayBus<AtTime> {
        let builder = at_time(self.0, self.1.after(age)).await;
        builder.retention(retention).build().unwrap()
    }

    async fn start_and_stop(&self, age: Duration, retention: RetentionOptions) {
        // So long that this bus does not purge.
        let bus = self.bus(age, retention.interval("1000d")).await;
        bus.start().await.unwrap();
        bus.stop().await.unwrap();
    }

    /// The numbers of events and dead letters that a purge deletes.
    async fn purge(&self, age: Duration, retention: RetentionOptions) -> (u64, u64) {
        let bus = self.bus(age, retention).await;
        let purged = bus.purge_expired().await.unwrap();
        bus.stop().await.unwrap();
        (purged.events, purged.dead)
    }

    async fn payloads(&self) -> Vec<String> {
        let store = self.0.open().await;
        let events = store
            .parts()
            .admin
            .list_events(&EventQuery::all())
            .await
            .unwrap()
            .events;
        Vec::from_iter(events.iter().map(|one| one.payload.as_str().to_owned()))
    }
}

fn unset() -> RetentionOptions {
    RetentionOptions::default()
}

pub(crate) async fn no_bus_purges_what_another_keeps_until_its_record_is_cleared(
    database: &TestDatabase,
) {
    let scene = Scene::new(database).await;
    let keeping = unset()
        .keep_completed()
        .dead("90d")
        .payloads(RetainPayloads::All);
    scene.start_and_stop(Duration::ZERO, keeping).await;
    assert_eq!(scene.purge(DAY * 30, unset()).await, (0, 0));
    let brief = unset()
        .completed("1d")
        .dead("1d")
        .payloads(RetainPayloads::None);
    assert_eq!(scene.purge(DAY * 30, brief).await, (0, 0));
    assert!(!scene.payloads().await.contains(&ERASED_PAYLOAD.to_owned()));

    let admin = scene.bus(DAY * 30, unset()).await.admin();
    let records = admin.overview().await.unwrap().retention;
    assert_eq!(
        Vec::from_iter(records.iter().map(|one| (&*one.setting, one.applies))),
        [
            ("completed=1d", false),
            ("completed=forever", true),
            ("dead=1d", false),
            ("dead=90d", true),
            ("payloads=all", true),
            ("payloads=none", false),
        ]
    );
    let clear = |setting: &str| Action::ClearRetention {
        setting: setting.to_owned(),
    };
    assert!(admin.plan(clear("")).await.is_err());
    let plan = admin.plan(clear("completed=forever")).await.unwrap();
    assert!(plan.warnings[0].contains("completed=1d"), "{plan:?}");
    admin.act(plan, &Actor::new("maria"), "").await.unwrap();
    assert_eq!(scene.purge(DAY * 30, unset()).await, (4, 0));
}

pub(crate) async fn no_bus_deletes_more_because_of_another_bus(database: &TestDatabase) {
    let scene = Scene::new(database).await;
    let brief = || {
        unset()
            .completed("1d")
            .dead("1d")
            .payloads(RetainPayloads::None)
    };
    scene.start_and_stop(DAY * 3, brief()).await;
    assert_eq!(scene.purge(DAY * 3, unset()).await, (0, 0));
    assert!(!scene.payloads().await.contains(&ERASED_PAYLOAD.to_owned()));

    let (events, dead) = scene.purge(DAY * 3, brief()).await;
    assert!(events >= 4 && dead == 2, "{events}, {dead}");
    assert!(
        scene
            .payloads()
            .await
            .iter()
            .all(|one| one == ERASED_PAYLOAD)
    );
}

pub(crate) async fn a_brief_process_purges_when_a_purge_is_overdue(database: &TestDatabase) {
    let scene = Scene::new(database).await;
    scene.start_and_stop(DAY * 8, unset()).await;
    assert_eq!(scene.payloads().await.len(), 6);
    let bus = scene.bus(DAY * 9, unset()).await;
    bus.start().await.unwrap();
    until("the purge has run", async || {
        scene.payloads().await.len() == 2
    })
    .await;
    bus.stop().await.unwrap();
}

pub(crate) async fn status_names_a_worker_that_lacks_a_shorter_retention(database: &TestDatabase) {
    let mut workers: Vec<RelayBus> = Vec::new();
    for (source, retention) in [
        ("brief", unset().dead("1d").completed("30d")),
        ("plain", unset()),
    ] {
        let builder = RelayBus::builder(database.open().await).source(source);
        let handler = Handler::new(source, |_: Envelope<Opened>, _| async {});
        workers.push(
            builder
                .retention(retention)
                .handler(handler)
                .build()
                .unwrap(),
        );
        workers.last().unwrap().start().await.unwrap();
    }
    let admin = workers[0].admin();
    until("status names the worker", async || {
        let records = admin.overview().await.unwrap().retention;
        let lacking = records.into_iter().map(|one| Vec::from_iter(one.lacking));
        lacking.eq([vec![], vec!["plain"]])
    })
    .await;
    for worker in workers {
        worker.stop().await.unwrap();
    }
}
