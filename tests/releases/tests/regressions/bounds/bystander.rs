//! A healthy, quick handler with steady traffic starts promptly, whatever trouble another handler of its worker has.

use std::time::{Duration, Instant};

use futures_util::future::join_all;

use super::busy_service::{BACKFILLING, BACKLOGGED, BUSY_SLOTS, FAILING, KEYED, POLL, SLOW};
use super::{MACHINE, fill, polls_between};
use crate::database::Database;
use crate::deployment::{Deployment, pause_until, until};
use crate::{CANDIDATE, show};

const TROUBLES: [&str; 5] = [BACKLOGGED, KEYED, SLOW, BACKFILLING, FAILING];
/// Five invoices per second for 40 s.
const INVOICES: u32 = 200;
const GAP: Duration = Duration::from_millis(200);
/// The first invoice whose latency counts. Earlier ones may wait for slow calls that already occupy every slot.
const FIRST_MEASURED: u32 = 100;
/// The invoice at which the backfill starts. A backfill first waits two poll intervals, so its work begins with the
/// first measured invoice.
const BACKFILL_AT: u32 = FIRST_MEASURED - 10;
/// Of the measured invoices, at least this many start within [`PROMPT_POLLS`], and all within [`MAX_POLLS`].
const MIN_PROMPT: usize = 90;
const PROMPT_POLLS: f64 = 2.0;
const MAX_POLLS: f64 = 5.0;

struct Outcome {
    /// The total number of invoices handled. The other fields count only from `FIRST_MEASURED` on.
    handled: usize,
    prompt: usize,
    longest_wait: f64,
    mail_slots: usize,
}

#[tokio::test]
async fn an_overloaded_handler_does_not_starve_a_healthy_one_on_postgres() {
    check("PostgreSQL").await;
}

#[tokio::test]
async fn an_overloaded_handler_does_not_starve_a_healthy_one_on_mongodb() {
    check("MongoDB").await;
}

#[tokio::test]
async fn an_overloaded_handler_does_not_starve_a_healthy_one_on_sqlite() {
    check("SQLite").await;
}

async fn check(store: &str) {
    let _shared = MACHINE.read().await;
    let database = Database::create(store).await;
    let mut runs = Vec::new();
    for (number, trouble) in TROUBLES.into_iter().enumerate() {
        let service = fill(database.sibling(number).await, trouble, 1).await;
        runs.push(run(service, trouble));
    }
    let title = format!("{store}, {}: `mail` has", *CANDIDATE);
    let mut table =
        format!("\n{title:<38}  handled of 200  prompt of 100  most polls  mail slots\n");
    let mut failed = Vec::new();
    for (trouble, outcome) in TROUBLES.into_iter().zip(join_all(runs).await) {
        let Outcome {
            handled,
            prompt,
            longest_wait,
            mail_slots,
        } = outcome;
        table += &format!(
            "{trouble:<38}{handled:>16}{prompt:>15}{longest_wait:>12.2}{mail_slots:>12}\n"
        );
        if prompt < MIN_PROMPT || longest_wait > MAX_POLLS || mail_slots < BUSY_SLOTS {
            failed.push(trouble);
        }
    }
    show(&table);
    assert!(
        failed.is_empty(),
        "expected {MIN_PROMPT} prompt invoices, no wait over {MAX_POLLS} polls and {BUSY_SLOTS} slots for `mail` on {store}: {failed:#?}"
    );
}

async fn run(mut service: Deployment, trouble: &str) -> Outcome {
    service.start(&["work"]).await;
    if ![SLOW, BACKFILLING].contains(&trouble) {
        until("`mail` is busy", async || service.count("busy") == 1).await;
    }
    let began = Instant::now();
    for number in 0..INVOICES {
        pause_until(began + number * GAP).await;
        if (trouble, number) == (BACKFILLING, BACKFILL_AT) {
            service.publish("backfill", "backfill").await;
        }
        service.publish("order", &number.to_string()).await;
    }
    // Count the slots that `mail` uses only while invoices compete for them.
    let measured = service.times(&format!("published {FIRST_MEASURED}"))[0]..Instant::now();
    let has_held = |slots: &usize| {
        let times = service.times(&format!("mail holds {slots}"));
        times.iter().any(|time| measured.contains(time))
    };
    let wait = |id: u32| {
        polls_between(
            &service,
            &format!("published {id}"),
            &format!("handled {id}"),
        )
    };
    let handled = || (0..INVOICES).filter(|id| wait(*id).is_finite()).count();
    until("the last invoice has started or is late", async || {
        handled() == INVOICES as usize || measured.end.elapsed() > POLL.mul_f64(MAX_POLLS)
    })
    .await;
    let waits = (FIRST_MEASURED..INVOICES).map(wait);
    Outcome {
        handled: handled(),
        prompt: waits.clone().filter(|wait| *wait <= PROMPT_POLLS).count(),
        longest_wait: waits.fold(0.0, f64::max),
        mail_slots: (1..=10).rfind(has_held).unwrap_or(0),
    }
}
