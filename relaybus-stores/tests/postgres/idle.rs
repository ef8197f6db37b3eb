//! What idle workers cost the server. `RELAYBUS_FLEET=full` runs 30 workers.

mod fleet {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::{Duration, Instant};

    use futures_util::future::try_join_all;
    use relaybus::observe::{FailureCaught, Observer};
    use relaybus::store::EventStore;
    use relaybus::{Envelope, Event, Handler, HandlerContext, RelayBus};
    use relaybus_servers::{Started, postgres};
    use relaybus_stores::PostgresStore;
    use serde::{Deserialize, Serialize};
    use sqlx::{Connection, PgConnection};

    const SWEEPS: &str = "SELECT coalesce(sum(calls), 0)::bigint FROM pg_stat_statements WHERE query LIKE 'WITH live AS%open_hidden%'";
    const BUFFERS: &str =
        "SELECT sum(shared_blks_hit + shared_blks_read)::bigint FROM pg_stat_statements";
    const CONNECTIONS: &str =
        "SELECT count(*) - 1 FROM pg_stat_activity WHERE backend_type = 'client backend'";
    /// Queries the smallest number of lanes that any session owns for any handler.
    const FEWEST_LANES: &str = "SELECT min(256 - length(replace(regexp_replace(encode(h.owners, 'hex'), '(..)', ',\\1', 'g'),
        ',' || lpad(to_hex(s.no::int), 2, '0'), '')) / 3)::bigint FROM relaybus_sessions s, relaybus_handlers h";

    #[derive(Event, Serialize, Deserialize)]
    #[event("test.job.v1")]
    struct Job {}

    #[derive(Clone, Default)]
    struct Failures(Arc<AtomicUsize>);

    impl Observer for Failures {
        fn failure(&self, failure: &FailureCaught<'_>) {
            println!("{failure:?}");
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    struct Fleet {
        buses: Vec<RelayBus<PostgresStore>>,
        failures: Failures,
        watch: PgConnection,
        _server: Started,
    }

    impl Fleet {
        /// Starts all workers at once, and waits until each has its share of every handler's lanes.
        async fn start(workers: i64, handlers: usize, max_connections: i64) -> Self {
            let settings: String = format!(
                "{}max_connections = {max_connections}\nshared_preload_libraries = pg_stat_statements\n",
                postgres::SETTINGS
            );
            let server: Started = postgres::with_settings(&settings).unwrap();
            let store = || PostgresStore::builder(server.address()).build().unwrap();
            let first: PostgresStore = store();
            first.setup().await.unwrap();
            first.parts().backend.close().await.unwrap();
            let mut watch: PgConnection = PgConnection::connect(server.address()).await.unwrap();
            sqlx::raw_sql("CREATE EXTENSION pg_stat_statements")
                .execute(&mut watch)
                .await
                .unwrap();
            let failures: Failures = Failures::default();
            let bus = |_| {
                let mut bus = RelayBus::builder(store()).observer(Arc::new(failures.clone()));
                for number in 0..handlers {
                    bus = bus.handler(Handler::new(
                        format!("h{number}"),
                        async |_: Envelope<Job>, _: HandlerContext| {},
                    ));
                }
                bus.build().unwrap()
            };
            let buses: Vec<RelayBus<PostgresStore>> = (0..workers).map(bus).collect();
            try_join_all(buses.iter().map(RelayBus::start))
                .await
                .unwrap();
            let mut fleet: Self = Self {
                buses,
                failures,
                watch,
                _server: server,
            };
            fleet
                .until("SELECT count(*) FROM relaybus_sessions", |open| {
                    open == workers
                })
                .await;
            fleet
                .until(FEWEST_LANES, |lanes| lanes >= 256 / workers)
                .await;
            fleet
        }

        async fn number(&mut self, sql: &'static str) -> i64 {
            sqlx::query_scalar(sql)
                .fetch_one(&mut self.watch)
                .await
                .unwrap()
        }

        async fn until(&mut self, sql: &'static str, is_so: impl Fn(i64) -> bool) -> i64 {
            let began: Instant = Instant::now();
            loop {
                let number: i64 = self.number(sql).await;
                if is_so(number) {
                    return number;
                }
                assert!(
                    began.elapsed() < Duration::from_secs(120),
                    "{number}: {sql}"
                );
                // sleep: the workers sweep in real time.
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        }

        async fn stop(self) {
            assert_eq!(self.failures.0.load(Ordering::SeqCst), 0);
            try_join_all(self.buses.iter().map(RelayBus::stop))
                .await
                .unwrap();
        }
    }

    fn size<T>(small: T, full: T) -> T {
        if std::env::var("RELAYBUS_FLEET").is_ok_and(|size| size == "full") {
            full
        } else {
            small
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_idle_worker_holds_four_connections_and_reads_few_buffers() {
        let workers: i64 = size(6, 30);
        // Twenty workers must fit into the default `max_connections` of 100.
        let mut fleet: Fleet = Fleet::start(workers, 30, size(100, workers * 5)).await;
        let connections: i64 = fleet.until(CONNECTIONS, |open| open <= workers * 4).await;
        // Run `ANALYZE` to measure the costlier plans: the planner repeats subqueries when it knows that tables are
        // small.
        let reset: &str = "ANALYZE; SELECT pg_stat_statements_reset()";
        sqlx::raw_sql(reset)
            .execute(&mut fleet.watch)
            .await
            .unwrap();
        let sweeps: i64 = fleet
            .until(SWEEPS, |sweeps| sweeps >= workers * size(5, 20))
            .await;
        // A worker sweeps once per second.
        let per_second: i64 = fleet.number(BUFFERS).await * workers / sweeps;
        println!(
            "{workers} idle workers with 30 handlers: {connections} connections, {per_second} buffers per second"
        );
        assert!(per_second <= 10_000 * workers / 30, "{per_second}");
        fleet.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn workers_with_300_handlers_start_without_a_timeout() {
        let (workers, began) = (size(3, 30), Instant::now());
        let fleet: Fleet = Fleet::start(workers, 300, 200).await;
        println!(
            "{workers} workers with 300 handlers had their shares after {:.1?}",
            began.elapsed()
        );
        fleet.stop().await;
    }
}
