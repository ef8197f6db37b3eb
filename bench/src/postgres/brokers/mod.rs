//! Routes from PostgreSQL to a broker, and the inbox the other way, each beside its limit.
//!
//! A route does the store's work and the client's. Where they share the cores its bound is the sum of
//! their times: that of a route whose transport does nothing, and that of the bare client.

mod counted;
#[cfg(feature = "kafka")]
pub(super) mod kafka;
#[cfg(feature = "nats")]
pub(super) mod nats;
#[cfg(feature = "rabbitmq")]
pub(super) mod rabbitmq;

use std::collections::BTreeMap;
use std::sync::Arc;

use relaybus::clock::{Clock, SystemClock};
use relaybus::event::OrderingKey;
use relaybus::store::{AppendBatch, EventStore, NewEvent};
use relaybus::transport::{Progress, Received, SendRequest, Transport};
use relaybus::{BoxError, DispatcherOptions, Envelope, Event, Handler, RelayBus, Route};
use relaybus_stores::PostgresStore;
use serde::{Deserialize, Serialize};
use sqlx::{ConnectOptions as _, Connection as _};

use super::report::{Goal, Report};
use super::server::Server;
use crate::effort::{Effort, Watch, rate_and_cpu, speedups};
use crate::figures::{Figure, alternating};
use crate::postgres::events::{HANDLER, event};
use counted::{Counted, NAME};

const DATABASE: &str = "bench_broker";
/// Messages that the bare client has unconfirmed, and requests that a route has.
const IN_FLIGHT: usize = 800;
/// Received events that are stored together.
const BATCH: usize = 500;
const SHAPES: [(&str, Option<usize>); 3] = [
    ("no keys", None),
    ("10 keys", Some(10)),
    ("1,000 keys", Some(1_000)),
];

/// A broker with one destination.
pub(super) trait Broker {
    const NAME: &'static str;
    /// Events of one measurement.
    const EVENTS: usize;
    /// The target for a route, relative to its bound.
    const SENDING: Goal = Goal::AtLeast(0.8);
    /// The target for receiving, relative to the inbox alone.
    const RECEIVING: Goal = Goal::None;

    /// Leaves the destination without messages, and gives its name.
    async fn empty(&mut self) -> Result<String, BoxError>;

    /// A transport in a group, which receives in batches of [`BATCH`] if it has that option.
    fn transport(&self) -> Result<Arc<dyn Transport>, BoxError>;

    /// The effort per event with which the client alone gets these events confirmed, encoded beforehand.
    async fn bare(&self, events: &[Envelope]) -> Result<Effort, BoxError>;

    /// Adds the results that only this broker has.
    async fn measure_more(
        &mut self,
        _server: &mut Server,
        _rounds: usize,
        _percent: usize,
        _report: &mut Report,
    ) -> Result<(), BoxError> {
        Ok(())
    }

    /// Deletes what it has made.
    async fn clean(&self) -> Result<(), BoxError>;
}

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct Placed {}

/// A route, or one of the measurements that it is compared with.
enum Side {
    NoOp,
    Route,
    Bare,
}

/// Each round's effort per event, by the name of the result.
#[derive(Default)]
struct Efforts(BTreeMap<String, Vec<Effort>>);

impl Efforts {
    fn add(&mut self, shape: &str, side: &str, effort: Effort) {
        self.0
            .entry(format!("{shape}: {side}"))
            .or_default()
            .push(effort);
    }

    fn of(&self, shape: &str, side: &str) -> &[Effort] {
        self.0
            .get(&format!("{shape}: {side}"))
            .map(Vec::as_slice)
            .unwrap_or_default()
    }
}

pub(super) async fn run<B: Broker>(
    mut broker: B,
    server: &mut Server,
    rounds: usize,
    percent: usize,
) -> Result<Report, BoxError> {
    let count = B::EVENTS * percent / 100;
    let mut efforts = Efforts::default();
    let usual = || DispatcherOptions::default().send_concurrency(IN_FLIGHT);
    // A broker that has just started is slow, which would lower the bound.
    let mut to = broker.empty().await?;
    broker.bare(&envelopes(count, None)).await?;
    for round in 0..rounds {
        for (shape, keys) in SHAPES {
            let events = envelopes(count, keys);
            for side in alternating(round, [Side::NoOp, Side::Route, Side::Bare]) {
                let (name, effort) = match side {
                    Side::NoOp => (
                        "no-op route",
                        send(server, None, &to, &events, usual()).await?,
                    ),
                    Side::Route => {
                        to = broker.empty().await?;
                        let transport = Some(broker.transport()?);
                        (
                            "route",
                            send(server, transport, &to, &events, usual()).await?,
                        )
                    }
                    Side::Bare => {
                        to = broker.empty().await?;
                        ("bare client", broker.bare(&events).await?)
                    }
                };
                efforts.add(shape, name, effort);
            }
            if keys == Some(10) {
                // NATS would drop these events as duplicates.
                to = broker.empty().await?;
                let (few, singly) = (&events[..count / 10], usual().send_run_length(1));
                let effort = send(server, Some(broker.transport()?), &to, few, singly).await?;
                efforts.add(shape, "one by one", effort);
            }
        }
        let events = envelopes(count, Some(1_000));
        to = broker.empty().await?;
        broker.bare(&events).await?;
        let sides = [
            ("from the broker", Some(broker.transport()?)),
            ("inbox alone", None),
        ];
        for (name, transport) in alternating(round, sides) {
            efforts.add(
                "receiving",
                name,
                receive(server, transport, &to, &events).await?,
            );
        }
    }
    let mut report = judge::<B>(&efforts);
    broker
        .measure_more(server, rounds, percent, &mut report)
        .await?;
    broker.clean().await?;
    server.drop(DATABASE).await?;
    Ok(report)
}

