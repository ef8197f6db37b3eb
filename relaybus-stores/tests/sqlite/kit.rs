//! Shared helpers for the SQLite tests: events, sessions and dispatch cycles.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use relaybus::store::operate::{Change, DeadRange, Delivery, Step};
use relaybus::store::{
    AppendBatch, Appended, ClaimRequest, Claimed, Completed, HandlerSlots, NewEvent, Run, RunPart,
    SessionRequest, StoreSession, Turn, TurnRequest,
};
use relaybus::{
    Envelope, Result,
    clock::Timestamp,
    event::{EventId, EventType, Headers, OrderingKey, RawPayload},
    store::EventStore,
};
use relaybus_stores::SqliteStore;
use relaybus_stores::sqlite::Durability;
use tempfile::TempDir;

pub(crate) use relaybus_testing::store_suite::kit::{LEASE, handler};

/// Seconds after an arbitrary start.
pub(crate) fn at(seconds: i64) -> Timestamp {
    Timestamp::from_micros(1_700_000_000_000_000 + seconds * 1_000_000)
}

/// Returns an id in the bus's format: a UUID that increases with the number.
pub(crate) fn fresh_id(number: u64) -> EventId {
    EventId::new(format!("01890000-0000-7000-8000-{number:012x}")).unwrap()
}

/// An event for handler `h`.
pub(crate) fn event(id: EventId, key: Option<&str>, payload: &str, now: Timestamp) -> NewEvent {
    let mut envelope = Envelope::new(
        id,
        EventType::new("test.happened").unwrap(),
        "tests",
        RawPayload::stored(payload),
        now,
    );
    envelope.key = key.map(|key| OrderingKey::new(key).unwrap());
    NewEvent::new(envelope, Arc::from([handler("h")]), now)
}

/// Creates `count` events with ids in the bus's UUID format, numbered from `from`.
pub(crate) fn fresh(
    from: u64,
    count: u64,
    key: impl Fn(u64) -> Option<String>,
    now: Timestamp,
) -> AppendBatch {
    let payload = format!("\"{}\"", "x".repeat(158));
    let headers = Headers::new([(
        "traceparent",
        "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
    )])
    .unwrap();
    let events = (from..from + count).map(|number| {
        let mut new = event(fresh_id(number), key(number).as_deref(), &payload, now);
        new.envelope.headers = headers.clone();
        new.fresh_id = true;
        new
    });
    AppendBatch::new(events.collect(), now)
}

/// A store that is set up in its own temporary folder.
pub(crate) struct Fixture {
    pub(crate) folder: TempDir,
    pub(crate) store: SqliteStore,
}

impl Fixture {
    pub(crate) async fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let store = open(&folder.path().join("bus.db")).await;
        store.setup().await.unwrap();
        Self { folder, store }
    }

    /// Another store on the same file, with connections of its own.
    pub(crate) async fn peer(&self) -> SqliteStore {
        open(self.store.path()).await
    }

    pub(crate) async fn append(&self, batch: AppendBatch) -> Appended {
        self.store
            .parts()
            .outbox
            .append_alone(&batch)
            .await
            .unwrap()
    }
}

/// The durability of the tests' stores. Their commits do not wait for the disk, except in the release gate's run with `Grouped`.
pub(crate) fn durability() -> Durability {
    relaybus_servers::variable("RELAYBUS_TEST_GROUPED")
        .map_or(Durability::Normal, |_| Durability::Grouped)
}

pub(crate) async fn open(path: &Path) -> SqliteStore {
    raise_open_file_limit();
    SqliteStore::builder(path)
        .durability(durability())
        .build()
        .await
        .unwrap()
}

/// macOS allows 256 open files by default, which is too few for the stores of many parallel tests.
pub(crate) fn raise_open_file_limit() {
    #[cfg(unix)]
    {
        use rustix::process::{Resource, getrlimit, setrlimit};
        // This is `OPEN_MAX` on macOS, which may reject a higher value even if the hard limit is unlimited.
        const WANTED: u64 = 10_240;
        let mut limit = getrlimit(Resource::Nofile);
        let allowed = limit.maximum.unwrap_or(WANTED).min(WANTED);
        if limit.current.is_some_and(|current| current < allowed) {
            limit.current = Some(allowed);
            setrlimit(Resource::Nofile, limit).unwrap();
        }
    }
}

/// A session that a test drives. Unlike the contract's worker, it neither renews nor sweeps in an ordinary dispatch
/// cycle, so tests can count the cost of one cycle.
pub(crate) struct Worker {
    pub(crate) session: Box<dyn StoreSession>,
    slots: Vec<HandlerSlots>,
}

