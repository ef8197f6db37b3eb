//! Runs random operations on several workers that skip dead rows, and compares their claims with queries that skip
//! nothing.
//!
//! Every claim must return its key's first delivery. Two poll intervals after any change, nothing claimable may be
//! left.

use std::sync::Arc;
use std::time::Duration;

use relaybus::clock::Timestamp;
use relaybus::event::{EventId, OrderingKey};
use relaybus::store::operate::{Change, Count, Counting, Delivery, Pause, PauseTarget};
use relaybus::store::{
    ClaimRequest, Completed, DeliveryId, EventStore, HandleOf, HandlerSlots, Lease, RunPart,
    StoreTransaction, Turn, TurnRequest, Verdict,
};
use relaybus_stores::PostgresStore;
use relaybus_stores::postgres::PgTransaction;
use relaybus_testing::store_suite::kit::{
    Draft, again, at, batch, begin, dead_lettered, event, failure, handler,
};
use sqlx::PgConnection;

use super::{Database, READER, Worker, size};

const HANDLER: &str = "h";
const IS_FIRST: &str = "SELECT NOT EXISTS (SELECT FROM relaybus_deliveries d JOIN relaybus_deliveries e USING (handler, key)
    WHERE d.id = $1 AND NOT e.dead AND e.sequence < d.sequence)";
/// Counts the due deliveries, and how many of them a worker could claim.
const DUE: &str = "SELECT count(*), count(*) FILTER (WHERE
      NOT EXISTS (SELECT FROM relaybus_deliveries e WHERE e.handler = d.handler AND e.key = d.key AND NOT e.dead AND e.sequence < d.sequence)
      AND NOT EXISTS (SELECT FROM relaybus_pauses p WHERE p.key = d.key))
    FROM relaybus_deliveries d JOIN relaybus_handlers h ON h.id = d.handler
    WHERE h.name = 'h' AND NOT d.dead AND d.available_at <= to_timestamp($1::bigint / 1000000)";

#[tokio::test]
async fn skipping_dead_rows_does_not_affect_delivery_or_ordering() {
    for seed in 0..size("RELAYBUS_PINNED_SEEDS", 1) {
        let mut history: History = History::start(seed).await;
        let _old: PgConnection = history.database.run(READER).await;
        history
            .database
            .await_marks(&mut history.workers, true, at(0))
            .await;
        for round in 1..=150 {
            if round % 60 == 0 {
                history.crash().await;
            }
            let changes: [u8; 2] = [history.rng.u8(0..24), history.rng.u8(0..24)];
            for change in changes {
                history.change(change).await;
            }
            history.poll().await;
            history.poll().await;
            history
                .check(&format!("seed {seed}, round {round}, {changes:?}"))
                .await;
        }
        history
            .database
            .await_marks(&mut history.workers, true, at(0))
            .await;
    }
}

#[tokio::test]
async fn a_prepared_transaction_is_delivered_by_the_first_sweep_after_its_commit() {
    let mut database: Database = Database::start(false).await;
    let mut workers: [Worker; 1] = [Worker::open(&database.store, &[HANDLER], at(0)).await];
    let mut publisher: PgTransaction = begin(&*database.store).await;
    let late = batch([event("late"), event("late-keyed").key("k")], at(0));
    database
        .store
        .append(publisher.handle(), &late)
        .await
        .unwrap();
    sqlx::raw_sql("PREPARE TRANSACTION 'late'")
        .execute(publisher.connection())
        .await
        .unwrap();
    database.await_marks(&mut workers, true, at(0)).await;
    workers[0].expect_nothing(at(10)).await;
    database.run("COMMIT PREPARED 'late'").await;
    let mut claimed: usize = 0;
    // The first dispatch cycle may only detect that a keyed delivery is due, without claiming it.
    for _ in 0..3 {
        claimed += workers[0]
            .turn(&[], 10, 1, at(11))
            .await
            .unwrap()
            .runs
            .len();
    }
    assert_eq!(claimed, 2);
}

