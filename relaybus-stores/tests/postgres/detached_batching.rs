//! Detached publishes that are batched into one statement: each gets its own result, and each event is stored once.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use relaybus::store::AppendBatch;
use relaybus::{Error, Result, event::EventType, store::EventStore};
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::WakeUpMode;
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Row as _};

use crate::kit::{Schema, at, connect, fresh, options};
use crate::proxy::Proxy;
use crate::wakeups::{settle, signal, woken};

/// The number of connections that the store uses for detached publishes.
const CONNECTIONS: u64 = 2;

/// A store behind a proxy that can stall the store's publishing connections in the middle of a publish.
struct Held {
    schema: Schema,
    store: PostgresStore,
    proxy: Proxy,
    holding: Vec<tokio::task::JoinHandle<Result<()>>>,
    watch: PgConnection,
}

pub fn one(number: u64, key: Option<&str>) -> AppendBatch {
    fresh(number, 1, |_| key.map(str::to_owned), &["h"], at(0))
}

pub async fn publish(store: &PostgresStore, batch: AppendBatch) -> Result<()> {
    store.parts().outbox.append_alone(&batch).await.map(drop)
}

impl Held {
    async fn new() -> Self {
        let schema = Schema::new();
        let proxy = Proxy::start(options()).await;
        let store = PostgresStore::with_options(proxy.options())
            .schema(&schema.name)
            .wake_up(WakeUpMode::Poll);
        let store = store.build().unwrap();
        store.setup().await.unwrap();
        let watch = connect().await;
        let mut held = Self {
            schema,
            store,
            proxy,
            holding: Vec::new(),
            watch,
        };
        held.warm_up(&["h"]).await;
        held.run("DELETE FROM {}.relaybus_events; DELETE FROM {}.relaybus_deliveries")
            .await;
        held
    }

    /// Publishes until the connections are open and the handlers are cached, so that each later publish takes one
    /// statement.
    async fn warm_up(&self, handlers: &[&str]) {
        let batch = |n: u64| {
            fresh(
                10_000 * (1 + handlers.len() as u64) + n,
                1,
                |_| None,
                handlers,
                at(0),
            )
        };
        for answer in join_all((0..4).map(|n| publish(&self.store, batch(n)))).await {
            answer.unwrap();
        }
        for n in 4.. {
            assert!(n < 50, "a publish takes more than a statement");
            let before = self.proxy.counts();
            publish(&self.store, batch(n)).await.unwrap();
            if self.proxy.counts().since(&before).executed == 1 {
                break;
            }
        }
    }

    /// Stalls every publishing connection, with events numbered from `2_000`.
    async fn hold(&mut self) {
        for n in 0..CONNECTIONS {
            self.proxy.hold_question(1);
            let (store, batch) = (self.store.clone(), one(2_000 + n, None));
            self.holding
                .push(tokio::spawn(async move { publish(&store, batch).await }));
            self.until_held().await;
        }
    }

    async fn until_held(&self) {
        while !self.proxy.holds() {
            tokio::task::yield_now().await;
        }
    }

    /// Releases one connection, on which the first queued publisher sends all queued events. The other connection stays
    /// stalled.
    fn go_on(&self) {
        self.proxy.go_on();
    }

    async fn run(&mut self, text: &str) {
        let text = AssertSqlSafe(text.replace("{}", &self.schema.name));
        sqlx::raw_sql(text).execute(&mut self.watch).await.unwrap();
    }

    /// Returns the numbers of the stored events, and checks that each event and its delivery exist exactly once.
    async fn stored(&mut self) -> HashSet<u64> {
        let text = "SELECT encode(e.id, 'hex') AS id, (SELECT count(*) FROM {}.relaybus_deliveries d WHERE d.event_id = e.id) AS deliveries FROM {}.relaybus_events e";
        let text = AssertSqlSafe(text.replace("{}", &self.schema.name));
        let rows = sqlx::query(text).fetch_all(&mut self.watch).await.unwrap();
        let number = |id: String| u64::from_str_radix(&id[20..], 16).unwrap();
        assert!(rows.iter().all(|row| row.get::<i64, _>("deliveries") == 1));
        rows.iter()
            .map(|row| number(row.get("id")))
            .filter(|number| *number < 2_000)
            .collect()
    }

