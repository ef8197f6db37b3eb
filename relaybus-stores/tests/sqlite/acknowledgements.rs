//! No power failure undoes what the bus has acknowledged. Child processes run on the disk of `acknowledgements.c`, and note each
//! *fact* that the bus tells them, with the number of finished syncs. The test then opens the file as each sync has left it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use relaybus::store::{
    AppendBatch, ClaimRequest, DeliveryId, EventStore, HandlerSlots, SessionRequest, Settled,
    StoreTransaction, TransactionOptions, TurnRequest,
};
use relaybus::transport::{Inbox, SendRequest, Transport};
use relaybus::{DeliveryOutcome, Event, RelayBus, Result, Route, consumer, handlers};
use relaybus_stores::SqliteStore;
use relaybus_stores::sqlite::Durability;
use serde::{Deserialize, Serialize};
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, Executor, SqliteConnection};
use tempfile::TempDir;

use crate::kit::{LEASE, at, completions, event, execute, fresh, fresh_id, handler};
use crate::power_failures::preload;
use crate::processes::{ROLE, answer_of};

const FILE: &str = "bus.db";
const ROUNDS: u64 = 12;
const PUBLISHERS: u64 = 3;
/// The calls that can depend on another store's commit, in the order in which [`each_call`] makes them.
const CALLS: [&str; 9] = [
    "a commit in a new log",
    "setup",
    "a duplicate in a transaction",
    "a detached duplicate",
    "a duplicate in the application's transaction",
    "a claim for a transactional handler",
    "the lookup of a lease",
    "the query of wait_for",
    "a commit behind a cancelled one",
];

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct Order {
    n: u64,
}

#[consumer(Order, id = "invoice", transactional)]
async fn invoice(order: &Order, tx: &mut SqliteConnection) -> sqlx::Result<()> {
    note("event", order.n);
    let insert = sqlx::query("INSERT INTO invoices VALUES (?)").bind(order.n.cast_signed());
    insert.execute(tx).await.map(drop)
}

#[consumer(Order, id = "mail")]
async fn mail(order: &Order) -> Result {
    note("event", order.n);
    Ok(())
}

/// Notes what it is sent. A real broker would only add delay, which hides a missing wait.
struct Broker;

impl Transport for Broker {
    fn name(&self) -> &'static str {
        "broker"
    }

    fn publish<'a>(&'a self, request: SendRequest<'a>) -> BoxFuture<'a, Result> {
        for event in request.events {
            let order: Order = serde_json::from_str(event.payload.as_str()).unwrap();
            note("event", order.n);
        }
        self.connect()
    }

    fn subscribe<'a>(&'a self, _: &'a [String], _: Inbox) -> BoxFuture<'a, Result> {
        self.connect()
    }

    fn is_ready(&self) -> bool {
        true
    }

    fn force_close(&self) {}

    fn close(&self) -> BoxFuture<'_, Result> {
        self.connect()
    }
}

fn syncs_in(folder: &Path) -> u64 {
    std::fs::metadata(folder.join("syncs")).map_or(0, |file| file.len())
}

fn note(kind: &str, n: u64) {
    let line = format!("{} {kind} {n}\n", syncs_in(Path::new(".")));
    let file = std::fs::File::options()
        .append(true)
        .create(true)
        .open("facts");
    file.unwrap().write_all(line.as_bytes()).unwrap();
}

async fn open(path: &Path, durability: Durability) -> SqliteStore {
    let builder = SqliteStore::builder(path).durability(durability);
    builder.build().await.unwrap()
}

/// A grouped store that has created the marker.
async fn marking(path: &Path) -> SqliteStore {
    let grouped = open(path, Durability::Grouped).await;
    let empty = grouped.begin(&TransactionOptions::default()).await.unwrap();
    empty.commit().await.unwrap();
    grouped
}

async fn connect(path: &Path) -> SqliteConnection {
    let options = SqliteConnectOptions::new().filename(path);
    options.connect().await.unwrap()
}

/// Not a test: the child process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process() {
    let Ok(role) = std::env::var(ROLE) else {
        return;
    };
    let (job, durability) = match role.split_once(' ').unwrap() {
        (job, "Full") => (job, Durability::Full),
        (job, "Grouped") => (job, Durability::Grouped),
        (job, _) => (job, Durability::Normal),
    };
    let store = open(Path::new(FILE), durability).await;
    match job {
        "traffic" => traffic(store).await,
        "calls" => each_call(store).await,
        _ => fail_a_sync(store).await,
    }
    println!("role done");
    std::process::exit(0);
}

