//! A death is announced in the transaction that marks its dead letter, and no key's failure delays another key.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::admin::{Action, ActionRecord, DeadLetters, DeliveryId, HandlerId, Need};
use relaybus::bus::RelayBusBuilder;
use relaybus::clock::Timestamp;
use relaybus::seal::Sealer;
use relaybus::store::operate::{Change, Existing, Listing, Step};
use relaybus::store::{
    AnyStore, EventQuery, EventStore, Intercepted, Interceptor, Part, StateKind, StoreTransaction,
    TransactionOptions, stable_hash,
};
use relaybus::{
    BoxError, DeadLettered, Envelope, Error, Event, EventBatch, Handler, OnDead, RelayBus, Result,
};
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::start;
use tokio::sync::Notify;

use super::{HookDue, act, hook, key, store};
use crate::checks::until;

const HOOKS: HandlerId = HandlerId::from_static("hooks");
const RENAMED: HandlerId = HandlerId::from_static("renamed");

/// A bus whose handler fails with the event's text, and what the buses that take `DeadLettered` have handled.
struct Site {
    store: AnyStore,
    worker: RelayBus,
    alerts: Arc<Mutex<Vec<DeadLettered>>>,
}

impl Site {
    async fn new(database: &TestDatabase) -> Self {
        let hooks = Handler::new("hooks", |event: Envelope<HookDue>, _| async move {
            Err::<(), _>(Error::non_retryable(event.payload.text))
        });
        let store: AnyStore = store(database).await;
        let worker = RelayBus::builder(store.clone()).handler(hooks.on_dead(OnDead::Release));
        let (worker, alerts) = (worker.build().unwrap(), Arc::default());
        Self {
            store,
            worker,
            alerts,
        }
    }

    fn watcher<S: EventStore>(&self, store: S) -> RelayBusBuilder<S> {
        let alerts = self.alerts.clone();
        let handler = Handler::new("alerts", move |letter: Envelope<DeadLettered>, _| {
            alerts.lock().unwrap().push(letter.payload);
            async {}
        });
        RelayBus::builder(store).handler(handler)
    }

    /// Runs a new bus that takes `DeadLettered`, and returns how many it has handled.
    async fn restart(&self) -> usize {
        let watcher: RelayBus = self.watcher(self.store.clone()).build().unwrap();
        watcher.drain().await.unwrap()
    }

    fn announced(&self) -> Vec<String> {
        let alerts = self.alerts.lock().unwrap();
        alerts.iter().map(|one| one.event_id.to_string()).collect()
    }

    async fn ago(&self, minutes: u64) -> Timestamp {
        let now: Timestamp = self.worker.admin().now().await.unwrap();
        now.before(Duration::from_mins(minutes))
    }

