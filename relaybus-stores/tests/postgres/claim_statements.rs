//! Counts the light and the full claim statements of a session. No steady workload may pay for both in each cycle.

use relaybus::store::{Completed, EventStore};
use relaybus_stores::PostgresStore;
use sqlx::{Connection, Executor, PgConnection};

use crate::kit::{Worker, at, completions, fresh};

const CYCLES: u64 = 20;

/// A workload's name, the events before each cycle, their keys, and the expected light and full statements.
type Workload = (&'static str, u64, fn(u64) -> Option<String>, [u64; 2]);

const WORKLOADS: [Workload; 6] = [
    ("unique_keys", 2, |n| Some(n.to_string()), [CYCLES, 0]),
    ("quiet_key", 1, |_| Some("k".into()), [CYCLES, 0]),
    ("busy_key", 3, |_| Some("k".into()), [0, CYCLES]),
    ("keyed_backlog", 15, |n| Some(n.to_string()), [0, CYCLES]),
    ("unkeyed_backlog", 15, |_| None, [CYCLES, 0]),
    (
        "mixed_backlog",
        16,
        |n| n.is_multiple_of(2).then(|| n.to_string()),
        [0, CYCLES],
    ),
];

#[tokio::test]
async fn a_steady_workload_takes_one_claim_statement_per_cycle() {
    let settings = "fsync = off\nautovacuum = off\nshared_preload_libraries = pg_stat_statements\n";
    let server = relaybus_servers::postgres::with_settings(settings).unwrap();
    let mut admin = PgConnection::connect(server.address()).await.unwrap();
    admin
        .execute("CREATE EXTENSION pg_stat_statements")
        .await
        .unwrap();
    for (name, events, key, expected) in WORKLOADS {
        let store = PostgresStore::builder(server.address())
            .schema(name)
            .build()
            .unwrap();
        store.complete_setup().await.unwrap();
        let mut worker = Worker::new(&store, &["h"], at(0)).await;
        worker.claim(10, at(1)).await;
        let mut done: Vec<Completed> = Vec::new();
        for cycle in 0..2 * CYCLES {
            if cycle == CYCLES {
                admin
                    .execute("SELECT pg_stat_statements_reset()")
                    .await
                    .unwrap();
            }
            store
                .parts()
                .outbox
                .append_alone(&fresh(cycle * events, events, key, &["h"], at(1)))
                .await
                .unwrap();
            done = completions(&worker.turn(&done, 10, 8, at(1)).await.unwrap().runs);
            assert!(
                cycle < CYCLES || done.len() as u64 >= events.min(10),
                "{name}: cycle {cycle}"
            );
        }
        let text = "SELECT ARRAY[sum(calls * (query ~ 'verdict AS')::int), sum(calls * (query ~ 'firsts AS')::int)]::bigint[] FROM pg_stat_statements";
        let counts: [i64; 2] = sqlx::query_scalar(text)
            .fetch_one(&mut admin)
            .await
            .unwrap();
        assert_eq!(counts.map(i64::unsigned_abs), expected, "{name}");
        store.parts().backend.close().await.unwrap();
    }
}
