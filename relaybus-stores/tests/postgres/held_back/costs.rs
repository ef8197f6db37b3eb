//! Measures the buffers read per event and per idle second. The test performs a dispatcher's steps in virtual time, so
//! machine load does not affect it.

use std::time::Duration;

use relaybus::clock::Timestamp;
use relaybus::store::operate::Counting;
use relaybus::store::queues::{QueueClaim, QueueId, QueueRead, QueueSearch};
use relaybus::store::{
    ClaimRequest, Completed, EventStore, HandlerSlots, RunPart, Turn, TurnRequest,
};
use relaybus_testing::store_suite::kit::{LEASE, at, batch, event, handler};
use sqlx::PgConnection;

use super::{Database, READER, WRITER, Worker, size};

const BUFFERS: &str = "SELECT sum(shared_blks_hit + shared_blks_read)::bigint FROM pg_stat_statements WHERE query LIKE '%\"relaybus%'";
/// The seconds between a worker's lease renewals, at which it also counts each handler's deliveries. Each measurement
/// lasts one such period.
const PERIOD: u32 = 10;
/// The fewest buffers per event that the job queue awa 0.6 read while an old transaction blocked vacuum.
const AWA: f64 = 211.0;

#[tokio::test]
async fn without_keys_reads_stay_bounded_during_an_old_write_transaction() {
    stays_flat(Load::Unkeyed, WRITER).await;
}

#[tokio::test]
async fn with_a_key_per_event_reads_stay_bounded_during_an_old_read_transaction() {
    stays_flat(Load::Keys(u64::MAX), READER).await;
}

#[tokio::test]
async fn with_recurring_keys_reads_stay_bounded_during_an_old_read_transaction() {
    stays_flat(Load::Keys(pinned_events() / 200), READER).await;
}

#[tokio::test]
async fn with_scheduling_reads_stay_bounded_during_an_old_read_transaction() {
    stays_flat(Load::Scheduled, READER).await;
}

fn pinned_events() -> u64 {
    size("RELAYBUS_PINNED_EVENTS", 15_000)
}

