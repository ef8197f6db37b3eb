//! Timers: their table, their cost, and the checks that only this store makes.

use std::time::Duration;

use futures_util::FutureExt;
use relaybus::clock::Timestamp;
use relaybus::event::{EventId, RawPayload};
use relaybus::store::timers::{StoredTimer, TimerQuery, TimerWrite};
use relaybus::store::{
    AppendBatch, EraseRequest, EventStore, HandleOf, PurgeRequest, StoreTransaction,
    TransactionOptions,
};
use relaybus::{DispatcherOptions, Event, Handler, RelayBus, Result};
use relaybus_servers::wait::until;
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::{PostgresStoreBuilder, WakeUpMode};
use relaybus_testing::store_suite::kit::begin;
use serde::{Deserialize, Serialize};
use sqlx::AssertSqlSafe;

use crate::admin_kit::Desk;
use crate::kit::{Schema, Worker, at, connect, event, options};
use crate::proxy::Proxy;

#[derive(Event, Serialize, Deserialize)]
#[event("reminder.v1")]
struct Reminder {}

fn with_timers(schema: &Schema) -> PostgresStore {
    let builder = PostgresStore::with_options(options().application_name(&schema.name));
    builder.schema(&schema.name).timers(true).build().unwrap()
}

async fn desk() -> Desk {
    let schema = Schema::new();
    let store: PostgresStore = with_timers(&schema);
    store.setup().await.unwrap();
    Desk { store, schema }
}

fn bus(store: PostgresStore) -> RelayBus<PostgresStore> {
    RelayBus::builder(store)
        .setup_store(false)
        .dispatcher(DispatcherOptions::default().enabled(false))
        .handler(Handler::raw("h", [Reminder::TYPE], |_, _| async {}))
        .build()
        .unwrap()
}

async fn number(desk: &Desk, query: &str) -> i64 {
    let query: String = query.replace('@', &format!("{}.relaybus_", desk.schema.name));
    let read = sqlx::query_scalar(AssertSqlSafe(query));
    read.fetch_one(&mut connect().await).await.unwrap()
}

async fn list(store: &PostgresStore, due_by: Timestamp) -> Vec<StoredTimer> {
    let query = TimerQuery::new(due_by, 100);
    store.parts().outbox.list_timers(&query).await.unwrap()
}

fn assert_says<T: std::fmt::Debug>(result: Result<T>, words: &str) {
    let message: String = result.unwrap_err().to_string();
    assert!(message.contains(words), "{message}");
}

#[tokio::test]
async fn the_timers_table_is_required_only_when_timers_are_enabled() {
    const OBJECTS: &str =
        "SELECT num_nonnulls(to_regclass('@timers'), to_regclass('@timers_due'))::bigint";
    const REVISIONS: &str = "SELECT sum(value)::bigint FROM @meta WHERE name <> 'identity'";
    let desk = Desk::new().await;
    let (plain, timers) = (desk.schema.builder(), desk.schema.builder().timers(true));
    assert!(!plain.schema_sql().unwrap().contains("timers"));
    let revisions: i64 = number(&desk, REVISIONS).await;
    let last_step = timers.upgrade_steps().unwrap().pop().unwrap();
    assert!(last_step.new_tables[0].ends_with("relaybus_timers\""));
    for sql in [
        None,
        Some(timers.schema_sql().unwrap()),
        Some(last_step.sql),
    ] {
        let store: PostgresStore = timers.clone().build().unwrap();
        desk.store.complete_setup().await.unwrap();
        assert_eq!(number(&desk, OBJECTS).await, 0);
        assert_says(store.parts().backend.verify().await, "`timers(true)` needs");
        match sql {
            Some(sql) => {
                let script = sqlx::raw_sql(AssertSqlSafe(sql));
                script.execute(&mut connect().await).await.unwrap();
            }
            None => store.setup().await.unwrap(),
        }
        assert_eq!(number(&desk, OBJECTS).await, 2);
        assert_eq!(number(&desk, REVISIONS).await, revisions);
        for (store, has_timers) in [(&store, true), (&desk.store, false)] {
            store.parts().backend.verify().await.unwrap();
            assert_eq!(store.parts().backend.capabilities().timers, has_timers);
        }
        desk.run("DROP INDEX @timers_due").await;
        store.complete_setup().await.unwrap();
        assert_eq!(number(&desk, OBJECTS).await, 2);
        desk.run("DROP TABLE @timers").await;
    }
}

