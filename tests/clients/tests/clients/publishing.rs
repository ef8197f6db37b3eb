//! Publishing in the application's transactions and in those of the bus.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use relaybus::clock::Timestamp;
use relaybus::store::IsolationLevel;
use relaybus::{Error, EventBatch, RelayBus};
use relaybus_client_tests::handlers::{Act, Note, Script, Single, effect, raise};
use relaybus_client_tests::{Client, End, Fallible, Work};
use relaybus_servers::Proxy;
use relaybus_stores::PostgresStore;
use sqlx_0_9::AssertSqlSafe;

use crate::lab::{Lab, OPEN_TRANSACTIONS, task};

/// Text with every character that an array literal must escape.
pub(crate) const AWKWARD: &str = "a\"b\\c,{NULL}' \n é🙂";

fn single(key: &str) -> Single {
    Single {
        key: key.to_owned(),
        task: task(0, Act::Succeed),
    }
}

/// Describes a result as `ok` or its kind of error, which must be the same with every client.
pub(crate) fn class<T>(result: &relaybus::Result<T>) -> String {
    match result {
        Ok(_) => "ok".to_owned(),
        Err(Error::Store { retryable, .. }) => format!("store error, retryable={retryable}"),
        Err(Error::SerializationFailure { .. }) => "serialization failure".to_owned(),
        Err(error) => error.code().to_owned(),
    }
}

/// Turns a block that uses `$bus` and `$tx` into [`Work`].
macro_rules! work {
    ($lab:expr, |$bus:ident, $tx:ident| $body:expr) => {{
        let $bus = $lab.bus.clone();
        let work: Work<'static> = Box::new(move |mut handle| {
            Box::pin(async move {
                let $tx = &mut handle;
                Ok($body)
            })
        });
        work
    }};
}

fn publish_one<C: Client>(lab: &Lab<C>) -> Work<'static> {
    work!(lab, |bus, tx| class(&bus.publish(tx, single("k")).await))
}

impl<C: Client> Lab<C> {
    /// Describes the result of `work` in the application's transaction, and what is stored afterwards.
    async fn observe(&self, sql: &str, work: Work<'_>, end: End) -> String {
        let observed: String = self.client.in_transaction(sql, work, end).await.unwrap();
        format!("{observed}; {}", self.take_stored().await)
    }
}

pub(crate) async fn commit_and_rollback<C: Client>(lab: &Lab<C>) {
    let committed: String = lab.observe(&effect(1), publish_one(lab), End::Commit).await;
    assert_eq!(committed, "ok; rows=1 events=1");
    let undone: String = lab
        .observe(&effect(1), publish_one(lab), End::Rollback)
        .await;
    assert_eq!(undone, "ok; rows=0 events=0");
}

fn publish_awkward_values<C: Client>(lab: &Lab<C>) -> Work<'static> {
    work!(lab, |bus, tx| {
        for micros in [0, -1, 1_700_000_000_123_456, 253_402_300_799_999_999] {
            let publish = bus.publish(tx, single(AWKWARD)).id(format!("{micros}é"));
            let publish = publish
                .header("h", AWKWARD)
                .correlation_id("c")
                .causation_id("d");
            publish
                .occurred_at(Timestamp::from_micros(micros))
                .delay("1h")
                .await?;
        }
        let mixed = EventBatch::new()
            .with(single("NULL"))
            .with(Note(AWKWARD.into()));
        let many: EventBatch = (0..1_000)
            .map(|n| single(&format!("{AWKWARD}{n}")))
            .collect();
        for batch in [mixed, many] {
            let publish = bus.publish_all(tx, batch).correlation_id("c");
            publish.occurred_at(Timestamp::from_micros(1)).await?;
        }
        String::new()
    })
}

/// Values that need escaping are stored exactly as with the store's built-in sqlx client.
pub(crate) async fn awkward_values<C: Client>(lab: &Lab<C>) {
    const ROW: &str = "(occurred_at, type, key, correlation_id, causation_id, headers, payload, sequence IS NULL)::text";
    let digest: String =
        format!("SELECT md5(string_agg({ROW}, '' ORDER BY {ROW})) FROM relaybus_events");
    let mut reference = lab.script.direct.begin().await.unwrap();
    publish_awkward_values(lab)(&mut reference).await.unwrap();
    reference.commit().await.unwrap();
    let expected: String = lab.ask(&digest).await;
    lab.take_stored().await;

    let work: Work<'_> = publish_awkward_values(lab);
    lab.client
        .in_transaction("SELECT 1", work, End::Commit)
        .await
        .unwrap();
    assert_eq!(lab.ask(&digest).await, expected);
    let delayed = "SELECT count(*) FROM relaybus_deliveries WHERE available_at - now() BETWEEN '30 min' AND '1 h'";
    assert_eq!(lab.ask(delayed).await, "4");
    assert_eq!(lab.take_stored().await, "rows=0 events=1006");
}