    /// Makes the insert of the event with this number take half a second.
    async fn slow(&mut self, number: u64) {
        let id = format!("\\x01890000000070008000{number:012x}");
        self.run(&format!(
            "CREATE FUNCTION {{}}.slow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(0.5); RETURN NEW; END $$;
             CREATE TRIGGER slow BEFORE INSERT ON {{}}.relaybus_events FOR EACH ROW WHEN (NEW.id = '{id}') EXECUTE FUNCTION {{}}.slow()"
        ))
        .await;
    }

    /// Waits until a backend is inserting the slow event, and returns its process id.
    async fn sleeping(&mut self) -> i32 {
        let text =
            "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND query LIKE $1";
        let like = format!("%{}%", self.schema.name);
        loop {
            let row: Option<i32> = sqlx::query_scalar(text)
                .bind(&like)
                .fetch_optional(&mut self.watch)
                .await
                .unwrap();
            if let Some(process) = row {
                return process;
            }
        }
    }

    async fn end(mut self) {
        self.proxy.go_on();
        for holding in std::mem::take(&mut self.holding) {
            holding.await.unwrap().unwrap();
        }
        self.store.parts().backend.close().await.unwrap();
    }
}

#[tokio::test]
async fn queued_publishes_are_sent_in_one_statement() {
    let mut held = Held::new().await;
    held.hold().await;
    let before = held.proxy.counts();
    let keys = [None, Some("a"), None, Some("b"), Some("a")];
    let publishes = (0..8).map(|n| publish(&held.store, one(n, keys[n as usize % keys.len()])));
    let (answers, ()) = tokio::join!(join_all(publishes), async { held.go_on() });
    assert!(answers.iter().all(Result::is_ok), "{answers:?}");
    let sent = held.proxy.counts().since(&before);
    assert_eq!(
        (sent.executed, sent.answered - sent.parsed),
        (1, 1),
        "{sent:?}"
    );
    assert_eq!(held.stored().await, (0..8).collect());
    // The events of one key are stored in the order of their publishes.
    let text = "SELECT sequence FROM {}.relaybus_events WHERE key = 'a' ORDER BY id";
    let text = AssertSqlSafe(text.replace("{}", &held.schema.name));
    let sequences: Vec<i64> = sqlx::query_scalar(text)
        .fetch_all(&mut held.watch)
        .await
        .unwrap();
    assert!(
        sequences.len() == 3 && sequences.is_sorted(),
        "{sequences:?}"
    );
    held.end().await;
}

/// An event is rejected if an event of another type has its id. The other events of the batch are stored.
#[tokio::test]
async fn only_the_publish_with_a_conflicting_id_is_rejected() {
    let mut held = Held::new().await;
    publish(&held.store, one(100, None)).await.unwrap();
    held.hold().await;
    let publishes = (97..103).map(|n| {
        let mut batch = one(n, None);
        if n == 100 {
            batch.events[0].fresh_id = false;
            batch.events[0].envelope.event_type = EventType::from_static("another");
        }
        publish(&held.store, batch)
    });
    let (answers, ()) = tokio::join!(join_all(publishes), async { held.go_on() });
    let codes: Vec<&str> = answers
        .iter()
        .map(|answer| answer.as_ref().map_or_else(Error::code, |()| ""))
        .collect();
    assert_eq!(codes, ["", "", "", "RELAYBUS_EVENT_ID_CONFLICT", "", ""]);
    assert_eq!(held.stored().await, (97..103).collect());
    held.end().await;
}

