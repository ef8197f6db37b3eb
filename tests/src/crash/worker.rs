//! The worker process, which handles events until it is shut down or killed.

use std::sync::{Arc, Mutex};

use relaybus::observe::{AttemptInfo, FailureCaught, HandlerFinished, LeaseLost};
use relaybus::{
    BoxError, DispatcherOptions,
    observe::{ErrorInfo, Interest, Observer},
};
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::filter::LevelFilter;

use super::handlers::World;
use super::journal::{Journal, What};
use super::{Base, Process, bus, features, sessions_of, started};

/// Writes failed attempts, lost leases and bus errors to the journal.
struct Reporter {
    journal: Journal,
    process: u32,
}

impl Observer for Reporter {
    fn interest(&self) -> Interest {
        Interest::HANDLER | Interest::DELIVERY | Interest::FAILURE
    }

    fn handler_finished(&self, report: &HandlerFinished<'_>) {
        let Some(error) = report.error else { return };
        let (handler, event) = names(report.attempt);
        self.journal.enter(
            self.process,
            &What::Failed {
                handler,
                event,
                code: error.name().to_owned(),
            },
        );
    }

    fn lease_lost(&self, report: &LeaseLost<'_>) {
        let (handler, event) = names(report.attempt);
        self.journal
            .enter(self.process, &What::Lost { handler, event });
    }

    fn failure(&self, report: &FailureCaught<'_>) {
        let message = ErrorInfo::of(report.error).message;
        self.journal.enter(
            self.process,
            &What::Error {
                stage: report.stage.as_str().to_owned(),
                message,
            },
        );
    }
}

/// Reads the bus's log to detect when the worker prepares to run a suspected poison message alone. No observer hook
/// reports that.
impl std::io::Write for Reporter {
    fn write(&mut self, warning: &[u8]) -> std::io::Result<usize> {
        if String::from_utf8_lossy(warning).contains("in isolation after the running handlers") {
            self.journal.enter(self.process, &What::Isolates);
        }
        Ok(warning.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

fn names(attempt: AttemptInfo<'_>) -> (String, String) {
    (
        attempt.handler.as_str().to_owned(),
        attempt.event.id.as_str().to_owned(),
    )
}

/// Handles events until the process receives `SIGTERM`.
pub(super) async fn work<B: Base>(me: &Process) -> Result<(), BoxError> {
    let mut asked = signal(SignalKind::terminate())?;
    let mut chance = me.chance();
    let path = me.folder.join("journal");
    let reporter = || {
        let process = me.number;
        Journal::open(&path).map(|journal| Reporter { journal, process })
    };
    tracing_subscriber::fmt()
        .with_max_level(LevelFilter::WARN)
        .with_writer(Mutex::new(reporter()?))
        .try_init()?;
    let concurrency = chance.usize(2..16);
    let window = if chance.bool() { "2ms" } else { "0ms" };
    let options = DispatcherOptions::default()
        .concurrency(concurrency)
        .batch_size(chance.usize(1..=concurrency))
        .sessions(sessions_of(me.number).into())
        .run_length(chance.usize(1..20))
        .completion_window(window)
        .completion_batch(chance.usize(1..200))
        // A stop needs SQLite's write lock, which several frozen processes can hold one after another.
        .shutdown_timeout("40s")
        .lease(B::LEASE)
        .poll_interval(B::POLL);
    let bus = started(async || {
        let bus = bus::<B>(&me.folder, me.seed)
            .await?
            .dispatcher(options.clone())
            .observer(Arc::new(reporter()?))
            .provide(World {
                journal: Journal::open(&path)?,
                process: me.number,
                chance: Mutex::new(chance.clone()),
                features: features(me.seed),
            });
        Ok(bus.build()?)
    })
    .await?;
    asked.recv().await;
    let stopped = bus.stop().await?;
    if stopped.graceful {
        Ok(())
    } else {
        Err(format!("the stop was not graceful: {stopped:?}").into())
    }
}
