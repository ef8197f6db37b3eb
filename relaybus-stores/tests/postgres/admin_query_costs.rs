//! Admin queries and actions read only the rows that they return, change or count, according to the server's
//! statistics. The tests use 1,000 deliveries and a large store (sized by `RELAYBUS_CROWD`), with and without
//! `ANALYZE`.

use std::sync::Arc;
use std::time::Instant;

use relaybus::event::{EventId, OrderingKey};
use relaybus::store::operate::{
    Change, Counting, DeadRange, ErrorId, EventSearch, Listing, ReportKind,
};
use relaybus::store::{DeliveryId, EventStore, Requeued, stable_hash};
use relaybus_stores::PostgresStore;

use crate::admin_kit::{Desk, ERROR, all_dead, hand_over, open};
use crate::kit::{Schema, at, connect, handler, options};
use crate::proxy::Proxy;
use crate::requeue_costs::a_page_costs_at_most;

const PAGE: usize = 20;
/// Extra page reads allowed for new connections. The store opens up to 4, and each reads one page of each of the 11
/// indexes when it first plans a statement.
const CONNECTING: i64 = 4 * 11;

/// The five equally large groups of deliveries in the test data.
#[derive(Clone, Copy)]
enum Part {
    Due,
    DelayedToOneTime,
    OfOneKey,
    DeadOfManyKinds,
    DeadOfOneKindAndTime,
}

struct Crowd {
    desk: Desk,
    fifth: u64,
    /// How many rounds of queries have run. The admin actions change different rows in each round.
    round: u64,
    /// Rows and pages that were read so far.
    read: (i64, i64),
    since: Instant,
    too_much: Vec<String>,
}

