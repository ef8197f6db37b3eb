//! Tests timers with concurrent cancellation, contended ordering keys and retention, on every store.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::bus::{RelayBusBuilder, RetainPayloads, RetentionOptions};
use relaybus::clock::Timestamp;
use relaybus::store::timers::TimerQuery;
use relaybus::store::{AnyStore, EventStore, Intercepted, Interceptor, Part};
use relaybus::{DispatcherOptions, Envelope, Error, Event, Handler, RelayBus, Result, Route};
use relaybus_testing::{FakeClock, InMemoryTransport};
use relaybus_tests::database::{StoreOptions, TestDatabase};
use serde::{Deserialize, Serialize};

use crate::at_rest::Mirror;
use crate::checks::until;

const ORDERS: usize = 300;
const PAYERS: usize = 6;

#[derive(Event, Serialize, Deserialize)]
#[event("overdue.v1", key = order)]
struct Overdue {
    order: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("paid.v1", key = order)]
struct Paid {
    order: String,
}

fn overdue(order: &str) -> Overdue {
    Overdue {
        order: order.to_owned(),
    }
}

fn paid(order: &str) -> Paid {
    Paid {
        order: order.to_owned(),
    }
}

/// A store in which every fifth `take_timers` call deletes the timers and then returns an error.
type Lossy = Intercepted<AnyStore, Losses>;

struct Losses(AtomicUsize);

impl Interceptor for Losses {
    const KEEPS_CLOCK: bool = true;

    async fn call<'a, T: Send + 'a>(
        &'a self,
        _: Part,
        name: &'static str,
        work: impl Future<Output = relaybus::Result<T>> + Send + 'a,
    ) -> relaybus::Result<T> {
        let result: T = work.await?;
        if name == "take_timers" && self.0.fetch_add(1, SeqCst) % 5 == 4 {
            return Err(Error::SerializationFailure { source: None });
        }
        Ok(result)
    }
}

type Seen = Arc<Mutex<Vec<Envelope>>>;

fn recording(id: &str, seen: &Seen) -> Handler {
    let seen: Seen = seen.clone();
    Handler::raw(id, [Overdue::TYPE, Paid::TYPE], move |event, _| {
        seen.lock().unwrap().push(event);
        async {}
    })
}

/// The types of each order's events, in the order in which they arrived.
fn by_order(events: &[Envelope]) -> HashMap<String, Vec<&str>> {
    let mut orders: HashMap<String, Vec<&str>> = HashMap::new();
    for event in events {
        let order: String = event.key.as_ref().unwrap().to_string();
        orders
            .entry(order)
            .or_default()
            .push(event.event_type.as_str());
    }
    orders
}

async fn timers_left(bus: &RelayBus) -> Vec<String> {
    let all = bus
        .store()
        .parts()
        .outbox
        .list_timers(&TimerQuery::new(Timestamp::MAX, 1_000))
        .await;
    all.unwrap().into_iter().map(|timer| timer.name).collect()
}

/// Publishes `Paid` and cancels the order's timer in one transaction. Returns whether the timer was still pending.
async fn pay(bus: &RelayBus, number: usize, commits: bool) -> Result<bool> {
    let (order, mut open) = (number.to_string(), bus.begin().await?);
    let cancels_first: bool = number % 4 < 2;
    let mut was_pending: bool =
        cancels_first && bus.cancel_timer(open.store_transaction(), &order).await?;
    bus.publish(open.store_transaction(), paid(&order)).await?;
    was_pending |= !cancels_first && bus.cancel_timer(open.store_transaction(), &order).await?;
    match commits {
        true => open.commit().await?,
        false => open.rollback().await?,
    }
    Ok(was_pending)
}

/// Sets an order's timer and pays. Returns the types of the events that must arrive.
async fn order(bus: &RelayBus, number: usize) -> Vec<&'static str> {
    // Some timers are always cancelled in time (`wins`), and some always fire first (`loses`). The rest race.
    let (name, wins, loses) = (
        number.to_string(),
        number.is_multiple_of(7),
        number % 7 == 1,
    );
    let set = bus
        .publish_detached(overdue(&name))
        .delay(if wins { "1h" } else { "0s" });
    set.timer(&name).await.unwrap();
    if loses {
        until("the timer fires", async || {
            !timers_left(bus).await.contains(&name)
        })
        .await;
    }
    // sleep: spreads the payments over the poll interval of the buses that fire the timers.
    tokio::time::sleep(Duration::from_millis(number as u64 * 7 % 30)).await;
    let commits: bool = wins || !number.is_multiple_of(5);
    loop {
        return match pay(bus, number, commits).await {
            // Only MongoDB reports a conflict instead of waiting.
            Err(Error::SerializationFailure { .. })
                if bus.store().parts().backend.name() == "mongodb" =>
            {
                continue;
            }
            Err(error) => panic!("a payment failed: {error:?}"),
            Ok(_) if !commits => vec!["overdue.v1"],
            Ok(true) => vec!["paid.v1"],
            Ok(false) => vec!["overdue.v1", "paid.v1"],
        };
    }
}