struct History {
    workers: Vec<Worker>,
    /// An open transaction, and the key that it has locked.
    open: Option<(PgTransaction, u8)>,
    database: Database,
    rng: fastrand::Rng,
    second: i64,
    published: u32,
    /// Events that have so far been published only for the handler `other`.
    foreign: Vec<Draft>,
    dead: Vec<EventId>,
    /// Events whose retry is far in the future.
    waiting: Vec<EventId>,
}

impl History {
    async fn start(seed: u64) -> Self {
        let database: Database = Database::start(false).await;
        let mut workers: Vec<Worker> = Vec::new();
        for _ in 0..4 {
            workers.push(Worker::open(&database.store, &[HANDLER], at(0)).await);
        }
        Self {
            workers,
            open: None,
            database,
            rng: fastrand::Rng::with_seed(seed),
            second: 0,
            published: 0,
            foreign: Vec::new(),
            dead: Vec::new(),
            waiting: Vec::new(),
        }
    }

    fn now(&self) -> Timestamp {
        at(self.second)
    }

    /// Creates an event. It has no key if `key` is above 5 or is locked by the open transaction.
    fn draft(&mut self, key: u8) -> Draft {
        self.published += 1;
        let draft: Draft = event(&format!("event-{}", self.published));
        let is_locked: bool = self.open.as_ref().is_some_and(|(_, own)| *own == key);
        if key > 5 || is_locked {
            draft
        } else {
            draft.key(&format!("key-{key}"))
        }
    }

    async fn publish(&self, draft: Draft) {
        self.database
            .store
            .parts()
            .outbox
            .append_alone(&batch([draft], self.now()))
            .await
            .unwrap();
    }

    async fn change(&mut self, kind: u8) {
        let store: Arc<PostgresStore> = Arc::clone(&self.database.store);
        let (key, now): (u8, Timestamp) = (self.rng.u8(0..8), self.now());
        let draft: Draft = self.draft(key);
        match kind {
            0..=2 => match self.open.take() {
                Some((transaction, _)) => transaction.commit().await.unwrap(),
                None => {
                    let mut transaction: PgTransaction = begin(&*store).await;
                    store
                        .append(transaction.handle(), &batch([draft], now))
                        .await
                        .unwrap();
                    self.open = Some((transaction, key));
                }
            },
            3 => self.publish(draft.due(at(self.second - 100))).await,
            4..=6 => {
                self.foreign.push(draft.clone());
                self.publish(draft.to(&["other"])).await;
            }
            // Republish an earlier event to give this handler a delivery too. Case 8 delays the delivery.
            7 | 8 if self.open.is_none() => {
                if let Some(earlier) = self.foreign.pop() {
                    self.publish(earlier.due(at(self.second + 9 * i64::from(kind - 7))))
                        .await;
                }
            }
            9 => self.second += self.rng.i64(-40..40),
            10..=16 => {
                if let Some(action) = self.action(kind).await {
                    self.database.act(action, now).await;
                }
            }
            _ => {
                for key in [key, key, 0, 1, 2, 3, 4, 5, 6] {
                    let draft: Draft = self.draft(key);
                    self.publish(draft).await;
                }
            }
        }
    }

    async fn action(&mut self, kind: u8) -> Option<Change> {
        let target: PauseTarget = PauseTarget {
            handler: handler(HANDLER),
            key: OrderingKey::new("key-0").ok(),
        };
        Some(match kind {
            10 => Change::deliver(DeliveryId::new(
                handler(HANDLER),
                self.foreign.pop()?.envelope.id,
            )),
            11 => Change::HandOver {
                from: handler("other"),
                to: handler(HANDLER),
                limit: 2,
            },
            12 | 13 => {
                let (id, delay): (EventId, i64) = (self.dead.pop()?, self.rng.i64(0..8));
                Change::Requeue(vec![(self.delivery(&id).await?, at(self.second + delay))])
            }
            14 => {
                let id: EventId = self.waiting.pop()?;
                Change::GiveUp(Box::new(self.delivery(&id).await?), failure(), false)
            }
            15 => Change::Pause(Pause {
                target,
                since: self.now(),
                actor: "test".to_owned(),
                reason: String::new(),
            }),
            _ => Change::Resume(target),
        })
    }