impl Crowd {
    async fn new(size: u64) -> Self {
        let desk = Desk::new().await;
        let (fifth, key) = (size / 5, stable_hash("hot").cast_signed());
        let all = format!(
            "FROM (SELECT g, g / {fifth} AS part, decode('01890000000070008000' || lpad(to_hex(g), 12, '0'), 'hex') AS id,
               timestamptz '2025-12-31Z' + g * interval '1 ms' AS at FROM generate_series(0, {size} - 1) g) x"
        );
        for table in ["deliveries", "events", "reports", "actions"] {
            desk.run(&format!(
                "ALTER TABLE @{table} SET UNLOGGED, SET (autovacuum_enabled = off)"
            ))
            .await;
        }
        desk.run(&format!(
            "SELECT setval('@numbers', {size});
             INSERT INTO @handlers VALUES (1, 'h', decode(repeat('00', 256), 'hex'));
             INSERT INTO @events (id, created_at, sequence, key, handlers, type, source, payload)
               SELECT id, at, CASE part WHEN 2 THEN g END, CASE part WHEN 2 THEN 'hot' END, '{{1}}', 't', 's', '1' {all};
             INSERT INTO @deliveries (id, event_id, handler, lane, available_at, sequence, key, updated_at, attempts, dead, error_id)
               SELECT g, id, 1, 0, CASE part WHEN 1 THEN '2026-06-01Z' ELSE at END, CASE part WHEN 2 THEN g END,
                 CASE part WHEN 2 THEN {key} END, CASE WHEN part = 4 THEN '2026-01-01Z' WHEN part % 2 = 1 THEN at END,
                 (g >= 3 * {fifth} - 100)::int, part > 2, CASE part WHEN 3 THEN 1 + g % 1000 WHEN 4 THEN 5000 END {all};
             INSERT INTO @reports SELECT at, 6, '', '1' {all} LIMIT 5000;
             INSERT INTO @actions (plan) SELECT g {all} LIMIT 5000;
             SET application_name = '{}'", desk.schema.name
        )).await;
        Self {
            desk,
            fifth,
            round: 0,
            read: (0, 0),
            since: Instant::now(),
            too_much: Vec::new(),
        }
    }

    /// Returns the id of an event in the middle of `part`.
    fn id(&self, part: Part) -> String {
        let number = part as u64 * self.fifth + self.fifth / 2 + self.round;
        format!("01890000-0000-7000-8000-{number:012x}")
    }

    /// Returns the rows and pages read since the last call. A connection reports its reads when it closes.
    async fn reading(&mut self) -> (i64, i64) {
        const READ: &str = "SELECT sum(pg_stat_get_tuples_returned(oid))::bigint, sum(pg_stat_get_blocks_fetched(oid))::bigint
            FROM pg_class WHERE relnamespace = $1::regnamespace AND relname !~ 'handlers'";
        self.desk.close_and_await_statistics().await;
        let read = sqlx::query_as(READ).bind(&self.desk.schema.name);
        let read = read.fetch_one(&mut connect().await).await.unwrap();
        let before = std::mem::replace(&mut self.read, read);
        self.desk.store = open(&self.desk.schema);
        self.desk.store.parts().outbox.server_time().await.unwrap();
        self.since = Instant::now();
        (read.0 - before.0, read.1 - before.1)
    }

    async fn took(&mut self, what: &str, most_rows: i64, most_pages: i64) {
        let time = self.since.elapsed();
        let (rows, pages) = self.reading().await;
        let line = format!(
            "{what}, beside {}: {rows} rows, {pages} pages, {time:.0?}",
            self.fifth * 5
        );
        println!("{line}");
        if rows == 0 || rows > most_rows || pages > most_pages + CONNECTING {
            self.too_much.push(line);
        }
    }

    async fn ask_all(&mut self) {
        self.reading().await;
        self.pages().await;
        self.counts().await;
        self.look_ups().await;
        self.steps().await;
        self.round += 1;
    }

    async fn pages(&mut self) {
        let hot = OrderingKey::new("hot").unwrap();
        // Build cursors that point into the middle of the deliveries that share a timestamp or a key.
        let middle = |part: Part, kind: i32, second: i64| {
            let number = part as u64 * self.fifth + self.fifth / 2;
            format!("{kind}_{}_{number}_{number}", at(second).as_micros())
        };
        let dead = middle(Part::DeadOfOneKindAndTime, 5_000, 0);
        for (what, listing, place) in [
            (
                "unfinished",
                Listing::Unfinished(handler("h")),
                middle(Part::DelayedToOneTime, 0, 151 * 86_400),
            ),
            (
                "key",
                Listing::Key(handler("h"), hot),
                middle(Part::OfOneKey, 0, 0),
            ),
            (
                "failing",
                Listing::Failing(handler("h")),
                middle(Part::Due, 0, -86_400),
            ),
            ("dead", Listing::Dead(all_dead()), dead.clone()),
            (
                "unannounced",
                Listing::Unannounced(*all_dead().died.start()),
                dead.clone(),
            ),
            ("dead in order", Listing::DeadInOrder(all_dead()), dead),
        ] {
            for after in [None, Some(&*place)] {
                let page = self.desk.admin().page(&listing, after, PAGE).await;
                assert_eq!(page.unwrap().items.len(), PAGE, "{what}");
            }
            self.took(what, 150, 350).await;
        }
    }

    async fn counts(&mut self) {
        self.desk
            .admin()
            .queues(Counting::Bounded, at(0))
            .await
            .unwrap();
        self.took("queues", 30_200, 11_000).await;
        let groups = self.desk.admin().dead_groups(None, 20, 1_000).await;
        assert!(groups.unwrap().len() > 150);
        self.took("groups", 22_200, 33_000).await;
        let one_kind = DeadRange {
            error_id: Some(ErrorId(5_000)),
            ..all_dead()
        };
        let lately = DeadRange {
            died: at(0)..=at(1),
            ..all_dead()
        };
        for range in [all_dead(), one_kind, lately] {
            let count = self
                .desk
                .admin()
                .count_dead(&range, Counting::Bounded)
                .await;
            assert!(count.unwrap().number() > 150);
        }
        self.took("three counts", 32_200, 24_000).await;
        let follower = self.desk.only(&self.id(Part::OfOneKey)).await;
        self.desk.admin().chain(&follower).await.unwrap().unwrap();
        self.took("chain", 30_100, 1_000).await;
    }

    async fn look_ups(&mut self) {
        let mut sought = Vec::new();
        for part in [
            Part::Due,
            Part::DelayedToOneTime,
            Part::OfOneKey,
            Part::DeadOfOneKindAndTime,
        ] {
            let delivery = self.desk.only(&self.id(part)).await;
            sought.push((delivery.id, delivery.key));
        }
        self.took("four are located", 30, 120).await;
        let facts = self.desk.admin().delivery_facts(&sought).await.unwrap();
        assert!(facts.iter().all(|one| one.is_dead.is_some()));
        self.took("the facts of four", 30, 120).await;
        let admin = self.desk.admin();
        for search in [EventSearch::Prefix("01890"), EventSearch::Newest(None)] {
            assert_eq!(admin.events(search, PAGE).await.unwrap().items.len(), PAGE);
        }
        assert_eq!(admin.records(Some(500), PAGE).await.unwrap().len(), PAGE);
        let reports = admin.reports(ReportKind::Minute, at(-86_400)..at(0), PAGE);
        assert_eq!(reports.await.unwrap().len(), PAGE);
        self.took("events, records, reports", 100, 60).await;
        let admin = self.desk.admin();
        let (hot, mut after) = (OrderingKey::new("hot").unwrap(), None::<String>);
        loop {
            let page = admin.ids_of_key(&hot, after.as_deref()).await.unwrap();
            after = page.next;
            if !page.items.is_empty() {
                break;
            }
        }
        self.reading().await;
        let ids = self.desk.admin().ids_of_key(&hot, after.as_deref()).await;
        assert_eq!(ids.unwrap().items.len(), 100);
        self.took("ids of a key", 120, 60).await;
    }

    async fn steps(&mut self) {
        let desk = &self.desk;
        let name =
            |to: &str, part| DeliveryId::new(handler(to), EventId::new(self.id(part)).unwrap());
        let only = async |part| desk.only(&self.id(part)).await;
        assert_eq!(desk.act(hand_over("h", "heir", 1)).await, 1);
        for change in [
            Change::Requeue(vec![(only(Part::DeadOfManyKinds).await, at(1))]),
            Change::Discard(vec![only(Part::DeadOfOneKindAndTime).await]),
            Change::RunNow(Box::new(only(Part::DelayedToOneTime).await)),
            Change::GiveUp(
                Box::new(only(Part::OfOneKey).await),
                ERROR.to_owned(),
                false,
            ),
            Change::deliver(name("late", Part::Due)),
        ] {
            assert_eq!(desk.act(change).await, 1);
        }
        let ids = [name("h", Part::OfOneKey), name("h", Part::Due)];
        self.took("six steps", 100, 700).await;
        let answers = self.desk.store.parts().requeue(&ids, at(1)).await.unwrap();
        assert_eq!(answers, [Requeued::Requeued, Requeued::NotDead]);
        self.took("requeue", 2_100, 150).await;
    }
}

