//! A service that needs six of its ten slots keeps up, although one handler is slower than the others.

use futures_util::future::join_all;

use super::busy_service::{POLL, STEADY};
use super::{MACHINE, STORES, fill, sorted_waits};
use crate::database::Database;
use crate::{CANDIDATE, show};

/// Three events per second for a minute.
const EVENTS: u32 = 180;
const MAX_P95_POLLS: f64 = 2.0;
/// Long enough to measure the waits of a handler that has fallen behind.
const WATCHED_POLLS: u32 = 30;

#[tokio::test]
async fn a_slow_handler_starts_95_percent_of_its_events_within_two_polls() {
    let _shared = MACHINE.read().await;
    // Starting a server blocks this thread, so start all servers before any scenario begins.
    let mut runs = Vec::new();
    for store in STORES {
        runs.push(keeps_up(store, Database::create(store).await));
    }
    assert!(
        !join_all(runs).await.contains(&false),
        "expected a p95 wait under {MAX_P95_POLLS} polls"
    );
}

async fn keeps_up(store: &str, database: Database) -> bool {
    let mut service = fill(database.url(), STEADY, 1).await;
    service.start(&["work"]).await;
    let times = (0..EVENTS).map(|id| id * POLL / 3);
    let waits = sorted_waits(&mut service, "order", times, WATCHED_POLLS).await;
    let [p50, p95] = [50, 95].map(|percent| waits[waits.len() * percent / 100]);
    show(&format!(
        "\n{store}, {}: `mail` waited {p50:.2} polls at p50 and {p95:.2} at p95\n",
        *CANDIDATE
    ));
    p95 < MAX_P95_POLLS
}
