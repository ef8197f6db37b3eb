//! Early takeover after missed heartbeats: which sessions are taken over, and what happens to their deliveries and
//! transactions.

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use mongodb::ClientSession;
use mongodb::bson::doc;
use relaybus::store::{
    ClaimRequest, EventStore, HandlerSlots, SessionRequest, StoreSession, StoreTransaction,
    TransactionOptions, Turn, TurnRequest,
};
use relaybus::{
    BoxError, DispatcherOptions, Envelope, Event, Handler, HandlerContext, RelayBus, Result, State,
    consumer,
};
use relaybus_servers::mongodb::Mongodb;
use relaybus_stores::mongodb::{MongoOptions, MongoStore};
use serde::{Deserialize, Serialize};

use crate::kit::*;
use crate::proxy::Fault;

/// A session of the handlers `plain` and `tx`, which sweeps when the test says so.
pub struct Sweeper {
    pub session: Box<dyn StoreSession>,
}

impl Sweeper {
    async fn open(store: &Arc<MongoStore>, interval: Option<u64>) -> Self {
        Self::open_at(store, interval, 0).await
    }

    async fn open_at(store: &Arc<MongoStore>, interval: Option<u64>, second: i64) -> Self {
        Self::open_with(store, interval, second, &["tx"]).await
    }

    /// Opens a session in which neither handler is transactional.
    pub async fn open_plain(store: &Arc<MongoStore>) -> Self {
        Self::open_with(store, Some(1), 0, &[]).await
    }

    async fn open_with(
        store: &Arc<MongoStore>,
        interval: Option<u64>,
        second: i64,
        transactional: &[&str],
    ) -> Self {
        let mut request = SessionRequest::new(
            format!("w{}", fastrand::u64(..)),
            vec![handler("plain"), handler("tx")],
            LEASE,
            at(second),
        );
        request.sweep_interval = interval.map(Duration::from_secs);
        request.transactional = transactional.iter().copied().map(handler).collect();
        Self {
            session: store.parts().outbox.open_session(&request).await.unwrap(),
        }
    }

    async fn sweep(&mut self, second: i64) -> Result<Turn> {
        self.turn(second, 1).await
    }

    pub async fn turn(&mut self, second: i64, run_length: usize) -> Result<Turn> {
        let slots = ["plain", "tx"].map(|name| HandlerSlots::new(handler(name), 10));
        let mut request = TurnRequest::new(at(second));
        (request.sweep, request.claim) = (true, Some(ClaimRequest::new(&slots, 10, run_length)));
        self.session.turn(&request).await
    }

    /// Sweeps once per second. Returns each takeover and claim, with the second at which it happened.
    pub async fn sweep_all(
        &mut self,
        seconds: std::ops::RangeInclusive<i64>,
    ) -> Vec<(i64, String)> {
        let mut seen: Vec<(i64, String)> = Vec::new();
        for second in seconds {
            let turn: Turn = self.sweep(second).await.unwrap();
            seen.extend((turn.taken_over > 0).then(|| (second, "takeover".to_owned())));
            seen.extend(
                turn.runs
                    .iter()
                    .map(|run| (second, run.deliveries[0].lease.handler.to_string())),
            );
        }
        seen
    }
}

fn said(seen: &[(i64, &str)]) -> Vec<(i64, String)> {
    seen.iter()
        .map(|(second, what)| (*second, (*what).to_owned()))
        .collect()
}

#[tokio::test]
async fn after_missed_heartbeats_only_transactional_deliveries_are_released_before_the_lease_expires()
 {
    let place = Place::new();
    let store = place.store().await;
    append(
        &*store,
        ["a", "b"].map(|id| event(id).key("k").to(&["plain", "tx"])),
        at(0),
    )
    .await;
    let mut silent = Sweeper::open(&store, Some(1)).await;
    assert_eq!(silent.sweep(0).await.unwrap().runs.len(), 2);
    let mut options = TransactionOptions::default();
    let mut own = store.begin(&options).await.unwrap();
    options.completes = true;
    let mut of_handler = store.begin(&options).await.unwrap();
    for (id, transaction) in [(1, &mut own), (2, &mut of_handler)] {
        collection(&store, "orders")
            .insert_one(doc! { "_id": id })
            .await
            .unwrap();
        collection(&store, "orders")
            .delete_one(doc! { "_id": id })
            .session(&mut **transaction)
            .await
            .unwrap();
    }

    let mut peer = Sweeper::open(&place.store().await, Some(1)).await;
    assert_eq!(
        peer.sweep_all(1..=32).await,
        said(&[(4, "takeover"), (4, "tx"), (31, "plain")])
    );
    assert!(of_handler.commit().await.is_err(), "it was killed");
    own.commit().await.unwrap();
    assert!(matches!(
        silent.sweep(33).await,
        Err(relaybus::Error::SessionLost)
    ));
}

