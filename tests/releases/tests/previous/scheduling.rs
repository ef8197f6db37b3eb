//! The previous release beside a worker that uses priorities, tenants and rate limits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use relaybus::event::Priority;
use relaybus::store::EventStore;
use relaybus::{DispatcherOptions, Envelope, Error, Event, Handler, RelayBus};
use serde::{Deserialize, Serialize};

use crate::process::Process;
use crate::{publisher, until};

/// The number of events in one step of the test.
const STEP: u64 = 12;

/// The old program's `Changed`, with a priority and a tenant in place of its key.
#[derive(Event, Serialize, Deserialize)]
#[event("account.changed.v1", priority = priority, tenant = account)]
struct Scheduled {
    #[serde(default)]
    priority: Priority,
    account: String,
    round: u64,
}

pub(crate) async fn enable_beside_the_old_worker(url: &str, store: impl EventStore + Clone) {
    let sender = publisher::<Scheduled>(store.clone(), "apply");
    let publish = async || {
        for (round, priority) in (0..STEP).zip(
            [Priority::High, Priority::Normal, Priority::Low]
                .into_iter()
                .cycle(),
        ) {
            let account: String = format!("tenant {}", round % 2);
            sender
                .publish_detached(Scheduled {
                    priority,
                    account,
                    round,
                })
                .await
                .unwrap();
        }
    };
    let is_drained = async || {
        let backlog = store.parts().admin.backlog().await.unwrap();
        backlog.iter().all(|left| left.handler.as_str() != "apply")
    };

    // Start the old worker before scheduling changes the schema. Afterwards, it must handle events of every priority.
    let mut old_publisher = Process::start(&["publish", url]);
    let mut old = Process::start(&["work", url, "old"]);
    old_publisher.send("first 0");
    until("the old worker handles an event", async || {
        old.count("handled") >= 1
    })
    .await;
    store.setup().await.unwrap();
    publish().await;
    until("the old worker handles scheduled events", is_drained).await;
    old.stop().await;

    let (new, handled) = new_worker(store.clone());
    // The new worker handles the old publisher's event, but the events of the rate-limited tenant stay pending.
    publish().await;
    old_publisher.send("second 0");
    new.start().await.unwrap();
    until("the new worker handles the other tenants", async || {
        handled.load(Ordering::SeqCst) == STEP / 2 + 1
    })
    .await;
    new.stop().await.unwrap();
    old_publisher.stop().await;
    assert_eq!(new.admin().rate_limits().await.unwrap().len(), 1);

    // An old worker starts on this schema. Without scheduling it ignores rate limits, so it handles the rest.
    let old = Process::start(&["work", url, "restarted"]);
    until("the old worker handles the rest", is_drained).await;
    old.stop().await;
}

/// A worker that reports one rate limit for `tenant 0`, and the number of events that it has handled.
fn new_worker<S: EventStore>(store: S) -> (RelayBus<S>, Arc<AtomicU64>) {
    let (is_limited, handled) = (Arc::new(AtomicBool::new(true)), Arc::new(AtomicU64::new(0)));
    let (limit, count) = (Arc::clone(&is_limited), Arc::clone(&handled));
    let apply = Handler::new("apply", move |event: Envelope<Scheduled>, _| {
        let is_rejected: bool =
            event.payload.account == "tenant 0" && limit.swap(false, Ordering::SeqCst);
        count.fetch_add(u64::from(!is_rejected), Ordering::SeqCst);
        async move {
            if is_rejected {
                Err(Error::tenant_rate_limited(Duration::from_secs(3_600)))
            } else {
                Ok(())
            }
        }
    });
    let options = DispatcherOptions::default()
        .concurrency(1)
        .poll_interval("50ms");
    let new = RelayBus::builder(store)
        .dispatcher(options)
        .handler(apply)
        .build()
        .unwrap();

    (new, handled)
}