/// Events with different times, types, headers and handlers share a statement, and each keeps its own values.
#[tokio::test]
async fn different_kinds_of_event_are_inserted_by_one_statement() {
    let mut held = Held::new().await;
    let handlers: [&[&str]; 5] = [&["h"], &[], &["h", "i", "j"], &["i"], &["h", "h"]];
    held.warm_up(&["h", "i", "j"]).await;
    held.hold().await;
    let mut batches = Vec::new();
    for (n, handlers) in (0_u64..).zip(handlers) {
        let mut batch = fresh(
            10 * n,
            1 + n % 2,
            |n| (n % 20 == 0).then(|| format!("key-{n}")),
            handlers,
            at(n as i64),
        );
        for event in &mut batch.events {
            event.envelope.causation_id = (n == 2).then(|| Arc::from("its cause"));
            event.envelope.correlation_id = Arc::from(if n == 3 {
                "another"
            } else {
                event.envelope.id.as_str()
            });
            event.due_at = at(if n == 4 { 100 } else { n as i64 });
            if n == 1 {
                event.envelope.occurred_at = at(-5);
                event.envelope.headers = relaybus::event::Headers::default();
            }
        }
        batches.push(batch);
    }
    let before = held.proxy.counts();
    let publishes = batches
        .iter()
        .map(|batch| held.store.parts().outbox.append_alone(batch));
    let (answers, ()) = tokio::join!(join_all(publishes), async { held.go_on() });
    assert_eq!(held.proxy.counts().since(&before).executed, 1);
    let deliveries = |answer: &Result<relaybus::store::Appended>| {
        answer
            .as_ref()
            .unwrap()
            .outcomes
            .iter()
            .map(|one| one.deliveries())
            .collect::<Vec<_>>()
    };
    let counts: Vec<Vec<usize>> = answers.iter().map(deliveries).collect();
    assert_eq!(counts, [vec![1], vec![0, 0], vec![3], vec![1, 1], vec![1]]);
    // Each handler receives exactly the event that was published.
    let mut worker = crate::kit::Worker::new(&held.store, &["h", "i", "j"], at(200)).await;
    let claimed = worker.claim(100, at(200)).await;
    let sent: HashMap<&str, _> = batches
        .iter()
        .flat_map(|batch| &batch.events)
        .map(|e| (e.envelope.id.as_str(), e))
        .collect();
    let ours: Vec<_> = claimed
        .iter()
        .filter(|claimed| sent.contains_key(claimed.event.id.as_str()))
        .collect();
    assert_eq!(ours.len(), 7);
    for claimed in ours {
        let event = sent[claimed.event.id.as_str()];
        assert_eq!(
            format!("{:?}", claimed.event),
            format!("{:?}", event.envelope)
        );
        assert_eq!(claimed.lease.due_at, event.due_at);
    }
    worker.close(at(200)).await;
    held.end().await;
}

#[tokio::test]
async fn an_event_that_the_server_rejects_fails_alone() {
    let mut held = Held::new().await;
    held.run(
        "ALTER TABLE {}.relaybus_events ADD CHECK (id <> '\\x01890000000070008000000000000003')",
    )
    .await;
    held.hold().await;
    let publishes = (0..8).map(|n| publish(&held.store, one(n, None)));
    let (answers, ()) = tokio::join!(join_all(publishes), async { held.go_on() });
    let failed: Vec<usize> = (0..8).filter(|n| answers[*n].is_err()).collect();
    assert_eq!(failed, [3], "{answers:?}");
    assert_eq!(held.stored().await, (0..8).filter(|n| *n != 3).collect());
    held.end().await;
}

/// The cancelled publishes must not block the rest of the queue either.
#[tokio::test]
async fn a_publish_that_is_cancelled_in_the_queue_is_not_stored() {
    let mut held = Held::new().await;
    held.hold().await;
    let waiting: Vec<_> = (0..3)
        .map(|n| {
            let store = held.store.clone();
            tokio::spawn(async move { publish(&store, one(n, None)).await })
        })
        .collect();
    tokio::task::yield_now().await;
    for dropped in [0, 2] {
        waiting[dropped].abort();
    }
    tokio::task::yield_now().await;
    held.go_on();
    let answers = join_all(waiting).await;
    assert!(
        matches!(&answers[..], [Err(_), Ok(Ok(())), Err(_)]),
        "{answers:?}"
    );
    assert_eq!(held.stored().await, HashSet::from([1]));
    held.end().await;
}