#[tokio::test]
async fn a_takeover_spares_the_transactions_of_a_process_that_has_another_session() {
    let place = Place::new();
    let store = place.store().await;
    let _silent = Sweeper::open(&store, Some(1)).await;
    // This session sends no heartbeats, so it counts as alive until its lease expires.
    let _living = Sweeper::open(&store, None).await;
    let orders = collection(&store, "orders");
    orders.insert_one(doc! { "_id": 1 }).await.unwrap();
    let mut options = TransactionOptions::default();
    options.completes = true;
    let mut of_handler = store.begin(&options).await.unwrap();
    let deleted = orders.delete_one(doc! { "_id": 1 });
    deleted.session(&mut *of_handler).await.unwrap();

    let mut peer = Sweeper::open(&place.store().await, Some(1)).await;
    assert_eq!(peer.sweep_all(1..=5).await, said(&[(4, "takeover")]));
    of_handler.commit().await.unwrap();
    assert_eq!(count(&store, "orders").await, 0);
}

#[tokio::test]
async fn a_sweep_writes_a_heartbeat_only_while_other_sessions_exist() {
    let place = Place::new();
    let (store, proxy) = place.proxied().await;
    let mut first = Sweeper::open(&store, Some(1)).await;
    first.sweep(0).await.unwrap();
    proxy.take();
    assert!(!first.sweep(1).await.unwrap().renewed);
    assert_eq!(proxy.names(), ["aggregate"]);
    let mut second = Sweeper::open(&place.store().await, Some(1)).await;
    for now in 2..60 {
        proxy.take();
        for turn in [
            first.sweep(now).await.unwrap(),
            second.sweep(now).await.unwrap(),
        ] {
            assert_eq!((turn.taken_over, turn.renewed), (0, true));
        }
    }
    assert_eq!(proxy.names(), ["aggregate", "update"]);
}

#[tokio::test]
async fn a_session_with_heartbeats_disabled_is_taken_over_only_after_its_lease() {
    for (interval, limit) in [(None, 3), (Some(9), 3), (Some(1), 30)] {
        let place = Place::new();
        let store = place
            .options()
            .silence_limit(Duration::from_secs(limit))
            .connect(&place.url)
            .await
            .unwrap();
        let mut peer = Sweeper::open(&place.store().await, Some(1)).await;
        let _quiet = Sweeper::open(&Arc::new(store), interval).await;
        assert_eq!(peer.sweep_all(1..=32).await, said(&[(31, "takeover")]));
    }
}

/// After the first takeover, only its lease counts, until the worker has polled on time for a while.
#[tokio::test]
async fn a_live_worker_is_not_taken_over_repeatedly_for_missed_heartbeats() {
    let (place, warnings) = (Place::new(), crate::log::Warnings::collect());
    let (store, other) = (place.store().await, place.store().await);
    let mut blocking = Sweeper::open(&store, Some(1)).await;
    let mut peer = Sweeper::open(&other, Some(1)).await;
    assert_eq!(peer.sweep_all(1..=10).await, said(&[(4, "takeover")]));
    blocking.sweep(10).await.unwrap_err();
    let mut blocking = Sweeper::open_at(&store, Some(1), 10).await;
    assert_eq!(warnings.count("`silence_limit`"), 1);
    assert_eq!(peer.sweep_all(11..=20).await, said(&[]));
    for second in (20..=620).step_by(2) {
        let mut request = TurnRequest::new(at(second));
        (request.sweep, request.renew) = (true, Some(at(second).after(LEASE)));
        blocking.session.turn(&request).await.unwrap();
    }
    let mut peer = Sweeper::open_at(&other, Some(1), 620).await;
    assert_eq!(peer.sweep_all(621..=626).await, said(&[(624, "takeover")]));
}