/// The role has privileges only on the objects that existed before the table of timers, and cannot run DDL.
#[tokio::test]
async fn an_unprivileged_role_uses_timers_unless_row_level_security_hides_them() {
    let desk = Desk::new().await;
    let (schema, role) = (&desk.schema.name, format!("timers_{}", desk.schema.name));
    desk.run(&format!(
        "CREATE ROLE {role} LOGIN; GRANT USAGE ON SCHEMA {schema} TO {role};
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA {schema} TO {role};
         GRANT USAGE ON ALL SEQUENCES IN SCHEMA {schema} TO {role}"
    ))
    .await;
    let restricted = |timers: bool| {
        let builder = PostgresStore::with_options(options().username(&role));
        builder.schema(schema).timers(timers).build().unwrap()
    };
    assert_says(restricted(true).setup().await, "lacks a privilege");
    with_timers(&desk.schema).setup().await.unwrap();

    let bus: RelayBus<PostgresStore> = bus(restricted(true));
    bus.store().setup().await.unwrap();
    for name in ["fired", "cancelled"] {
        bus.publish_detached(Reminder {}).timer(name).await.unwrap();
    }
    let cancel = bus.transaction(async |tx| bus.cancel_timer(tx, "cancelled").await);
    assert!(cancel.await.unwrap());
    desk.run("UPDATE @timers SET due_at = due_at - interval '1 minute'")
        .await;
    bus.drain().await.unwrap();
    assert_eq!(number(&desk, "SELECT count(*) FROM @events").await, 1);
    assert_eq!(number(&desk, "SELECT count(*) FROM @timers").await, 0);
    bus.stop().await.unwrap();

    desk.run("ALTER TABLE @timers ENABLE ROW LEVEL SECURITY")
        .await;
    assert_says(
        restricted(true).parts().backend.verify().await,
        "row-level security",
    );
    restricted(false).parts().backend.verify().await.unwrap();
    desk.run(&format!("DROP OWNED BY {role}; DROP ROLE {role}"))
        .await;
}

/// The role can still list the problems that need an operator.
#[tokio::test]
async fn setup_grants_no_timer_access_to_a_role_that_cannot_read_events() {
    let desk = Desk::new().await;
    let role = &desk.schema.name;
    desk.run(&format!(
        "CREATE ROLE {role} LOGIN; GRANT USAGE ON SCHEMA {role} TO {role}; GRANT SELECT ON ALL TABLES IN SCHEMA {role} TO {role};
         GRANT USAGE ON ALL SEQUENCES IN SCHEMA {role} TO {role}; REVOKE ALL ON @events FROM {role}"
    )).await;
    with_timers(&desk.schema).setup().await.unwrap();
    desk.run(&format!("GRANT SELECT ON @events TO {role}"))
        .await;
    let store = PostgresStore::with_options(options().username(role)).schema(role);
    let admin = relaybus::admin::Admin::over(store.timers(true).build().unwrap());
    let (timers, problems) = (admin.timers(None, 1).await, admin.needs().await);
    desk.run(&format!("DROP OWNED BY {role}; DROP ROLE {role}"))
        .await;
    assert_says(timers, "privilege");
    problems.unwrap();
}

#[tokio::test]
async fn a_locked_key_does_not_delay_the_timers_of_other_keys() {
    let desk = desk().await;
    let bus = bus(desk.store.clone());
    let mut tx = begin(bus.store()).await;
    for number in 0..330 {
        let name = format!("{number:03}");
        let key = if number % 11 == 10 { &name } else { "busy" };
        bus.publish(&mut tx, Reminder {})
            .key(key)
            .timer(&name)
            .await
            .unwrap();
    }
    tx.commit().await.unwrap();
    let mut holder = begin(bus.store()).await;
    bus.publish(&mut holder, Reminder {})
        .key("busy")
        .await
        .unwrap();
    bus.run_once().await.unwrap();
    let left = number(&desk, "SELECT count(*) FROM @timers").await;
    holder.commit().await.unwrap();
    assert_eq!(left, 300);
    bus.run_once().await.unwrap();
    assert_eq!(number(&desk, "SELECT count(*) FROM @timers").await, 0);
}