fn judge<B: Broker>(efforts: &Efforts) -> Report {
    let mut report = Report::new(B::NAME);
    for (name, rounds) in &efforts.0 {
        for figure in rate_and_cpu(name, rounds) {
            report.add(figure, Goal::None);
        }
    }
    let mut compare = |name: &str, ours: &[Effort], baseline: &[Effort], goal: Goal| {
        let [wall, cpu] = speedups(name, ours, baseline);
        report.add(wall, goal);
        report.add(cpu, Goal::None);
    };
    for (shape, _) in SHAPES {
        let [store, client, ours] =
            ["no-op route", "bare client", "route"].map(|side| efforts.of(shape, side));
        let bound = Vec::from_iter(store.iter().zip(client).map(|(store, client)| Effort {
            wall: store.wall + client.wall,
            cpu: store.cpu + client.cpu,
            ..Effort::default()
        }));
        compare(&format!("{shape}: route / bound"), ours, &bound, B::SENDING);
    }
    for (shape, side, baseline, goal) in [
        ("10 keys", "route", "one by one", Goal::AtLeast(5.0)),
        ("receiving", "from the broker", "inbox alone", B::RECEIVING),
    ] {
        let name = format!("{shape}: {side} / {baseline}");
        compare(
            &name,
            efforts.of(shape, side),
            efforts.of(shape, baseline),
            goal,
        );
    }
    let [inbox, ours] =
        ["inbox alone", "from the broker"].map(|side| efforts.of("receiving", side));
    let receiving = Figure::ratio(
        "receiving: from the broker / the lower of 20,000 and the inbox alone",
        ours.iter().map(|round| 1e6 / round.wall),
        inbox
            .iter()
            .map(|round| f64::min(1e6 / round.wall, 20_000.0)),
    );
    report.add(receiving, Goal::AtLeast(1.0));
    report
}

fn envelopes(count: usize, keys: Option<usize>) -> Vec<Envelope> {
    let now = SystemClock::default().now();
    let one = |number| {
        let mut envelope = Envelope::clone(&event(number, &Arc::default(), now).envelope);
        envelope.key =
            keys.and_then(|keys| OrderingKey::new(format!("key-{}", number % keys)).ok());
        envelope
    };
    (0..count).map(one).collect()
}

async fn fresh_store(server: &mut Server) -> Result<PostgresStore, BoxError> {
    server.fresh(DATABASE).await?;
    let store = PostgresStore::builder(server.url(DATABASE)).build()?;
    store.setup().await?;
    Ok(store)
}

/// The effort per event with which a route drains a backlog of these events.
async fn send(
    server: &mut Server,
    transport: Option<Arc<dyn Transport>>,
    to: &str,
    events: &[Envelope],
    options: DispatcherOptions,
) -> Result<Effort, BoxError> {
    let (store, route) = (
        fresh_store(server).await?,
        Route::to(NAME, to).event::<Placed>(),
    );
    let (handlers, now): (Arc<[_]>, _) =
        ([route.handler_id()?].into(), SystemClock::default().now());
    for some in events.chunks(1_000) {
        let some = some
            .iter()
            .map(|event| NewEvent::new(event.clone(), handlers.clone(), now));
        store
            .parts()
            .outbox
            .append_alone(&AppendBatch::new(some.collect(), now))
            .await?;
    }
    if let Some(transport) = &transport {
        // The first message pays for the connections.
        transport.connect().await?;
        transport
            .publish(SendRequest::new(to, &[&events[0]], &Progress::default()))
            .await?;
    }
    server.settle(DATABASE).await?;
    let counted = Counted::new(transport, events.len());
    let bus = RelayBus::builder(store)
        .transport(Arc::new(counted.clone()))
        .source("shop")
        .route(route)
        .dispatcher(options)
        .build()?;
    let mut connection = server.options(DATABASE)?.connect().await?;
    // One claim can take a whole keyed backlog, so timing only the sends would leave out the store's work.
    let watch = Watch::machine();
    bus.start().await?;
    counted.wait().await?;
    super::workers::empty(&mut connection).await?;
    let effort = watch.stop().each(events.len());
    connection.close().await?;
    bus.stop().await?;
    Ok(effort)
}

/// The effort per event with which these events are stored, from the broker or from memory. No handler runs.
async fn receive(
    server: &mut Server,
    transport: Option<Arc<dyn Transport>>,
    from: &str,
    events: &[Envelope],
) -> Result<Effort, BoxError> {
    let is_alone = transport.is_none();
    let counted = Counted::new(transport, events.len());
    let bus = receiver(fresh_store(server).await?, &counted, from).await?;
    if is_alone {
        for some in events.chunks(BATCH) {
            let batch = some.iter().map(|event| Received::new(event.clone(), from));
            counted.inbox().receive_all(batch.collect()).await?;
        }
    }
    let effort = counted.wait().await?;
    bus.stop().await?;
    Ok(effort)
}

/// Starts a bus that stores what it receives, and runs no handler.
async fn receiver(
    store: PostgresStore,
    counted: &Counted,
    from: &str,
) -> Result<RelayBus<PostgresStore>, BoxError> {
    let bus = RelayBus::builder(store)
        .transport(Arc::new(counted.clone()))
        .receive_from(NAME, [from])
        .handler(Handler::new(HANDLER, |_: Envelope<Placed>, _| {
            std::future::ready(())
        }))
        .dispatcher(DispatcherOptions::default().enabled(false))
        .build()?;
    bus.start().await?;
    Ok(bus)
}

fn address(variable: &str) -> Result<String, BoxError> {
    std::env::var(variable).map_err(|_| {
        format!("{variable} is not set: run the benchmarks with `cargo xtask bench`").into()
    })
}