pub(crate) async fn known_ids<C: Client>(lab: &Lab<C>) {
    let duplicates: Work<'_> = work!(lab, |bus, tx| {
        let first: bool = bus.publish(tx, single("k")).id("x").await?.is_known();
        let second: bool = bus.publish(tx, single("k")).id("x").await?.is_known();
        let other_type: String = class(&bus.publish(tx, Note(String::new())).id("x").await);
        format!(
            "{first} {second} {other_type} {}",
            class(&bus.publish(tx, single("k")).await)
        )
    });
    assert_eq!(
        lab.observe(&effect(1), duplicates, End::Commit).await,
        "false true RELAYBUS_EVENT_ID_CONFLICT ok; rows=1 events=2"
    );

    // Publishing the same event id again adds a delivery for a handler that the first publisher did not have.
    let store: PostgresStore = PostgresStore::builder(&lab.url).build().unwrap();
    let without_handlers: RelayBus<PostgresStore> = RelayBus::builder(store).build().unwrap();
    without_handlers
        .publish_detached(single("k"))
        .id("y")
        .await
        .unwrap();
    without_handlers.stop().await.unwrap();
    let again: Work<'_> = work!(lab, |bus, tx| class(
        &bus.publish(tx, single("k")).id("y").await
    ));
    lab.client
        .in_transaction("SELECT 1", again, End::Commit)
        .await
        .unwrap();
    assert_eq!(
        lab.ask("SELECT count(*) FROM relaybus_deliveries").await,
        "1"
    );
    assert_eq!(lab.take_stored().await, "rows=0 events=1");
}

pub(crate) async fn error_classes<C: Client>(lab: &Lab<C>) {
    let conflict: Work<'_> = work!(lab, |bus, tx| {
        bus.publish_detached(Note(String::new())).id("x").await?;
        class(&bus.publish(tx, Note(String::new())).id("x").await)
    });
    let snapshot: String = format!(
        "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; {}",
        effect(1)
    );
    assert_eq!(
        lab.observe(&snapshot, conflict, End::Rollback).await,
        "serialization failure; rows=0 events=1"
    );

    let locked_key: Work<'_> = work!(lab, |bus, tx| {
        let mut other = bus.begin().await?;
        bus.publish(other.store_transaction(), single("k")).await?;
        class(&bus.publish(tx, single("k")).await)
    });
    assert_eq!(
        lab.observe("SET LOCAL lock_timeout = 100", locked_key, End::Rollback)
            .await,
        "store error, retryable=true; rows=0 events=0"
    );

    let script: Arc<Script> = Arc::clone(&lab.script);
    let disconnected: Work<'_> = work!(lab, |bus, tx| {
        let terminate: String = format!(
            "SELECT pg_terminate_backend(pid, 30000) {OPEN_TRANSACTIONS} AND backend_xid IS NOT NULL"
        );
        sqlx_0_9::raw_sql(AssertSqlSafe(terminate))
            .execute(&script.direct)
            .await?;
        class(&bus.publish(tx, single("k")).await)
    });
    assert_eq!(
        lab.observe(&effect(1), disconnected, End::Rollback).await,
        "store error, retryable=true; rows=0 events=0"
    );
}

pub(crate) async fn no_transaction<C: Client>(lab: &Lab<C>) {
    if let Some(observed) = lab
        .client
        .outside_transaction(publish_one(lab))
        .await
        .unwrap()
    {
        assert_eq!(observed, "RELAYBUS_TRANSACTION_REQUIRED");
    }
    assert_eq!(lab.take_stored().await, "rows=0 events=0");
}

pub(crate) async fn ended_by_sql<C: Client>(lab: &Lab<C>) {
    for (end, rows) in [("ROLLBACK", 0), ("COMMIT", 1)] {
        let many: Work<'_> = work!(lab, |bus, tx| {
            let events: EventBatch = (0..1_000).map(|n| single(&n.to_string())).collect();
            class(&bus.publish_all(tx, events).await)
        });
        let unkeyed: Work<'_> = work!(lab, |bus, tx| class(
            &bus.publish(tx, Note(String::new())).id("x").await
        ));
        for work in [publish_one(lab), many, unkeyed] {
            let observed: String = lab
                .observe(&format!("{}; {end}", effect(1)), work, End::Rollback)
                .await;
            let (class, stored): (&str, &str) = observed.split_once("; ").unwrap();
            assert_eq!(stored, format!("rows={rows} events=0"));
            assert!(class.starts_with("RELAYBUS_TRANSACTION_"), "{class}");
        }
    }
}