#[tokio::test]
async fn timer_writes_waiting_for_a_lock_do_not_exhaust_the_pool() {
    let desk = desk().await;
    let bus = bus(desk.store.clone());
    let mut holder = begin(bus.store()).await;
    bus.publish(&mut holder, Reminder {})
        .timer("t")
        .await
        .unwrap();
    let sets = (0..30).map(|_| bus.publish_detached(Reminder {}).timer("t"));
    let waiting = format!(
        "SELECT count(*) FROM pg_stat_activity WHERE application_name = '{}' AND wait_event_type = 'Lock'",
        desk.schema.name
    );
    let application = async {
        until("the sets wait", async || number(&desk, &waiting).await >= 4).await;
        begin(bus.store()).await.commit().await.unwrap();
        let connections = number(&desk, &waiting).await;
        holder.commit().await.unwrap();
        connections
    };
    let (sets, connections) = tokio::join!(futures_util::future::try_join_all(sets), application);
    assert_eq!((sets.unwrap().len(), connections), (30, 4));
}

/// Returns the fewest statements that `work` sends in a few runs, because a connection's first use sends more.
async fn statements(proxy: &Proxy, mut work: impl AsyncFnMut()) -> u64 {
    let mut fewest: u64 = u64::MAX;
    for _ in 0..4 {
        let before = proxy.counts();
        work().await;
        fewest = fewest.min(proxy.counts().since(&before).statements);
    }
    fewest
}

#[tokio::test]
async fn setting_cancelling_and_idle_polling_of_timers_cost_one_statement_each() {
    let (desk, proxy) = (desk().await, Proxy::start(options()).await);
    let builder: PostgresStoreBuilder = PostgresStore::with_options(proxy.options())
        .schema(&desk.schema.name)
        .wake_up(WakeUpMode::Poll);
    let bus: RelayBus<PostgresStore> = bus(builder.clone().timers(true).build().unwrap());
    bus.store().parts().backend.verify().await.unwrap();
    let mut tx = begin(bus.store()).await;
    let set = statements(&proxy, async || {
        let set = bus.publish(&mut tx, Reminder {}).delay("1h");
        set.max_wait("2h").timer("t").await.unwrap();
    });
    assert_eq!(set.await, 1);
    let cancel = statements(&proxy, async || {
        bus.cancel_timer(&mut tx, "t").await.unwrap();
    });
    assert_eq!(cancel.await, 1);
    tx.rollback().await.unwrap();
    let idle = async |bus: RelayBus<PostgresStore>| {
        let run = statements(&proxy, async || _ = bus.run_once().await.unwrap());
        let sent: u64 = run.await;
        bus.stop().await.unwrap();
        sent
    };
    let with: u64 = idle(bus).await;

    let plain: PostgresStore = builder.clone().build().unwrap();
    plain.complete_setup().await.unwrap();
    plain.parts().backend.verify().await.unwrap();
    // The checks above only look for the table in the catalog, to see who can read it.
    proxy.misspell("relaybus_timers");
    assert_eq!(with, idle(self::bus(plain)).await + 1);
    // The proxy corrupts only the first query that names the timers table. If the query below fails, the store without
    // timers never used that table.
    let timers: PostgresStore = builder.timers(true).build().unwrap();
    let query = TimerQuery::new(at(0), 1);
    assert_says(
        timers.parts().outbox.list_timers(&query).await,
        "tables are missing",
    );
}

/// Returns how many pages of the timers and their indexes were read since the last call, and reopens the store.
async fn pages_read(desk: &mut Desk, total: &mut i64) -> i64 {
    const READ: &str = "SELECT sum(pg_stat_get_blocks_fetched(oid))::bigint
        FROM unnest(ARRAY['@timers', '@timers_due', '@timers_pkey']::regclass[]) oid";
    desk.close_and_await_statistics().await;
    desk.store = with_timers(&desk.schema);
    let before: i64 = std::mem::replace(total, number(desk, READ).await);
    *total - before
}

async fn take_page(store: &PostgresStore, now: Timestamp) -> usize {
    let page: Vec<StoredTimer> = list(store, now).await;
    let names: Vec<&str> = page.iter().map(|timer| timer.name.as_str()).collect();
    let mut tx = begin(store).await;
    let taken = store.take_timers(tx.handle(), &names, now).await.unwrap();
    tx.commit().await.unwrap();
    taken.len()
}