/// Every process publishes the same ids, so each often finds a duplicate, and waits for a handler in the other.
async fn traffic(store: SqliteStore) {
    let bus = RelayBus::builder(store.clone())
        .source("shop")
        .handlers(handlers![invoice, mail])
        .transport(Arc::new(Broker))
        .route(Route::to("broker", "orders").event::<Order>())
        .build()
        .unwrap();
    bus.start().await.unwrap();
    let publisher = async |first: u64| {
        for n in first * ROUNDS..(first + 1) * ROUNDS {
            let id = n.to_string();
            let receipt = if n % 3 == 0 {
                bus.publish_detached(Order { n }).id(&id).await
            } else {
                (bus.transaction(async |tx| bus.publish(tx, Order { n }).id(&id).await)).await
            };
            let receipt = receipt.unwrap();
            note("event", n);
            let outcome = bus.wait_for(&receipt, "invoice", "60s").await.unwrap();
            assert_eq!(outcome, DeliveryOutcome::Done);
            note("invoice", n);
        }
    };
    let upkeep = async {
        let mut own = connect(Path::new(FILE)).await;
        for (round, mode) in (0..).zip(["PASSIVE", "RESTART", "TRUNCATE"].iter().cycle()) {
            let checkpoint = format!("PRAGMA busy_timeout = 20; PRAGMA wal_checkpoint({mode})");
            own.execute(sqlx::raw_sql(AssertSqlSafe(checkpoint)))
                .await
                .unwrap();
            let backup = format!("VACUUM INTO 'backup-{}-{round}'", std::process::id());
            let mut reader = store.reader().await.unwrap();
            reader.execute(AssertSqlSafe(backup)).await.unwrap();
            // sleep: leaves most of the disk's time to the traffic.
            tokio::time::sleep(Duration::from_millis(60)).await;
        }
    };
    tokio::select! {
        biased;
        () = upkeep => {}
        _ = join_all((0..PUBLISHERS).map(publisher)) => {}
    }
    bus.stop().await.unwrap();
}