pub(crate) async fn transactions_of_the_bus<C: Client>(lab: &Lab<C>) {
    const IS_SERIALIZABLE: &str =
        "DO $$ BEGIN ASSERT current_setting('transaction_isolation') = 'serializable'; END $$";
    for (act, expected) in [
        (Act::Succeed, "ok=true runs=1 rows=1 events=1"),
        (Act::Fail, "ok=false runs=1 rows=0 events=0"),
        (Act::SwallowError, "ok=false runs=1 rows=0 events=0"),
        (Act::RollBack, "ok=false runs=1 rows=0 events=0"),
        (Act::Conflict, "ok=true runs=2 rows=1 events=1"),
        // The transaction has committed, so running it again would apply it twice.
        (Act::LoseCommitResponse, "ok=false runs=1 rows=1 events=1"),
    ] {
        let (bus, script): (&RelayBus<C::Store>, &Script) = (&lab.bus, &lab.script);
        let transaction =
            bus.transaction_at(IsolationLevel::Serializable, 2, async |tx| -> Fallible {
                C::execute(C::handle(tx), &format!("{IS_SERIALIZABLE}; {}", effect(1))).await?;
                bus.publish(tx, single("k")).await?;
                match (act, script.runs.fetch_add(1, SeqCst)) {
                    (Act::Fail, _) => return Err("injected".into()),
                    (Act::SwallowError, _) => drop(C::execute(C::handle(tx), "SELECT 1/0").await),
                    (Act::RollBack, _) => C::execute(C::handle(tx), "ROLLBACK").await?,
                    (Act::Conflict, 0) => C::execute(C::handle(tx), &raise("40001")).await?,
                    (Act::LoseCommitResponse, _) => {
                        script.loses_commit_response.store(true, SeqCst)
                    }
                    _ => {}
                }
                Ok(())
            });
        let result: Fallible = transaction.await;
        let runs: usize = script.runs.load(SeqCst);
        let observed: String = format!(
            "ok={} runs={runs} {}",
            result.is_ok(),
            lab.take_stored().await
        );
        assert_eq!(observed, expected, "{act:?}: {result:?}");
    }
}

pub(crate) async fn round_trips<C: Client>(lab: Lab<C>) {
    let proxy: Arc<Proxy> = Arc::clone(&lab.proxy);
    let sent_ahead: usize = C::SENT_AHEAD;
    let counted: Work<'_> = work!(lab, |bus, tx| {
        // The first publish prepares the statement.
        bus.publish(tx, single("k")).await?;
        // The proxy also counts background queries on other connections, such as a pool's health check.
        let mut fewest: usize = usize::MAX;
        for _ in 0..3 {
            let before: usize = proxy.postgres_queries();
            for _ in 0..20 {
                bus.publish(tx, single("k")).await?;
            }
            fewest = fewest.min(proxy.postgres_queries() - before);
        }
        format!("{} round trips", fewest - 20 * sent_ahead)
    });
    assert_eq!(
        lab.observe("SELECT 1", counted, End::Commit).await,
        "20 round trips; rows=0 events=61"
    );
    lab.close().await;
}

/// `bus.publish` must reload changed subscriptions through the caller's transaction. The test leaves a new subscription
/// uncommitted, so that no other connection can see it.
pub(crate) async fn outdated_subscriptions<C: Client>(lab: &Lab<C>) {
    let subscribe: String = format!(
        "WITH h AS (INSERT INTO relaybus_handlers (id, name, owners) VALUES (32000, 'late', decode(repeat('00', 256), 'hex')) RETURNING id)
         INSERT INTO relaybus_subscriptions (type, handler) SELECT '{}', id FROM h WHERE nextval('relaybus_subscriptions_version') > 0",
        <Note as relaybus::Event>::TYPE
    );
    let published = lab.bus.transaction(async |tx| -> Fallible {
        C::execute(C::handle(tx), &subscribe).await?;
        Ok(lab.bus.publish(tx, Note(String::new())).await.map(drop)?)
    });
    published.await.unwrap();
    assert_eq!(
        lab.ask("SELECT count(*) FROM relaybus_deliveries WHERE handler = 32000")
            .await,
        "1"
    );
    lab.take_stored().await;
    lab.execute("DELETE FROM relaybus_subscriptions WHERE handler = 32000; SELECT nextval('relaybus_subscriptions_version')").await;
}
