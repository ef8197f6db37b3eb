//! Events that fail on every worker do not delay the healthy events of their handler.

use std::sync::Arc;
use std::thread;
use std::time::Instant;

use super::busy_service::{FAILING_EVENTS, POLL};
use super::{MACHINE, fill, sorted_waits};
use crate::database::Database;
use crate::deployment::pause_until;
use crate::{CANDIDATE, show};

const HEALTHY: u32 = 100;
/// At most this many healthy events wait over [`PROMPT_POLLS`], and none over [`MAX_POLLS`].
const MAX_LATE: usize = 15;
const PROMPT_POLLS: f64 = 0.5;
const MAX_POLLS: u32 = 5;

#[tokio::test]
async fn failing_events_do_not_delay_healthy_events_on_postgres() {
    let _exclusive = MACHINE.write().await;
    let database = Database::create("PostgreSQL").await;
    let mut service = fill(database.url(), FAILING_EVENTS, 1).await;
    service.start(&["work"; 3]).await;
    pause_until(Instant::now() + 3 * POLL).await; // The workers divide the lanes within two polls.
    let _load = load_every_core();
    service.publish("invalid", "invalid").await;
    let times = (0..HEALTHY).map(|id| id * POLL / 2);
    let waits = sorted_waits(&mut service, "order", times, MAX_POLLS).await;
    let late = waits.iter().filter(|wait| **wait > PROMPT_POLLS).count();
    let (longest, failed) = (*waits.last().unwrap(), service.count("failed"));
    show(&format!(
        "\nPostgreSQL, {}, beside {failed} failed calls: {late} of {HEALTHY} healthy events waited over {PROMPT_POLLS} polls, longest wait {longest:.2} polls\n",
        *CANDIDATE
    ));
    assert!(failed >= 20 * waits.len(), "too few calls failed");
    assert!(
        late <= MAX_LATE && longest <= f64::from(MAX_POLLS),
        "expected at most {MAX_LATE} late events, and no wait over {MAX_POLLS} polls"
    );
}

/// Keeps every core busy until the result is dropped. The delay that this test looks for is too small to measure on an
/// idle machine.
fn load_every_core() -> Arc<()> {
    let load = Arc::new(());
    for _ in 0..2 * thread::available_parallelism().unwrap().get() {
        let load = Arc::downgrade(&load);
        thread::spawn(move || {
            while load.strong_count() > 0 {
                std::hint::spin_loop();
            }
        });
    }
    load
}