fn order(n: u64) -> AppendBatch {
    let order = event(fresh_id(n), None, &format!(r#"{{"n":{n}}}"#), at(0));
    AppendBatch::new(vec![order], at(0))
}

async fn commit(store: &SqliteStore, n: u64) -> Result {
    let mut tx = store.begin(&TransactionOptions::default()).await?;
    store.append(&mut tx, &order(n)).await?;
    Ok(tx.commit().await?)
}

/// Leaves what a grouped process leaves if it is killed between its commit of event `n` and its sync.
async fn commit_and_die(unsynced: &SqliteStore, n: u64) {
    let _marks_the_file = marking(unsynced.path()).await;
    commit(unsynced, n).await.unwrap();
}

/// Makes each of the [`CALLS`] after an unsynced commit of the event with that call's index.
async fn each_call(store: SqliteStore) {
    let (outbox, admin) = (&store.parts().outbox, &store.parts().admin);
    let first = open(store.path(), Durability::Full).await;
    first.setup().await.unwrap();
    first.parts().backend.close().await.unwrap();
    admin.pauses().await.unwrap();
    let [pool, _] = store.operators_pools();
    while pool.size() > 0 {
        pool.acquire().await.unwrap().close().await.unwrap();
    }
    assert!(!Path::new("bus.db-wal").exists());
    commit(&store, 0).await.unwrap();
    note("event", 0);

    let unsynced = open(store.path(), Durability::Normal).await;
    let mut own = connect(store.path()).await;
    let mut request = SessionRequest::new("worker", vec![handler("h")], LEASE, at(0));
    request.transactional = vec![handler("h")];
    let mut session = outbox.open_session(&request).await.unwrap();
    let mut done = Vec::new();
    for n in 1..CALLS.len() as u64 {
        commit_and_die(&unsynced, n).await;
        match n {
            1 => store.setup().await.unwrap(),
            2 => commit(&store, n).await.unwrap(),
            3 => drop(outbox.append_alone(&order(n)).await.unwrap()),
            4 => {
                let mut tx = own.begin_with("BEGIN IMMEDIATE").await.unwrap();
                store.append(&mut tx, &order(n)).await.unwrap();
                tx.commit().await.unwrap();
            }
            5 => {
                let slots = [HandlerSlots::new(handler("h"), 10)];
                let claim = TurnRequest::new(at(0)).claiming(ClaimRequest::new(&slots, 10, 1));
                done = completions(&session.turn(&claim).await.unwrap().runs, &mut Vec::new());
                assert_eq!(done.len(), 6);
            }
            6 => {
                let mut tx = store.begin(&TransactionOptions::default()).await.unwrap();
                tx.execute("DELETE FROM relaybus_ready").await.unwrap();
                let settled = store.complete_in(&mut tx, &done[0], at(0)).await.unwrap();
                assert_ne!(settled, Settled::Applied);
                tx.rollback().await.unwrap();
            }
            7 => {
                let sought = [(DeliveryId::new(handler("h"), fresh_id(n)), None)];
                assert!(admin.delivery_facts(&sought).await.unwrap()[0].is_listed);
            }
            _ => {
                let is_visible = async {
                    let last = "SELECT 1 FROM relaybus_events WHERE payload ->> 'n' = 100";
                    while own.fetch_optional(last).await.unwrap().is_none() {}
                };
                tokio::select! {
                    biased;
                    () = is_visible => {}
                    _ = commit(&store, 100) => {}
                }
                commit(&store, n).await.unwrap();
            }
        }
        note("event", n);
    }
}

async fn fail_a_sync(store: SqliteStore) {
    store.setup().await.unwrap();
    commit(&store, 0).await.unwrap();
    note("event", 0);
    let other = open(store.path(), Durability::Grouped).await;
    let mut begun_before = store.begin(&TransactionOptions::default()).await.unwrap();
    store.append(&mut begun_before, &order(1)).await.unwrap();
    std::fs::write("fail", "").unwrap();
    let errors = [
        store.parts().admin.pauses().await.unwrap_err(),
        begun_before.commit().await.unwrap_err().into(),
        commit(&store, 2).await.unwrap_err(),
        (store.parts().outbox.append_alone(&order(3)).await).unwrap_err(),
    ];
    for error in errors {
        assert!(error.to_string().contains("restart the machine"), "{error}");
    }
    let stored = other.parts().statistics(at(0)).await.unwrap().pending;
    assert_eq!(stored, 1);

    let mut tx = other.begin(&TransactionOptions::default()).await.unwrap();
    other.append(&mut tx, &order(4)).await.unwrap();
    std::fs::write("fail", "").unwrap();
    let in_doubt = tx.commit().await.unwrap_err();
    assert!(matches!(in_doubt, relaybus::store::CommitError::InDoubt(_)));
}

/// Runs a process for each role, and returns the number of noted facts, and those that a power failure would have undone.
async fn undone(roles: &[&str]) -> (usize, BTreeSet<String>) {
    let folder: TempDir = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    execute(
        &path(FILE),
        "CREATE TABLE invoices (n PRIMARY KEY)".to_owned(),
    )
    .await;
    let mut commands = Vec::from_iter(roles.iter().map(|role| {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", "acknowledgements::a_process", "--nocapture"]);
        command.env(ROLE, role).stdout(Stdio::piped());
        command
    }));
    preload(
        folder.path(),
        include_str!("acknowledgements.c"),
        &mut commands,
    );
    let children = Vec::from_iter(commands.iter_mut().map(|one| one.spawn().unwrap()));
    for child in children {
        assert_eq!(answer_of(&child.wait_with_output().unwrap()), "done");
    }

    let facts = std::fs::read_to_string(path("facts")).unwrap();
    let mut noted: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
    for (syncs, fact) in facts.lines().filter_map(|line| line.split_once(' ')) {
        noted.entry(syncs.parse().unwrap()).or_default().push(fact);
    }
    let (mut known, mut undone) = (Vec::new(), BTreeSet::new());
    for syncs in *noted.keys().next().unwrap()..=syncs_in(folder.path()) {
        known.extend(noted.remove(&syncs).unwrap_or_default());
        let durable = facts_after(folder.path(), syncs).await;
        let lost = known.iter().filter(|&&fact| !durable.contains(fact));
        undone.extend(lost.map(|&fact| fact.to_owned()));
    }
    (known.len(), undone)
}

/// The facts in the file after a power failure that follows this number of syncs.
async fn facts_after(folder: &Path, syncs: u64) -> BTreeSet<String> {
    let left: TempDir = tempfile::tempdir().unwrap();
    for name in [FILE, "bus.db-wal"] {
        let mut copies = (1..=syncs)
            .rev()
            .map(|n| folder.join(format!("{name}.{n}")));
        if let Some(latest) = copies.find(|copy| copy.exists()) {
            std::fs::copy(latest, left.path().join(name)).unwrap();
        }
    }
    let options = SqliteConnectOptions::new().filename(left.path().join(FILE));
    let mut file = options
        .pragma("synchronous", "OFF")
        .connect()
        .await
        .unwrap();
    let query = "SELECT 'event ' || (payload ->> 'n') FROM relaybus_events UNION ALL SELECT 'invoice ' || n FROM invoices";
    // The tables are missing if the setup was undone.
    let facts = sqlx::query_scalar(query).fetch_all(&mut file).await;
    file.close().await.unwrap();
    facts.unwrap_or_default().into_iter().collect()
}

async fn assert_traffic_survives(roles: [&str; 2]) {
    let (facts, undone) = undone(&roles).await;
    assert_eq!(undone, BTreeSet::new());
    // Each process notes two facts per event, and so do the handlers.
    assert!(facts as u64 >= 6 * PUBLISHERS * ROUNDS, "{facts}");
}

#[tokio::test]
async fn traffic_survives_with_full() {
    assert_traffic_survives(["traffic Full"; 2]).await;
}

#[tokio::test]
async fn traffic_survives_with_grouped() {
    assert_traffic_survives(["traffic Grouped"; 2]).await;
}

#[tokio::test]
async fn traffic_survives_with_one_process_of_each() {
    assert_traffic_survives(["traffic Full", "traffic Grouped"]).await;
}

#[tokio::test]
async fn traffic_is_undone_with_normal() {
    assert_ne!(undone(&["traffic Normal"; 2]).await.1, BTreeSet::new());
}

#[tokio::test]
async fn each_call_waits_for_the_commit_of_a_killed_grouped_process() {
    let undone_calls = async |role: &str| {
        let (_, undone) = undone(&[role]).await;
        let calls =
            (CALLS.into_iter().zip(0..)).filter(|(_, n)| undone.contains(&format!("event {n}")));
        Vec::from_iter(calls.map(|(call, _)| call))
    };
    assert_eq!(undone_calls("calls Grouped").await, [""; 0]);
    assert_eq!(undone_calls("calls Full").await, [""; 0]);
    assert_eq!(undone_calls("calls Normal").await, CALLS);
}

#[tokio::test]
async fn a_failed_sync_leaves_its_commit_in_doubt_and_fails_every_later_one() {
    assert_eq!(undone(&["failure Grouped"]).await, (1, BTreeSet::new()));
}

#[tokio::test]
async fn full_stops_waiting_once_no_grouped_store_is_open() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join(FILE);
    let is_marked = || folder.path().join("bus.db.relaybus-grouped").exists();
    let full = open(&path, Durability::Full).await;
    full.setup().await.unwrap();
    assert!(!is_marked());
    let grouped = marking(&path).await;
    commit(&full, 0).await.unwrap();
    assert!(is_marked());
    drop(grouped);
    // A child process of another test can hold the lock between its `fork` and its `exec`.
    relaybus_servers::wait::until("the marker is removed", async || {
        commit(&full, 0).await.unwrap();
        !is_marked()
    })
    .await;
}

/// A link to itself takes the log's name, so the store cannot open the log for its first sync.
#[tokio::test]
async fn publishers_repeat_no_shared_commit_whose_sync_could_not_begin() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let store = open(&path(FILE), Durability::Full).await;
    store.setup().await.unwrap();
    let outbox = &store.parts().outbox;
    let publish = async |n: u64| outbox.append_alone(&fresh(n, 1, |_| None, at(0))).await;
    publish(0).await.unwrap();
    let _grouped = marking(&path(FILE)).await;
    std::fs::rename(path("bus.db-wal"), path("moved")).unwrap();
    std::os::unix::fs::symlink("bus.db-wal", path("bus.db-wal")).unwrap();
    for published in join_all((1..9).map(publish)).await {
        let error = published.unwrap_err().to_string();
        assert!(error.contains("only with the same event id"), "{error}");
    }
    std::fs::rename(path("moved"), path("bus.db-wal")).unwrap();
    publish(9).await.unwrap();
    assert_eq!(store.parts().statistics(at(0)).await.unwrap().pending, 10);
}

#[tokio::test]
async fn full_accepts_a_name_that_is_too_long_for_the_marker() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(&folder.path().join("x".repeat(245)), Durability::Full).await;
    store.setup().await.unwrap();
    commit(&store, 0).await.unwrap();
}
