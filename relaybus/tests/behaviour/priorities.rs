//! Priorities, tenants and rate limits under virtual time. The tests with real stores are in `tests/tests/features`.

use relaybus::clock::{Clock, VirtualClock};
use relaybus::event::Priority;
use relaybus::{
    BoxError, DispatcherOptions, Envelope, Error, Event, EventBatch, Handler, HandlerContext,
    MemoryStore, RelayBus,
};
use serde::{Deserialize, Serialize};

use crate::kit::*;

#[derive(Event, Serialize, Deserialize)]
#[event("mail.v1", priority = priority, tenant = tenant)]
struct Mail {
    priority: Priority,
    tenant: String,
}

fn mail(priority: Priority, tenant: &str) -> Mail {
    Mail {
        priority,
        tenant: tenant.to_owned(),
    }
}

fn without_scheduling() -> Probe {
    let store = Probe::new(MemoryStore::new());
    store.set_capabilities(|capabilities| capabilities.scheduling = false);
    store
}

#[tokio::test(start_paused = true)]
async fn a_handler_of_prioritized_events_needs_a_store_with_scheduling() {
    let send = Handler::new("send", async |_: Envelope<Mail>, _| {});
    let message: String = refusal(builder(without_scheduling()).handler(send));
    assert!(
        message.contains("`send`") && message.contains(".scheduling(true)"),
        "{message}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_low_priority_event_waits_only_about_a_minute_behind_a_high_priority_backlog() {
    let seen = Seen::<String>::default();
    let keep = seen.clone();
    let send = Handler::new("send", move |event: Envelope<Mail>, _| {
        keep.push(event.payload.tenant);
        pass(secs(1))
    });
    let bus = memory()
        .dispatcher(DispatcherOptions::default().concurrency(1))
        .handler(send)
        .build()
        .unwrap();
    bus.publish_detached(mail(Priority::Low, "low"))
        .await
        .unwrap();
    let backlog: EventBatch = (0..200).map(|_| mail(Priority::High, "high")).collect();
    bus.publish_all_detached(backlog).await.unwrap();
    bus.start().await.unwrap();
    seen.until(100).await;
    let place = seen.all().iter().position(|tenant| tenant == "low");
    assert!(matches!(place, Some(60..=80)), "{place:?}");
    bus.stop().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_suspected_poison_message_runs_alone_whatever_its_queue() {
    let (store, clock) = (MemoryStore::new(), VirtualClock::starting_at(start_time()));
    let seen = Seen::<String>::default();
    let keep = seen.clone();
    let send = Handler::new("send", move |event: Envelope<Mail>, _| {
        let keep = keep.clone();
        async move {
            keep.push(format!("start {}", event.payload.tenant));
            pass(secs(1)).await;
            keep.push(format!("end {}", event.payload.tenant));
        }
    });
    let bus = RelayBus::builder(store.clone())
        .clock(clock)
        .retry(soon(3))
        .handler(send)
        .build()
        .unwrap();
    bus.publish_detached(mail(Priority::Low, "poison"))
        .await
        .unwrap();
    for _ in 0..3 {
        assert_eq!(crash_with_everything(&store, clock.now(), "send").await, 1);
        pass(secs(31)).await;
    }
    for priority in [Priority::High, Priority::Normal, Priority::Low] {
        bus.publish_detached(mail(priority, "other")).await.unwrap();
    }
    bus.start().await.unwrap();
    seen.until(8).await;
    let (mut running, steps) = (0, seen.all());
    for (place, step) in steps.iter().enumerate() {
        if step == "start poison" {
            assert_eq!(
                (running, steps[place + 1].as_str()),
                (0, "end poison"),
                "{steps:?}"
            );
        }
        running += if step.starts_with("start") { 1 } else { -1 };
    }
    assert!(steps.contains(&"start poison".to_owned()));
    bus.stop().await.unwrap();
}

#[derive(Debug, thiserror::Error)]
#[error("the provider refused")]
struct Refused(#[source] Error);

#[tokio::test(start_paused = true)]
async fn a_rate_limit_pauses_the_handler_locally_if_the_store_lacks_scheduling_support() {
    let seen = Seen::<u32>::default();
    let keep = seen.clone();
    let send = Handler::new("send", move |_: Envelope<Note>, context: HandlerContext| {
        keep.push(context.attempt());
        let is_first: bool = keep.count() == 1;
        // The bus finds the rate limit in the error's source chain.
        let refused: BoxError = Refused(Error::rate_limited(secs(60))).into();
        async move { if is_first { Err(refused) } else { Ok(()) } }
    });
    let bus = builder(without_scheduling())
        .retry(soon(1))
        .handler(send)
        .build()
        .unwrap();
    bus.start().await.unwrap();
    bus.publish_detached(note("rejected")).await.unwrap();
    pass(secs(1)).await;
    bus.publish_detached(note("waits")).await.unwrap();
    pass(secs(58)).await;
    assert_eq!(seen.count(), 1);
    pass(secs(5)).await;
    assert_eq!(seen.all(), [1, 1, 1], "the limit used no attempt");
    bus.stop().await.unwrap();
}

#[relaybus::consumer(Placed, id = "batch", batch = 20, concurrency = 1)]
async fn call_sellers(events: &[Placed], served: relaybus::State<Seen<u32>>) -> relaybus::Result {
    if events.iter().any(|event| event.order_id == "busy") {
        return Err(Error::tenant_rate_limited(secs(3_600)));
    }
    for event in events {
        served.push(event.number);
    }
    Ok(())
}

#[relaybus::consumer(Placed, id = "single", concurrency = 1)]
async fn call_seller(event: &Placed, served: relaybus::State<Seen<u32>>) -> relaybus::Result {
    if event.number == 0 {
        return Err(Error::tenant_rate_limited(secs(3_600)));
    }
    served.push(event.number);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_tenants_rate_limit_holds_only_the_key_of_an_event_without_a_tenant() {
    for handlers in [
        relaybus::handlers![call_seller],
        relaybus::handlers![call_sellers],
    ] {
        let served = Seen::<u32>::default();
        let bus = memory()
            .handlers(handlers)
            .provide(served.clone())
            .build()
            .unwrap();
        let others = (1..=10).map(|number| placed(&number.to_string(), number));
        let events: EventBatch = [placed("busy", 0), placed("busy", 99)]
            .into_iter()
            .chain(others)
            .collect();
        bus.publish_all_detached(events).await.unwrap();
        bus.start().await.unwrap();
        pass(secs(60)).await;
        let mut numbers: Vec<u32> = served.all();
        numbers.sort_unstable();
        assert_eq!(numbers, Vec::from_iter(1..=10));
        assert!(deliveries(&bus).await.iter().all(|one| one.attempts == 0));
        bus.stop().await.unwrap();
    }
}
