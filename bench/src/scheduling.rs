//! Priorities and tenants: what they cost in a drain, and how long a mail waits behind a backlog.
//!
//! Each worker is a bus with its own store object and connections. All of them run in this process.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use relaybus::event::Priority;
use relaybus::store::{AnyStore, EventStore};
use relaybus::{
    BoxError, DispatcherOptions, Envelope, Error, Event, EventBatch, Handler, RelayBus,
};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use crate::figures::{Figure, Outcome, alternating};

const POLL: Duration = Duration::from_millis(200);
/// The tenant that has the backlog.
const BIG: &str = "big";

/// A database that a group can empty and open.
pub(crate) trait Database {
    /// The number of events in a drain.
    const EVENTS: usize;

    async fn empty(&mut self) -> Result<(), BoxError>;

    async fn open(&self, scheduling: bool) -> Result<AnyStore, BoxError>;
}

#[derive(Event, Serialize, Deserialize)]
#[event("bench.mail.v1", priority = priority, tenant = tenant)]
struct Mail {
    priority: Priority,
    tenant: String,
}

/// The baseline: the same type and payload, without a priority or a tenant.
#[derive(Event, Serialize, Deserialize)]
#[event("bench.mail.v1")]
struct PlainMail(Mail);

fn mail(priority: Priority, tenant: impl ToString) -> Mail {
    Mail {
        priority,
        tenant: tenant.to_string(),
    }
}

#[derive(Clone, Copy)]
struct Drain {
    workers: usize,
    concurrency: usize,
    tenants: usize,
    /// Each event has its tenant as an ordering key.
    is_keyed: bool,
}

const DRAINS: [Drain; 5] = [
    Drain::new(1, 10, 1),
    Drain::new(1, 10, 100),
    Drain::new(1, 200, 100),
    Drain::new(4, 10, 100),
    Drain {
        is_keyed: true,
        ..Drain::new(1, 10, 100)
    },
];

pub(crate) async fn measure<D: Database>(mut database: D, smoke: bool) -> Outcome {
    let (rounds, events, backlog): (usize, usize, usize) = if smoke {
        (1, 50, 1_000)
    } else {
        (5, D::EVENTS, 200_000)
    };
    let mut figures: Vec<Figure> = Vec::new();
    // These come first, while the process has no freed memory that could hide growth.
    for size in [backlog / 10, backlog] {
        figures.extend(
            behind_a_backlog(&mut database, size, if smoke { 1 } else { 9 }, events).await?,
        );
    }
    for drain in &DRAINS[if smoke { 3 } else { 0 }..] {
        let (mut off, mut on) = (Vec::new(), Vec::new());
        for round in 0..rounds {
            for (scheduling, rates) in alternating(round, [(false, &mut off), (true, &mut on)]) {
                rates.push(drain.rate(&mut database, scheduling, events).await?);
            }
        }
        let name = drain.name();
        figures.extend([
            Figure::median(&format!("{name}: off"), off.clone(), "per second"),
            Figure::median(&format!("{name}: on"), on.clone(), "per second"),
            Figure::ratio(&format!("{name}: on / off"), on, off),
        ]);
    }
    database.empty().await?;
    Ok(figures)
}

fn bus(
    store: AnyStore,
    options: DispatcherOptions,
    handler: Handler,
) -> relaybus::Result<RelayBus> {
    RelayBus::builder(store)
        .dispatcher(options.poll_interval(POLL))
        .handler(handler)
        .build()
}

async fn fill<E: Event>(
    bus: &RelayBus,
    count: usize,
    event: impl Fn(usize) -> E,
) -> Result<(), BoxError> {
    for first in (0..count).step_by(1_000) {
        let batch: EventBatch = (first..count.min(first + 1_000)).map(&event).collect();
        bus.publish_all_detached(batch).await?;
    }
    Ok(())
}

/// The same type again, with its tenant as an ordering key.
#[derive(Event, Serialize, Deserialize)]
#[event("bench.mail.v1", key = 0.tenant)]
struct KeyedMail(Mail);

impl Drain {
    const fn new(workers: usize, concurrency: usize, tenants: usize) -> Self {
        Self {
            workers,
            concurrency,
            tenants,
            is_keyed: false,
        }
    }

    fn name(self) -> String {
        let what: &str = if self.is_keyed { "keys" } else { "tenants" };
        format!(
            "{} x {}, {} {what}",
            self.workers, self.concurrency, self.tenants
        )
    }

    /// Events per second, from the first call of the handler to the last.
    async fn rate(
        self,
        database: &mut impl Database,
        scheduling: bool,
        count: usize,
    ) -> Result<f64, BoxError> {
        database.empty().await?;
        let (calls, (ends, mut times)) = (
            Arc::new(AtomicUsize::new(0)),
            mpsc::unbounded_channel::<Instant>(),
        );
        let call = move || {
            let number: usize = calls.fetch_add(1, Ordering::Relaxed) + 1;
            if number == 1 || number == count {
                _ = ends.send(Instant::now());
            }
            std::future::ready(())
        };
        let store: AnyStore = database.open(scheduling).await?;
        store.setup().await?;
        let next = |number: usize| mail(Priority::Normal, number % self.tenants);
        match (self.is_keyed, scheduling) {
            (true, _) => publish(store, count, |number| KeyedMail(next(number))).await?,
            (false, true) => publish(store, count, next).await?,
            (false, false) => publish(store, count, |number| PlainMail(next(number))).await?,
        }
        let mut workers: Vec<RelayBus> = Vec::new();
        for _ in 0..self.workers {
            let call = call.clone();
            let handler: Handler = if scheduling {
                Handler::new("send", move |_: Envelope<Mail>, _| call())
            } else {
                Handler::new("send", move |_: Envelope<PlainMail>, _| call())
            };
            let options = DispatcherOptions::default().concurrency(self.concurrency);
            workers.push(bus(database.open(scheduling).await?, options, handler)?);
        }
        for started in futures_util::future::join_all(workers.iter().map(RelayBus::start)).await {
            started?;
        }
        let (first, last) = times
            .recv()
            .await
            .zip(times.recv().await)
            .ok_or("the workers stopped")?;
        for worker in workers {
            worker.stop().await?;
        }
        Ok(count as f64 / (last - first).as_secs_f64())
    }
}

