//! The cost of admin queries and actions, in steps of SQLite's virtual machine. The same budgets hold with 1,000
//! deliveries and in a large store, whose size `RELAYBUS_CROWD` sets.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use relaybus::clock::Timestamp;
use relaybus::event::{EventId, OrderingKey};
use relaybus::store::operate::{
    AdminStore, COUNTED, Change, Count, Counting, DeadRange, ErrorId, EventSearch, Listing,
    ReportKind,
};
use relaybus::store::{DeliveryId, EraseRequest, EventStore, PurgeRequest};
use sqlx::Executor;

use crate::kit::{Fixture, ID_OF_X, act, all_dead, at, delivery_of, execute, fresh_id, handler};

const PAGE: usize = 20;
/// The budget, in virtual machine steps, for reading or changing one page of rows.
const A_PAGE: u64 = 10_000;
/// The budget for a count query that stops at a row limit.
const A_COUNT: u64 = 12 * COUNTED;
/// The budget for visiting every error group.
const ALL_KINDS: u64 = 80 * 1_000;

/// A store with one handler's deliveries, in eighths: due at the same time; waiting for a retry; first of their keys;
/// first of their keys and failing; of one hot key (two eighths); dead with the same error and time; and dead in 1,000
/// error groups.
struct Crowd {
    fixture: Fixture,
    eighth: u64,
    steps: Arc<AtomicU64>,
}

impl Crowd {
    async fn of(size: u64) -> Self {
        let fixture = Fixture::new().await;
        let (eighth, later) = (size / 8, at(60).as_micros());
        let text = format!(
            "PRAGMA synchronous = OFF; PRAGMA cache_size = -200000; BEGIN;
            WITH RECURSIVE n (x) AS (SELECT 0 UNION ALL SELECT x + 1 FROM n WHERE x + 1 < 8 * {eighth})
            INSERT INTO relaybus_events (seq, id, created_at, type, key, payload, headers, handlers)
            SELECT x, {ID_OF_X}, 1, 't', CASE x / {eighth} / 2 WHEN 1 THEN 'k' || x WHEN 2 THEN 'hot' END, '1', '{{}}', '[\"h\"]' FROM n;
            INSERT INTO relaybus_ready (handler, due_at, seq, key, claims, attempts)
            SELECT 'h', iif(seq / {eighth} % 2, {later}, 1), seq, key, seq / {eighth} % 2, seq / {eighth} % 2
            FROM relaybus_events WHERE seq <= 4 * {eighth};
            INSERT INTO relaybus_waiting (handler, key, seq, due_at)
            SELECT 'h', key, seq, 1 FROM relaybus_events WHERE seq > 4 * {eighth} AND seq < 6 * {eighth};
            INSERT INTO relaybus_dead (seq, handler, due_at, claims, attempts, died_at, error_id)
            SELECT seq, 'h', 1, 1, 1, 5, iif(seq < 7 * {eighth}, 0, seq % 1000) FROM relaybus_events WHERE seq >= 6 * {eighth};
            INSERT INTO relaybus_reports SELECT 6, seq, '', '1' FROM relaybus_events WHERE seq < {eighth};
            INSERT INTO relaybus_actions (plan) SELECT seq FROM relaybus_events WHERE seq < {eighth};
            COMMIT"
        );
        execute(fixture.store.path(), text).await;
        Self {
            fixture,
            eighth,
            steps: Arc::default(),
        }
    }

    async fn count_steps(&self) {
        let mut connections = Vec::new();
        for pool in self.fixture.store.operators_pools() {
            for _ in 0..pool.options().get_max_connections() {
                connections.push(pool.acquire().await.unwrap());
            }
        }
        for mut connection in connections {
            // Load the schema first, so that those steps are not counted.
            connection
                .execute("SELECT 1 FROM relaybus_meta")
                .await
                .unwrap();
            let steps = Arc::clone(&self.steps);
            let mut handle = connection.lock_handle().await.unwrap();
            handle.set_progress_handler(1, move || {
                steps.fetch_add(1, Ordering::Relaxed);
                true
            });
        }
    }

    fn admin(&self) -> &dyn AdminStore {
        &*self.fixture.store.parts().admin
    }

    /// Returns the number of the event in the middle of the given eighth of the deliveries.
    fn amid(&self, part: u64) -> u64 {
        part * self.eighth + self.eighth / 2
    }

    async fn within<T>(&self, budget: u64, what: &str, work: impl Future<Output = T>) -> T {
        self.steps.store(0, Ordering::Relaxed);
        let answer = work.await;
        let (steps, size) = (self.steps.load(Ordering::Relaxed), 8 * self.eighth);
        println!("{steps:>8} steps beside {size}: {what}");
        assert!((1..=budget).contains(&steps), "{what}: {steps} steps");
        answer
    }