/// The publisher that sends the batch is cancelled during the statement. The other events are stored once, whether or
/// not the statement finishes later, and whether or not it has already inserted their rows.
#[tokio::test]
async fn cancelling_the_publisher_that_sends_a_batch_loses_no_other_event() {
    for slow in [0, 3] {
        let mut held = Held::new().await;
        held.slow(slow).await;
        held.hold().await;
        let (store, batch) = (held.store.clone(), one(0, None));
        let leader = tokio::spawn(async move { publish(&store, batch).await });
        tokio::task::yield_now().await;
        let store = held.store.clone();
        let others =
            tokio::spawn(
                async move { join_all((1..4).map(|n| publish(&store, one(n, None)))).await },
            );
        tokio::task::yield_now().await;
        held.go_on();
        held.sleeping().await;
        leader.abort();
        assert!(leader.await.unwrap_err().is_cancelled());
        for answer in others.await.unwrap() {
            answer.unwrap();
        }
        // sleep: lets the abandoned statement finish.
        tokio::time::sleep(Duration::from_millis(700)).await;
        let stored = held.stored().await;
        assert!((1..4).all(|n| stored.contains(&n)), "{stored:?}");
        held.end().await;
    }
}

#[tokio::test]
async fn a_connection_lost_during_a_batch_loses_no_event() {
    for slow in [0, 3] {
        let mut held = Held::new().await;
        held.slow(slow).await;
        held.hold().await;
        let store = held.store.clone();
        let publishes =
            tokio::spawn(
                async move { join_all((0..4).map(|n| publish(&store, one(n, None)))).await },
            );
        tokio::task::yield_now().await;
        held.go_on();
        let process = held.sleeping().await;
        held.run(&format!("SELECT pg_terminate_backend({process})"))
            .await;
        for answer in publishes.await.unwrap() {
            answer.unwrap();
        }
        assert_eq!(held.stored().await, (0..4).collect());
        held.end().await;
    }
}

/// The response is lost after the commit. Every publish of the batch succeeds, and its event is stored once.
#[tokio::test]
async fn a_lost_response_to_a_batch_fails_no_publish() {
    let mut held = Held::new().await;
    held.hold().await;
    let publishes = (0..4).map(|n| publish(&held.store, one(n, None)));
    let (answers, ()) = tokio::join!(join_all(publishes), async {
        held.proxy.lose_answer(1);
        held.go_on();
    });
    assert!(held.proxy.has_lost());
    assert!(answers.iter().all(Result::is_ok), "{answers:?}");
    assert_eq!(held.stored().await, (0..4).collect());
    // Wait for the previously stalled publish to finish, so that the next injected fault cannot hit it.
    held.holding.remove(0).await.unwrap().unwrap();
    // Repeat the check with a call that publishes one event, and a call that publishes five.
    for (number, count) in [(10, 1), (20, 5)] {
        held.proxy.lose_answer(1);
        publish(&held.store, fresh(number, count, |_| None, &["h"], at(0)))
            .await
            .unwrap();
        assert!(held.proxy.has_lost());
    }
    assert_eq!(held.stored().await.len(), 10);
    held.end().await;
}

/// The retry finds that the event is already stored, but must still notify the workers.
#[tokio::test]
async fn an_event_stored_despite_a_lost_response_wakes_other_workers() {
    let schema = Schema::new();
    let proxy = Proxy::start(options()).await;
    let store = PostgresStore::with_options(proxy.options())
        .schema(&schema.name)
        .build()
        .unwrap();
    let worker = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    let (signal, wake) = signal();
    let guard = worker.parts().outbox.watch(wake).await.unwrap();
    for number in 0..3 {
        publish(&store, one(number, None)).await.unwrap();
        woken(&signal).await;
        settle(&signal).await;
    }
    proxy.lose_answer(1);
    publish(&store, one(10, None)).await.unwrap();
    assert!(proxy.has_lost());
    woken(&signal).await;
    drop(guard);
    store.parts().backend.close().await.unwrap();
    worker.parts().backend.close().await.unwrap();
}