#[tokio::test]
async fn a_failed_or_late_sweep_delays_takeovers_for_missed_heartbeats() {
    for fails in [true, false] {
        let place = Place::new();
        let (store, proxy) = place.proxied().await;
        let _silent = Sweeper::open(&place.store().await, Some(1)).await;
        let mut peer = Sweeper::open(&store, Some(1)).await;
        peer.sweep(1).await.unwrap();
        if fails {
            proxy.harm_next("aggregate", Fault::Held(50));
            peer.sweep(2).await.unwrap_err();
        }
        let back: i64 = if fails { 3 } else { 4 };
        assert_eq!(
            peer.sweep_all(back..=30).await,
            said(&[(back + 20, "takeover")])
        );
    }
}

#[derive(Event, Serialize, Deserialize)]
#[event("visit.v1", key = visitor)]
struct Visit {
    visitor: String,
}

const CHILD: &str = "RELAYBUS_TEST_SILENT_WORKER";

#[consumer(Visit, id = "tally", transactional, concurrency = 1)]
async fn tally(
    _: &Visit,
    session: &mut ClientSession,
    store: State<MongoStore>,
) -> std::result::Result<(), BoxError> {
    collection(&store, "tally")
        .update_one(doc! {}, doc! { "$inc": { "visits": 1 } })
        .session(session)
        .await?;
    if std::env::var_os(CHILD).is_some() {
        collection(&store, "holding").insert_one(doc! {}).await?;
        std::future::pending::<()>().await;
    }
    Ok(())
}

async fn tallying(database: &str, url: &str) -> RelayBus<MongoStore> {
    let store = MongoOptions::new()
        .database(database)
        .connect(url)
        .await
        .unwrap();
    // The lease and the server's transaction timeout outlast the test, so recovery cannot rely on either.
    let bus = unsubscribed(store.clone()).dispatcher(DispatcherOptions::default().lease("10m"));
    let bus = bus
        .provide(store)
        .handlers(relaybus::handlers![tally])
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus
}