impl Worker {
    pub(crate) async fn new(store: &SqliteStore, now: Timestamp) -> Self {
        let request = SessionRequest::new("worker", vec![handler("h")], LEASE, now);
        let session = store.parts().outbox.open_session(&request).await.unwrap();
        Self {
            session,
            slots: vec![HandlerSlots::new(handler("h"), 1_000)],
        }
    }

    pub(crate) async fn turn(
        &mut self,
        completed: &[Completed],
        limit: usize,
        now: Timestamp,
    ) -> Result<Turn> {
        let mut request = TurnRequest::new(now).completing(completed);
        if limit > 0 {
            request = request.claiming(ClaimRequest::new(&self.slots, limit, 20));
        }
        self.session.turn(&request).await
    }

    pub(crate) async fn sweep(&mut self, limit: usize, now: Timestamp) -> Result<Turn> {
        let mut request = TurnRequest::new(now).claiming(ClaimRequest::new(&self.slots, limit, 20));
        request.sweep = true;
        self.session.turn(&request).await
    }

    /// Claims and completes deliveries until nothing is due. Returns the event ids in the order of their claims.
    pub(crate) async fn drain(&mut self, limit: usize, now: Timestamp) -> Vec<String> {
        let (mut done, mut seen) = (Vec::new(), Vec::new());
        loop {
            let turn = self.turn(&done, limit, now).await.unwrap();
            assert!(
                turn.completed
                    .iter()
                    .all(|settled| *settled == relaybus::store::Settled::Applied)
            );
            done = completions(&turn.runs, &mut seen);
            if done.is_empty() && !turn.more {
                return seen;
            }
        }
    }
}

/// Returns a completion for every delivery of these runs.
pub(crate) fn completions(runs: &[Run], seen: &mut Vec<String>) -> Vec<Completed> {
    let mut done = Vec::new();
    for run in runs {
        for (place, claimed) in run.deliveries.iter().enumerate() {
            seen.push(claimed.event.id.to_string());
            let part = if place + 1 == run.deliveries.len() {
                RunPart::Last
            } else {
                RunPart::Continues
            };
            done.push(Completed::new(claimed.lease.clone(), part));
        }
    }
    done
}

/// The deliveries of runs, in order.
pub(crate) fn claimed(runs: &[Run]) -> Vec<&Claimed> {
    runs.iter().flat_map(|run| &run.deliveries).collect()
}

/// Builds an admin action that applies only `change`.
pub(crate) fn step(change: Change) -> Step {
    static PLANS: AtomicU64 = AtomicU64::new(0);
    Step {
        plan: format!("{:032x}", PLANS.fetch_add(1, Ordering::Relaxed)),
        steps_before: 0,
        body: "{}".to_owned(),
        changes: vec![(change, at(0))],
        is_last: true,
        now: at(0),
    }
}

/// Applies `change` as an admin action, and returns the number of affected rows.
pub(crate) async fn act(store: &SqliteStore, change: Change) -> u64 {
    let step = step(change);
    store.parts().admin.step(&step).await.unwrap().count
}

/// Returns the event's only remaining delivery.
pub(crate) async fn delivery_of(store: &SqliteStore, number: u64) -> Delivery {
    let located = store.parts().admin.locate(&fresh_id(number)).await;
    let mut deliveries = located.unwrap().unwrap().deliveries;
    assert_eq!(deliveries.len(), 1, "of event {number}");
    deliveries.remove(0)
}

/// All dead letters of handler `h`.
pub(crate) fn all_dead() -> DeadRange {
    DeadRange {
        handler: handler("h"),
        error_id: None,
        died: Timestamp::EPOCH..=Timestamp::MAX,
    }
}

/// Runs statements on a file, which is made if it is missing.
pub(crate) async fn execute(path: &Path, text: String) {
    use sqlx::{ConnectOptions, Connection, Executor};
    let options = sqlx::sqlite::SqliteConnectOptions::new().filename(path);
    let mut connection = options.create_if_missing(true).connect().await.unwrap();
    let text = sqlx::raw_sql(sqlx::AssertSqlSafe(text));
    connection.execute(text).await.unwrap();
    connection.close().await.unwrap();
}

/// An SQL expression that computes [`fresh_id`] for the number in column `x`, in the stored format.
pub(crate) const ID_OF_X: &str = "unhex(printf('01890000000070008000%012x', x))";
