//! Routes from PostgreSQL to a broker, and the inbox the other way, each beside its limit.
//!
//! A route does the store's work and the client's. Where they share the cores its bound is the sum of
//! their times: that of a route whose transport does nothing, and that of the bare client.

mod counted;
#[cfg(feature = "kafka")]
pub(super) mod kafka;
#[cfg(feature = "rabbitmq")]
pub(super) mod rabbitmq;

use std::sync::Arc;
use std::time::Instant;

use relaybus::clock::{Clock, SystemClock};
use relaybus::event::OrderingKey;
use relaybus::store::{AppendBatch, EventStore, NewEvent};
use relaybus::transport::{Progress, Received, SendRequest, Transport};
use relaybus::{BoxError, DispatcherOptions, Envelope, Event, Handler, RelayBus, Route};
use relaybus_stores::PostgresStore;
use serde::{Deserialize, Serialize};

use super::report::{Goal, Report};
use super::server::Server;
use crate::figures::Figure;
use crate::postgres::events::{HANDLER, event};
use counted::{Counted, NAME};

const DATABASE: &str = "bench_broker";
/// Messages that the bare client has unconfirmed, and requests that a route has.
const IN_FLIGHT: usize = 800;
/// Received events that are stored together.
const BATCH: usize = 500;
const ORDERED: &str = "receiving a backlog";
const SHAPES: [(&str, Option<usize>); 3] = [
    ("no keys", None),
    ("10 keys", Some(10)),
    ("1,000 keys", Some(1_000)),
];

