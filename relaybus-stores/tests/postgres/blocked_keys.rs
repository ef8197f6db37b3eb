//! What blocked keys cost claims and admin queries.

use std::sync::Arc;

use relaybus::RelayBus;
use relaybus::event::OrderingKey;
use relaybus::store::operate::{Change, Pause, PauseTarget, Step};
use relaybus::store::{
    ClaimRequest, DeliveryId, EventStore, HandlerSlots, Settlement, TurnRequest,
};
use relaybus_servers::Started;
use relaybus_stores::PostgresStore;
use relaybus_testing::store_suite::kit::{
    self, Worker, again, append, at, dead_lettered, event, handler,
};
use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection};

use crate::admin_kit::step;
use crate::kit::completions;
use crate::skipped_keys::Poller;

const EVENTS: i64 = 6;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Blocker {
    Delay,
    Retry,
    Parked,
    Pause,
}

const BLOCKERS: [Blocker; 4] = [
    Blocker::Delay,
    Blocker::Retry,
    Blocker::Parked,
    Blocker::Pause,
];

/// The waiting rows, their keys, the slots, and the buffers per event of release 0.8.0 behind each of `BLOCKERS`.
const CASES: [(usize, usize, usize, [i64; 4]); 10] = [
    (10, 1, 10, [38, 38, 41, 34]),
    (10, 10, 10, [56, 56, 68, 34]),
    (30, 1, 10, [38, 38, 41, 34]),
    (100, 1, 10, [66, 66, 71, 54]),
    (100, 1, 200, [39, 39, 42, 35]),
    (100, 20, 10, [192, 192, 194, 54]),
    (1_000, 1, 10, [141, 143, 149, 111]),
    (1_000, 100, 10, [2_533, 3_334, 1_745, 113]),
    (10_000, 1, 10, [106, 109, 120, 90]),
    (10_000, 100, 10, [1_771, 2_570, 2_144, 1_101]),
];

#[tokio::test]
async fn blocked_keys_cost_few_buffers_and_claims_are_light_again_afterwards() {
    let (server, mut admin) = server_with_statistics().await;
    let mut failures = Vec::new();
    for (rows, keys, slots, baselines) in CASES {
        for (blocker, baseline) in BLOCKERS.into_iter().zip(baselines) {
            let name = format!("{blocker:?}_{rows}_{keys}_{slots}").to_lowercase();
            let store = PostgresStore::builder(server.address()).schema(&name);
            let store = Arc::new(store.build().unwrap());
            store.complete_setup().await.unwrap();
            let mut worker = Worker::open_parking(&store, &["h"], at(0)).await;
            block(&mut worker, blocker, rows, keys).await;
            let [buffers, _] = measure(&mut worker, &mut admin, slots, 100).await;
            let unblock = AssertSqlSafe(format!("DELETE FROM {name}.relaybus_deliveries"));
            admin.execute(unblock).await.unwrap();
            let [_, full_claims] = measure(&mut worker, &mut admin, slots, 100 + 2 * EVENTS).await;
            println!(
                "{name}: {} buffers per event, then {full_claims} full claims",
                buffers / EVENTS
            );
            if buffers * 2 > baseline * EVENTS * 5 || full_claims > 0 {
                failures.push(name);
            }
            worker.close(at(200)).await;
            store.parts().backend.close().await.unwrap();
        }
    }
    assert!(failures.is_empty(), "{failures:?}");
}

#[tokio::test]
async fn many_blocked_keys_cost_a_fixed_amount_and_are_found_when_they_become_free() {
    let (server, mut admin) = server_with_statistics().await;
    let mut costs: Vec<i64> = Vec::new();
    for count in [500, 5_000] {
        let name = format!("keys_{count}");
        let open = || {
            PostgresStore::builder(server.address())
                .schema(&name)
                .build()
                .unwrap()
        };
        let (store, other) = (Arc::new(open()), open());
        store.complete_setup().await.unwrap();
        Poller::block(&store, count).await;
        let park_half = format!(
            "UPDATE {name}.relaybus_deliveries SET dead = true, parked = true, updated_at = '2026-01-01Z'
            WHERE available_at > '2026-01-02Z' AND id % 2 = 0"
        );
        admin.execute(AssertSqlSafe(park_half)).await.unwrap();
        admin.execute("VACUUM").await.unwrap();
        let mut poller = Poller::start(&store).await;
        admin
            .execute("SELECT pg_stat_statements_reset()")
            .await
            .unwrap();
        for _ in 0..5 {
            assert_eq!(poller.poll().await, [""; 0]);
            assert_eq!(poller.cycles, 1);
            act_on_another_handler(&other).await;
        }
        // The actions' own statements do not count.
        let buffers = "SELECT sum(shared_blks_hit + shared_blks_read)::bigint FROM pg_stat_statements \
            WHERE query ~ 'relaybus_deliveries|relaybus_sessions'";
        costs.push(
            sqlx::query_scalar(buffers)
                .fetch_one(&mut admin)
                .await
                .unwrap(),
        );

        poller.finds_freed_keys(&other, async || {}).await;
        let by_hand =
            format!("DELETE FROM {name}.relaybus_deliveries WHERE event_id LIKE '%head77'");
        assert_eq!(
            admin
                .execute(AssertSqlSafe(by_hand))
                .await
                .unwrap()
                .rows_affected(),
            1
        );
        assert_eq!(poller.rereads().await, ["waiting77"]);
        store.parts().backend.close().await.unwrap();
    }
    println!("buffers of five polls: {costs:?}");
    assert!(costs[0] < 500 && costs[1] <= costs[0] * 3 / 2, "{costs:?}");
}

