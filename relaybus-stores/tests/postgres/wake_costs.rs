//! The database load from events, idle workers and publishers as the number of processes grows. Each test that counts
//! statements has its own server.

mod fleet {
    use std::time::{Duration, Instant};

    use relaybus::store::{EventStore, HandleOf, StoreTransaction};
    use relaybus::{Handler, RelayBus};
    use relaybus_servers::wait::{Wait, until};
    use relaybus_servers::{Started, postgres};
    use relaybus_stores::PostgresStore;
    use relaybus_testing::store_suite::kit::begin;
    use sqlx::postgres::PgListener;
    use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection};

    use crate::kit::{Schema, connect, url};
    use crate::woken_fleet::{self, Fleet, due_now, is_full, next_event};

    struct Server {
        started: Started,
        connection: PgConnection,
    }

    impl Server {
        async fn start(settings: &str) -> Self {
            let settings = format!(
                "shared_preload_libraries = pg_stat_statements\nautovacuum = off\nmax_connections = 600\n{settings}"
            );
            let started = postgres::with_settings(&settings).unwrap();
            let mut connection = PgConnection::connect(started.address()).await.unwrap();
            let prepare =
                "CREATE EXTENSION pg_stat_statements; CREATE ROLE counted SUPERUSER LOGIN";
            connection.execute(prepare).await.unwrap();
            Self {
                started,
                connection,
            }
        }

        fn store(&self, role: &str, schema: &str) -> PostgresStore {
            let url = self
                .started
                .address()
                .replace("//postgres@", &format!("//{role}@"));
            PostgresStore::builder(url).schema(schema).build().unwrap()
        }

        /// Returns three totals for the role `counted`: statements, transaction control statements, and buffers read.
        async fn counts(&mut self) -> [f64; 3] {
            let text = "SELECT ARRAY[sum(calls), sum(calls * (query ~ '^(BEGIN|COMMIT|SET )')::int), sum(shared_blks_hit + shared_blks_read)]::float8[] \
                FROM pg_stat_statements WHERE userid = 'counted'::regrole";
            sqlx::query_scalar(text)
                .fetch_one(&mut self.connection)
                .await
                .unwrap()
        }

        /// The statements and the buffers per event.
        async fn cost(&mut self, workers: usize, handlers: usize) -> (f64, f64) {
            let store = || self.store("counted", &format!("fleet_{workers}_{handlers}"));
            let publisher = store();
            let fleet = Fleet::start((0..workers).map(|_| store()).collect(), handlers).await;
            let events = if is_full() { 200 } else { 20 };
            // Each worker prepares its statements first.
            fleet.trickle(&publisher, 4 * workers).await;
            let before = self.counts().await;
            for _ in 0..events {
                fleet.trickle(&publisher, 1).await;
                // sleep: events that follow each other closely share a notification.
                tokio::time::sleep(Duration::from_millis(15)).await;
            }
            let after = self.counts().await;
            fleet.stop().await;
            publisher.parts().backend.close().await.unwrap();
            let [statements, _, buffers] =
                std::array::from_fn(|at| (after[at] - before[at]) / f64::from(events));
            println!(
                "{workers} workers, {handlers} handlers: {statements:.1} statements and {buffers:.0} buffers per event"
            );
            (statements, buffers)
        }
    }

    #[tokio::test]
    async fn an_event_costs_the_same_with_more_workers_and_handlers() {
        let mut server = Server::start("fsync = off\n").await;
        let (workers, handlers) = if is_full() { (60, 300) } else { (8, 70) };
        let (statements, buffers) = server.cost(3, 3).await;
        assert!(server.cost(workers, 3).await.0 <= 1.5 * statements);
        assert!(server.cost(3, handlers).await.1 <= 2.0 * buffers);
    }

    #[tokio::test]
    async fn every_way_to_publish_wakes_only_the_owner_of_the_lane() {
        let schema = Schema::new();
        let store = || schema.builder().build().unwrap();
        let (publisher, stores) = (store(), vec![store(), store(), store()]);
        let local = stores[0].clone();
        let fleet = Fleet::start(stores, 3).await;
        for (way, store) in [("detached", &publisher), ("by a worker", &local)] {
            let publish =
                async |batch| drop(store.parts().outbox.append_alone(&batch).await.unwrap());
            fleet.wakes_only_the_owner(way, publish).await;
        }
        let in_ours = async |batch| {
            let mut transaction = begin(&publisher).await;
            publisher
                .append(transaction.handle(), &batch)
                .await
                .unwrap();
            transaction.commit().await.unwrap();
        };
        fleet
            .wakes_only_the_owner("the store's transaction", in_ours)
            .await;
        let in_theirs = async |batch| {
            let mut transaction = publisher.pool().begin().await.unwrap();
            publisher
                .append(transaction.handle(), &batch)
                .await
                .unwrap();
            transaction.commit().await.unwrap();
        };
        fleet
            .wakes_only_the_owner("the application's transaction", in_theirs)
            .await;
        fleet.stop().await;
        publisher.parts().backend.close().await.unwrap();
    }

    #[tokio::test]
    async fn notifications_of_older_releases_wake_every_worker_for_every_handler() {
        let schema = Schema::new();
        let store = || schema.builder().build().unwrap();
        let fleet = Fleet::start(vec![store(), store()], 2).await;
        let silent = schema
            .builder()
            .wake_up(relaybus_stores::postgres::WakeUpMode::Poll)
            .build()
            .unwrap();
        for payload in ["", "0123456789abcdef"] {
            let events = due_now((0..20).map(|_| next_event().to(&["h0", "h1"])));
            let notify = format!(
                "NOTIFY \"{}.relaybus_deliveries\", '{payload}'",
                schema.name
            );
            // Append only once the count has begun, because a claim from the previous round may still be running.
            let publish = async {
                silent.parts().outbox.append_alone(&events).await.unwrap();
                let mut connection = connect().await;
                connection.execute(AssertSqlSafe(notify)).await.unwrap();
            };
            fleet.handles(40, publish).await;
        }
        fleet.stop().await;
        silent.parts().backend.close().await.unwrap();
    }

    #[tokio::test]
    async fn a_worker_claims_from_newly_acquired_lanes_without_a_poll() {
        let schema = Schema::new();
        let stores = [(); 3].map(|()| schema.builder().build().unwrap());
        woken_fleet::a_worker_claims_from_newly_acquired_lanes_without_a_poll(stores).await;
    }

    #[tokio::test]
    async fn a_publishing_worker_notifies_only_for_lanes_that_it_has_given_away() {
        let schema = Schema::new();
        let store = || schema.builder().build().unwrap();
        let publisher = store();
        let mut fleet = Fleet::start(vec![publisher.clone()], 1).await;
        let mut listener = PgListener::connect(&url()).await.unwrap();
        let channel = format!("{}.relaybus_deliveries", schema.name);
        listener.listen(&channel).await.unwrap();
        fleet.trickle(&publisher, 3).await;
        fleet.join(store()).await;
        fleet.sweep(1).await;
        fleet.sweep(0).await;
        let first = tokio::time::timeout(Duration::from_secs(60), listener.recv()).await;
        let first = first.unwrap().unwrap();
        let (_, lanes) = first.payload().split_once(':').unwrap();
        assert_eq!(lanes.len(), 2 * 128, "{lanes}");
        fleet.sweep(1).await;
        fleet.trickle(&publisher, 20).await;
        fleet.stop().await;
    }

    #[tokio::test]
    async fn a_publishing_worker_that_has_been_taken_over_wakes_its_successor() {
        let schema = Schema::new();
        let store = || schema.builder().build().unwrap();
        let publisher = store();
        let mut fleet = Fleet::start(vec![publisher.clone()], 1).await;
        fleet.trickle(&publisher, 1).await;
        let take_over = format!(
            "DELETE FROM {0}.relaybus_sessions; UPDATE {0}.relaybus_handlers SET owners = decode(repeat('00', 256), 'hex')",
            schema.name
        );
        let mut connection = connect().await;
        connection.execute(AssertSqlSafe(take_over)).await.unwrap();
        fleet.join(store()).await;
        fleet.trickle(&publisher, 1).await;
        fleet.stop().await;
    }

    #[tokio::test]
    async fn a_worker_notifies_for_the_handlers_that_it_does_not_run() {
        let schema = Schema::new();
        let store = || schema.builder().build().unwrap();
        let publisher = store();
        let local = Fleet::start(vec![publisher.clone()], 1).await;
        // This worker gets the lanes of `h1` only, because the first one never sweeps again.
        let remote = Fleet::start(vec![store()], 2).await;
        for _ in 0..3 {
            let event = due_now([next_event().to(&["h0", "h1"])]);
            let publish = async { publisher.parts().outbox.append_alone(&event).await.unwrap() };
            remote.handles(1, publish).await;
        }
        local.stop().await;
        remote.stop().await;
    }

    #[tokio::test]
    async fn each_publish_for_a_different_handler_in_a_transaction_sends_a_notification() {
        let schema = Schema::new();
        let store = schema.builder().build().unwrap();
        store.setup().await.unwrap();
        let channel = format!("{}.relaybus_deliveries", schema.name);
        let mut listener = PgListener::connect(&url()).await.unwrap();
        listener.listen(&channel).await.unwrap();
        let mut connection = connect().await;
        let process = sqlx::query_scalar("SELECT pg_backend_pid()").fetch_one(&mut connection);
        let process: i32 = process.await.unwrap();
        let mut transaction = connection.begin().await.unwrap();
        // Publish batches of different sizes, with and without keys. Each batch is for a different handler.
        for (number, (events, is_keyed)) in [
            (1, false),
            (1, false),
            (1, true),
            (2, false),
            (2, true),
            (200, true),
        ]
        .into_iter()
        .enumerate()
        {
            let drafts = (0..events).map(|key| {
                let draft = next_event().fresh().to(&[&format!("h{number}")]);
                if is_keyed {
                    draft.key(&key.to_string())
                } else {
                    draft
                }
            });
            store
                .append(transaction.handle(), &due_now(drafts))
                .await
                .unwrap();
        }
        transaction
            .execute(AssertSqlSafe(format!("NOTIFY \"{channel}\", 'end'")))
            .await
            .unwrap();
        transaction.commit().await.unwrap();
        let mut named = 0;
        loop {
            let told = listener.recv().await.unwrap();
            if told.payload() == "end" {
                break;
            }
            named += usize::from(i64::from(told.process_id()) == i64::from(process));
        }
        assert_eq!(named, 6);
        store.parts().backend.close().await.unwrap();
    }

    #[tokio::test]
    async fn a_standby_worker_for_globally_limited_handlers_sends_few_statements() {
        let mut server = Server::start("fsync = off\n").await;
        let mut buses = Vec::new();
        for role in ["postgres", "counted"] {
            let handlers = (0..10).map(|number| {
                Handler::raw(format!("h{number}"), ["suite.happened"], async |_, _| {})
                    .global_concurrency(1)
            });
            let builder = RelayBus::builder(server.store(role, "limits"));
            let bus = handlers
                .fold(builder, |builder, one| builder.handler(one))
                .build()
                .unwrap();
            bus.start().await.unwrap();
            buses.push(bus);
            // Expect one session per bus, plus one for each of the ten handlers, which all run on the first bus.
            let sessions = "SELECT count(*) FROM limits.relaybus_sessions";
            let expected = 10 + i64::try_from(buses.len()).unwrap();
            let wait = Wait::at_most(Duration::from_secs(60)).every(Duration::from_millis(50));
            wait.until("the sessions are open", async || {
                let count = sqlx::query_scalar::<_, i64>(sessions);
                count.fetch_one(&mut server.connection).await.unwrap() >= expected
            })
            .await;
        }
        // A short measurement still includes some startup statements, so its limit is higher.
        let (seconds, most) = if is_full() { (30, 5.0) } else { (5, 9.0) };
        let (began, before) = (Instant::now(), server.counts().await);
        // sleep: this is the idle time that is measured.
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let after = server.counts().await;
        let [all, control, _] =
            std::array::from_fn(|at| (after[at] - before[at]) / began.elapsed().as_secs_f64());
        println!(
            "a standby: {:.1} statements per second, and {control:.1} of BEGIN, SET and COMMIT",
            all - control
        );
        assert!(all - control <= most);
        for bus in buses {
            bus.stop().await.unwrap();
        }
    }

    #[tokio::test]
    async fn publishers_in_their_own_transactions_share_wal_flushes() {
        // Only the longest `commit_delay` is asserted, because publishers are too slow to group many commits within a
        // short one.
        let (delays, each): (&[u32], u32) = if is_full() {
            (&[5_000, 25_000], 100)
        } else {
            (&[100_000], 10)
        };
        let mut server =
            Server::start("fsync = on\nsynchronous_commit = on\ncommit_siblings = 0\n").await;
        let stores: Vec<_> = (0..16)
            .map(|_| server.store("counted", "flushes"))
            .collect();
        for store in &stores {
            store.setup().await.unwrap();
        }
        let publish = async |store: &PostgresStore, count: u32, delay: u32| {
            let mut connection = PgConnection::connect(server.started.address())
                .await
                .unwrap();
            connection
                .execute(AssertSqlSafe(format!("SET commit_delay = {delay}")))
                .await
                .unwrap();
            for _ in 0..count {
                let mut transaction = connection.begin().await.unwrap();
                store
                    .append(transaction.handle(), &due_now([next_event().fresh()]))
                    .await
                    .unwrap();
                transaction.commit().await.unwrap();
            }
            connection.close().await.unwrap();
        };
        futures_util::future::join_all(stores.iter().map(|store| publish(store, 1, 0))).await;
        let mut per_flush = 0.0;
        for &delay in delays {
            let (began, before) = (Instant::now(), flushes(&mut server.connection).await);
            futures_util::future::join_all(stores.iter().map(|store| publish(store, each, delay)))
                .await;
            let rate = f64::from(16 * each) / began.elapsed().as_secs_f64();
            per_flush = f64::from(16 * each) / (flushes(&mut server.connection).await - before);
            println!(
                "flushes of {delay} µs: {per_flush:.1} commits per flush, {rate:.0} per second"
            );
        }
        assert!(per_flush >= 3.0);
        for store in stores {
            store.parts().backend.close().await.unwrap();
        }
    }

    /// Returns the number of WAL flushes, after the publishers' connections have closed and reported their statistics.
    async fn flushes(connection: &mut PgConnection) -> f64 {
        let others = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'postgres' AND backend_type = 'client backend'";
        until("the other connections end", async || {
            let count = sqlx::query_scalar::<_, i64>(others);
            count.fetch_one(&mut *connection).await.unwrap() <= 1
        })
        .await;
        let flushes = sqlx::query_scalar("SELECT wal_sync::float8 FROM pg_stat_wal");
        flushes.fetch_one(connection).await.unwrap()
    }
}