/// Not a test: the entry point of the child process, which runs until its standard input closes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker() {
    if let Ok(place) = std::env::var(CHILD) {
        let (database, url) = place.split_once(' ').unwrap();
        let bus = tallying(database, url).await;
        bus.publish_detached(Visit {
            visitor: "first".to_owned(),
        })
        .await
        .unwrap();
        drop(std::io::read_to_string(std::io::stdin()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_read_write_role_suffices_to_abort_a_killed_workers_transaction() {
    let (folder, files) = (
        tempfile::tempdir().unwrap(),
        relaybus_servers::Certificates::new().unwrap(),
    );
    let mut key = tempfile::NamedTempFile::new_in(&folder).unwrap();
    std::io::Write::write_all(&mut key, b"thesharedkeyofthemembers").unwrap();
    let identity = folder.path().join("server.pem");
    std::fs::write(
        &identity,
        [files.key("server"), files.certificate("server")]
            .map(|file| std::fs::read(file).unwrap())
            .concat(),
    )
    .unwrap();
    let authority: String = files.certificate("ca").display().to_string();
    let arguments: [&str; 6] = [
        &format!("--keyFile={}", key.path().display()),
        &format!("--tlsCertificateKeyFile={}", identity.display()),
        &format!("--tlsCAFile={authority}"),
        "--tlsMode=allowTLS",
        "--tlsAllowConnectionsWithoutCertificates",
        "--setParameter=transactionLifetimeLimitSeconds=600",
    ];
    let server = Mongodb::replica_set_with(1, &arguments).unwrap();
    create_user(&server).await;
    let url: String = format!(
        "{}&tls=true&tlsCAFile={authority}",
        server.url().replace("://", "://shop:secret@")
    );
    let store = MongoOptions::new()
        .database("shop")
        .connect(&url)
        .await
        .unwrap();
    collection(&store, "tally")
        .insert_one(doc! { "visits": 0 })
        .await
        .unwrap();

    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["--exact", "silence::a_worker"])
        .env(CHILD, format!("shop {url}"));
    let mut child = relaybus_servers::ChildProcess::spawn(command.stdout(Stdio::null())).unwrap();
    until("its transaction holds the tally", async || {
        count(&store, "holding").await == 1
    })
    .await;
    child.kill().unwrap();
    child.wait().unwrap();
    let killed = Instant::now();
    let survivor = tallying("shop", &url).await;
    survivor
        .publish_all_detached(
            (0..10)
                .map(|visitor| Visit {
                    visitor: visitor.to_string(),
                })
                .collect::<Vec<Visit>>(),
        )
        .await
        .unwrap();
    until("all are handled", async || {
        collection(&store, "tally")
            .count_documents(doc! { "visits": 11 })
            .await
            .unwrap()
            == 1
    })
    .await;
    println!("handled {:?} after the kill", killed.elapsed());
    survivor.stop().await.unwrap();
}

/// Starts two buses, each with a handler call that blocks until `release`. Also returns the number of started calls.
async fn busy_pair(
    place: &Place,
    release: &tokio::sync::watch::Sender<bool>,
) -> (
    [RelayBus<MongoStore>; 2],
    tokio::sync::watch::Receiver<usize>,
) {
    let (started, mut starts) = tokio::sync::watch::channel(0_usize);
    let bus = async |name: &str| {
        let (started, release) = (started.clone(), release.subscribe());
        let handler = Handler::new(name, move |_: Envelope<Visit>, _: HandlerContext| {
            started.send_modify(|count| *count += 1);
            let mut release = release.clone();
            async move { drop(release.wait_for(|is_released| *is_released).await) }
        });
        let bus = unsubscribed(place.options().connect(&place.url).await.unwrap())
            .dispatcher(DispatcherOptions::default().shutdown_timeout("2m"))
            .handler(handler)
            .build()
            .unwrap();
        bus.start().await.unwrap();
        bus.publish_detached(Visit {
            visitor: name.to_owned(),
        })
        .await
        .unwrap();
        bus
    };
    let buses = [bus("first").await, bus("second").await];
    starts.wait_for(|count| *count == 2).await.unwrap();
    (buses, starts)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_an_election_nor_a_slow_shutdown_causes_a_takeover() {
    let mut set = Mongodb::replica_set(3).unwrap();
    let (place, release) = (
        Place::at(&set.url()),
        tokio::sync::watch::Sender::new(false),
    );
    let ([stopping, other], starts) = busy_pair(&place, &release).await;
    let sessions = async || {
        collection(other.store(), "relaybus_sessions")
            .distinct("_id", doc! {})
            .await
            .unwrap()
    };
    let before = sessions().await;
    let watched = async {
        // sleep: twice the heartbeat timeout, to show that the slow shutdown causes no takeover.
        tokio::time::sleep(Duration::from_secs(6)).await;
        let primary: usize = set.primary().unwrap();
        set.process(primary).kill();
        set.primary().unwrap();
        // sleep: twice the heartbeat timeout, to show that the election causes no takeover.
        tokio::time::sleep(Duration::from_secs(6)).await;
        let after = sessions().await;
        release.send_replace(true);
        after
    };
    let (stopped, after) = tokio::join!(stopping.stop(), watched);
    stopped.unwrap();
    assert_eq!((after, *starts.borrow()), (before, 2));
    other.stop().await.unwrap();
}

/// Creates the user `shop`, who may only read and write the database `shop`.
pub async fn create_user(server: &Mongodb) {
    let admin = mongodb::Client::with_uri_str(server.url())
        .await
        .unwrap()
        .database("admin");
    // Without a login, the server lets only an administrator be created.
    admin
        .run_command(doc! { "createUser": "root", "pwd": "secret", "roles": ["root"] })
        .await
        .unwrap();
    let root = mongodb::Client::with_uri_str(server.url().replace("://", "://root:secret@"));
    let admin = root.await.unwrap().database("admin");
    admin.run_command(doc! { "createUser": "shop", "pwd": "secret", "roles": [{ "role": "readWrite", "db": "shop" }] }).await.unwrap();
}
