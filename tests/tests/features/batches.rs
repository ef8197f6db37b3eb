//! Shared transactions and batch handlers. A handler's effect is an event that it publishes in its transaction.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::admin::Action;
use relaybus::registry::{BatchContext, HandlerList};
use relaybus::store::{AnyFamily, AnyStore, DeliveryQuery};
use relaybus::{
    AnyTransaction, DispatcherOptions, Envelope, Error, Event, EventBatch, RelayBus, Result,
    RetryPolicy, State, consumer, handlers,
};
use relaybus_tests::database::TestDatabase;
use serde::{Deserialize, Serialize};

use crate::failures::act;

const KEYS: u32 = 7;
const EVENTS: u32 = 140;
/// The handlers fail on this event. It is in the middle of its key's events.
const POISON: u32 = 31;

#[derive(Event, Clone, Debug, Serialize, Deserialize)]
#[event("batch.sale.v1", key = key)]
struct Sale {
    key: Option<String>,
    number: u32,
    padding: String,
}

#[derive(Event, Serialize, Deserialize)]
#[event("batch.effect.v1", key = key)]
struct Effect {
    key: Option<String>,
    number: u32,
}

#[derive(Default)]
struct Seen {
    /// What the handlers do with [`POISON`].
    failure: Mutex<Option<fn() -> Error>>,
    calls: Mutex<Vec<usize>>,
    effects: Mutex<Vec<u32>>,
    idempotency_keys: Mutex<HashSet<String>>,
}

impl Seen {
    fn call(&self, sales: &[Sale]) -> Result {
        self.calls.lock().unwrap().push(sales.len());
        let failure = *self.failure.lock().unwrap();
        match failure.filter(|_| sales.iter().any(|sale| sale.number == POISON)) {
            Some(failure) => Err(failure()),
            None => Ok(()),
        }
    }
}

async fn write(sales: &[Sale], tx: &mut AnyTransaction, bus: &RelayBus, seen: &Seen) -> Result {
    for Sale { key, number, .. } in sales.iter().cloned() {
        bus.publish(&mut *tx, Effect { key, number }).await?;
    }
    seen.call(sales)
}

#[consumer(Sale, id = "shared", transactional, batch = 50)]
async fn shared(
    sale: Sale,
    tx: &mut AnyTransaction,
    bus: State<RelayBus>,
    seen: State<Seen>,
) -> Result {
    write(&[sale], tx, &bus, &seen).await
}

#[consumer(Sale, id = "bulk", transactional, batch = 50)]
async fn bulk(
    sales: &[Sale],
    tx: &mut AnyTransaction,
    bus: State<RelayBus>,
    seen: State<Seen>,
) -> Result {
    write(sales, tx, &bus, &seen).await
}

#[consumer(Sale, id = "api", batch = 50)]
async fn api(sales: Vec<Envelope<Sale>>, seen: State<Seen>) -> Result {
    let sales: Vec<Sale> = sales.into_iter().map(|sale| sale.payload).collect();
    seen.call(&sales)?;
    let numbers = sales.iter().map(|sale| sale.number);
    seen.effects.lock().unwrap().extend(numbers);
    Ok(())
}

#[consumer(Effect, id = "effects")]
async fn effects(effect: Effect, seen: State<Seen>) {
    seen.effects.lock().unwrap().push(effect.number);
}

async fn bus(
    database: &TestDatabase,
    handlers: HandlerList<AnyFamily>,
    options: DispatcherOptions,
) -> (RelayBus<AnyStore>, Arc<Seen>) {
    let seen = Arc::<Seen>::default();
    let hour = Duration::from_secs(3_600);
    let bus = RelayBus::builder(database.open().await)
        .handlers(handlers)
        .retry(RetryPolicy {
            initial_delay: hour,
            max_delay: hour,
            ..RetryPolicy::default()
        })
        .dispatcher(options.enabled(false))
        .provide_shared(seen.clone())
        .build()
        .unwrap();
    bus.start().await.unwrap();
    (bus, seen)
}

async fn publish(bus: &RelayBus<AnyStore>, keys: u32, padding: usize) {
    let sales: Vec<Sale> = (0..EVENTS)
        .map(|number| Sale {
            key: number.checked_rem(keys).map(|key| format!("k{key}")),
            number,
            padding: "x".repeat(padding),
        })
        .collect();
    bus.publish_all_detached(EventBatch::from(sales))
        .await
        .unwrap();
}

/// The attempts of the unfinished deliveries, in ascending order.
async fn attempts(bus: &RelayBus<AnyStore>) -> Vec<u32> {
    let page = bus
        .list_deliveries(&DeliveryQuery::all().limit(500))
        .await
        .unwrap();
    let mut attempts: Vec<u32> = page.deliveries.iter().map(|one| one.attempts).collect();
    attempts.sort_unstable();
    attempts
}

async fn only_the_poison_is_counted(bus: RelayBus<AnyStore>, seen: Arc<Seen>) {
    *seen.failure.lock().unwrap() = Some(|| Error::store_retryable("failed", "on purpose"));
    publish(&bus, KEYS, 0).await;
    bus.drain().await.unwrap();
    let mut handled = seen.effects.lock().unwrap().clone();
    // A stable sort keeps the order in which each key was handled.
    handled.sort_by_key(|number| number % KEYS);
    let waits = |number: &u32| number % KEYS == POISON % KEYS && *number >= POISON;
    let mut expected: Vec<u32> = (0..EVENTS).filter(|number| !waits(number)).collect();
    expected.sort_by_key(|number| number % KEYS);
    assert_eq!(handled, expected);
    let mut counted: Vec<u32> = vec![0; (0..EVENTS).filter(waits).count() - 1];
    counted.push(1);
    assert_eq!(attempts(&bus).await, counted);
    bus.stop().await.unwrap();
}