    async fn delivery(&self, id: &EventId) -> Option<Delivery> {
        let all: Vec<Delivery> = self.database.admin().locate(id).await.unwrap()?.deliveries;
        all.into_iter()
            .find(|one| one.id.handler().as_str() == HANDLER)
    }

    /// The newest worker dies with deliveries, and the others sweep for a while before it is taken over.
    async fn crash(&mut self) {
        self.change(u8::MAX).await;
        self.claim(self.workers.len() - 1, true).await;
        self.workers.pop().unwrap().crash();
        let newest =
            sqlx::query_scalar("SELECT owner FROM relaybus_sessions ORDER BY epoch DESC LIMIT 1");
        let owner: String = newest.fetch_one(&mut self.database.watch).await.unwrap();
        for _ in 0..4 {
            self.poll().await;
        }
        assert_eq!(
            self.database
                .act(Change::EndSession(owner), self.now())
                .await,
            1
        );
    }

    /// One poll interval: each worker sweeps, and then claims for as long as a dispatcher would.
    async fn poll(&mut self) {
        self.second += 1;
        for worker in 0..self.workers.len() {
            let mut turn: Turn = self.claim(worker, true).await;
            while turn.more || !turn.runs.is_empty() {
                for run in &turn.runs {
                    self.handle(worker, &run.deliveries[0].lease).await;
                }
                turn = self.claim(worker, false).await;
            }
        }
    }

    /// The monotonic time is frozen, so that no lease expires.
    fn request(&self) -> TurnRequest<'static> {
        let mut request: TurnRequest<'_> = TurnRequest::new(self.now());
        request.monotonic = at(0);
        request
    }

    async fn claim(&mut self, worker: usize, sweep: bool) -> Turn {
        let slots: [HandlerSlots; 1] = [HandlerSlots::new(handler(HANDLER), 2)];
        let mut request: TurnRequest<'_> = self.request().claiming(ClaimRequest::new(&slots, 2, 1));
        request.sweep = sweep;
        self.workers[worker].send(&request).await.unwrap()
    }

    async fn handle(&mut self, worker: usize, lease: &Lease) {
        let query = sqlx::query_scalar(IS_FIRST).bind(lease.position);
        let is_first: bool = query.fetch_one(&mut self.database.watch).await.unwrap();
        assert!(is_first, "claimed out of order: {lease:?}");
        let now: Timestamp = self.now();
        let verdict: Verdict = match self.rng.u8(0..40) {
            0 | 1 => {
                self.dead.push(lease.event_id.clone());
                dead_lettered()
            }
            2 => {
                self.waiting.push(lease.event_id.clone());
                again(now.after(Duration::from_secs(30)))
            }
            3 | 4 => again(now.after(Duration::from_secs(4))),
            5 => Verdict::Release,
            _ => {
                let done: [Completed; 1] = [Completed::new(lease.clone(), RunPart::Last)];
                let request: TurnRequest<'_> = self.request().completing(&done);
                self.workers[worker].send(&request).await.unwrap();
                return;
            }
        };
        self.workers[worker].settle(lease, verdict, now).await;
    }

    async fn check(&mut self, context: &str) {
        let query = sqlx::query_as(DUE).bind(self.now().as_micros());
        let (due, claimable): (i64, i64) = query.fetch_one(&mut self.database.watch).await.unwrap();
        assert_eq!(claimable, 0, "{context}");
        let queues = self
            .database
            .admin()
            .queues(Counting::Bounded, self.now())
            .await
            .unwrap();
        let own = queues
            .iter()
            .find(|queue| queue.handler.as_str() == HANDLER);
        let counted: Count = own.map(|queue| queue.waiting).unwrap_or_default();
        assert_eq!(counted, Count::Exact(due.unsigned_abs()), "{context}");
    }
}
