//! Tests that need no database server. They call the endpoints as functions, run the handlers with `drain`, and advance
//! a fake clock.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::{Json, Router};
use relaybus::{RelayBus, store::EventStore};
use relaybus_testing::simulation::{Run, Simulation};
use relaybus_testing::{FakeClock, drain, fire_timer, pending_timers, published};
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::TcpListener;
use uuid::Uuid;

use crate::Store;
use crate::events::{OrderCancelled, OrderPaid, OrderPlaced, PaymentOverdue};
use crate::handlers::{expire, fulfilment};
use crate::orders::{Error, NewOrder, Shop, cancel, customer, pay, place};
use crate::partners::Partners;

const DAY: Duration = Duration::from_secs(24 * 3600);
const ANN: &str = "ann@example.com";

#[tokio::test]
async fn a_repeated_payment_or_cancellation_publishes_only_one_event() {
    let test = Test::new(None).await;
    let [paid, cancelled] = [test.place(1).await, test.place(2).await];
    for _ in 0..2 {
        assert_eq!(pay(test.shop(), Path(paid)).await.unwrap(), StatusCode::OK);
        assert_eq!(
            cancel(test.shop(), Path(cancelled)).await.unwrap(),
            StatusCode::OK
        );
    }
    assert!(matches!(
        cancel(test.shop(), Path(paid)).await,
        Err(Error::Closed(_))
    ));
    assert!(matches!(
        pay(test.shop(), Path(Uuid::nil())).await,
        Err(Error::NotFound)
    ));
    let bus = &test.shop.bus;
    assert_eq!(published::<OrderPlaced>(bus).await.len(), 2);
    assert_eq!(published::<OrderPaid>(bus).await.len(), 1);
    assert_eq!(published::<OrderCancelled>(bus).await.len(), 1);
}

#[tokio::test]
async fn a_customer_owes_the_total_of_their_unpaid_orders() {
    let test = Test::new(None).await;
    let [paid, _open] = [test.place(1).await, test.place(2).await];
    pay(test.shop(), Path(paid)).await.unwrap();
    drain(&test.shop.bus).await;
    let Json(ann) = customer(test.shop(), Path(ANN.to_owned())).await.unwrap();
    assert_eq!((ann.owed, ann.spent), (1000, 1000));
}

#[tokio::test]
async fn an_order_is_answered_with_the_new_balance() {
    let mut test = Test::new(None).await;
    test.place(1).await;
    drain(&test.shop.bus).await;
    test.shop.balance_timeout = DAY;
    let (email, total) = (ANN.to_owned(), 500);
    let request = place(
        test.shop(),
        Path(Uuid::from_u128(2)),
        Json(NewOrder { email, total }),
    );
    let request = tokio::spawn(request);
    while !request.is_finished() {
        drain(&test.shop.bus).await;
    }
    let (_, Json(placed)) = request.await.unwrap().unwrap();
    assert_eq!(placed.balance.unwrap().owed, 1500);
}

#[tokio::test]
async fn a_failed_email_is_retried_unless_the_provider_rejected_it() {
    for (first_status, mails, dead) in [
        (StatusCode::SERVICE_UNAVAILABLE, 1, 0),
        (StatusCode::UNPROCESSABLE_ENTITY, 0, 1),
    ] {
        let test = Test::new(Some(first_status)).await;
        test.place(1).await;
        test.shop.bus.drain().await.unwrap();
        assert!(test.sent().is_empty());
        test.advance_days(1).await;
        assert_eq!(
            (
                test.sent().len(),
                test.shop.bus.statistics().await.unwrap().dead
            ),
            (mails, dead)
        );
    }
}

#[tokio::test]
async fn a_rejected_shipment_opens_one_ticket() {
    let test = Test::new(None).await;
    let (bus, order_id) = (&test.shop.bus, test.place(1).await);
    drain(bus).await;
    *test.next_status.lock().unwrap() = Some(StatusCode::UNPROCESSABLE_ENTITY);
    pay(test.shop(), Path(order_id)).await.unwrap();
    test.advance_days(1).await;
    test.advance_days(1).await;
    let mut tx = bus.begin().await.unwrap();
    let tickets: Vec<(Uuid, String)> = sqlx::query_as("SELECT order_id, problem FROM tickets")
        .fetch_all(tx.store_transaction().connection())
        .await
        .unwrap();
    assert!(
        matches!(&tickets[..], [(id, problem)] if *id == order_id && problem.contains("422")),
        "{tickets:?}"
    );
}

#[tokio::test]
async fn only_an_unpaid_order_gets_a_reminder() {
    let test = Test::new(None).await;
    let [paid, open] = [test.place(1).await, test.place(2).await];
    pay(test.shop(), Path(paid)).await.unwrap();
    test.clock.advance(2 * DAY).await;
    drain(&test.shop.bus).await;
    let before = test.sent().len();
    test.clock.advance(DAY).await;
    drain(&test.shop.bus).await;
    assert_eq!(
        test.sent()[before..],
        [format!("Your order {open} is awaiting payment.")]
    );
}