    /// Stores a dead letter that died so many minutes ago. Its key is its id without the digits.
    async fn die(&self, id: &str, minutes: u64) -> DeliveryId {
        let customer: &str = id.trim_end_matches(char::is_numeric);
        let receipt = self
            .worker
            .publish_detached(hook(customer, ""))
            .id(id)
            .await
            .unwrap();
        let (admin, now) = (&self.store.parts().admin, self.ago(minutes).await);
        let mut located = admin.locate(&receipt.id).await.unwrap().unwrap();
        let error = format!(r#"{{"name":"Error","message":"{id}-secret"}}"#);
        let change = Change::GiveUp(Box::new(located.deliveries.remove(0)), error, false);
        let (plan, body, changes) = (String::new(), String::new(), vec![(change, now)]);
        let step = Step {
            plan,
            steps_before: 0,
            body,
            changes,
            is_last: true,
            now,
        };
        admin.step(&step).await.unwrap();
        DeliveryId::new(HOOKS, receipt.id)
    }

    /// Stores the cursor as release 0.12.0 does.
    async fn set_cursor(&self, minutes: u64) {
        let body: String = serde_json::to_string(&self.ago(minutes).await).unwrap();
        let state = &self.store.parts().state;
        let records = [("", &*body)];
        let write = state.write_state(StateKind::Announced, &records, Existing::Replace);
        write.await.unwrap();
    }

    /// Advances the cursor as release 0.13.0 does.
    async fn advance_cursor(&self, floor: u64, cursor: u64) {
        let (floor, cursor) = (self.ago(floor).await, self.ago(cursor).await);
        let saved = serde_json::json!({ "floor": floor, "cursor": cursor });
        for (kind, body) in [
            (StateKind::AnnouncedFloor, saved.to_string()),
            (StateKind::Announced, saved["cursor"].to_string()),
        ] {
            let state = &self.store.parts().state;
            let records = [("", &*body)];
            let write = state.write_state(kind, &records, Existing::Replace);
            write.await.unwrap();
        }
    }

    async fn status(&self) -> Vec<DeliveryId> {
        let needs: Vec<Need> = self.worker.admin().needs().await.unwrap();
        let needs = needs
            .into_iter()
            .filter(|need| need.headline.contains("has not been announced"));
        needs.map(|need| need.delivery.unwrap()).collect()
    }
}

/// Records the store's calls, and holds the caller after the one that `after` names.
#[derive(Clone, Default)]
struct Gate(Arc<GateState>);

#[derive(Default)]
struct GateState {
    calls: Mutex<Vec<&'static str>>,
    after: Mutex<&'static str>,
    reached: Notify,
    opened: Notify,
}

impl Gate {
    fn count(&self, name: &str) -> usize {
        let calls = self.0.calls.lock().unwrap();
        calls.iter().filter(|call| **call == name).count()
    }
}

impl Interceptor for Gate {
    async fn call<'a, T: Send + 'a>(
        &'a self,
        _: Part,
        name: &'static str,
        work: impl Future<Output = Result<T>> + Send + 'a,
    ) -> Result<T> {
        let result: Result<T> = work.await;
        self.0.calls.lock().unwrap().push(name);
        if *self.0.after.lock().unwrap() == name {
            *self.0.after.lock().unwrap() = "";
            self.0.reached.notify_one();
            self.0.opened.notified().await;
        }
        result
    }
}

fn action(name: &str, dead: &DeliveryId) -> Action {
    let selection = DeadLetters::one(dead);
    match name {
        "discard" => Action::Discard { selection },
        "erase" => Action::erase_key(key(name)).discard_work(),
        "purge" => Action::Purge {
            completed: None,
            dead: Some(Duration::from_secs(1)),
        },
        "unsubscribe" => Action::Unsubscribe {
            handler: HOOKS,
            event_type: None,
            discard: true,
        },
        "hand-over" => Action::HandOver {
            from: HOOKS,
            to: RENAMED,
        },
        _ => Action::requeue(selection),
    }
}

/// Runs each action while the announcement of its dead letter is held after the store's call `after`.
async fn act_during_announcements(database: &TestDatabase, after: &'static str) -> Site {
    let (site, gate) = (Site::new(database).await, Gate::default());
    site.set_cursor(5).await;
    let watcher = site.watcher(Intercepted::new(store(database).await, gate.clone()));
    let watcher = watcher.build().unwrap();
    watcher.drain().await.unwrap();
    site.worker.drain().await.unwrap();
    for name in [
        "discard",
        "erase",
        "purge",
        "unsubscribe",
        "hand-over",
        "requeue",
    ] {
        let dead: DeliveryId = site.die(name, 1).await;
        *gate.0.after.lock().unwrap() = after;
        let acting = async {
            gate.0.reached.notified().await;
            let mut acting = std::pin::pin!(act(&site.worker, action(name, &dead)));
            // An action cannot say that it waits for the mark, so it gets some time to begin with that.
            let wait = Duration::from_millis(if after == "events" { 600_000 } else { 200 });
            let early = tokio::time::timeout(wait, &mut acting).await;
            gate.0.opened.notify_one();
            match early {
                Ok(record) => record,
                Err(_) => acting.await,
            }
        };
        let (drained, mut record): (_, ActionRecord) = tokio::join!(watcher.drain(), acting);
        drained.unwrap();
        if name == "purge" && record.count == 0 {
            // PostgreSQL's purge skips locked rows.
            record = act(&site.worker, action(name, &dead)).await;
        }
        assert!(
            record.count >= 1 && record.is_finished,
            "{name}: {record:?}"
        );
        let left = site.worker.statistics().await.unwrap().dead;
        assert_eq!(
            left,
            u64::from(matches!(name, "hand-over" | "requeue")),
            "{name}"
        );
    }
    assert_eq!(site.restart().await, 0);
    assert!(!database.dump().await.contains("erase-secret"));
    site
}

pub(crate) async fn a_dead_letter_that_goes_after_it_was_listed_is_not_announced(
    database: &TestDatabase,
) {
    let site: Site = act_during_announcements(database, "events").await;
    assert_eq!(site.announced(), ["hand-over"]);
    assert_eq!(site.alerts.lock().unwrap()[0].handler, RENAMED);
}

pub(crate) async fn no_action_misses_a_dead_letter_that_is_being_announced(
    database: &TestDatabase,
) {
    let site: Site = act_during_announcements(database, "mark_announced").await;
    let count = |id: &str| site.announced().iter().filter(|one| *one == id).count();
    assert_eq!(count("hand-over"), 1);
    assert!(site.announced().iter().all(|id| count(id) == 1));

    // The requeued delivery dies again.
    site.worker.drain().await.unwrap();
    assert_eq!(site.restart().await, 1);
}

pub(crate) async fn a_hand_over_repeats_no_announcement(database: &TestDatabase) {
    let site: Site = Site::new(database).await;
    site.restart().await;
    for id in ["a", "b", "c"] {
        site.die(id, 0).await;
    }
    assert_eq!(site.restart().await, 3);
    let (from, to) = (HOOKS, RENAMED);
    assert_eq!(
        act(&site.worker, Action::HandOver { from, to }).await.count,
        3
    );
    assert_eq!(site.restart().await, 0);
}

/// Fails for the key `lost` while the flag is set.
struct LostKey(Arc<AtomicBool>);

impl Sealer for LostKey {
    fn seal(&self, event: &Envelope) -> Result<Option<String>, BoxError> {
        if self.0.load(SeqCst) && event.key == Some(key("lost")) {
            return Err("the key was destroyed".into());
        }
        Ok(None)
    }

