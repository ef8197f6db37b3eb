//! The worker that `cli-limits-json.txt` and `routes-limits.txt` describe.
//!
//! The tests of `relaybus-cli` and `relaybus-web` include this file.
#![allow(clippy::disallowed_methods, reason = "the worker runs in real time")]

use std::time::Duration;

use relaybus::bus::{RetainPayloads, RetentionOptions};
use relaybus::recurring::{Recurring, cron};
use relaybus::store::EventStore;
use relaybus::{Envelope, Event, Handler, RelayBus, Result};
use serde::{Deserialize, Serialize};

#[derive(Event, Serialize, Deserialize)]
#[event("export.due.v1")]
struct ExportDue {}

/// Starts a worker with a recurring event and the handler `erp.export`, whose global limits delay the event `x-9`. The
/// store also has an event from before that handler subscribed, whose payload is erased.
pub(crate) async fn start_worker(store: impl EventStore + Clone) -> Result<RelayBus> {
    let handler = |id: &str| Handler::new(id, async |_: Envelope<ExportDue>, _| {});
    let eraser = RelayBus::builder(store.clone())
        .retention(RetentionOptions::default().payloads(RetainPayloads::None))
        .handler(handler("erp.retired"))
        .build()?;
    eraser.publish_detached(ExportDue {}).await?;
    eraser.drain().await?;
    eraser.purge_expired().await?;

    let export = handler("erp.export")
        .global_concurrency(1)
        .key_rate(10, Duration::from_secs(1));
    let worker = RelayBus::builder(store)
        .durable_subscriptions(true)
        .recurring(Recurring::new("export", cron!("@yearly", "UTC"), |_| {
            ExportDue {}
        }))
        .handler(export.global_rate(1, Duration::from_secs(60)))
        .build()?;
    for number in 0..10 {
        worker
            .publish_detached(ExportDue {})
            .id(format!("x-{number}"))
            .await?;
    }
    worker.start().await?;
    for _ in 0..2_400 {
        let handlers = worker.admin().overview().await?.handlers;
        if handlers.iter().any(|view| view.owner.is_some()) {
            break;
        }
        // sleep: polls until the overview shows which worker enforces the handler's global limit.
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(worker.any())
}