/// The timers' order on disk is unrelated to their due times, as after many replacements.
#[tokio::test]
async fn a_timer_poll_reads_few_pages_among_100_000_timers_whatever_the_statistics_say() {
    const FILL: &str = "INSERT INTO @timers SELECT 't' || g, timestamptz '2100-01-01Z' + g * 7919 % 100000 * interval '1 s', now(), repeat('x', 100), false
        FROM generate_series(1, 100000) g";
    let (mut desk, mut total) = (desk().await, 0);
    let named: String = format!("SET application_name = '{}'", desk.schema.name);
    desk.run("ALTER TABLE @timers SET UNLOGGED, SET (autovacuum_enabled = off)")
        .await;
    // Table statistics from a few timers, all due later than the timers that the test inserts afterwards.
    let few: &str = "INSERT INTO @timers SELECT g, timestamptz '2200-01-01Z' + g * interval '1 s', now(), 'x', false FROM generate_series(1, 50) g";
    let later = Timestamp::from_micros(5_000_000_000_000_000);
    for change in [
        format!("{few}; ANALYZE @timers; {FILL}"),
        "ANALYZE @timers".to_owned(),
        // The statistics of a table that has only dead rows.
        format!("TRUNCATE @timers; {few}; DELETE FROM @timers; ANALYZE @timers; {FILL}"),
    ] {
        desk.run(&format!("{named}; {change}")).await;
        pages_read(&mut desk, &mut total).await;
        for _ in 0..10 {
            assert_eq!(list(&desk.store, at(0)).await, []);
        }
        let idle: i64 = pages_read(&mut desk, &mut total).await;
        assert_eq!(take_page(&desk.store, later).await, 100);
        let page: i64 = pages_read(&mut desk, &mut total).await;
        println!("ten idle passes read {idle} pages, and firing 100 timers reads {page}");
        assert!((10..=60).contains(&idle), "{idle}");
        assert!((100..=2_000).contains(&page), "{page}");
    }
}

#[tokio::test]
async fn setting_a_timer_with_publish_detached_fails_inside_a_transaction_that_locks_the_timer() {
    let desk = desk().await;
    let bus: RelayBus<PostgresStore> = bus(desk.store.clone());
    let done = bus.transaction(async |tx| -> Result {
        bus.cancel_timer(tx, "held").await?;
        // relaybus-lint: allow(publish_detached): the test sets a timer outside the open transaction on purpose
        let nested = bus.publish_detached(Reminder {}).timer("held").await;
        assert_says(nested, "would deadlock");
        // relaybus-lint: allow(publish_detached): the test sets a timer outside the open transaction on purpose
        bus.publish_detached(Reminder {}).timer("other").await?;
        bus.publish(tx, Reminder {}).timer("held").await.map(drop)
    });
    done.await.unwrap();
    let again = bus.publish_detached(Reminder {}).timer("held").await;
    assert!(again.unwrap().replaced_timer());
}

/// In contrast, a timer write with an invalid payload leaves the transaction usable.
#[tokio::test]
async fn dropping_an_unfinished_timer_write_prevents_the_commit() {
    let desk = desk().await;
    let store: &PostgresStore = &desk.store;
    let write = TimerWrite::new("t", Some("a"), at(0));
    let mut invalid = event("invalid", None, &["h"], at(0));
    invalid.envelope.payload = RawPayload::stored("\"\0\"");
    let mut rejected: TimerWrite<'_> = write;
    rejected.event = Some(&invalid);
    let mut holder = begin(store).await;
    assert_says(store.put_timer(holder.handle(), &rejected).await, "NUL");
    store.put_timer(holder.handle(), &write).await.unwrap();

    let mut options = TransactionOptions::default();
    options.lock_timeout = Some(Duration::from_millis(1));
    options.budget = Some(Duration::from_secs(20));
    let mut impatient = store.begin(&options).await.unwrap();
    let waited = store.put_timer(impatient.handle(), &write).await;
    assert_says(waited, "holds a required lock");

    let mut dropped = begin(store).await;
    let call = store.put_timer(dropped.handle(), &write);
    assert!(call.now_or_never().is_none());
    holder.commit().await.unwrap();
    let commit: Result = dropped.commit().await.map_err(Into::into);
    assert_says(commit, "dropped before it finished");
}