    fn open(&self, _: &Envelope, sealed: &str) -> Result<String, BoxError> {
        Ok(sealed.to_owned())
    }
}

pub(crate) async fn a_key_that_cannot_be_sealed_delays_only_its_own_announcements(
    database: &TestDatabase,
) {
    let (site, is_lost) = (Site::new(database).await, Arc::new(AtomicBool::new(true)));
    site.set_cursor(60).await;
    let lost: DeliveryId = site.die("lost1", 30).await;
    site.die("lost2", 29).await;
    site.die("other", 28).await;
    let watcher = site
        .watcher(store(database).await)
        .sealer(LostKey(is_lost.clone()));
    let watcher: RelayBus = watcher.build().unwrap();
    assert_eq!(watcher.drain().await.unwrap_err().code(), "RELAYBUS_SEAL");
    assert_eq!(site.announced(), ["other"]);

    assert_eq!(site.status().await, [], "no worker takes the type");
    start(&watcher).await.unwrap();
    until("the worker has a session", async || {
        !site.status().await.is_empty()
    })
    .await;
    assert_eq!(site.status().await, [lost]);
    is_lost.store(false, SeqCst);
    watcher.drain().await.unwrap();
    assert_eq!(site.announced(), ["other", "lost1", "lost2"]);
    assert_eq!(site.status().await, []);
    watcher.stop().await.unwrap();
}

/// On SQLite, every write waits for an open transaction.
pub(crate) async fn an_open_transaction_delays_only_the_announcements_of_its_key(
    database: &TestDatabase,
) {
    let site: Site = Site::new(database).await;
    site.set_cursor(60).await;
    site.restart().await;
    let busy: DeliveryId = site.die("busy1", 3).await;
    site.die("busy2", 2).await;
    site.die("other", 1).await;
    let mut open = site
        .store
        .begin(&TransactionOptions::default())
        .await
        .unwrap();
    site.worker
        .publish(&mut open, hook("busy", ""))
        .await
        .unwrap();

    let watcher: RelayBus = site.watcher(store(database).await).build().unwrap();
    watcher.start().await.unwrap();
    until("the other key is announced", async || {
        !site.announced().is_empty()
    })
    .await;
    assert_eq!(site.status().await, [busy]);
    assert!(watcher.stop().await.unwrap().graceful);
    assert_eq!(site.announced(), ["other"]);
    open.rollback().await.unwrap();
    site.restart().await;
    assert_eq!(site.announced(), ["other", "busy1", "busy2"]);
}

pub(crate) async fn a_page_of_deaths_takes_one_transaction_and_is_not_read_again(
    database: &TestDatabase,
) {
    let (site, gate) = (Site::new(database).await, Gate::default());
    site.restart().await;
    // Numbers would not make different error groups.
    let word =
        |number: u8| String::from_iter([number / 16, number % 16].map(|n| char::from(b'g' + n)));
    let hooks = (0..250).map(|number| hook(&word(number), format!("no {}", word(number))));
    site.worker
        .publish_all_detached(hooks.collect::<EventBatch>())
        .await
        .unwrap();
    site.worker.drain().await.unwrap();
    let watcher = site.watcher(Intercepted::new(store(database).await, gate.clone()));
    let watcher = watcher.build().unwrap();
    assert_eq!(watcher.drain().await.unwrap(), 250);
    let calls = || ["mark_announced", "page", "dead_groups"].map(|name| gate.count(name));
    assert_eq!(calls(), [3, 4, 0]);
    site.die("last", 0).await;
    assert_eq!(watcher.drain().await.unwrap(), 1);
    assert_eq!(calls(), [4, 6, 0]);
}

pub(crate) async fn the_floor_of_an_earlier_release_is_kept(database: &TestDatabase) {
    let site: Site = Site::new(database).await;
    site.set_cursor(100).await;
    site.die("ancient", 101).await;
    site.die("outage", 99).await;
    assert_eq!(site.restart().await, 1);
    site.advance_cursor(100, 10).await;

    // A death that commits very late is announced, with the id that release 0.12.0 derives.
    site.die("late", 98).await;
    let listing = Listing::Unannounced(site.ago(100).await);
    let listed = site
        .store
        .parts()
        .admin
        .page(&listing, None, 9)
        .await
        .unwrap();
    let dead = &listed.items[0];
    let event: u64 = stable_hash(&format!("late {}", dead.stored_at.as_micros()));
    let id = format!(
        "dead-lettered:{:016x}{event:016x}:{}",
        stable_hash("hooks"),
        dead.claims
    );
    assert_eq!(site.restart().await, 1);
    let events = site
        .worker
        .list_events(&EventQuery::all())
        .await
        .unwrap()
        .events;
    assert!(
        events
            .iter()
            .any(|one| one.id == *id && one.event_type == DeadLettered::TYPE)
    );

    // After a rollback from 0.13.0, that release has announced a death and purged the event.
    site.die("rollback", 6).await;
    site.set_cursor(5).await;
    site.die("upgrade", 4).await;
    site.restart().await;
    assert_eq!(site.announced(), ["outage", "late", "upgrade"]);
}

pub(crate) async fn a_failed_alert_parks_its_key_only_on_request(database: &TestDatabase) {
    let site: Site = Site::new(database).await;
    let failing = |id: &str| {
        Handler::new(id, |_: Envelope<DeadLettered>, _| async {
            Err::<(), _>(Error::non_retryable("cannot decode"))
        })
    };
    let bus = RelayBus::builder(site.store.clone())
        .handler(failing("default"))
        .handler(failing("parking").on_dead(OnDead::Park));
    let bus: RelayBus = bus.build().unwrap();
    bus.drain().await.unwrap();
    site.die("a1", 0).await;
    site.die("a2", 0).await;
    assert_eq!(bus.drain().await.unwrap(), 2 + 1);
    assert_eq!(bus.statistics().await.unwrap().pending, 1);
}

/// PostgreSQL grants the key's lock in the order of the requests.
#[cfg(feature = "postgres")]
pub(crate) async fn a_key_that_slow_transactions_keep_locked_gets_its_announcement(
    database: &TestDatabase,
) {
    let site: Site = Site::new(database).await;
    site.set_cursor(60).await;
    site.restart().await;
    site.die("busy", 3).await;
    let is_locked: Notify = Notify::new();
    let publisher = async || {
        while site.announced().is_empty() {
            let options = TransactionOptions::default();
            let mut open = site.store.begin(&options).await.unwrap();
            let publish = site.worker.publish(&mut open, hook("busy", ""));
            publish.await.unwrap();
            is_locked.notify_one();
            // sleep: longer than the announcer's shortest wait for a key.
            tokio::time::sleep(Duration::from_millis(800)).await;
            open.rollback().await.unwrap();
        }
    };
    let watcher: RelayBus = site.watcher(store(database).await).build().unwrap();
    let watch = async {
        is_locked.notified().await;
        watcher.start().await.unwrap();
        until("it is announced", async || !site.announced().is_empty()).await;
    };
    tokio::join!(publisher(), publisher(), watch);
    watcher.stop().await.unwrap();
    assert_eq!(site.announced(), ["busy"]);
}