#[tokio::test]
async fn a_page_of_blocked_keys_counts_their_followers_in_one_statement() {
    let (server, mut admin) = server_with_statistics().await;
    let store = Arc::new(PostgresStore::builder(server.address()).build().unwrap());
    store.complete_setup().await.unwrap();
    let mut worker = Worker::open_parking(&store, &["h"], at(0)).await;
    block(&mut worker, Blocker::Parked, 70, 50).await;
    let bus = RelayBus::builder((*store).clone()).build().unwrap();
    for limit in [5, 50] {
        admin
            .execute("SELECT pg_stat_statements_reset()")
            .await
            .unwrap();
        let keys = bus
            .admin()
            .held_keys(None, None, limit)
            .await
            .unwrap()
            .items;
        assert_eq!(keys.len(), limit);
        for held in keys {
            let number: usize = held.key.as_str()[1..].parse().unwrap();
            assert_eq!(held.behind.number(), if number < 20 { 2 } else { 1 });
        }
        let calls = "SELECT sum(calls)::bigint FROM pg_stat_statements WHERE query ~ 'AS behind'";
        let calls: i64 = sqlx::query_scalar(calls)
            .fetch_one(&mut admin)
            .await
            .unwrap();
        assert_eq!(calls, 1);
    }
}

/// Pauses and resumes a handler that the worker does not run.
async fn act_on_another_handler(store: &PostgresStore) {
    let target = PauseTarget {
        handler: handler("other"),
        key: None,
    };
    let pause = Pause {
        target: target.clone(),
        since: at(1),
        actor: String::new(),
        reason: String::new(),
    };
    for change in [Change::Pause(pause), Change::Resume(target)] {
        let record = store.parts().admin.step(&step(change)).await.unwrap();
        assert_eq!(record.count, 1);
    }
}

/// Counts the buffers of a poll of `wait_for` for the last event of a batch without keys, and those of a rerun per event.
#[tokio::test]
async fn a_lookup_and_a_rerun_cost_the_same_in_a_batch_of_any_size() {
    let (server, mut admin) = server_with_statistics().await;
    let mut buffers = async |of: &str| -> i64 {
        let read = "SELECT coalesce(sum(shared_blks_hit + shared_blks_read), 0)::bigint FROM pg_stat_statements WHERE query ~ $1";
        let count = sqlx::query_scalar(read)
            .bind(of)
            .fetch_one(&mut admin)
            .await;
        admin
            .execute("SELECT pg_stat_statements_reset()")
            .await
            .unwrap();
        count.unwrap()
    };
    for count in [500, 5_000] {
        let store = PostgresStore::builder(server.address()).schema(format!("batch_{count}"));
        let store = Arc::new(store.build().unwrap());
        store.complete_setup().await.unwrap();
        let mut own = PgConnection::connect(server.address()).await.unwrap();
        // The statement is planned for the queue of a healthy service, which is empty.
        let vacuum = format!("VACUUM ANALYZE batch_{count}.relaybus_deliveries");
        own.execute(AssertSqlSafe(vacuum)).await.unwrap();
        let missing = [(DeliveryId::new(handler("h"), "none".parse().unwrap()), None)];
        for _ in 0..20 {
            store.parts().admin.delivery_facts(&missing).await.unwrap();
        }
        let mut batch = kit::batch((0..count).map(|n| event(&format!("e{n}")).fresh()), at(0));
        batch.by_store_clock = true;
        store.parts().outbox.append_alone(&batch).await.unwrap();
        let ids = Vec::from_iter(batch.events.iter().map(|one| one.envelope.id.clone()));
        let sought = [(DeliveryId::new(handler("h"), ids[count - 1].clone()), None)];
        buffers("").await;
        let facts = store.parts().admin.delivery_facts(&sought).await.unwrap();
        assert_eq!(facts[0].is_dead, Some(false));
        let lookup: i64 = buffers("WITH sought").await;

        let handled = format!("TRUNCATE batch_{count}.relaybus_deliveries");
        own.execute(AssertSqlSafe(handled)).await.unwrap();
        let rerun = step(Change::DeliverAgain(handler("h"), ids));
        assert_eq!(
            store.parts().admin.step(&rerun).await.unwrap().count,
            count as u64
        );
        let rerun: i64 = buffers("relaybus_events").await / i64::try_from(count).unwrap();
        println!("{count} events: {lookup} buffers for a lookup, {rerun} per event of a rerun");
        assert!(lookup <= 16 && rerun <= 40, "{lookup} {rerun}");
    }
}