async fn stays_flat(load: Load, pin: &str) {
    let mut service: Service = Service::start(load).await;
    service.run(2, 50, 10).await;
    service.vacuum().await;
    let free: Cost = service.cost().await;
    let mut old: PgConnection = service.database.run(pin).await;
    service.await_marks(true).await;
    service.run(PERIOD, 0, 0).await;
    service.run(2, 50, 10).await;
    let early: Cost = service.cost().await;
    service
        .run(u32::try_from(pinned_events() / 500).unwrap(), 50, 10)
        .await;
    let late: Cost = service.cost().await;
    let [first, started] = service.cost_of_a_new_worker().await;
    sqlx::raw_sql("ROLLBACK").execute(&mut old).await.unwrap();
    service.await_marks(false).await;
    service.vacuum().await;
    let after: Cost = service.cost().await;
    let all: String = format!(
        "{load:?}: free {free:.0?}, early {early:.0?}, late {late:.0?}, new worker {first:.0} and then {started:.0}, after {after:.0?}"
    );
    println!("{all}");
    assert!(late.event <= (3.0 * free.event).min(AWA), "{all}");
    assert!(started <= 3.0 * free.event, "{all}");
    // Allow for the periodic backlog count: with a blocked key, it scans the dead rows, at about 50 rows per page.
    let counted: f64 = match load {
        Load::Keys(_) => pinned_events() as f64 / 50.0 / f64::from(PERIOD),
        Load::Unkeyed | Load::Scheduled => 0.0,
    };
    assert!(late.idle <= (12.0 * free.idle).max(counted), "{all}");
    assert!(after.idle <= 1.5 * free.idle, "{all}");
    // Check the growth too: in a test this small, the limits above would hold even if scans read every dead row.
    assert!(late.event <= 1.5 * early.event, "{all}");
    assert!(late.idle - counted <= 2.0 * early.idle, "{all}");
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Load {
    Unkeyed,
    /// The events rotate through this many keys, while one other key stays blocked.
    Keys(u64),
    Scheduled,
}

/// Buffers per event at 50 events per second, and per idle second.
#[derive(Debug)]
struct Cost {
    event: f64,
    idle: f64,
}

struct Service {
    worker: [Worker; 1],
    database: Database,
    load: Load,
    second: i64,
    published: u64,
    handled: u64,
    done: Vec<Completed>,
}

impl Service {
    async fn start(load: Load) -> Self {
        let database: Database = Database::start(load == Load::Scheduled).await;
        let worker: Worker = Self::open(&database, load, at(0)).await;
        if let Load::Keys(_) = load {
            let blocked = [
                event("first").key("blocked").due(at(1_000_000)),
                event("second").key("blocked"),
            ];
            database
                .store
                .parts()
                .outbox
                .append_alone(&batch(blocked, at(0)))
                .await
                .unwrap();
        }
        Self {
            worker: [worker],
            database,
            load,
            second: 0,
            published: 0,
            handled: 0,
            done: Vec::new(),
        }
    }

    async fn open(database: &Database, load: Load, now: Timestamp) -> Worker {
        match load {
            Load::Scheduled => Worker::open_scheduled(&database.store, &["h"], now).await,
            Load::Unkeyed | Load::Keys(_) => Worker::open(&database.store, &["h"], now).await,
        }
    }

    /// Replaces the worker, and returns the buffers that the new one reads per event: during its warm-up (until it has
    /// claimed each recurring key once), and afterwards.
    async fn cost_of_a_new_worker(&mut self) -> [f64; 2] {
        let now: Timestamp = at(self.second);
        self.claim(false, now).await;
        let new: Worker = Self::open(&self.database, self.load, now).await;
        std::mem::replace(&mut self.worker[0], new).close(now).await;
        let periods: u64 = (pinned_events() / 200).div_ceil(50 * u64::from(PERIOD));
        let mut first: f64 = 0.0;
        for _ in 0..periods {
            first += self.buffers(50).await / 50.0 / periods as f64;
        }
        [first, self.buffers(50).await / 50.0]
    }

    async fn await_marks(&mut self, are_used: bool) {
        self.database
            .await_marks(&mut self.worker, are_used, at(self.second))
            .await;
    }

    async fn vacuum(&self) {
        self.database
            .run(
                "VACUUM (TRUNCATE false) relaybus_deliveries, relaybus_sessions, relaybus_handlers",
            )
            .await;
    }

    async fn cost(&mut self) -> Cost {
        let event: f64 = self.buffers(50).await / 50.0;
        // Wait for one lease, because scans cannot skip the dead versions of the session's row before then.
        self.run(u32::try_from(LEASE.as_secs()).unwrap() + PERIOD, 0, 0)
            .await;
        Cost {
            event,
            idle: self.buffers(0).await,
        }
    }

    /// Returns the buffers read per second at `rate` events per second.
    async fn buffers(&mut self, rate: u32) -> f64 {
        let before: i64 = self.database.number(BUFFERS).await;
        self.run(PERIOD, rate, 1).await;
        (self.database.number(BUFFERS).await - before) as f64 / f64::from(PERIOD)
    }

    /// Publishes and handles `rate` batches of `events` per second.
    async fn run(&mut self, seconds: u32, rate: u32, events: u64) {
        for _ in 0..seconds {
            let start: Timestamp = at(self.second);
            self.claim(true, start).await;
            for step in 0..rate {
                let now: Timestamp = start.after(Duration::from_secs(1) * step / rate);
                let drafts = (self.published..self.published + events).map(|number| {
                    let draft = event(&format!("{number:09}")).fresh();
                    match self.load {
                        Load::Keys(keys) => draft.key(&format!("key-{}", number % keys)),
                        Load::Unkeyed | Load::Scheduled => draft,
                    }
                });
                self.database
                    .store
                    .parts()
                    .outbox
                    .append_alone(&batch(drafts, now))
                    .await
                    .unwrap();
                self.published += events;
                while self.claim(false, now).await {}
            }
            assert_eq!(self.handled, self.published);
            self.second += 1;
        }
    }

    /// One dispatch cycle. Returns whether more may be due.
    async fn claim(&mut self, sweep: bool, now: Timestamp) -> bool {
        let slots: [HandlerSlots; 1] = [HandlerSlots::new(handler("h"), 20)];
        let queues: QueueClaim =
            QueueClaim::new(handler("h"), vec![QueueRead::new(QueueId::default(), 20)]);
        let searches: [QueueSearch; 1] = [QueueSearch::new(
            handler("h"),
            sweep.then(|| QueueId::stored("")),
        )];
        let mut claim: ClaimRequest<'_> = ClaimRequest::new(&slots, 20, 1);
        let mut request: TurnRequest<'_> = TurnRequest::new(now).completing(&self.done);
        if self.load == Load::Scheduled {
            (claim.queues, request.searches) = (Some(&queues), &searches);
        }
        (request.claim, request.sweep) = (Some(claim), sweep);
        if sweep && self.second % i64::from(PERIOD) == 0 {
            request.renew = Some(now.after(LEASE));
            self.database
                .admin()
                .queues(Counting::Bounded, now)
                .await
                .unwrap();
        }
        let turn: Turn = self.worker[0].send(&request).await.unwrap();
        let claimed = turn.runs.into_iter().flat_map(|run| run.deliveries);
        self.done = claimed
            .map(|one| Completed::new(one.lease, RunPart::Last))
            .collect();
        self.handled += self.done.len() as u64;
        turn.more
    }
}
