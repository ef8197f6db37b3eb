//! Two healthy workers with a backlog retry an event of another handler soon, instead of leaving it to each other.

use std::time::Instant;

use super::busy_service::{BESIDE_A_RETRY, POLL};
use super::{MACHINE, fill, polls_between};
use crate::database::Database;
use crate::deployment::{pause_until, until};
use crate::{CANDIDATE, show};

/// The longest allowed wait for an attempt, in poll intervals: 2 for the backoff, 5 while the retry is left to the
/// other worker, 2 for a free slot, and 1 as a margin.
const MAX_POLLS: f64 = 10.0;
/// Long enough to measure a wait of a minute. The backlog lasts 100 polls.
const WATCHED_POLLS: u32 = 80;

#[tokio::test]
async fn busy_workers_retry_within_ten_polls_on_postgres() {
    check("PostgreSQL").await;
}

#[tokio::test]
async fn busy_workers_retry_within_ten_polls_on_mongodb() {
    check("MongoDB").await;
}

#[tokio::test]
async fn busy_workers_retry_within_ten_polls_on_sqlite() {
    check("SQLite").await;
}

async fn check(store: &str) {
    let _shared = MACHINE.read().await;
    let database = Database::create(store).await;
    let mut service = fill(database.url(), BESIDE_A_RETRY, 2).await;
    service.start(&["work", "work"]).await;
    until("both workers are busy", async || service.count("busy") == 2).await;
    pause_until(Instant::now() + 3 * POLL).await; // The workers divide the lanes within two polls.
    service.publish("keyed", "charge").await;
    let began = Instant::now();
    until("the last attempt has started or is late", async || {
        service.count("attempt 3") > 0 || began.elapsed() > WATCHED_POLLS * POLL
    })
    .await;

    let lines = ["published charge", "attempt 1", "attempt 2", "attempt 3"];
    let waits = [0, 1, 2].map(|at| polls_between(&service, lines[at], lines[at + 1]));
    show(&format!(
        "\n{store}, {}: polls waited for each attempt: {waits:.2?}\n",
        *CANDIDATE
    ));
    assert!(
        waits.iter().all(|wait| *wait <= MAX_POLLS),
        "an attempt waited more than {MAX_POLLS} polls on {store}"
    );
}
