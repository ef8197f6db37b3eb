//! The watchdog beside work that the server hides from it, because that work has another role.
//!
//! Two users alternate, as with a secrets manager. `app_clone` is a member of `app`, so it sees the activity of `app`,
//! but `app` does not see that of `app_clone`.

use futures_util::future::join_all;
use relaybus::DispatcherOptions;
use relaybus::store::EventStore;
use relaybus_servers::Proxy;
use relaybus_servers::pgbouncer::Pooler;
use relaybus_servers::postgres::install_pooler;
use relaybus_stores::PostgresStore;
use sqlx::Executor;
use sqlx::postgres::PgConnectOptions;

use crate::ledger::{Books, Ledger, entry, in_time, pause_seconds, until, without_timeouts};
use crate::outage::Server;
use crate::silence::{BEGIN, database};

/// The cases mostly sleep, so they share one test.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hidden_work_is_not_cancelled_and_does_not_hide_a_silent_connection() {
    let server = Server::start().await;
    server.set(&[("max_connections", Some("300"))]).await;
    server.cluster.stop("fast").unwrap();
    server.cluster.start().unwrap();
    let roles = "CREATE ROLE app LOGIN; CREATE ROLE app_clone LOGIN IN ROLE app";
    server.connect().await.execute(roles).await.unwrap();
    let port = server.options().get_port();
    let users = server.folder().join("users");
    std::fs::write(&users, "\"app\" \"\"\n\"app_clone\" \"\"\n").unwrap();
    let settings = format!(
        "auth_type = trust\nauth_file = {}\n[databases]\n* = host=127.0.0.1 port={port}",
        users.display()
    );
    let (program, folder) = (install_pooler().unwrap(), server.folder().join("pooler"));
    let pooler = Pooler::start(&program, &folder, ("127.0.0.1", port), &settings).unwrap();

    let mut cases = Vec::new();
    for (route, port) in [("direct", port), ("pooled", pooler.port())] {
        for users in [["app", "app_clone"], ["app_clone", "app"]] {
            for rotates_back in [false, true] {
                let name = format!("{route}_{}_{rotates_back}", users[0]);
                let (books, options) = database_of_app(&server, &name).await;
                cases.push(survives(books, options.port(port), users, rotates_back));
            }
        }
    }
    let (books, options) = database_of_app(&server, "silent").await;
    tokio::join!(join_all(cases), silence_is_noticed(books, options));
}

async fn database_of_app(server: &Server, name: &str) -> (Books, PgConnectOptions) {
    let options = database(server, name).await;
    let books = Books::create(options.clone()).await;
    books
        .run("GRANT ALL ON SCHEMA public TO app; ALTER TABLE booked OWNER TO app")
        .await;
    let options = options.username("app");
    let store = PostgresStore::with_options(options.clone())
        .build()
        .unwrap();
    store.complete_setup().await.unwrap();
    store.parts().backend.close().await.unwrap();
    (books, options)
}

/// A handler, a transaction and a publish that waits for its key each take 35 s. The user changes after the watchdog
/// has first found them. With `rotates_back`, it changes twice before they begin.
async fn survives(
    books: Books,
    options: PgConnectOptions,
    [first, second]: [&str; 2],
    rotates_back: bool,
) {
    let name = options.get_database().unwrap();
    let proxy = Proxy::with_marker(
        &format!("127.0.0.1:{}", options.get_port()),
        b"SET LOCAL ROLE NONE",
    )
    .unwrap();
    let store = PostgresStore::with_options(options.clone().port(proxy.port()).username(first));
    let ledger = Ledger::start(store, without_timeouts).await;
    let login = |user: &str| (*ledger.pool.connect_options()).clone().username(user);
    if rotates_back {
        ledger.pool.set_connect_options(login(second));
        proxy.cut();
        until(name, async || {
            ledger
                .bus
                .store()
                .parts()
                .outbox
                .server_time()
                .await
                .is_ok()
        })
        .await;
        ledger.pool.set_connect_options(login(first));
        // After this time, the pool tests its closed connections before it uses them.
        pause_seconds(3).await;
    }
    ledger
        .publish(entry("handler", 1).running("SELECT 1", 35))
        .await
        .unwrap();
    let (locked, is_locked) = tokio::sync::oneshot::channel();
    let transaction = ledger.bus.transaction(async |tx| -> relaybus::Result {
        let user = sqlx::raw_sql("SELECT session_user::text")
            .fetch_one(tx.connection())
            .await;
        assert_eq!(sqlx::Row::get::<&str, _>(&user.unwrap(), 0), first);
        ledger.bus.publish(tx, entry("key", 1)).await?;
        locked.send(()).unwrap();
        pause_seconds(35).await;
        Ok(())
    });
    let waiting = async {
        is_locked.await.unwrap();
        ledger.publish(entry("key", 2)).await
    };
    let rotation = async {
        if !rotates_back {
            pause_seconds(14).await;
            ledger.pool.set_connect_options(login(second));
            // Close the connection on which the watchdog has asked.
            proxy.refuse_marked();
            proxy.resume();
        }
    };
    let (committed, waited, ()) = tokio::join!(transaction, waiting, rotation);
    committed.and(waited).expect(name);
    books.check().await;
    assert_eq!(ledger.calls(), 3, "{name}");
}

async fn silence_is_noticed(books: Books, options: PgConnectOptions) {
    let proxy = Proxy::start(&format!("127.0.0.1:{}", options.get_port())).unwrap();
    let store = PostgresStore::with_options(options.port(proxy.port()));
    let idle = DispatcherOptions::default().enabled(false);
    let ledger = Ledger::start(store, |bus| without_timeouts(bus).dispatcher(idle)).await;
    ledger.publish(entry("key", 1)).await.unwrap();
    proxy.go_silent(BEGIN, 1, false);
    let short_transactions = async |query: &str| loop {
        books.run(query).await;
    };
    tokio::select! {
        published = in_time(ledger.publish(entry("key", 2))) => assert!(published.unwrap_err().is_retryable()),
        () = short_transactions("SELECT pg_sleep(0.3)") => {}
        () = short_transactions("SELECT pg_sleep(2)") => {}
    }
    assert_eq!(proxy.silenced(), 1);
}