#[tokio::test]
async fn a_timer_uses_the_servers_clock_and_not_the_callers() {
    const MINUTES: &str =
        "SELECT round(extract(epoch FROM due_at - now()) / 60)::bigint FROM @timers";
    let desk = desk().await;
    for (delay, minutes) in [(600, 10), (6_000, 20)] {
        let mut write = TimerWrite::new("t", Some("a"), at(-9_000_000));
        write.due_at = at(delay - 9_000_000);
        (write.by_store_clock, write.max_wait) = (true, Some(Duration::from_secs(1_200)));
        let mut tx = begin(&desk.store).await;
        desk.store.put_timer(tx.handle(), &write).await.unwrap();
        tx.commit().await.unwrap();
        assert_eq!(number(&desk, MINUTES).await, minutes);
    }
    let now: Timestamp = desk
        .store
        .parts()
        .outbox
        .server_time()
        .await
        .unwrap()
        .unwrap();
    let fast = relaybus::clock::VirtualClock::starting_at(now.after(Duration::from_secs(3_600)));
    let setter = RelayBus::builder(with_timers(&desk.schema))
        .clock(fast)
        .handler(Handler::raw("h", [Reminder::TYPE], |_, _| async {}))
        .build()
        .unwrap();
    let set = setter
        .publish_detached(Reminder {})
        .at(now.after(Duration::from_secs(1_800)));
    set.timer("t").await.unwrap();
    assert_eq!(number(&desk, MINUTES).await, 30);
    let later = now.after(Duration::from_secs(2_400));
    setter
        .publish_detached(Reminder {})
        .at(later)
        .await
        .unwrap();
    assert_eq!(
        number(
            &desk,
            "SELECT round(extract(epoch FROM available_at - now()) / 60)::bigint FROM @deliveries"
        )
        .await,
        40
    );
}

/// A timer's event gets its UUIDv7 when the timer is set, and its `created_at` when the timer fires.
#[tokio::test]
async fn an_event_with_a_month_old_uuid_v7_is_handled_normally() {
    const MONTH: i64 = 30 * 86_400;
    let desk = desk().await;
    let store: &PostgresStore = &desk.store;
    let mut worker = Worker::new(store, &["h"], at(0)).await;
    let mut ids: Vec<EventId> = Vec::new();
    for (second, key) in [(0, None), (-MONTH, None), (-MONTH - 1, Some("k"))] {
        let millis: i64 = at(second).as_micros() / 1_000;
        let (high, low) = (millis >> 16, millis & 0xffff);
        let id: String = format!("{high:08x}-{low:04x}-7000-8000-000000000000");
        let mut new = event(&id, key, &["h"], at(0));
        new.fresh_id = true;
        ids.push(new.envelope.id.clone());
        let batch = AppendBatch::new(vec![new], at(0));
        store.parts().outbox.append_alone(&batch).await.unwrap();
        desk.only(&id).await;
        let erased = store
            .parts()
            .retention
            .erase_payloads(&EraseRequest::new(&ids[ids.len() - 1..]))
            .await;
        assert_eq!(erased.unwrap(), 0, "{id} is still pending");
        let claimed = worker.claim(10, at(1)).await;
        assert_eq!(crate::kit::ids(&claimed), [id.as_str()]);
        worker.complete(&claimed[0], at(1)).await;
    }
    let erased = store
        .parts()
        .retention
        .erase_payloads(&EraseRequest::new(&ids))
        .await;
    assert_eq!(erased.unwrap(), 3);
    for (before, events) in [(-1, 0), (9_000, 3)] {
        let mut request = PurgeRequest::new(100);
        request.completed_before = Some(at(before));
        assert_eq!(
            store
                .parts()
                .retention
                .purge(&request)
                .await
                .unwrap()
                .events,
            events
        );
    }
}

#[tokio::test]
async fn a_timeline_fetches_few_timers() {
    let desk = desk().await;
    let fill = async |prefix: &str, count: usize| {
        let insert = format!(
            "INSERT INTO @timers (name, due_at, first_set_at, body, replaced)
            SELECT '{prefix}' || n, '2100-01-01Z', now(), 'body', false FROM generate_series(1, {count}) n"
        );
        desk.run(&insert).await;
    };
    crate::timer_search::a_timeline_fetches_few_timers(desk.store.clone(), fill).await;
}