pub(crate) async fn a_shared_transaction_counts_an_attempt_only_for_the_failed_event(
    database: &TestDatabase,
) {
    let (bus, seen) = bus(
        database,
        handlers![shared, effects],
        DispatcherOptions::default(),
    )
    .await;
    only_the_poison_is_counted(bus, seen).await;
}

pub(crate) async fn a_failed_transactional_batch_is_split_to_isolate_the_failing_event(
    database: &TestDatabase,
) {
    let (bus, seen) = bus(
        database,
        handlers![bulk, effects],
        DispatcherOptions::default(),
    )
    .await;
    only_the_poison_is_counted(bus, seen).await;
}

pub(crate) async fn a_failed_non_transactional_batch_is_split_to_isolate_the_failing_event(
    database: &TestDatabase,
) {
    let (bus, seen) = bus(database, handlers![api], DispatcherOptions::default()).await;
    only_the_poison_is_counted(bus, seen).await;
}

pub(crate) async fn batches_reach_their_full_size_unless_bytes_in_flight_limits_them(
    database: &TestDatabase,
) {
    let options = DispatcherOptions::default().bytes_in_flight(1_000_000);
    let (bus, seen) = bus(database, handlers![api, effects], options).await;
    for (keys, padding, largest) in [(0, 0, 50..=50), (1, 0, 50..=50), (0, 100_000, 2..=10)] {
        publish(&bus, keys, padding).await;
        assert_eq!(bus.drain().await.unwrap(), EVENTS as usize);
        let calls = std::mem::take(&mut *seen.calls.lock().unwrap());
        assert_eq!(calls.iter().sum::<usize>(), EVENTS as usize);
        assert!(
            largest.contains(calls.iter().max().unwrap()),
            "{keys} keys: {calls:?}"
        );
    }
    bus.stop().await.unwrap();
}

pub(crate) async fn a_batch_is_not_split_when_it_is_first_postponed(database: &TestDatabase) {
    let (bus, seen) = bus(database, handlers![api], DispatcherOptions::default()).await;
    *seen.failure.lock().unwrap() = Some(|| Error::postponed(Duration::from_secs(3_600)));
    publish(&bus, 0, 0).await;
    bus.drain().await.unwrap();
    assert_eq!(
        seen.calls.lock().unwrap().iter().sum::<usize>(),
        EVENTS as usize
    );
    let attempts = attempts(&bus).await;
    assert!(
        attempts.len() > 1 && attempts.iter().all(|count| *count == 0),
        "{attempts:?}"
    );
    bus.stop().await.unwrap();
}

#[consumer(Sale, id = "charges", batch = 50)]
async fn charges(sales: &[Envelope<Sale>], seen: State<Seen>, context: BatchContext) -> Result {
    let keys = sales.iter().map(|sale| context.idempotency_key(sale));
    seen.idempotency_keys.lock().unwrap().extend(keys);
    seen.call(&Vec::from_iter(
        sales.iter().map(|sale| sale.payload.clone()),
    ))
}

pub(crate) async fn an_events_idempotency_key_outlasts_the_split_of_its_batch(
    database: &TestDatabase,
) {
    let (bus, seen) = bus(database, handlers![charges], DispatcherOptions::default()).await;
    *seen.failure.lock().unwrap() = Some(|| Error::non_retryable("declined"));
    publish(&bus, 0, 0).await;
    bus.drain().await.unwrap();
    assert!(seen.calls.lock().unwrap().iter().sum::<usize>() > EVENTS as usize);
    let dead = bus.list_deliveries(&DeliveryQuery::all()).await.unwrap();
    bus.stop().await.unwrap();
    let keys = seen.idempotency_keys.lock().unwrap();
    assert_eq!(keys.len(), EVENTS as usize);
    assert!(keys.contains(&dead.deliveries[0].id.to_string()));
}

/// Makes every postponed delivery due, and runs it.
async fn run_postponed(bus: &RelayBus<AnyStore>) {
    let page = bus.list_deliveries(&DeliveryQuery::all()).await.unwrap();
    for one in page
        .deliveries
        .into_iter()
        .filter(|one| one.last_error.is_some())
    {
        act(bus, Action::RunNow { delivery: one.id }).await;
    }
    bus.drain().await.unwrap();
}

pub(crate) async fn an_event_that_is_always_postponed_does_not_starve_its_batch(
    database: &TestDatabase,
) {
    let (bus, seen) = bus(database, handlers![api], DispatcherOptions::default()).await;
    *seen.failure.lock().unwrap() = Some(|| Error::postponed(Duration::from_secs(3_600)));
    publish(&bus, 0, 0).await;
    bus.drain().await.unwrap();
    run_postponed(&bus).await;
    assert_eq!(seen.effects.lock().unwrap().len(), EVENTS as usize - 1);
    assert_eq!(attempts(&bus).await, [0]);
    bus.stop().await.unwrap();
}
