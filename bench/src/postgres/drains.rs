//! The whole bus: publishing, then running handlers that do nothing until everything is settled.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use relaybus::{BoxError, DispatcherOptions, Envelope, Event, EventBatch, Handler, RelayBus};
use relaybus_stores::PostgresStore;
use serde::{Deserialize, Serialize};
use sqlx::{ConnectOptions, Connection, Row};
use tokio::sync::Notify;

use super::cost::Cost;
use super::server::Server;

/// The text that brings an event's payload to about 160 bytes.
const NOTE: &str = "a hundred and sixty bytes of payload, as the other sides of the comparison have it, give or take a few that name the fields of this text";
/// The events that one call publishes.
const BATCH: usize = 1_000;
/// How long a bus may take for everything before the benchmark gives up.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Event, Serialize, Deserialize)]
#[event("bench.noop.v1")]
pub(crate) struct Noop {
    pub(crate) number: u64,
    pub(crate) note: String,
}

/// What is drained, and how.
#[derive(Clone, Debug)]
pub(crate) struct Drain {
    pub(crate) events: usize,
    pub(crate) options: DispatcherOptions,
}

impl Drain {
    pub(crate) fn new(events: usize, options: DispatcherOptions) -> Self {
        Self { events, options }
    }

    fn event(number: usize) -> Noop {
        Noop {
            number: number as u64,
            note: NOTE.to_owned(),
        }
    }

    /// Publishes the backlog.
    async fn publish_all(&self, bus: &RelayBus<PostgresStore>) -> Result<(), BoxError> {
        for first in (0..self.events).step_by(BATCH) {
            let last = self.events.min(first + BATCH);
            let batch: EventBatch = (first..last).map(Self::event).collect();
            bus.publish_all_detached(batch).await?;
        }
        Ok(())
    }

    /// What it costs, in a database of its own.
    pub(crate) async fn measure(
        &self,
        server: &mut Server,
        database: &str,
    ) -> Result<Cost, BoxError> {
        server.fresh(database).await?;
        let done = Arc::new(Done::default());
        let bus = self.bus(server, database, &done).await?;
        self.publish_all(&bus).await?;
        server.settle(database).await?;
        let (_, cost) = server.measure(self.run(&bus, &done)).await?;
        let mut watch = server.options(database)?.connect().await?;
        let left: i64 = sqlx::query("SELECT count(*) FROM relaybus_deliveries")
            .fetch_one(&mut watch)
            .await?
            .try_get(0)?;
        watch.close().await?;
        relaybus::store::EventStore::parts(bus.store())
            .backend
            .close()
            .await?;
        if left > 0 {
            return Err(format!("{left} deliveries were not handled: {self:?}").into());
        }
        Ok(cost.each(self.events))
    }

    async fn bus(
        &self,
        server: &Server,
        database: &str,
        done: &Arc<Done>,
    ) -> Result<RelayBus<PostgresStore>, BoxError> {
        let store = PostgresStore::builder(server.url(database)).build()?;
        relaybus::store::EventStore::setup(&store).await?;
        let (seen, events) = (done.clone(), self.events);
        let handler = Handler::new("noop", move |_: Envelope<Noop>, _| {
            if seen.count.fetch_add(1, Ordering::Relaxed) + 1 == events {
                seen.all.notify_one();
            }
            std::future::ready(())
        });
        Ok(RelayBus::builder(store)
            .handler(handler)
            .dispatcher(self.options.clone())
            .build()?)
    }

    async fn run(&self, bus: &RelayBus<PostgresStore>, done: &Done) -> Result<(), BoxError> {
        bus.start().await?;
        tokio::time::timeout(WAIT_TIMEOUT, done.all.notified())
            .await
            .map_err(|_| format!("the backlog was not drained in time: {self:?}"))?;
        // It returns when all completions are written.
        bus.stop().await?;
        Ok(())
    }
}

/// Events that were handled.
#[derive(Debug, Default)]
struct Done {
    count: AtomicUsize,
    all: Notify,
}
