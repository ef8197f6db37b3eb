//! Compacts the reports: merges the per-worker minutes into one row per minute, merges minutes into hours, and
//! deletes old rows.
//!
//! Two workers may compact at the same time, and either may crash partway. A sum is written before its parts are
//! deleted, and is never replaced. A worker that has read only some of the parts therefore finds that the sum
//! already exists. Readers use the sum whenever there is one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::figure::ByHandler;
use super::stored::{ALWAYS, HOUR, KEPT, MINUTE, figures, floor, read, report};
use super::worker::WorkerReport;
use crate::clock::Timestamp;
use crate::error::Result;
use crate::store::MAX_PAGE;
use crate::store::operate::{AdminStore, Existing, ReportKind};

/// After this delay, no more reports arrive for a minute, and a worker that has not reported counts as ended.
const SETTLED: Duration = Duration::from_secs(180);

/// Merges the minutes that are over, and retires workers that have fallen silent.
pub(crate) async fn merge_minutes(store: &dyn AdminStore, now: Timestamp) -> Result {
    let over = before(floor(now.before(SETTLED), MINUTE));
    if merge(
        store,
        ReportKind::WorkerMinute,
        over.clone(),
        ReportKind::Minute,
        MINUTE,
    )
    .await?
    {
        store
            .delete_reports(ReportKind::WorkerMinute, over, None)
            .await?;
    }
    for (_, worker) in read::<WorkerReport>(store, ReportKind::Worker, ALWAYS, MAX_PAGE).await? {
        if now.since(worker.seen_at) > SETTLED {
            retire(store, &worker).await?;
        }
    }
    Ok(())
}

/// Merges the hours whose minutes [`merge_minutes`] has merged at `now`, and deletes what is old.
pub(crate) async fn merge_hours(store: &dyn AdminStore, now: Timestamp) -> Result {
    let until = floor(now.before(SETTLED), HOUR);
    let last = store
        .reports(ReportKind::Hour, before(until), 1)
        .await?
        .pop();
    let from = last.map_or(Timestamp::EPOCH, |last| last.at.after(HOUR));
    merge(
        store,
        ReportKind::Minute,
        from..until,
        ReportKind::Hour,
        HOUR,
    )
    .await?;
    store
        .delete_reports(ReportKind::Minute, before(until.before(24 * HOUR)), None)
        .await?;
    for kind in [
        ReportKind::Hour,
        ReportKind::EndedWorker,
        ReportKind::Version,
    ] {
        store
            .delete_reports(kind, before(now.before(KEPT)), None)
            .await?;
    }
    Ok(())
}

/// Moves a worker to those that have ended.
pub(crate) async fn retire(store: &dyn AdminStore, worker: &WorkerReport) -> Result {
    let name = worker.name();
    let ended = report(ReportKind::EndedWorker, worker.seen_at, name, worker);
    store.put_reports(&[ended], Existing::Replace).await?;
    store
        .delete_reports(ReportKind::Worker, ALWAYS, Some(name))
        .await
}

fn before(end: Timestamp) -> Range<Timestamp> {
    Timestamp::EPOCH..end.max(Timestamp::EPOCH)
}

/// Whether there was anything to merge.
async fn merge(
    store: &dyn AdminStore,
    parts: ReportKind,
    range: Range<Timestamp>,
    into: ReportKind,
    step: Duration,
) -> Result<bool> {
    let sums = by_step(figures(store, parts, range).await?, step);
    for (at, sum) in &sums {
        store
            .put_reports(&[report(into, *at, "", sum)], Existing::Keep)
            .await?;
    }
    Ok(!sums.is_empty())
}

/// The sum of the rows of each step.
pub(crate) fn by_step(
    rows: Vec<(Timestamp, ByHandler)>,
    step: Duration,
) -> BTreeMap<Timestamp, ByHandler> {
    let mut sums = BTreeMap::<_, ByHandler>::new();
    for (at, handlers) in rows {
        let sum = sums.entry(floor(at, step)).or_default();
        for (handler, figure) in handlers {
            sum.entry(handler).or_default().add(&figure);
        }
    }
    sums
}