#[tokio::test]
async fn no_admin_query_reads_more_in_a_large_store() {
    let size = std::env::var("RELAYBUS_CROWD").map_or(50_000, |size| size.parse().unwrap());
    let mut few = Crowd::new(1_000).await;
    few.ask_all().await;
    let mut many = Crowd::new(size).await;
    many.ask_all().await;
    let mut cleaning = many.desk.run("VACUUM ANALYZE @deliveries, @events").await;
    // A connection reports its reads when it closes. Give this one the store's `application_name`, so that the test
    // waits for it to close.
    let rename = sqlx::query("SELECT set_config('application_name', $1, false)");
    rename
        .bind(&many.desk.schema.name)
        .execute(&mut cleaning)
        .await
        .unwrap();
    drop(cleaning);
    many.ask_all().await;
    assert_eq!([few.too_much, many.too_much].concat(), [""; 0]);
}

#[tokio::test]
async fn a_requeue_by_id_costs_a_few_statements_per_page() {
    let (schema, proxy) = (Schema::new(), Proxy::start(options()).await);
    let builder = PostgresStore::with_options(proxy.options()).schema(&schema.name);
    let store = Arc::new(builder.build().unwrap());
    store.setup().await.unwrap();
    // The limit includes the `BEGIN`, `SET` and `COMMIT` statements around two queries and one write.
    a_page_costs_at_most(&store, 60, || proxy.counts().statements).await;
}
