//! A bus with several sessions enforces concurrency limits and per-key order across all of them.

use relaybus::{DispatcherOptions, Envelope, Handler, MemoryStore};

use crate::kit::{
    Fault, Note, Placed, Probe, Seen, builder, deliveries, memory, ms, note, pass, placed, refusal,
    secs,
};

fn sessions(count: usize) -> DispatcherOptions {
    DispatcherOptions::default().sessions(count)
}

#[tokio::test(start_paused = true)]
async fn concurrency_limits_apply_across_all_sessions() {
    for (own_limit, at_once) in [(1, 1), (2, 2), (7, 7), (100, 10)] {
        let seen: Seen = Seen::default();
        let started = seen.clone();
        let endless = Handler::new("endless", move |event: Envelope<Note>, _| {
            started.push(event.payload.text);
            std::future::pending::<()>()
        });
        let bus = memory()
            .dispatcher(sessions(3))
            .handler(endless.concurrency(own_limit))
            .build()
            .unwrap();
        bus.start().await.unwrap();
        pass(ms(100)).await;
        for _ in 0..30 {
            bus.publish_detached(note("n")).await.unwrap();
        }
        pass(ms(100)).await;
        assert_eq!(seen.count(), at_once, "each session is woken");
        pass(secs(40)).await;
        assert_eq!(seen.count(), at_once);
        assert_eq!(bus.health().await.overdue.len(), at_once);
        assert!(bus.stop().await.unwrap().graceful);
    }
}

#[tokio::test(start_paused = true)]
async fn events_of_a_key_stay_ordered_when_a_bus_has_several_sessions() {
    let seen: Seen<Placed> = Seen::default();
    let ended = seen.clone();
    let slow = Handler::new("slow", move |event: Envelope<Placed>, _| {
        let ended = ended.clone();
        async move {
            pass(ms(u64::from(event.payload.number * 5 % 11))).await;
            ended.push(event.payload);
        }
    });
    let bus = memory()
        .dispatcher(sessions(4).run_length(2))
        .handler(slow)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    for number in 0..210 {
        bus.publish_detached(placed(&format!("k{}", number % 7), number))
            .await
            .unwrap();
    }
    seen.until(210).await;
    let mut handled = seen.all();
    handled.sort_by_key(|event| event.order_id.clone());
    assert!(handled.is_sorted_by(|a, b| (&a.order_id, a.number) < (&b.order_id, b.number)));
}

/// A handler that processes one event at a time and takes one second for each.
fn slow(id: &str, seen: &Seen) -> Handler {
    let seen = seen.clone();
    let handler = Handler::new(id, move |event: Envelope<Note>, _| {
        seen.push(event.payload.text);
        pass(secs(1))
    });
    handler.concurrency(1)
}

#[tokio::test(start_paused = true)]
async fn sessions_of_one_bus_do_not_take_each_other_over_after_a_long_outage() {
    let (store, seen) = (Probe::new(MemoryStore::new()), Seen::default());
    let bus = builder(store.clone()).dispatcher(sessions(2).concurrency(2));
    let bus = bus
        .handler(slow("a", &seen))
        .handler(slow("b", &seen))
        .build()
        .unwrap();
    bus.publish_detached(note("n")).await.unwrap();
    bus.start().await.unwrap();
    pass(ms(100)).await;
    assert_eq!(seen.count(), 2, "each handler is in another session");
    store.always("turn", Fault::Fail);
    pass(secs(100)).await;
    assert_eq!(deliveries(&bus).await.len(), 2);
    store.heal("turn");
    pass(secs(100)).await;
    assert_eq!((seen.count(), deliveries(&bus).await.len()), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn a_bus_is_not_ready_while_one_of_its_sessions_cannot_open() {
    let (store, seen) = (Probe::new(MemoryStore::new()), Seen::default());
    let bus = builder(store.clone()).dispatcher(sessions(2));
    let bus = bus
        .handler(slow("a", &seen))
        .handler(slow("b", &seen))
        .build()
        .unwrap();
    bus.start().await.unwrap();
    pass(ms(100)).await;
    store.always("open_session", Fault::Fail);
    store.once("turn", Fault::SessionLost);
    for _ in 0..20 {
        bus.wake();
        pass(ms(70)).await;
        assert!(!bus.is_ready());
    }
    store.heal("open_session");
    pass(secs(2)).await;
    assert!(bus.is_ready());
}

#[test]
fn the_session_count_must_be_between_one_and_the_number_of_slots() {
    let refused = |count| refusal(memory().dispatcher(sessions(count)));
    assert!(refused(11).contains("`sessions` is 11, expected at most 10"));
    assert!(refused(0).contains("`sessions` is 0, expected at least 1"));
}