    /// Prints how long the queries of one dashboard page take.
    async fn dashboard(&self) {
        let (admin, began) = (self.admin(), Instant::now());
        admin.queues(Counting::Bounded, at(0)).await.unwrap();
        admin.dead_groups(None, 20, 1_000).await.unwrap();
        for _ in 0..3 {
            admin
                .count_dead(&all_dead(), Counting::Bounded)
                .await
                .unwrap();
            admin
                .page(&Listing::Dead(all_dead()), None, 50)
                .await
                .unwrap();
        }
        println!("a page of the dashboard: {:?}", began.elapsed());
    }

    async fn pages(&self) {
        let (h, later) = (|| handler("h"), at(60).as_micros());
        let hot = OrderingKey::new("hot").unwrap();
        for (listing, far_in) in [
            (Listing::Unfinished(h()), format!("u_0_1_{}_", self.amid(0))),
            (
                Listing::Unfinished(h()),
                format!("u_0_1_{}_686f74", self.amid(5)),
            ),
            (Listing::Key(h(), hot), format!("k_0_1_{}_", self.amid(5))),
            (
                Listing::Failing(h()),
                format!("f_0_{later}_{}_", self.amid(3)),
            ),
            (
                Listing::Dead(all_dead()),
                format!("d_0_5_{}_", self.amid(6)),
            ),
            (
                Listing::Unannounced(Timestamp::EPOCH),
                format!("a_0_5_{}_68", self.amid(7)),
            ),
            (
                Listing::DeadInOrder(all_dead()),
                format!("o_0_5_{}_", self.amid(7)),
            ),
        ] {
            for after in [None, Some(far_in.as_str())] {
                let page = self.admin().page(&listing, after, PAGE);
                let page = self.within(A_PAGE, &far_in, page).await.unwrap();
                assert_eq!(page.items.len(), PAGE, "{listing:?} after {after:?}");
            }
        }
        let none = Listing::Dead(DeadRange {
            died: at(0)..=at(1),
            ..all_dead()
        });
        let page = self.admin().page(&none, None, PAGE);
        let page = self
            .within(ALL_KINDS, "none died then", page)
            .await
            .unwrap();
        assert!(page.items.is_empty() && page.next.is_none());
    }

    async fn counts(&self) {
        let admin = self.admin();
        let queues = admin.queues(Counting::Bounded, at(0));
        let queues = self.within(5 * A_COUNT, "queues", queues).await.unwrap();
        assert_eq!(queues[0].dead, Count::up_to(2 * self.eighth, COUNTED));
        let exact = admin.queues(Counting::Exact, at(0)).await.unwrap();
        assert_eq!(exact[0].waiting, Count::Exact(4 * self.eighth));
        for handler in [None, Some(&handler("h"))] {
            let groups = admin.dead_groups(handler, 20, 1_000);
            let groups = self.within(4 * ALL_KINDS, "groups", groups).await.unwrap();
            assert!(groups.len() as u64 >= self.eighth.min(1_000));
        }
        for error_id in [None, Some(ErrorId(0))] {
            let range = DeadRange {
                error_id,
                ..all_dead()
            };
            let count = admin.count_dead(&range, Counting::Bounded);
            let count = self.within(A_COUNT + ALL_KINDS, "dead", count).await;
            assert!(count.unwrap().number() >= self.eighth.min(COUNTED));
        }
        let follower = delivery_of(&self.fixture.store, self.amid(5)).await;
        let chain = self.within(2 * A_COUNT, "chain", admin.chain(&follower));
        let first = chain.await.unwrap().unwrap().first;
        assert_eq!(*first.id.event_id(), fresh_id(4 * self.eighth));
    }

    async fn searches(&self) {
        let admin = self.admin();
        for part in 0..8 {
            let located = delivery_of(&self.fixture.store, self.amid(part));
            let located = self.within(A_PAGE, "locate", located).await;
            let sought = [(located.id, None)];
            let facts = self.within(A_PAGE, "facts", admin.delivery_facts(&sought));
            assert!(facts.await.unwrap()[0].is_dead.is_some());
        }
        let ids = Vec::from_iter((0..).take(PAGE).map(fresh_id));
        for search in [
            EventSearch::Ids(&ids),
            EventSearch::Prefix("0189"),
            EventSearch::Newest(None),
        ] {
            let page = self.within(A_PAGE, "events", admin.events(search, PAGE));
            assert_eq!(page.await.unwrap().items.len(), PAGE);
        }
        let (hot, mut after) = (OrderingKey::new("hot").unwrap(), None::<String>);
        loop {
            let page = admin.ids_of_key(&hot, after.as_deref()).await.unwrap();
            after = page.next;
            if !page.items.is_empty() {
                break;
            }
        }
        let ids = self.within(
            A_PAGE,
            "ids of a key",
            admin.ids_of_key(&hot, after.as_deref()),
        );
        assert_eq!(ids.await.unwrap().items.len(), 100);
        let records = self.within(A_PAGE, "records", admin.records(None, PAGE));
        assert_eq!(records.await.unwrap().len(), PAGE);
        let reports = admin.reports(ReportKind::Minute, Timestamp::EPOCH..Timestamp::MAX, PAGE);
        let reports = self.within(A_PAGE, "reports", reports);
        assert_eq!(reports.await.unwrap().len(), PAGE);
    }

