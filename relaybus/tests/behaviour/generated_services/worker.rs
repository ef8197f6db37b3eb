//! Runs a service's traffic on a real bus, and records the calls.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use relaybus::bus::RelayBusBuilder;
use relaybus::clock::{Clock, VirtualClock};
use relaybus::transport::{Inbox, Route, SendRequest, Transport};
use relaybus::{
    DispatcherOptions, Envelope, Error, Event, EventBatch, Handler, MemoryStore, RelayBus, Result,
    RetryPolicy,
};
use serde::{Deserialize, Serialize};

use super::quiet::MAX_QUIET;
use super::service::{Consumer, Delivery, Kind, RETRY_DELAY, STREAMS, Service};
use crate::kit::{Fault, Probe, builder, deliveries, pass, secs, soon_or_fail, start_time};

#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) start: Duration,
    pub(super) end: Duration,
}

/// Runs the service until `end`, or until its traffic is handled. Returns the calls of each delivery, and the number of claims.
#[tokio::main(flavor = "current_thread", start_paused = true)]
pub(super) async fn run(
    service: &Service,
    traffic: &[Delivery],
    end: Option<Duration>,
) -> (Vec<Vec<Call>>, usize) {
    let recorder = Arc::new(Recorder {
        clock: VirtualClock::starting_at(start_time()),
        traffic: traffic.to_vec(),
        calls: Mutex::new(vec![Vec::new(); traffic.len()]),
    });
    let bus = bus(service, &recorder);
    bus.start().await.unwrap();
    let mut traffic = traffic.to_vec();
    traffic.sort_by_key(|one| one.published);
    for burst in traffic.chunk_by(|one, next| one.published == next.published) {
        pass(
            burst[0]
                .published
                .saturating_sub(recorder.clock.monotonic()),
        )
        .await;
        let mut events = EventBatch::new();
        for event in burst.chunk_by(|one, next| one.event == next.event) {
            (TYPES[service.consumers[event[0].consumer].stream].push)(&mut events, &event[0]);
        }
        bus.publish_all_detached(events).await.unwrap();
    }
    pass(
        end.unwrap_or_default()
            .saturating_sub(recorder.clock.monotonic()),
    )
    .await;
    soon_or_fail(async {
        while end.is_none() && !deliveries(&bus).await.is_empty() {
            pass(secs(5)).await;
        }
    })
    .await;
    bus.stop().await.unwrap();
    let cycles = bus.store().takes().all();
    let claims = cycles.iter().filter(|one| one.claim.is_some()).count();
    (recorder.calls.lock().unwrap().clone(), claims)
}

fn bus(service: &Service, recorder: &Arc<Recorder>) -> RelayBus<Probe> {
    let store = Probe::new(MemoryStore::new());
    for call in ["turn", "settle", "begin", "complete_in"] {
        store.always(call, Fault::Delay(service.latency));
    }
    if service.wakes_by_name {
        store.always("wake by name", Fault::Fail);
    }
    let options = DispatcherOptions::default()
        .concurrency(service.slots)
        .send_concurrency(service.slots)
        .run_length(service.run_length)
        .poll_interval(service.poll);
    let mut bus = builder(store)
        .dispatcher(options)
        .reports(false)
        .retry(RetryPolicy {
            initial_delay: RETRY_DELAY,
            ..RetryPolicy::default()
        })
        .transport(recorder.clone());
    for (index, one) in service.consumers.iter().enumerate() {
        bus = (TYPES[one.stream].consume)(bus, index, *one, recorder.clone());
    }
    bus.build().unwrap()
}

type Builder = RelayBusBuilder<Probe>;

/// The operations that depend on a stream's event type.
struct Type {
    push: fn(&mut EventBatch, &Delivery),
    consume: fn(Builder, usize, Consumer, Arc<Recorder>) -> Builder,
}

macro_rules! types {
    ($($name:literal),*) => {[$({
        #[derive(Event, Serialize, Deserialize)]
        #[event($name, key = key)]
        struct Numbered {
            event: usize,
            key: Option<u32>,
        }
        Type {
            push: |events, &Delivery { event, key, .. }| events.push(&Numbered { event, key }),
            consume: |bus, index, consumer, recorder| consume(bus, index, consumer, recorder, |one: &Numbered| one.event),
        }
    }),*]};
}

const TYPES: [Type; STREAMS + MAX_QUIET] = types![
    "a.v1", "b.v1", "c.v1", "d.v1", "e.v1", "f.v1", "a2.v1", "b2.v1", "c2.v1", "d2.v1", "e2.v1",
    "f2.v1", "a3.v1", "b3.v1", "c3.v1", "d3.v1", "e3.v1", "f3.v1", "a4.v1", "b4.v1", "c4.v1",
    "d4.v1", "e4.v1", "f4.v1", "a5.v1", "b5.v1", "c5.v1", "d5.v1", "e5.v1", "f5.v1", "a6.v1",
    "b6.v1", "c6.v1", "d6.v1", "e6.v1", "f6.v1"
];

fn consume<E: Event>(
    bus: Builder,
    index: usize,
    consumer: Consumer,
    recorder: Arc<Recorder>,
    number: fn(&E) -> usize,
) -> Builder {
    let id = format!("consumer{index}");
    let call = move |event: Envelope<E>| {
        let (recorder, event) = (recorder.clone(), number(&event.payload));
        Box::pin(async move { recorder.call(event, index).await })
    };
    let handler = match consumer.kind {
        Kind::Route => return bus.route(Route::to("broker", index.to_string()).event::<E>()),
        Kind::Plain => Handler::new(id, move |event, _| call(event)),
        Kind::Transactional => Handler::transactional(id, move |event, _, _| call(event)),
        Kind::Batch(size) => Handler::transactional(id, move |event, _, _| call(event)).batch(size),
    };
    bus.handler(
        consumer
            .concurrency
            .into_iter()
            .fold(handler, Handler::concurrency),
    )
}

/// Simulates and records every handler call. It also acts as the broker for the routes.
#[derive(Debug)]
struct Recorder {
    clock: VirtualClock,
    traffic: Vec<Delivery>,
    calls: Mutex<Vec<Vec<Call>>>,
}

impl Recorder {
    async fn call(&self, event: usize, consumer: usize) -> Result {
        let id = |one: &Delivery| (one.event, one.consumer);
        let index = self
            .traffic
            .binary_search_by_key(&(event, consumer), id)
            .unwrap();
        let start = self.clock.monotonic();
        pass(self.traffic[index].call).await;
        let (end, calls) = (
            self.clock.monotonic(),
            &mut self.calls.lock().unwrap()[index],
        );
        calls.push(Call { start, end });
        if self.traffic[index].fails_once && calls.len() == 1 {
            let source = "the provider is busy".into();
            return Err(Error::Handler { source });
        }
        Ok(())
    }
}

impl Transport for Recorder {
    fn name(&self) -> &str {
        "broker"
    }

    fn publish<'a>(&'a self, request: SendRequest<'a>) -> BoxFuture<'a, Result> {
        let payload: serde_json::Value =
            serde_json::from_str(request.events[0].payload.as_str()).unwrap();
        let event = payload["event"].as_u64().unwrap() as usize;
        Box::pin(self.call(event, request.destination.parse().unwrap()))
    }

    fn subscribe<'a>(&'a self, _: &'a [String], _: Inbox) -> BoxFuture<'a, Result> {
        self.connect()
    }

    fn is_ready(&self) -> bool {
        true
    }

    fn close(&self) -> BoxFuture<'_, Result> {
        Box::pin(async { Ok(()) })
    }

    fn force_close(&self) {}
}