/// A bus that stores deliveries and does not run them.
fn publisher<E: Event>(store: AnyStore) -> relaybus::Result<RelayBus> {
    bus(
        store,
        DispatcherOptions::default().enabled(false),
        Handler::new("send", async |_: Envelope<E>, _| {}),
    )
}

async fn publish<E: Event>(
    store: AnyStore,
    count: usize,
    event: impl Fn(usize) -> E,
) -> Result<(), BoxError> {
    let bus: RelayBus = publisher::<E>(store)?;
    fill(&bus, count, event).await?;
    bus.stop().await?;
    Ok(())
}

/// One worker at concurrency 10 works on one tenant's backlog, whose mails take 20 ms each.
async fn behind_a_backlog(
    database: &mut impl Database,
    size: usize,
    rounds: usize,
    events: usize,
) -> Outcome {
    database.empty().await?;
    let store: AnyStore = database.open(true).await?;
    store.setup().await?;
    let sender: RelayBus = publisher::<Mail>(store)?;
    fill(&sender, size, |_| mail(Priority::Normal, BIG)).await?;

    let (sent, is_limited) = (
        Arc::new(AtomicUsize::new(0)),
        Arc::new(AtomicBool::new(false)),
    );
    let (starts, mut started) = mpsc::unbounded_channel::<(Instant, usize)>();
    let (count, limit) = (Arc::clone(&sent), Arc::clone(&is_limited));
    let send = Handler::new("send", move |event: Envelope<Mail>, _| {
        let (count, limit, starts) = (Arc::clone(&count), Arc::clone(&limit), starts.clone());
        async move {
            if event.payload.tenant != BIG {
                _ = starts.send((Instant::now(), count.load(Ordering::Relaxed)));
            } else if limit.load(Ordering::Relaxed) {
                return Err(Error::tenant_rate_limited(Duration::from_secs(3_600)));
            } else {
                count.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            Ok(())
        }
    });
    let worker: RelayBus = bus(
        database.open(true).await?,
        DispatcherOptions::default().concurrency(10),
        send,
    )?;
    worker.start().await?;
    let (mut polls, mut overtaken): (Vec<f64>, Vec<f64>) = (Vec::new(), Vec::new());
    for round in 0..rounds {
        // Each round begins at another point of the poll interval.
        tokio::time::sleep(POLL + POLL.mul_f64(round as f64 / rounds as f64)).await;
        sender
            .publish_detached(mail(Priority::Normal, round))
            .await?;
        let published = Instant::now();
        let (start, _) = started.recv().await.ok_or("the worker stopped")?;
        polls.push(
            start
                .saturating_duration_since(published)
                .div_duration_f64(POLL),
        );
        sender.publish_detached(mail(Priority::High, round)).await?;
        let before: usize = sent.load(Ordering::Relaxed);
        let (_, after) = started.recv().await.ok_or("the worker stopped")?;
        overtaken.push(after.saturating_sub(before) as f64);
    }
    let memory: f64 = resident_mebibytes();

    // Another tenant's drain, while the backlog is rate limited.
    is_limited.store(true, Ordering::Relaxed);
    tokio::time::sleep(POLL).await;
    worker.stop().await?;
    fill(&sender, events, |_| mail(Priority::Normal, "small")).await?;
    sender.stop().await?;
    let rate: f64 = drain_rate(database).await?;
    Ok(vec![
        Figure::median(
            &format!("behind {size}: a new tenant waits"),
            polls,
            "poll intervals",
        ),
        Figure::median(
            &format!("behind {size}: mails that start before a high one"),
            overtaken,
            "mails",
        ),
        Figure::new(&format!("behind {size}: resident memory"), memory, "MiB"),
        Figure::rate(
            &format!("behind {size}: another tenant while it is rate limited"),
            rate,
        ),
    ])
}

/// Events per second of one worker that drains what is due.
async fn drain_rate(database: &impl Database) -> Result<f64, BoxError> {
    let send = Handler::new("send", async |_: Envelope<Mail>, _| {});
    let worker: RelayBus = bus(
        database.open(true).await?,
        DispatcherOptions::default().concurrency(10),
        send,
    )?;
    let began = Instant::now();
    let drained = worker.drain().await?;
    let rate: f64 = drained as f64 / began.elapsed().as_secs_f64();
    worker.stop().await?;
    Ok(rate)
}

/// Returns 0 where the system has no `/proc`.
fn resident_mebibytes() -> f64 {
    let status: String = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kibibytes = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
    kibibytes.unwrap_or(0.0) / 1024.0
}