    async fn changes(&self) {
        let store = &self.fixture.store;
        let amid = async |part| delivery_of(store, self.amid(part)).await;
        let late = DeliveryId::new(handler("late"), fresh_id(1));
        for (what, change) in [
            ("requeue", Change::Requeue(vec![(amid(6).await, at(0))])),
            ("discard", Change::Discard(vec![amid(7).await])),
            ("run now", Change::RunNow(amid(1).await.into())),
            (
                "give up",
                Change::GiveUp(amid(5).await.into(), "no".into(), false),
            ),
            ("deliver", Change::deliver(late)),
        ] {
            assert_eq!(self.within(A_PAGE, what, act(store, change)).await, 1);
        }
        for (what, before) in [
            ("hand over heads", "SELECT 1"),
            (
                "hand over followers",
                "DELETE FROM relaybus_ready WHERE key IS NOT 'hot'",
            ),
            (
                "hand over dead letters",
                "DELETE FROM relaybus_ready; DELETE FROM relaybus_waiting",
            ),
        ] {
            execute(store.path(), before.to_owned()).await;
            let change = Change::HandOver {
                from: handler("h"),
                to: handler("new"),
                limit: PAGE,
            };
            let hits = self.within(2 * A_PAGE, what, act(store, change)).await;
            assert_eq!(hits, PAGE as u64);
        }
    }
}

#[tokio::test]
async fn the_cost_of_admin_queries_and_actions_does_not_grow_with_the_store() {
    let size = std::env::var("RELAYBUS_CROWD").map_or(50_000, |size| size.parse().unwrap());
    for size in [1_000, size] {
        let crowd = Crowd::of(size).await;
        crowd.dashboard().await;
        crowd.count_steps().await;
        crowd.pages().await;
        crowd.counts().await;
        crowd.searches().await;
        crowd.changes().await;
    }
}

#[tokio::test]
async fn listing_dead_letters_takes_extra_pages_when_there_are_thousands_of_error_groups() {
    let crowd = Crowd::of(48_000).await;
    let text = "UPDATE relaybus_dead SET error_id = seq, died_at = seq";
    execute(crowd.fixture.store.path(), text.to_owned()).await;
    let range = DeadRange {
        died: Timestamp::from_micros(47_999)..=Timestamp::MAX,
        ..all_dead()
    };
    let count = |counting| crowd.admin().count_dead(&range, counting);
    assert_eq!(count(Counting::Bounded).await.unwrap(), Count::AtLeast(0));
    assert_eq!(count(Counting::Exact).await.unwrap(), Count::Exact(1));
    let listing = Listing::Dead(range);
    let first = crowd.admin().page(&listing, None, PAGE).await.unwrap();
    let second = crowd
        .admin()
        .page(&listing, first.next.as_deref(), PAGE)
        .await
        .unwrap();
    assert_eq!(
        (first.items.len(), second.items.len(), second.next),
        (0, 1, None)
    );
}

/// Purges to the end, and returns the numbers of deleted events and of calls. A call reads 100 events.
async fn purge(crowd: &Crowd, before: Timestamp) -> (u64, u64) {
    let mut request: PurgeRequest = PurgeRequest::new(100);
    request.completed_before = Some(before);
    let (mut events, mut calls, mut more): (u64, u64, bool) = (0, 0, true);
    while more {
        let purged = crowd
            .fixture
            .store
            .parts()
            .retention
            .purge(&request)
            .await
            .unwrap();
        (events, calls, more) = (events + purged.events, calls + 1, purged.more);
    }
    (events, calls)
}

#[tokio::test]
async fn erasing_and_purging_find_every_kind_of_delivery() {
    let crowd: Crowd = Crowd::of(800).await;
    let store = &crowd.fixture.store;
    let finish = ["ready", "waiting", "dead"]
        .map(|table| format!("DELETE FROM relaybus_{table} WHERE seq % 100 = 7"));
    execute(store.path(), finish.join(";")).await;
    let ids: Vec<EventId> = (0..800).map(fresh_id).collect();
    assert_eq!(
        store
            .parts()
            .retention
            .erase_payloads(&EraseRequest::new(&ids))
            .await
            .unwrap(),
        8
    );
    assert_eq!(purge(&crowd, at(0)).await.0, 8);
}

#[tokio::test]
async fn a_purge_finds_old_events_stored_after_events_with_newer_timestamps() {
    let crowd: Crowd = Crowd::of(20_200).await;
    assert_eq!(purge(&crowd, Timestamp::EPOCH).await, (0, 2));
    // Give the first events a future timestamp, as if the clock had been ahead when they were published.
    let text: String = format!(
        "UPDATE relaybus_events SET created_at = {} WHERE seq < 17000; DELETE FROM relaybus_dead WHERE seq IN (17000, 19000)",
        at(1).as_micros()
    );
    execute(crowd.fixture.store.path(), text).await;
    assert_eq!(purge(&crowd, at(0)).await.0, 2);
}
