//! What a power failure leaves of a store with the default options, and how many syncs that costs. The service runs in a
//! child process, in which `power_failures.c` records each sync.

use std::path::{Path, PathBuf};
use std::process::Command;

use relaybus::store::{ClaimRequest, EventStore, HandlerSlots, SessionRequest, TurnRequest};
use relaybus::{Event, RelayBus, consumer, handlers};
use relaybus_stores::SqliteStore;
use serde::{Deserialize, Serialize};
use sqlx::{Executor, SqliteConnection};
use tempfile::TempDir;

use crate::kit::{Fixture, LEASE, Worker, at, completions, execute, fresh, handler};
use crate::processes::{FILE, ROLE, answer_of};

const ORDERS: u64 = 200;

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct Order {}

#[derive(Event, Serialize, Deserialize)]
#[event("mail.requested.v1")]
struct Mail {}

#[consumer(Order, id = "invoice", transactional)]
async fn invoice(_: &Order, tx: &mut SqliteConnection) -> sqlx::Result<()> {
    tx.execute("INSERT INTO invoices VALUES (1)")
        .await
        .map(drop)
}

#[consumer(Mail, id = "send")]
async fn send(_: &Mail) -> relaybus::Result {
    cut_power(0)
}

fn cut_power(syncs: u64) -> ! {
    println!("role {syncs}");
    std::process::exit(0)
}

/// Not a test: a service that handles each event before it publishes the next, so that no two share a sync.
#[tokio::test]
async fn a_service() {
    let (Ok(role), Some(file)) = (std::env::var(ROLE), std::env::var_os(FILE)) else {
        return;
    };
    let syncs = || {
        std::fs::metadata(std::env::var_os("SYNCS").unwrap())
            .unwrap()
            .len()
    };
    execute(Path::new(&file), "CREATE TABLE invoices (x)".to_owned()).await;
    let store = SqliteStore::open(file).await.unwrap();
    if role == "completion" {
        store.setup().await.unwrap();
        store
            .parts()
            .outbox
            .append_alone(&fresh(1, 1, |_| None, at(0)))
            .await
            .unwrap();
        let mut worker = Worker::new(&store, at(0)).await;
        let runs = worker.turn(&[], 1, at(0)).await.unwrap().runs;
        worker
            .turn(&completions(&runs, &mut Vec::new()), 0, at(0))
            .await
            .unwrap();
        cut_power(0);
    }
    if role.starts_with("detached") {
        store.setup().await.unwrap();
        let (bus, before) = (RelayBus::builder(store.clone()).build().unwrap(), syncs());
        let publishers = publish_concurrently(&bus);
        if role == "detached and read" {
            tokio::join!(publishers, async {
                cut_power(read_half(bus.store()).await)
            });
        } else {
            publishers.await;
            cut_power(syncs() - before);
        }
    }
    let builder = RelayBus::builder(store).handlers(handlers![invoice, send]);
    let bus = builder.build().unwrap();
    bus.start().await.unwrap();
    if role == "mail" {
        bus.publish_detached(Mail {}).await.unwrap();
        bus.until_idle().await.unwrap();
    }
    let before = syncs();
    for _ in 0..ORDERS {
        let order = bus.transaction(async |tx| bus.publish(tx, Order {}).await);
        order.await.unwrap();
        bus.until_idle().await.unwrap();
    }
    cut_power(syncs() - before);
}

async fn publish_concurrently(bus: &RelayBus<SqliteStore>) {
    let publisher = async |_| {
        for _ in 0..ORDERS / 20 {
            bus.publish_detached(Order {}).await.unwrap();
        }
    };
    futures_util::future::join_all((0..20).map(publisher)).await;
}

/// Returns the number of visible events as soon as that is half of them.
async fn read_half(store: &SqliteStore) -> u64 {
    let mut reader = store.reader().await.unwrap();
    loop {
        let count = sqlx::query_scalar("SELECT count(*) FROM relaybus_events");
        let seen: u64 = count.fetch_one(&mut *reader).await.unwrap();
        if seen >= ORDERS / 2 {
            return seen;
        }
    }
}

