//! The two services of the exchange test, and the entry point of their processes.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use relaybus::bus::RelayBusBuilder;
use relaybus::event::EventType;
use relaybus::observe::{Interest, Observer, ReceiveFinished};
use relaybus::registry::HandlerId;
use relaybus::retry::RetryOverrides;
use relaybus::store::EventStore;
use relaybus::trace::{TRACEPARENT, TraceContext, TraceSpan, Tracer, trace_context_of};
use relaybus::transport::ReceiveOutcome;
use relaybus::{
    DispatcherOptions, Envelope, Error, Event, OnDead, RelayBus, Route, consumer, handlers,
};
use relaybus_stores::SqliteStore;
use relaybus_stores::sqlite::Durability;
use rustix::process::{Signal, getpid, kill_process};
use sqlx::SqliteConnection;
use tokio::signal::unix::{SignalKind, signal};

use super::broker::{Broker, Result};
use super::payments::Payments;
use super::plan::{Booked, LEDGER, PAYMENTS, Paid, SEND_SPAN};

/// The line that a process prints when its inbox receives a duplicate.
pub(super) const REPEATED: &str = "repeated";
pub(super) const NOTES: &str = "SELECT number, trace FROM noted ORDER BY place";
pub(super) const NOTE: &str = "INSERT INTO noted (number, trace) VALUES ($1, $2)";

/// Runs a process of a service until `SIGTERM`. The arguments are those after the broker's name.
///
/// # Errors
/// When the arguments are not those that the run gives, or a store cannot be opened.
///
/// # Cancel safety
/// This is the process's main future, so it is never cancelled.
pub async fn member<B: Broker>(arguments: &[String]) -> Result {
    let [service, broker, database, folder] = arguments else {
        return Err("this program is started by the test of the exchange".into());
    };
    let site = Site {
        broker: broker.clone(),
        database: database.clone(),
        folder: folder.into(),
    };
    let mut asked = signal(SignalKind::terminate())?;
    let bus = match service.as_str() {
        PAYMENTS => Payments::open::<B>(&site).await?.any(),
        _ => site.ledger::<B>().await?.any(),
    };
    let working = async {
        while let Err(error) = bus.start().await {
            eprintln!("cannot start yet: {error}");
            // sleep: the broker's outage lasts for some real time.
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        std::future::pending().await
    };
    tokio::select! { () = working => {}, _ = asked.recv() => {} }
    bus.stop().await?;
    Ok(())
}

/// The server addresses and the folder of one test run.
pub(super) struct Site {
    pub(super) broker: String,
    /// The URL of the database of `payments`.
    pub(super) database: String,
    pub(super) folder: PathBuf,
}

impl Site {
    pub(super) fn command<B: Broker>(&self, program: &Path, service: &str) -> Command {
        let mut command = Command::new(program);
        command
            .args([B::NAME, service, &self.broker, &self.database])
            .arg(&self.folder);
        command
    }

    /// The path of a marker file. If it exists, the service's next process to store a message crashes before
    /// acknowledging that message.
    pub(super) fn trap(&self, service: &str) -> PathBuf {
        self.folder.join(format!("{service}.trap"))
    }

    pub(super) async fn ledger<B: Broker>(&self) -> Result<RelayBus<SqliteStore>> {
        let store = SqliteStore::builder(self.folder.join("ledger.db"))
            .durability(Durability::Normal)
            .build()
            .await?;
        let builder = self.builder::<B, Booked, _>(store, LEDGER, PAYMENTS)?;
        Ok(builder
            .handlers(handlers![book])
            .leave_out(["payments.settle", "payments.settle-on-mongodb"])
            .build()?)
    }

    pub(super) fn builder<B: Broker, Sent: Event, S: EventStore>(
        &self,
        store: S,
        service: &str,
        other: &str,
    ) -> Result<RelayBusBuilder<S>> {
        let retry = RetryOverrides {
            initial_delay: Some(Duration::from_millis(200)),
            max_delay: Some(Duration::from_secs(1)),
            ..RetryOverrides::NONE
        };
        let options = DispatcherOptions::default()
            .lease("5s")
            .poll_interval("200ms")
            .shutdown_timeout("3s");
        // The events that are too large for the broker must not park their keys.
        let route = Route::to(B::NAME, other).on_dead(OnDead::Release);
        Ok(RelayBus::builder(store)
            .source(service)
            .transaction_timeout("60s")
            .dispatcher(options)
            .transport(B::transport(&self.broker, service)?)
            .route(route.event::<Sent>().retry(retry))
            .receive_from(B::NAME, [service])
            .observer(Arc::new(Trap(self.trap(service))))
            .tracer(Arc::new(SendSpans)))
    }
}

#[consumer(Paid, id = "ledger.book", transactional)]
async fn book(event: Envelope<Paid>, tx: &mut SqliteConnection) -> Result {
    sqlx::query(NOTE)
        .bind(event.payload.number)
        .bind(event.headers.get(TRACEPARENT))
        .execute(tx)
        .await?;
    Ok(())
}

/// An observer that can kill the process between the inbox's commit and the acknowledgement to the broker.
struct Trap(PathBuf);

impl Observer for Trap {
    fn interest(&self) -> Interest {
        Interest::RECEIVE
    }

    fn receive_finished(&self, report: &ReceiveFinished<'_>) {
        match report.outcome {
            Ok(ReceiveOutcome::Duplicate) => println!("{REPEATED}"),
            Ok(_) if std::fs::remove_file(&self.0).is_ok() => {
                kill_process(getpid(), Signal::KILL).unwrap()
            }
            _ => {}
        }
    }
}

/// Gives each send a span in the trace of its event.
struct SendSpans;

struct Span(Option<TraceContext>);

impl Tracer for SendSpans {
    fn publish(&self, _: &[EventType]) -> Box<dyn TraceSpan> {
        Box::new(Span(None))
    }

    fn send(&self, _: &str, _: &str, event: &Envelope) -> Box<dyn TraceSpan> {
        let child = |parent| TraceContext {
            parent_id: SEND_SPAN.to_owned(),
            ..parent
        };
        Box::new(Span(trace_context_of(&event.headers).map(child)))
    }

    fn process(&self, _: &HandlerId, _: u32, _: &Envelope) -> Box<dyn TraceSpan> {
        Box::new(Span(None))
    }
}

impl TraceSpan for Span {
    fn headers(&self) -> Vec<(String, String)> {
        let header = |context: &TraceContext| (TRACEPARENT.to_owned(), context.to_string());
        self.0.iter().map(header).collect()
    }

    fn in_scope(&self, poll: &mut dyn FnMut()) {
        poll();
    }

    fn finish(self: Box<Self>, _: Option<&Error>) {}
}
