//! Prints the progress of a backfill or an erasure on standard error while it runs.

use std::io::{Write, stderr};
use std::time::Duration;

use relaybus::Result;
use relaybus::admin::{Action, ActionRecord, Admin};
use relaybus::clock::{Clock, SystemClock};

use super::views;

/// The delay before progress is first printed. It is short, so that the operator soon sees the action's number in the
/// audit log.
const FIRST_POLL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// How many recent admin actions are searched for the running one.
const MAX_ACTIONS_SEARCHED: usize = 50;

/// Awaits `work`, which runs `action`. `number` identifies the action in the audit log if it has already started.
pub(super) async fn with_progress(
    admin: &Admin,
    action: &Action,
    number: Option<u64>,
    work: impl Future<Output = Result<ActionRecord>>,
) -> Result<ActionRecord> {
    if !matches!(
        action,
        Action::Backfill { .. } | Action::BackfillAgain { .. } | Action::EraseKey { .. }
    ) {
        return work.await;
    }
    tokio::select! {
        record = work => record,
        never = report(admin, action, number) => match never {},
    }
}

async fn report(admin: &Admin, action: &Action, mut number: Option<u64>) -> ! {
    let (clock, mut printed) = (SystemClock::default(), String::new());
    clock.sleep(FIRST_POLL).await;
    loop {
        // Neither a failed poll nor a closed standard error may stop the action, which reports its own errors.
        if let Some(record) = unfinished(admin, action, number).await
            && record.outcome != printed
        {
            for (_, line) in views::outcome(&record).lines() {
                drop(writeln!(stderr(), "{line}"));
            }
            (number, printed) = (Some(record.number), record.outcome);
        }
        clock.sleep(POLL_INTERVAL).await;
    }
}

async fn unfinished(admin: &Admin, action: &Action, number: Option<u64>) -> Option<ActionRecord> {
    let records: Vec<ActionRecord> = match number {
        Some(number) => vec![admin.action(number).await.ok()?],
        None => admin.actions(None, MAX_ACTIONS_SEARCHED).await.ok()?,
    };
    records
        .into_iter()
        .find(|record| !record.is_finished && record.action == *action)
}