/// Runs the service, and returns a database with only the data that it has synced, and the number of its syncs.
fn after_power_failure(folder: &TempDir, role: &str) -> (PathBuf, u64) {
    let file = |name: &str| folder.path().join(name);
    let mut service = Command::new(std::env::current_exe().unwrap());
    service.args(["--exact", "power_failures::a_service", "--nocapture"]);
    service.env(ROLE, role).env(FILE, file("bus.db"));
    preload(
        folder.path(),
        include_str!("power_failures.c"),
        [&mut service],
    );
    let syncs = answer_of(&service.env("SYNCS", file("syncs")).output().unwrap());
    std::fs::rename(file("bus.db.synced"), file("left.db")).unwrap();
    std::fs::rename(file("bus.db-wal.synced"), file("left.db-wal")).unwrap();
    (file("left.db"), syncs.parse().unwrap())
}

/// Compiles the C `source` in `folder`, and lets it replace the C library's syncs in these processes.
pub(crate) fn preload<'a>(
    folder: &Path,
    source: &str,
    processes: impl IntoIterator<Item = &'a mut Command>,
) {
    std::fs::write(folder.join("syncs.c"), source).unwrap();
    let mut compiler = Command::new("cc");
    compiler.args(["-std=c23", "-shared", "-fPIC", "-o", "syncs.so", "syncs.c"]);
    assert!(compiler.current_dir(folder).status().unwrap().success());
    for process in processes {
        // `LD_PRELOAD` cannot name a path with a space.
        process.current_dir(folder).env("LD_PRELOAD", "./syncs.so");
    }
}

/// The numbers of events, invoices, unfinished deliveries and claimed deliveries.
async fn counts(file: &Path) -> (u64, u64, u64, u64) {
    let mut reader = SqliteStore::open(file)
        .await
        .unwrap()
        .reader()
        .await
        .unwrap();
    let query = "SELECT (SELECT count(*) FROM relaybus_events), (SELECT count(*) FROM invoices), count(*), count(session)
        FROM relaybus_ready";
    sqlx::query_as(query).fetch_one(&mut *reader).await.unwrap()
}

#[tokio::test]
async fn every_commit_survives_for_at_most_2_2_syncs_per_event() {
    let folder = tempfile::tempdir().unwrap();
    let (file, syncs) = after_power_failure(&folder, "orders");
    assert_eq!(counts(&file).await, (ORDERS, ORDERS, 0, 0));
    println!("{syncs} syncs for {ORDERS} events");
    assert!(syncs * 10 <= ORDERS * 22);
}

#[tokio::test]
async fn twenty_detached_publishers_share_their_syncs_and_every_event_survives() {
    let folder = tempfile::tempdir().unwrap();
    let (file, syncs) = after_power_failure(&folder, "detached");
    assert_eq!(counts(&file).await.0, ORDERS);
    assert!(syncs * 4 <= ORDERS, "{syncs} syncs for {ORDERS} events");
}

#[tokio::test]
async fn an_event_of_a_shared_commit_is_durable_before_it_is_visible() {
    let folder = tempfile::tempdir().unwrap();
    let (file, seen) = after_power_failure(&folder, "detached and read");
    assert!(counts(&file).await.0 >= seen);
}

#[tokio::test]
async fn the_completion_of_a_handler_without_a_transaction_survives() {
    let folder = tempfile::tempdir().unwrap();
    let (file, _) = after_power_failure(&folder, "completion");
    assert_eq!(counts(&file).await, (1, 0, 0, 0));
}

/// The takeover of that claim counts the attempt, and makes `redelivered` true.
#[tokio::test]
async fn the_claim_of_a_running_handler_without_a_transaction_survives() {
    let folder = tempfile::tempdir().unwrap();
    let (file, _) = after_power_failure(&folder, "mail");
    assert_eq!(counts(&file).await, (1, 0, 1, 1));
}

/// A claim that skips the sync leaves those handlers out, which must not starve them.
#[tokio::test]
async fn a_claim_for_a_transactional_handler_includes_the_due_deliveries_of_other_handlers() {
    let fixture = Fixture::new().await;
    let handlers = vec![handler("transactional"), handler("h")];
    let mut batch = fresh(1, 1, |_| None, at(0));
    batch.events[0].handlers = handlers.clone().into();
    fixture.append(batch).await;
    let slots = Vec::from_iter(handlers.iter().map(|id| HandlerSlots::new(id.clone(), 1)));
    let mut request = SessionRequest::new("worker", handlers, LEASE, at(0));
    request.transactional = vec![handler("transactional")];
    let mut session = fixture
        .store
        .parts()
        .outbox
        .open_session(&request)
        .await
        .unwrap();
    let claim = TurnRequest::new(at(0)).claiming(ClaimRequest::new(&slots, 2, 1));
    let turn = session.turn(&claim).await.unwrap();
    assert_eq!(turn.runs.len(), 2);
}
