//! Routes whose transport sends a whole run in one request. Confirmed events are not sent again,
//! and the rest keep their order.

use std::sync::Arc;

use relaybus::bus::RelayBusBuilder;
use relaybus::observe::{Observer, TransportSent};
use relaybus::store::DeliveryStatus;
use relaybus::{DispatcherOptions, Error, MemoryStore, RelayBus, Route};

use crate::kit::{
    Broker, Note, Placed, Probe, Seen, builder, deliveries, memory, ms, note, pass, placed, secs,
};

fn refused(retryable: bool) -> Error {
    Error::Transport {
        message: "the broker refused it".to_owned(),
        code: "RELAYBUS_TRANSPORT",
        retryable,
        source: None,
    }
}

/// Starts a bus with a backlog of `count` events of one key to send.
async fn sending(
    bus: RelayBusBuilder<MemoryStore>,
    broker: &Broker,
    count: u32,
) -> RelayBus<MemoryStore> {
    let route = Route::to("kafka", "orders")
        .event::<Placed>()
        .on_dead(relaybus::OnDead::Release);
    let bus = bus.transport(broker.shared()).route(route).build().unwrap();
    for number in 0..count {
        bus.publish_detached(placed("a", number)).await.unwrap();
    }
    bus.start().await.unwrap();
    bus
}

fn numbers(broker: &Broker) -> Vec<u32> {
    let number = |text: &str| serde_json::from_str::<Placed>(text).unwrap().number;
    broker
        .sent()
        .all()
        .iter()
        .map(|(_, event)| number(event.payload.as_str()))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_transport_that_supports_batches_gets_up_to_ninety_events_of_a_key_per_request() {
    for (broker, requests) in [
        (Broker::new("kafka").taking_runs(), vec![90, 90, 20]),
        (Broker::new("kafka"), vec![1; 200]),
    ] {
        let bus = sending(memory(), &broker, 200).await;
        pass(ms(100)).await;
        assert_eq!(broker.requests(), requests);
        assert_eq!(numbers(&broker), Vec::from_iter(0..200));
        assert_eq!(deliveries(&bus).await.len(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_request_counts_an_attempt_only_for_the_first_unconfirmed_event() {
    let faults: [(fn(&Broker), _); 3] = [
        (|broker| broker.refuse(refused(true)), ms(20)),
        (Broker::panic, ms(20)),
        (Broker::hang, secs(30) + ms(20)),
    ];
    for (fault, ended) in faults {
        for confirmed in 0..4 {
            let broker = Broker::new("kafka").taking_runs();
            broker.confirm(confirmed);
            fault(&broker);
            let bus = sending(memory(), &broker, 4).await;
            pass(ended).await;
            let left = deliveries(&bus).await;
            let attempts: Vec<u32> = left.iter().map(|one| one.attempts).collect();
            assert_eq!(attempts, [1, 0, 0, 0][..4 - confirmed]);
            pass(secs(5)).await;
            assert_eq!(numbers(&broker), [0, 1, 2, 3]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn sending_a_backlog_does_not_stall_when_completions_are_written_one_at_a_time() {
    let broker = Broker::new("kafka").taking_runs();
    let one_by_one = DispatcherOptions::default().completion_window(ms(0));
    let _bus = sending(memory().dispatcher(one_by_one), &broker, 300).await;
    pass(ms(100)).await;
    assert_eq!(broker.sent().count(), 300);
}

#[tokio::test(start_paused = true)]
async fn a_route_claims_at_most_one_run_per_slot_at_a_time() {
    let (store, broker) = (
        Probe::new(MemoryStore::new()),
        Broker::new("kafka").taking_runs(),
    );
    let bus = builder(store.clone())
        .dispatcher(
            DispatcherOptions::default()
                .send_concurrency(2)
                .send_run_length(4_000),
        )
        .transport(broker.shared())
        .route(Route::to("kafka", "orders").event::<Placed>())
        .build()
        .unwrap();
    let events = (0..24_000).map(|number| placed(&format!("k{}", number % 6), number));
    bus.publish_all_detached(events.collect::<relaybus::EventBatch>())
        .await
        .unwrap();
    bus.start().await.unwrap();
    broker.sent().until(24_000).await;
    let mut held = 0;
    for take in store.takes().all() {
        held = held + take.claimed - take.completed;
        assert!(held <= 8_000, "{held} are more than two runs");
    }
}

#[tokio::test(start_paused = true)]
async fn a_hung_destination_does_not_take_every_slot() {
    let broker = Broker::new("kafka");
    (0..8).for_each(|_| broker.hang());
    let bus = memory()
        .dispatcher(DispatcherOptions::default().send_concurrency(8))
        .route(Route::to("kafka", "notes").event::<Note>());
    let bus = sending(bus, &broker, 0).await;
    for _ in 0..8 {
        bus.publish_detached(note("n")).await.unwrap();
    }
    pass(secs(5)).await;
    assert_eq!(broker.attempts().count(), 4);
}

struct Confirmed(Seen<bool>);

impl Observer for Confirmed {
    fn transport_sent(&self, report: &TransportSent<'_>) {
        self.0.push(report.error.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_rejected_event_of_a_sent_batch_is_dead_lettered() {
    let (broker, told) = (Broker::new("kafka").taking_runs(), Seen::default());
    broker.confirm(1);
    broker.refuse(refused(false));
    let bus = sending(
        memory().observer(Arc::new(Confirmed(told.clone()))),
        &broker,
        3,
    )
    .await;
    pass(ms(100)).await;
    assert_eq!(numbers(&broker), [0, 2]);
    assert_eq!(told.all(), [true, false, false, true]);
    let left: Vec<_> = deliveries(&bus)
        .await
        .iter()
        .map(|one| one.status)
        .collect();
    assert_eq!(left, [DeliveryStatus::Dead]);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_completes_confirmed_events_and_releases_the_rest() {
    let (store, broker) = (MemoryStore::new(), Broker::new("kafka").taking_runs());
    let onlooker = builder(store.clone()).build().unwrap();
    broker.confirm(2);
    broker.hang();
    let bus = sending(builder(store.clone()), &broker, 5).await;
    broker.attempts().until(3).await;
    assert!(bus.stop().await.unwrap().graceful);
    let attempts: Vec<u32> = deliveries(&onlooker)
        .await
        .iter()
        .map(|one| one.attempts)
        .collect();
    assert_eq!(attempts, [0, 0, 0]);
    let _next = sending(builder(store), &broker, 0).await;
    pass(ms(100)).await;
    assert_eq!(numbers(&broker), [0, 1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_hung_broker_does_not_delay_sends_to_other_brokers() {
    let (hanging, working) = (Broker::new("kafka"), Broker::new("rabbitmq"));
    hanging.hang();
    let bus = memory()
        .dispatcher(
            DispatcherOptions::default()
                .send_concurrency(1)
                .bytes_in_flight(1),
        )
        .transport(working.shared())
        .route(Route::to("rabbitmq", "orders").event::<Placed>());
    let _bus = sending(bus, &hanging, 5).await;
    pass(ms(100)).await;
    assert_eq!((hanging.sent().count(), working.sent().count()), (0, 5));
}
