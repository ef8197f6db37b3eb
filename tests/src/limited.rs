//! A worker whose only handler has global limits. It writes the start and the end of each call to a journal.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use relaybus::store::AnyStore;
use relaybus::{BoxError, DispatcherOptions, Event, Handler, RelayBus};

use crate::crash::{Journal, lines};
use crate::deployment::{Opened, number_of, start};

/// Runs the worker until `stopped`. Slow handler calls reach `global_concurrency`, and instant ones reach
/// `global_rate`.
pub(crate) async fn work(
    store: AnyStore,
    path: &Path,
    stopped: impl Future,
) -> Result<(), BoxError> {
    let (journal, process): (Arc<Journal>, u32) =
        (Arc::new(Journal::open(path)?), std::process::id());
    let sync: Handler = Handler::raw("sync", [Opened::TYPE], move |event, _| {
        let (journal, number): (Arc<Journal>, u32) = (Arc::clone(&journal), number_of(&event));
        async move {
            journal.write(&format_args!("{process} began {number}"));
            if number % 40 < 5 {
                // sleep: a slow call.
                tokio::time::sleep(Duration::from_millis(300)).await;
            }
            journal.write(&format_args!("{process} ended {number}"));
        }
    });
    let bus: RelayBus = RelayBus::builder(store)
        .dispatcher(DispatcherOptions::default().lease("12s"))
        .handler(
            sync.global_concurrency(3)
                .global_rate(20, Duration::from_secs(1)),
        )
        .build()?;
    start(&bus).await?;
    Journal::open(path)?.write(&format_args!("started {process}"));
    stopped.await;
    bus.stop().await?;
    Ok(())
}

/// Lists the processes in the order in which they ran the handler, each with its peak number of concurrent calls. A
/// process appears more than once if its calls interleave with those of another process.
#[must_use]
pub fn owners(journal: &Path) -> Vec<(u32, i32)> {
    let change = |line: &String| -> Option<(u32, i32)> {
        let (process, what) = line.split_once(' ')?;
        Some((
            process.parse().ok()?,
            if what.starts_with("began") { 1 } else { -1 },
        ))
    };
    let changes: Vec<(u32, i32)> = lines(journal).iter().filter_map(change).collect();
    let peak = |own: &[(u32, i32)]| {
        let add = |(running, most): (i32, i32), (_, by): &(u32, i32)| {
            (running + by, most.max(running + by))
        };
        (own[0].0, own.iter().fold((0, 0), add).1)
    };
    changes
        .chunk_by(|one, next| one.0 == next.0)
        .map(peak)
        .collect()
}
