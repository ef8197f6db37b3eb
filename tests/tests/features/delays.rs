//! Delayed events, which join their key's order when they are due.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use relaybus::store::EventStore;
use relaybus::{DispatcherOptions, Error, Event, EventBatch, Handler, RelayBus};
use relaybus_tests::database::TestDatabase;
use relaybus_tests::deployment::{KEYS, Opened, number_of, opened};

use crate::checks::until;

/// What one handler has done with the events of one key, on any worker.
#[derive(Default)]
struct Calls {
    running: AtomicU32,
    overlapped: AtomicBool,
    redelivered: AtomicU32,
    /// While this is set, the handler postpones the event with the number 0.
    is_blocked: AtomicBool,
    handled: Mutex<Vec<u32>>,
}

impl Calls {
    fn handler(self: &Arc<Self>, id: &str) -> Handler {
        let calls = self.clone();
        Handler::raw(id, [Opened::TYPE], move |event, context| {
            let (calls, number) = (calls.clone(), number_of(&event) / KEYS);
            async move {
                if number == 0 && calls.is_blocked.load(SeqCst) {
                    return Err(Error::postponed(Duration::from_millis(100)));
                }
                calls
                    .overlapped
                    .fetch_or(calls.running.fetch_add(1, SeqCst) > 0, SeqCst);
                calls
                    .redelivered
                    .fetch_add(context.redelivered().into(), SeqCst);
                tokio::time::sleep(Duration::from_millis(5)).await; // sleep: a call must last for another to overlap it
                calls.handled.lock().unwrap().push(number);
                calls.running.fetch_sub(1, SeqCst);
                Ok(())
            }
        })
    }

    async fn expect(&self, numbers: impl IntoIterator<Item = u32>) {
        let numbers = Vec::from_iter(numbers);
        until("all events are handled", async || {
            self.handled.lock().unwrap().len() >= numbers.len()
        })
        .await;
        assert_eq!(*self.handled.lock().unwrap(), numbers);
        assert!(!self.overlapped.load(SeqCst));
    }
}

async fn worker(database: &TestDatabase, handlers: impl IntoIterator<Item = Handler>) -> RelayBus {
    let builder = RelayBus::builder(database.open().await)
        .dispatcher(DispatcherOptions::default().poll_interval("100ms"));
    let bus = handlers
        .into_iter()
        .fold(builder, |builder, handler| builder.handler(handler))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus.until_idle().await.unwrap();
    bus
}

pub(crate) async fn delayed_events_of_a_key_run_one_at_a_time_in_the_order_of_their_due_times(
    database: &TestDatabase,
) {
    let (ledger, audit) = (Arc::<Calls>::default(), Arc::<Calls>::default());
    let mut workers = Vec::new();
    for _ in 0..2 {
        workers.push(worker(database, [ledger.handler("ledger"), audit.handler("audit")]).await);
    }
    let bus = &workers[0];
    let mut transaction = bus.begin().await.unwrap();
    let due = bus
        .admin()
        .now()
        .await
        .unwrap()
        .after(Duration::from_secs(2));
    for (numbers, due) in [(15..30, due.after(Duration::from_millis(1))), (0..15, due)] {
        let events = EventBatch::from_iter(numbers.map(|number| opened(number * KEYS)));
        bus.publish_all(transaction.store_transaction(), events)
            .at(due)
            .await
            .unwrap();
    }
    transaction.commit().await.unwrap();
    for calls in [ledger, audit] {
        calls.expect(0..30).await;
        assert_eq!(calls.redelivered.load(SeqCst), 0);
    }
    for bus in workers {
        bus.stop().await.unwrap();
    }
}

pub(crate) async fn a_delayed_event_waits_behind_what_was_published_before_it_was_due(
    database: &TestDatabase,
) {
    let calls = Arc::<Calls>::default();
    calls.is_blocked.store(true, SeqCst);
    let bus = worker(database, [calls.handler("ledger")]).await;
    let publish = |number: u32| bus.publish_detached(opened(number * KEYS));
    publish(9).delay("1h").await.unwrap();
    let mut transaction = bus.begin().await.unwrap();
    let delayed = bus
        .publish(transaction.store_transaction(), opened(KEYS))
        .delay("100ms")
        .await
        .unwrap()
        .id;
    bus.publish(transaction.store_transaction(), opened(0))
        .await
        .unwrap();
    transaction.commit().await.unwrap();
    until("the delayed event has joined its key or run", async || {
        let located = bus
            .store()
            .parts()
            .admin
            .locate(&delayed)
            .await
            .unwrap()
            .unwrap();
        located
            .deliveries
            .iter()
            .all(|delivery| delivery.key.is_some())
    })
    .await;
    publish(2).await.unwrap();
    calls.is_blocked.store(false, SeqCst);
    calls.expect(0..3).await;
    bus.stop().await.unwrap();
}