pub(crate) async fn a_timer_is_never_both_cancelled_and_fired(database: &TestDatabase) {
    let (seen, broker): ([Seen; 2], _) = (Default::default(), InMemoryTransport::new("broker"));
    let service = |builder: RelayBusBuilder<Lossy>| {
        let route: Route = Route::to("broker", "orders")
            .event::<Overdue>()
            .event::<Paid>();
        builder
            .handler(recording("mail", &seen[0]))
            .handler(recording("audit", &seen[1]))
            .transport(Arc::new(broker.clone()))
            .source("shop")
            .route(route)
    };
    let open = async || {
        RelayBus::builder(Lossy::new(
            store_with_timers(database).await,
            Losses(AtomicUsize::new(0)),
        ))
    };
    let worker: RelayBus = service(open().await)
        .transaction_timeout("1m")
        .build()
        .unwrap()
        .any();
    worker.start().await.unwrap();
    let mut firing: Vec<RelayBus> = Vec::new();
    for _ in 0..2 {
        let options = DispatcherOptions::default()
            .enabled(false)
            .poll_interval("30ms");
        let bus: RelayBus = open().await.dispatcher(options).build().unwrap().any();
        bus.start().await.unwrap();
        firing.push(bus);
    }
    let pays = async |payer: usize| {
        let mut expected: Vec<(String, Vec<&str>)> = Vec::new();
        for number in (payer..ORDERS).step_by(PAYERS) {
            expected.push((number.to_string(), order(&worker, number).await));
        }
        expected
    };
    let payers: [_; PAYERS] =
        tokio::join!(pays(0), pays(1), pays(2), pays(3), pays(4), pays(5)).into();
    let expected: HashMap<String, Vec<&str>> = payers.into_iter().flatten().collect();
    until("every timer and delivery is done", async || {
        let is_fired: bool = timers_left(&worker).await.is_empty();
        let left = worker.statistics().await.unwrap();
        is_fired && left.pending + left.processing == 0
    })
    .await;
    let [mail, audit] = seen.clone().map(|seen| seen.lock().unwrap().clone());
    for events in [mail, audit, broker.published_to("orders")] {
        assert_eq!(by_order(&events), expected);
    }
    for outcome in [&["paid.v1"][..], &["overdue.v1", "paid.v1"]] {
        assert!(
            expected.values().filter(|types| *types == outcome).count() >= 30,
            "{outcome:?}"
        );
    }
    for bus in firing.into_iter().chain([worker]) {
        bus.stop().await.unwrap();
    }
}

async fn store_with_timers(database: &TestDatabase) -> AnyStore {
    let options = StoreOptions {
        timers: true,
        max_connections: Some(8),
        ..StoreOptions::default()
    };
    let store = database.open_with(options).await;
    store.setup().await.unwrap();
    store
}

#[cfg(feature = "postgres")]
async fn bus(database: &TestDatabase, seen: &Seen) -> RelayBus {
    let builder = RelayBus::builder(store_with_timers(database).await).transaction_timeout("1m");
    builder.handler(recording("mail", seen)).build().unwrap()
}

/// The bus locks the timer and waits for the key, while the payment locks the key and waits for the timer. The bus must
/// time out first, or PostgreSQL aborts the payment as a deadlock.
#[cfg(feature = "postgres")]
pub(crate) async fn firing_a_timer_does_not_deadlock_with_a_transaction_that_cancels_it(
    database: &TestDatabase,
) {
    let seen: Seen = Seen::default();
    let bus: RelayBus = bus(database, &seen).await;
    for order in ["held", "free"] {
        bus.publish_detached(overdue(order))
            .timer(order)
            .await
            .unwrap();
    }
    let mut payment = bus.begin().await.unwrap();
    bus.publish(payment.store_transaction(), paid("held"))
        .await
        .unwrap();
    let cancel = async {
        // sleep: outlasts the deadlock check of the bus's statement (after one second), so that a deadlock would abort the payment.
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        assert!(
            bus.cancel_timer(payment.store_transaction(), "held")
                .await
                .unwrap()
        );
        payment.commit().await.unwrap();
    };
    tokio::join!(bus.drain(), cancel).0.unwrap();
    bus.drain().await.unwrap();
    let expected = [
        ("held".to_owned(), vec!["paid.v1"]),
        ("free".to_owned(), vec!["overdue.v1"]),
    ];
    assert_eq!(by_order(&seen.lock().unwrap()), expected.into());
}