async fn server_with_statistics() -> (Started, PgConnection) {
    let settings = "fsync = off\nautovacuum = off\nshared_preload_libraries = pg_stat_statements\n";
    let server = relaybus_servers::postgres::with_settings(settings).unwrap();
    let mut admin = PgConnection::connect(server.address()).await.unwrap();
    admin
        .execute("CREATE EXTENSION pg_stat_statements")
        .await
        .unwrap();
    (server, admin)
}

async fn block(worker: &mut Worker<PostgresStore>, blocker: Blocker, rows: usize, keys: usize) {
    let store = worker.store().clone();
    let draft = |n: usize| {
        event(&format!("e{n}"))
            .key(&format!("k{}", n % keys))
            .fresh()
    };
    let due = at(if blocker == Blocker::Delay { 9_000 } else { 0 });
    append(&*store, (0..keys).map(|n| draft(n).due(due)), at(0)).await;
    if let Blocker::Retry | Blocker::Parked = blocker {
        let verdict = if blocker == Blocker::Retry {
            again(at(9_000))
        } else {
            dead_lettered()
        };
        let heads = worker.claim_all(keys, at(1)).await.into_iter();
        let failed = heads.map(|head| Settlement::new(head.lease, verdict.clone()));
        worker.settle_many(&Vec::from_iter(failed), at(1)).await;
    }
    for key in (0..keys).filter(|_| blocker == Blocker::Pause) {
        let pause = Pause {
            target: PauseTarget {
                handler: handler("h"),
                key: Some(OrderingKey::new(format!("k{key}")).unwrap()),
            },
            since: at(1),
            actor: String::new(),
            reason: String::new(),
        };
        let step = Step {
            plan: format!("{key:032x}"),
            steps_before: 0,
            body: "{}".into(),
            changes: vec![(Change::Pause(pause), at(1))],
            is_last: true,
            now: at(1),
        };
        store.parts().admin.step(&step).await.unwrap();
    }
    append(&*store, (keys..keys + rows).map(draft), at(2)).await;
}

/// Returns the buffers and the full claims for `EVENTS` events, after a warm-up with as many.
async fn measure(
    worker: &mut Worker<PostgresStore>,
    admin: &mut PgConnection,
    limit: usize,
    from: i64,
) -> [i64; 2] {
    let (slots, mut handled) = ([HandlerSlots::new(handler("h"), limit)], 0);
    for second in from..from + 2 * EVENTS {
        if second == from + EVENTS {
            admin
                .execute("SELECT pg_stat_statements_reset()")
                .await
                .unwrap();
        }
        for mut sweeps in [true, false] {
            if !sweeps {
                let id = format!("other{second}");
                append(&**worker.store(), [event(&id).key(&id)], at(second)).await;
            }
            let (mut done, mut more) = (Vec::new(), true);
            while more || !done.is_empty() {
                let claim = ClaimRequest::new(&slots, limit, 20);
                let mut request = TurnRequest::new(at(second))
                    .completing(&done)
                    .claiming(claim);
                request.sweep = std::mem::take(&mut sweeps);
                let turn = worker.send(&request).await.unwrap();
                (done, more) = (completions(&turn.runs), turn.more);
                handled += done.len() as i64;
            }
        }
    }
    assert_eq!(handled, 2 * EVENTS);
    let counts = "SELECT ARRAY[sum(shared_blks_hit + shared_blks_read), sum(calls * (query ~ 'firsts AS')::int)]::bigint[] \
        FROM pg_stat_statements WHERE query ~ 'WITH (done|RECURSIVE k) AS'";
    sqlx::query_scalar(counts).fetch_one(admin).await.unwrap()
}
