//! How handler transactions commit: completing and committing in one round trip, beginning the next transaction in that
//! round trip (*chaining*), reusing connections, and deadlocks between batches.

use std::sync::atomic::Ordering;
use std::time::Duration;

use relaybus::store::{CommitRequest, EventStore, HandleOf, StoreTransaction, TransactionOptions};
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::WakeUpMode;
use sqlx::AssertSqlSafe;

use crate::kit::{Schema, Worker, at, completions, connect, named, options};
use crate::log::Warnings;
use crate::proxy::Proxy;
use crate::totals::{FORMS, Form, bus, publish};

/// The proxy drops each request and each response of a short `bus.drain` in turn.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_request_or_response_neither_loses_nor_repeats_a_handlers_write() {
    const EVENTS: i32 = 4;
    for form in FORMS {
        let (schema, proxy) = (Schema::new(), Proxy::start(options()).await);
        let store = PostgresStore::with_options(proxy.options())
            .schema(&schema.name)
            .wake_up(WakeUpMode::Poll);
        let (bus, totals) = bus(store.build().unwrap(), form).await;
        let mut published = 0;
        let messages: u64 = match form {
            Form::Single => 8,
            Form::Shared => 5,
            Form::Bulk => 2,
        };
        for loses in [Proxy::lose_answer, Proxy::lose_question] {
            for place in 0..messages {
                publish(&bus, EVENTS, 1, |_| 0).await;
                published += i64::from(EVENTS);
                // Arm the fault in the handler's first call, so that it cannot hit the claim.
                *totals.on_call.lock().unwrap() = Some(Box::new({
                    let proxy = proxy.clone();
                    move || loses(&proxy, place + 1)
                }));
                // `bus.drain` returns an error if the fault hit a transaction.
                drop(bus.drain().await);
                assert!(proxy.has_lost());
                while totals.sum().await < published {
                    // sleep: a delivery that failed because of the fault is retried after a delay.
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    bus.drain().await.unwrap();
                }
                assert_eq!(totals.sum().await, published, "{form:?}, message {place}");
            }
        }
        assert_eq!(bus.statistics().await.unwrap().pending, 0);
        assert_eq!(totals.attempt.load(Ordering::SeqCst), 1, "{form:?}");
        bus.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deadlock_between_batches_costs_no_attempt() {
    let schema = Schema::new();
    let quick = options().options([("deadlock_timeout", "50ms")]);
    let store = PostgresStore::with_options(quick).schema(&schema.name);
    let (bus, totals) = bus(store.build().unwrap(), Form::Shared).await;
    publish(&bus, 600, 0, |number| number * 7 % 11).await;
    bus.drain().await.unwrap();
    assert_eq!(totals.sum().await, 600);
    assert!(
        totals.calls.load(Ordering::SeqCst) > 600,
        "nothing deadlocked"
    );
    assert_eq!(totals.attempt.load(Ordering::SeqCst), 1);
    bus.stop().await.unwrap();
}

#[tokio::test]
async fn deliveries_are_completed_even_if_the_sql_completion_function_is_missing() {
    for form in FORMS {
        let schema = Schema::new();
        let store = schema.builder().build().unwrap();
        store.setup().await.unwrap();
        let remove = AssertSqlSafe(format!("DROP FUNCTION {}.relaybus_complete", schema.name));
        sqlx::raw_sql(remove)
            .execute(&mut connect().await)
            .await
            .unwrap();
        let (bus, totals) = bus(store, form).await;
        publish(&bus, 30, 3, |number| number % 3).await;
        assert_eq!(bus.drain().await.unwrap(), 30);
        assert_eq!(totals.sum().await, 30);
        bus.stop().await.unwrap();
    }
}

#[tokio::test]
async fn losing_the_sql_completion_function_during_a_handler_call_costs_no_attempt() {
    for (form, function, withdraw) in [
        (Form::Single, "complete_by_id", "DROP FUNCTION @"),
        (Form::Shared, "complete_by_ids", "DROP FUNCTION @"),
        (Form::Bulk, "complete", "DROP FUNCTION @"),
        (Form::Bulk, "complete_by_ids", REVOKE),
        (Form::Single, "complete", REVOKE),
    ] {
        let (schema, warnings) = (Schema::new(), Warnings::collect());
        let name: &str = &schema.name;
        let role = format!("run_{name}");
        run(format!(
            "CREATE ROLE {role} LOGIN; CREATE SCHEMA IF NOT EXISTS {name}; GRANT ALL ON SCHEMA {name} TO {role}"
        ))
        .await;
        // With a completion history, the store calls only the general-purpose SQL completion function.
        let store = PostgresStore::with_options(options().username(&role))
            .schema(name)
            .completion_history(function == "complete");
        let (bus, totals) = bus(store.build().unwrap(), form).await;
        run(format!("GRANT ALL ON {name}.totals TO {role}")).await;
        publish(&bus, 6, 2, |number| number % 2).await;
        let withdraw = withdraw
            .replace('@', &format!("{name}.relaybus_{function}_v2"))
            .replace('#', &role);
        *totals.on_call.lock().unwrap() = Some(Box::new(move || {
            let runtime = || tokio::runtime::Runtime::new().unwrap();
            let thread = std::thread::spawn(move || runtime().block_on(run(withdraw)));
            thread.join().unwrap();
        }));
        // `bus.drain` may return the error of the rejected completion.
        drop(bus.drain().await);
        bus.drain().await.unwrap();
        assert_eq!(totals.sum().await, 6, "{function}");
        assert_eq!(totals.attempt.load(Ordering::SeqCst), 1, "{function}");
        assert_eq!(warnings.count("so the store uses slower statements"), 1);
        bus.stop().await.unwrap();
        run(format!("DROP OWNED BY {role} CASCADE; DROP ROLE {role}")).await;
    }
}

#[tokio::test]
async fn a_worker_warns_once_if_setup_has_not_added_the_completion_functions() {
    const SLOWER: &str = "use a slower completion";
    let (schema, warnings) = (Schema::new(), Warnings::collect());
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    let request = relaybus::store::SessionRequest::new(
        "worker",
        vec![crate::kit::handler("h")],
        crate::kit::LEASE,
        crate::kit::at(0),
    );
    for expected in [0, 1, 1] {
        store.parts().backend.verify().await.unwrap();
        let session = store.parts().outbox.open_session(&request).await.unwrap();
        session.close(request.now).await.unwrap();
        assert_eq!(warnings.count(SLOWER), expected);
        run(format!(
            "DROP FUNCTION IF EXISTS {}.relaybus_complete_v2",
            schema.name
        ))
        .await;
    }
}

const REVOKE: &str = "REVOKE EXECUTE ON FUNCTION @ FROM PUBLIC, #";

async fn run(sql: String) {
    sqlx::raw_sql(AssertSqlSafe(sql))
        .execute(&mut connect().await)
        .await
        .unwrap();
}

/// Directly after a publish, `commit` skips its check for an aborted transaction. If the application has used the
/// connection since then, `commit` must make the check.
#[tokio::test]
async fn a_statement_that_fails_after_the_last_publish_fails_the_commit() {
    let schema = Schema::new();
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    for way in ["connection", "deref", "lend", "publish"] {
        let mut tx = store.begin(&TransactionOptions::default()).await.unwrap();
        let batch = crate::kit::fresh(0, 1, |_| None, &["h"], at(0));
        store.append(tx.handle(), &batch).await.unwrap();
        let connection: &mut sqlx::PgConnection = match way {
            "connection" => tx.connection(),
            "deref" => &mut tx,
            "lend" => {
                let lent = tx.lend(std::any::TypeId::of::<sqlx::PgConnection>());
                lent.unwrap().downcast_mut().unwrap()
            }
            _ => {
                store.append(tx.handle(), &batch).await.unwrap_err();
                tx.commit().await.unwrap_err();
                continue;
            }
        };
        sqlx::raw_sql("SELECT 1 / 0")
            .execute(connection)
            .await
            .unwrap_err();
        assert!(tx.commit().await.is_err(), "{way}");
    }
}

async fn setting(tx: &mut sqlx::PgConnection, name: &str) -> String {
    let query = sqlx::query_scalar("SELECT current_setting($1)").bind(name);
    query.fetch_one(tx).await.unwrap()
}

#[tokio::test]
async fn a_reused_connection_has_only_the_settings_of_its_current_transaction() {
    let schema = Schema::new();
    let store = schema.builder().build().unwrap();
    store.setup().await.unwrap();
    store
        .parts()
        .outbox
        .append_alone(&named(&["e"], None, at(0)))
        .await
        .unwrap();
    let mut worker = Worker::new(&store, &["h"], at(1)).await;
    let completed = completions(&worker.sweep(&[], 1, at(1)).await.unwrap().runs);
    let mut strict = TransactionOptions::of_handler();
    strict.isolation = Some(relaybus::store::IsolationLevel::Serializable);
    strict.budget = Some(Duration::from_secs(77));
    let mut request = CommitRequest::new(&completed, at(2));
    request.chains = true;
    let first = store.begin(&strict).await.unwrap();
    let chained = store.complete_and_commit(first, &request).await.unwrap();
    let mut chained = chained.expect("a chained transaction");
    assert_eq!(setting(&mut chained, "statement_timeout").await, "77s");
    assert_eq!(
        setting(&mut chained, "transaction_isolation").await,
        "serializable"
    );
    chained.commit().await.unwrap();
    let clock = "SELECT (extract(epoch FROM clock_timestamp()) * 1e6)::bigint";
    let mut other = worker.store.pool().acquire().await.unwrap();
    let before: i64 = sqlx::query_scalar(clock)
        .fetch_one(&mut *other)
        .await
        .unwrap();
    let mut next = store.begin(&TransactionOptions::default()).await.unwrap();
    assert_eq!(setting(&mut next, "statement_timeout").await, "0");
    assert_eq!(
        setting(&mut next, "transaction_isolation").await,
        "read committed"
    );
    let began = sqlx::query_scalar("SELECT (extract(epoch FROM now()) * 1e6)::bigint");
    let began: i64 = began.fetch_one(&mut *next).await.unwrap();
    assert!(
        began >= before,
        "`now()` is earlier than the call of `begin`"
    );
    next.commit().await.unwrap();
    drop(other);
    // `close` waits for every connection, including the one that the store holds for its next transaction.
    store.parts().backend.close().await.unwrap();
}