/// Publishers always hold the key's lock, so the timer fires only if the bus eventually waits longer for that lock.
#[cfg(feature = "postgres")]
pub(crate) async fn a_timer_fires_although_publishers_keep_its_ordering_key_locked(
    database: &TestDatabase,
) {
    let bus: RelayBus = bus(database, &Seen::default()).await;
    let (mut publishers, commits): (tokio::task::JoinSet<()>, Arc<AtomicUsize>) =
        Default::default();
    for _ in 0..2 {
        let (bus, commits) = (self::bus(database, &Seen::default()).await, commits.clone());
        publishers.spawn(async move {
            loop {
                let mut open = bus.begin().await.unwrap();
                bus.publish(open.store_transaction(), paid("busy"))
                    .await
                    .unwrap();
                // sleep: holds the key's lock for longer than the bus first waits for it when firing a timer.
                tokio::time::sleep(Duration::from_millis(100)).await;
                open.commit().await.unwrap();
                commits.fetch_add(1, SeqCst);
            }
        });
    }
    until("the key is busy", async || commits.load(SeqCst) > 2).await;
    bus.publish_detached(overdue("busy"))
        .timer("t")
        .await
        .unwrap();
    let mut passes: u32 = 0;
    while !timers_left(&bus).await.is_empty() {
        passes += 1;
        assert!(passes <= 20, "the timer has not fired");
        bus.run_once().await.unwrap();
    }
    publishers.shutdown().await;
}

/// Runs only on stores without a server, because a server's clock does not follow a `FakeClock`.
pub(crate) async fn timers_outlast_thirty_days_of_purging_and_erasing(database: &TestDatabase) {
    let (clock, seen): (FakeClock, Seen) =
        (FakeClock::new("2026-03-01T00:00:00Z"), Seen::default());
    let retention = RetentionOptions::default()
        .completed("1d")
        .payloads(RetainPayloads::None);
    let builder = RelayBus::builder(store_with_timers(database).await)
        .clock(clock.clone())
        .sealer(Mirror);
    let bus: RelayBus = builder
        .retention(retention)
        .handler(recording("mail", &seen))
        .build()
        .unwrap();
    for order in ["fires", "cancelled"] {
        bus.publish_detached(overdue(order))
            .delay("30d")
            .timer(order)
            .await
            .unwrap();
    }
    let stored = bus
        .store()
        .parts()
        .outbox
        .list_timers(&TimerQuery::new(Timestamp::MAX, 9))
        .await
        .unwrap();
    assert!(
        stored
            .iter()
            .all(|timer| !timer.body.as_ref().unwrap().contains("order")),
        "{stored:?}"
    );
    for day in 1..=33 {
        clock.advance(Duration::from_secs(86_400)).await;
        if day == 2 {
            assert!(
                bus.transaction(async |tx| bus.cancel_timer(tx, "cancelled").await)
                    .await
                    .unwrap()
            );
        }
        bus.purge_expired().await.unwrap();
        assert_eq!(
            bus.drain().await.unwrap(),
            usize::from(day == 30),
            "on day {day}"
        );
    }
    let [event] = seen.lock().unwrap().clone().try_into().unwrap();
    assert_eq!(event.payload.as_str(), r#"{"order":"fires"}"#);
}

/// The bus was never started, so it has not read the server's clock before its transaction.
#[cfg(any(feature = "postgres", feature = "mongodb"))]
pub(crate) async fn a_publisher_with_a_wrong_clock_schedules_by_the_servers_clock(
    database: &TestDatabase,
) {
    const HOUR: Duration = Duration::from_secs(3_600);
    let store = store_with_timers(database).await;
    let now = store.parts().outbox.server_time().await.unwrap().unwrap();
    let fast = relaybus::clock::VirtualClock::starting_at(now.after(2 * HOUR));
    let bus = RelayBus::builder(store)
        .clock(fast)
        .handler(recording("mail", &Seen::default()))
        .build()
        .unwrap();
    let due_at = now.after(HOUR);
    bus.transaction(async |tx| bus.publish(tx, paid("1")).at(due_at).await)
        .await
        .unwrap();
    let page = bus.list_deliveries(&Default::default()).await.unwrap();
    assert_eq!(page.deliveries[0].due_at, due_at);
    assert!(page.deliveries[0].stored_at < due_at);
}
