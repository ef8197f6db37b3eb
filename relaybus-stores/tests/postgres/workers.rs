//! How several workers share the lanes.

mod fleet {
    use std::sync::Arc;

    use relaybus::store::EventStore;
    use relaybus_servers::wait::until;
    use relaybus_testing::store_suite::kit::{Worker, at};
    use sqlx::AssertSqlSafe;

    use crate::kit::{Schema, SchemaFactory, builder, connect};

    crate::lanes::tests!(SchemaFactory::new(builder), 1);
    crate::lanes::tests!(
        SchemaFactory::new(builder),
        1,
        a_canary_gets_the_events_of_a_new_type
    );

    #[tokio::test]
    async fn a_busy_worker_keeps_its_lanes_until_another_has_a_free_slot() {
        crate::lanes::a_busy_worker_keeps_its_lanes_until_another_has_a_free_slot(
            &SchemaFactory::new(builder),
        )
        .await;
    }

    /// The number of lanes of each session, by its number.
    async fn lanes(schema: &Schema) -> Vec<i64> {
        let counts: String = format!(
            "SELECT (SELECT count(*) FROM {0}.relaybus_handlers h, generate_series(0, 255) l WHERE get_byte(h.owners, l) = s.no)
             FROM {0}.relaybus_sessions s ORDER BY s.no",
            schema.name
        );
        sqlx::query_scalar(AssertSqlSafe(counts))
            .fetch_all(&mut connect().await)
            .await
            .unwrap()
    }

    #[tokio::test]
    async fn workers_that_take_lanes_concurrently_get_different_lanes() {
        let schema: Schema = Schema::new();
        let store = Arc::new(schema.builder().build().unwrap());
        store.setup().await.unwrap();
        let mut workers: Vec<Worker<_>> = Vec::new();
        for _ in 0..5 {
            workers.push(Worker::open(&store, &["h"], at(0)).await);
        }
        workers.remove(0).close(at(0)).await;
        // All workers read the same free lanes, and then wait for this lock.
        let mut holder = connect().await;
        let lock: String = format!(
            "BEGIN; SELECT FROM {}.relaybus_handlers FOR UPDATE",
            schema.name
        );
        sqlx::raw_sql(AssertSqlSafe(lock))
            .execute(&mut holder)
            .await
            .unwrap();
        let release = async {
            let waiting: String = format!(
                "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE '%\"{}\"%'",
                schema.name
            );
            let mut watch = connect().await;
            until("four connections wait", async || {
                let count = sqlx::query_scalar::<_, i64>(AssertSqlSafe(waiting.clone()));
                count.fetch_one(&mut watch).await.unwrap() >= 4
            })
            .await;
            sqlx::raw_sql("COMMIT").execute(&mut holder).await.unwrap();
        };
        let sweeps = workers
            .iter_mut()
            .map(|worker| worker.turn(&[], 1, 1, at(1)));
        let (turns, ()) = tokio::join!(futures_util::future::try_join_all(sweeps), release);
        turns.unwrap();
        assert_eq!(lanes(&schema).await, [64; 4]);
    }
}
