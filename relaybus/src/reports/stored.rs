//! Serializes reports for the store, reads them back, and defines their intervals and retention.

use std::ops::Range;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::figure::ByHandler;
use crate::clock::Timestamp;
use crate::error::Result;
use crate::store::operate::{AdminStore, Report, ReportKind};
use crate::text::ascii_json;

/// How often a worker reports.
pub(crate) const INTERVAL: Duration = Duration::from_secs(10);
pub(crate) const MINUTE: Duration = Duration::from_secs(60);
pub(crate) const HOUR: Duration = Duration::from_secs(3_600);
/// How long hours, versions and ended workers are kept.
pub(crate) const KEPT: Duration = Duration::from_secs(90 * 86_400);
pub(crate) const ALWAYS: Range<Timestamp> = Timestamp::EPOCH..Timestamp::MAX;

/// More rows of figures than merging ever leaves.
pub(super) const ALL_ROWS: usize = 100_000;

/// The beginning of the step that `at` is in.
pub(crate) fn floor(at: Timestamp, step: Duration) -> Timestamp {
    let step = Timestamp::EPOCH.after(step).as_micros();
    Timestamp::from_micros(at.as_micros().div_euclid(step).saturating_mul(step))
}

pub(crate) fn report(kind: ReportKind, at: Timestamp, name: &str, body: &impl Serialize) -> Report {
    Report {
        kind,
        at,
        name: name.to_owned(),
        body: ascii_json(body),
    }
}

/// Reports with their times, the latest first. One that this version cannot read is left out.
pub(crate) async fn read<T: DeserializeOwned>(
    store: &dyn AdminStore,
    kind: ReportKind,
    range: Range<Timestamp>,
    limit: usize,
) -> Result<Vec<(Timestamp, T)>> {
    if range.is_empty() {
        return Ok(Vec::new());
    }
    let reports = store.reports(kind, range, limit).await?;
    Ok(reports
        .iter()
        .filter_map(|report| Some((report.at, serde_json::from_str(&report.body).ok()?)))
        .collect())
}

pub(crate) async fn figures(
    store: &dyn AdminStore,
    kind: ReportKind,
    range: Range<Timestamp>,
) -> Result<Vec<(Timestamp, ByHandler)>> {
    read(store, kind, range, ALL_ROWS).await
}
