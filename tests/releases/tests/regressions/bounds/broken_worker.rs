//! A healthy worker takes the retries of a worker on which `webhook` always fails, although another handler keeps both busy.

use std::time::{Duration, Instant};

use futures_util::future::join_all;

use super::busy_service::{FULLY_BUSY, HALF_BUSY, POLL};
use super::{MACHINE, STORES, fill, sorted_waits};
use crate::database::Database;
use crate::deployment::{Deployment, pause_until, until};
use crate::{CANDIDATE, show};

/// The pause after the first event, in poll intervals. It outlasts a call of the slow handler `mail`, so that only the
/// broken worker has run the handler `webhook` when more events arrive.
const ALONE_POLLS: u32 = 20;
/// The number of poll intervals over which the events after the first are published.
const PUBLISHING_POLLS: u32 = 10;
/// How many poll intervals to wait for the handlers after the last publish.
const WATCHED_POLLS: u32 = 90;

#[tokio::test]
async fn a_busy_worker_retries_deliveries_that_fail_on_another_worker() {
    let _shared = MACHINE.read().await;
    // Starting a server blocks this thread, so start all servers before any scenario begins.
    let (mut databases, mut runs) = (Vec::new(), Vec::new());
    for store in STORES {
        let database = Database::create(store).await;
        for (trouble, events) in [(HALF_BUSY, 3), (FULLY_BUSY, 20)] {
            let service = fill(database.sibling(runs.len()).await, trouble, 1).await;
            runs.push(handles_all(store, service, trouble, events));
        }
        databases.push(database);
    }
    assert!(
        !join_all(runs).await.contains(&false),
        "expected a failed call, no dead letter, and a success for every event"
    );
}

async fn handles_all(store: &str, mut service: Deployment, trouble: &str, events: u32) -> bool {
    service.start(&["work", "work"]).await;
    until("the workers are busy", async || {
        service.count("mail holds 5") >= 2
    })
    .await;
    pause_until(Instant::now() + 3 * POLL).await; // The workers divide the lanes within two polls.
    let gap = PUBLISHING_POLLS * POLL / (events - 1);
    let others = (1..events).map(|id| ALONE_POLLS * POLL + id * gap);
    let times = [Duration::ZERO].into_iter().chain(others);
    let waits = sorted_waits(&mut service, "keyed", times, WATCHED_POLLS).await;
    let handled = waits.partition_point(|wait| wait.is_finite());
    let (failed, dead) = (service.count("failed"), service.count("dead"));
    show(&format!(
        "\n{store}, {}, {trouble}: {handled} of {events} handled, {dead} dead, {failed} failed calls, longest wait {:.2} polls\n",
        *CANDIDATE,
        waits.last().unwrap()
    ));
    failed > 0 && dead == 0 && handled == waits.len()
}