#[tokio::test]
async fn only_an_unpaid_order_is_cancelled_by_its_timer() {
    let test = Test::new(None).await;
    let [paid, cancelled, unpaid] = [
        test.place(1).await,
        test.place(2).await,
        test.place(3).await,
    ];
    let bus = &test.shop.bus;
    pay(test.shop(), Path(paid)).await.unwrap();
    cancel(test.shop(), Path(cancelled)).await.unwrap();
    let timers = pending_timers::<PaymentOverdue>(bus).await;
    let in_a_week = bus.admin().now().await.unwrap().after(7 * DAY);
    assert_eq!(
        Vec::from_iter(
            timers
                .iter()
                .map(|timer| (timer.payload.order_id, timer.due_at))
        ),
        [(unpaid, in_a_week)]
    );
    fire_timer(bus, &timers[0].name).await;
    drain(bus).await;
    assert!(matches!(
        pay(test.shop(), Path(unpaid)).await,
        Err(Error::Closed(_))
    ));
    let Json(ann) = customer(test.shop(), Path(ANN.to_owned())).await.unwrap();
    assert_eq!((ann.owed, ann.spent), (0, 1000));
}

#[tokio::test]
async fn an_order_paid_just_after_its_timer_fired_is_not_cancelled() {
    let test = Test::new(None).await;
    let (bus, order_id) = (&test.shop.bus, test.place(1).await);
    pay(test.shop(), Path(order_id)).await.unwrap();
    let mut tx = bus.begin().await.unwrap();
    let (state, connection) = (
        relaybus::State(Arc::new(bus.clone())),
        tx.store_transaction().connection(),
    );
    expire(PaymentOverdue { order_id }, state, connection)
        .await
        .unwrap();
    tx.commit().await.unwrap();
    assert!(published::<OrderCancelled>(bus).await.is_empty());
}

#[tokio::test]
async fn duplicates_delays_and_lost_responses_do_not_change_balances_or_sent_messages() {
    let scenario = async |run: &Run| {
        let test = Test::with(None, Some(run)).await;
        let [paid, _open] = [test.place(1).await, test.place(2).await];
        pay(test.shop(), Path(paid)).await.unwrap();
        run.drain(&test.shop.bus).await?;
        test.clock.advance(3 * DAY).await;
        run.drain(&test.shop.bus).await?;
        let Json(ann) = customer(test.shop(), Path(ANN.to_owned())).await.unwrap();
        let mut sent: Vec<String> = test.sent();
        sent.sort();
        Ok((ann.owed, ann.spent, sent))
    };
    Simulation::new()
        .random_runs(5)
        .check(scenario)
        .await
        .unwrap();
}

/// A shop with a temporary database and mock partner services.
struct Test {
    shop: Shop,
    clock: FakeClock,
    sent: Arc<Mutex<Vec<String>>>,
    /// The status with which the partners answer the next request.
    next_status: Arc<Mutex<Option<StatusCode>>>,
    _folder: TempDir,
}

impl Test {
    /// If `first_status` is set, the mock partners fail the first request with it. All other requests succeed.
    async fn new(first_status: Option<StatusCode>) -> Self {
        Self::with(first_status, None).await
    }

    async fn with(first_status: Option<StatusCode>, run: Option<&Run>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::builder(folder.path().join("test.db"));
        let store = store.timers(true).build().await.unwrap();
        store.setup().await.unwrap();
        let (sent, next_status) = (Arc::default(), Arc::new(Mutex::new(first_status)));
        let clock = FakeClock::new("2026-01-01T00:00:00Z");
        let bus = RelayBus::builder(store)
            .clock(clock.clone())
            .module::<fulfilment>();
        let bus = match run {
            Some(run) => run.attach(bus),
            None => bus,
        };
        let bus = bus
            .provide(partners(next_status.clone(), run.cloned(), Arc::clone(&sent)).await)
            .build()
            .unwrap();
        let mut tx = bus.begin().await.unwrap();
        sqlx::raw_sql(include_str!("schema.sql"))
            .execute(tx.store_transaction().connection())
            .await
            .unwrap();
        tx.commit().await.unwrap();
        Self {
            shop: Shop {
                bus,
                remind_after: 3 * DAY,
                cancel_after: 7 * DAY,
                // No handler runs until the test calls `drain`.
                balance_timeout: Duration::ZERO,
            },
            clock,
            sent,
            next_status,
            _folder: folder,
        }
    }

    fn shop(&self) -> State<Shop> {
        State(self.shop.clone())
    }

    async fn place(&self, number: u128) -> Uuid {
        let id = Uuid::from_u128(number);
        let order = NewOrder {
            email: ANN.to_owned(),
            total: 1000,
        };
        assert_eq!(
            place(self.shop(), Path(id), Json(order)).await.unwrap().0,
            StatusCode::CREATED
        );
        id
    }

    /// Also runs the deliveries that become due, and lets their handlers fail.
    async fn advance_days(&self, days: u32) {
        self.clock.advance(days * DAY).await;
        self.shop.bus.drain().await.unwrap();
    }

    fn sent(&self) -> Vec<String> {
        self.sent.lock().unwrap().clone()
    }
}

async fn partners(
    next_status: Arc<Mutex<Option<StatusCode>>>,
    run: Option<Run>,
    sent: Arc<Mutex<Vec<String>>>,
) -> Partners {
    let keys = Arc::new(Mutex::new(HashSet::new()));
    let work = async move |headers: HeaderMap, Json(body): Json<Value>| {
        if let Some(status) = next_status.lock().unwrap().take() {
            return status;
        }
        if keys
            .lock()
            .unwrap()
            .insert(headers["idempotency-key"].clone())
        {
            sent.lock()
                .unwrap()
                .push(body["text"].as_str().unwrap_or("a parcel").to_owned());
        }
        if run.as_ref().is_some_and(|run| run.fault_point().is_err()) {
            return StatusCode::GATEWAY_TIMEOUT;
        }
        StatusCode::OK
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async { axum::serve(listener, Router::new().fallback(work)).await });
    Partners {
        http: reqwest::Client::new(),
        mail_url: url.clone(),
        warehouse_url: url,
    }
}