/// A transport, and the name of its mode.
type Mode = (&'static str, Arc<dyn Transport>);

/// A broker with one destination.
pub(super) trait Broker {
    const NAME: &'static str;
    /// Events of one measurement.
    const EVENTS: usize;

    /// Leaves the destination without messages, and gives its name.
    async fn empty(&mut self) -> Result<String, BoxError>;

    /// A transport in a group, which receives in batches of [`BATCH`].
    fn transport(&self) -> Result<Arc<dyn Transport>, BoxError>;

    /// Transports that receive the same destination in groups of their own, each with the name of its ordered mode.
    fn ordered_transports(&self) -> Result<Vec<Mode>, BoxError> {
        Ok(Vec::new())
    }

    /// The rate at which the client alone gets these events confirmed, encoded beforehand.
    async fn bare(&self, events: &[Envelope]) -> Result<f64, BoxError>;

    /// Deletes what it has made.
    async fn clean(&self) -> Result<(), BoxError>;
}

#[derive(Event, Serialize, Deserialize)]
#[event("order.placed.v1")]
struct Placed {}

/// Rates of each round, by what was measured.
#[derive(Default)]
struct Rates(Vec<(String, f64)>);

impl Rates {
    fn add(&mut self, shape: &str, side: &str, rate: f64) {
        self.0.push((format!("{shape}: {side}"), rate));
    }

    /// Reports the median, and gives it.
    fn tell(&self, report: &mut Report, shape: &str, side: &str) -> f64 {
        let name = format!("{shape}: {side}");
        let mut rates: Vec<f64> = self
            .0
            .iter()
            .filter(|one| one.0 == name)
            .map(|one| one.1)
            .collect();
        let samples: Vec<f64> = rates.clone();
        rates.sort_by(f64::total_cmp);
        let median = rates.get(rates.len() / 2).copied().unwrap_or_default();
        report.add(
            Figure::rate(&name, median).with_samples(samples),
            Goal::None,
        );
        median
    }
}

pub(super) async fn run<B: Broker>(
    mut broker: B,
    server: &mut Server,
    rounds: usize,
    percent: usize,
) -> Result<Report, BoxError> {
    let count = B::EVENTS * percent / 100;
    let mut rates = Rates::default();
    let usual = || DispatcherOptions::default().send_concurrency(IN_FLIGHT);
    // A broker that has just started is slow, which would lower the bound.
    let mut to = broker.empty().await?;
    broker.bare(&envelopes(count, None)).await?;
    for _ in 0..rounds {
        let (few, singly) = (envelopes(count / 10, Some(10)), usual().send_run_length(1));
        rates.add(
            "10 keys",
            "one by one",
            send(server, Some(broker.transport()?), &to, &few, singly).await?,
        );
        for (shape, keys) in SHAPES {
            let events = envelopes(count, keys);
            broker.empty().await?;
            rates.add(
                shape,
                "no-op route",
                send(server, None, &to, &events, usual()).await?,
            );
            rates.add(shape, "bare client", broker.bare(&events).await?);
            to = broker.empty().await?;
            rates.add(
                shape,
                "route",
                send(server, Some(broker.transport()?), &to, &events, usual()).await?,
            );
        }
        // What the last route has sent.
        let events = envelopes(count, Some(1_000));
        rates.add(
            "receiving",
            "from the broker",
            receive(server, Some(broker.transport()?), &to, &events).await?,
        );
        rates.add(
            "receiving",
            "inbox alone",
            receive(server, None, &to, &events).await?,
        );
    }
    ordered_modes(&broker, server, &to, count / 4, rounds, &mut rates).await?;
    broker.clean().await?;
    server.drop(DATABASE).await?;
    Ok(judge(B::NAME, &rates))
}

/// Receives the same backlog in each ordered mode, and in the default mode that they are compared with.
async fn ordered_modes<B: Broker>(
    broker: &B,
    server: &mut Server,
    from: &str,
    count: usize,
    rounds: usize,
    rates: &mut Rates,
) -> Result<(), BoxError> {
    let modes = broker.ordered_transports()?;
    if modes.is_empty() {
        return Ok(());
    }
    for (_, declaring) in modes {
        declaring
            .subscribe(&[from.to_owned()], Counted::new(None, 0).inbox())
            .await?;
        declaring.close().await?;
    }
    for _ in 0..rounds {
        let events: Vec<Envelope> = envelopes(count, Some(1_000));
        broker.bare(&events).await?;
        for (mode, transport) in broker.ordered_transports()? {
            rates.add(
                ORDERED,
                mode,
                receive(server, Some(transport), from, &events).await?,
            );
        }
    }
    Ok(())
}

fn judge(group: &'static str, rates: &Rates) -> Report {
    let mut report = Report::new(group);
    for (shape, keys) in SHAPES {
        let [store, client, ours] = ["no-op route", "bare client", "route"]
            .map(|side| rates.tell(&mut report, shape, side));
        let bound = 1.0 / (1.0 / store + 1.0 / client);
        report.figure(
            &format!("{shape}: route / bound"),
            ours / bound,
            "ratio",
            Goal::AtLeast(0.8),
        );
        if keys == Some(10) {
            let singly = rates.tell(&mut report, shape, "one by one");
            report.figure(
                &format!("{shape}: route / one by one"),
                ours / singly,
                "ratio",
                Goal::AtLeast(5.0),
            );
        }
    }
    let [inbox, ours] =
        ["inbox alone", "from the broker"].map(|side| rates.tell(&mut report, "receiving", side));
    let name = "receiving: from the broker / the lower of 20,000 and the inbox alone";
    report.figure(
        name,
        ours / inbox.min(20_000.0),
        "ratio",
        Goal::AtLeast(1.0),
    );
    if rates.0.iter().any(|(name, _)| name.starts_with(ORDERED)) {
        let usual: f64 = rates.tell(&mut report, ORDERED, "default");
        for (mode, goal) in [
            ("ordered", Goal::None),
            ("ordered_batches", Goal::AtLeast(0.5)),
        ] {
            let rate: f64 = rates.tell(&mut report, ORDERED, mode);
            report.figure(
                &format!("{ORDERED}: {mode} / default"),
                rate / usual,
                "ratio",
                goal,
            );
        }
    }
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

/// The rate at which a route works off a backlog of these events.
async fn send(
    server: &mut Server,
    transport: Option<Arc<dyn Transport>>,
    to: &str,
    events: &[Envelope],
    options: DispatcherOptions,
) -> Result<f64, BoxError> {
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
        .route(route)
        .dispatcher(options)
        .build()?;
    bus.start().await?;
    let rate = counted.rate().await?;
    bus.stop().await?;
    Ok(rate)
}

/// The rate at which these events are stored, from the broker or from memory. No handler runs.
async fn receive(
    server: &mut Server,
    transport: Option<Arc<dyn Transport>>,
    from: &str,
    events: &[Envelope],
) -> Result<f64, BoxError> {
    let is_alone = transport.is_none();
    let counted = Counted::new(transport, events.len());
    let bus = RelayBus::builder(fresh_store(server).await?)
        .transport(Arc::new(counted.clone()))
        .receive_from(NAME, [from])
        .handler(Handler::new(HANDLER, |_: Envelope<Placed>, _| {
            std::future::ready(())
        }))
        .dispatcher(DispatcherOptions::default().enabled(false))
        .build()?;
    bus.start().await?;
    if is_alone {
        for some in events.chunks(BATCH) {
            let batch = some.iter().map(|event| Received::new(event.clone(), from));
            counted.inbox().receive_all(batch.collect()).await?;
        }
    }
    let rate = counted.rate().await?;
    bus.stop().await?;
    Ok(rate)
}

fn rate_since(began: Instant, count: usize) -> f64 {
    count as f64 / began.elapsed().as_secs_f64()
}

fn address(variable: &str) -> Result<String, BoxError> {
    std::env::var(variable).map_err(|_| {
        format!("{variable} is not set: run the benchmarks with `cargo xtask bench`").into()
    })
}
