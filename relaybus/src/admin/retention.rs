//! Lists and clears the retention settings that buses have recorded.

use std::collections::BTreeSet;

use serde::Serialize;

use super::handle::Admin;
use super::plan::Plan;
use super::words::rough_span;
use super::workers::{Worker, live_reports};
use crate::clock::Timestamp;
use crate::engine::{DEFAULTS, Records};
use crate::error::{Error, Result};
use crate::store::StateKind;
use crate::store::operate::Count;

/// A retention option that a bus has set. See [Retention](crate::docs::production#retention).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct RetentionRecord {
    /// The option and its value, such as `completed=30d`, `completed=forever` or `payloads=dead`.
    pub setting: String,
    /// The source of the bus that wrote the record.
    pub service: String,
    /// When the record was written.
    pub renewed_at: Timestamp,
    /// Whether any purge uses this value. None does if another record keeps more.
    pub applies: bool,
    /// The services of the running workers that do not use this value, because it is shorter than the default and they do not
    /// set it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub lacking: BTreeSet<String>,
}

impl Admin {
    pub(super) async fn retention_of(&self, workers: &[Worker]) -> Result<Vec<RetentionRecord>> {
        let records = Records::read(self.store.state()).await?;
        let shortest = records.shortest_in_use();
        let mut shown = Vec::from_iter(records.all.into_iter().map(|record| {
            let (setting, applies) = (record.setting.name(), shortest.includes(record.setting));
            let option: &str = setting.split_inclusive('=').next().unwrap_or_default();
            let lacks = |own: &Vec<String>| !own.iter().any(|one| one.starts_with(option));
            let lacking = live_reports(workers)
                .into_iter()
                .filter(|report| report.retention.as_ref().is_some_and(lacks))
                .filter(|_| applies && DEFAULTS.exceeds(record.setting));
            RetentionRecord {
                lacking: lacking.map(|report| report.service.clone()).collect(),
                setting,
                service: record.service,
                renewed_at: record.renewed_at,
                applies,
            }
        }));
        shown.sort_by(|a, b| a.setting.cmp(&b.setting));
        Ok(shown)
    }

    pub(super) async fn plan_clear_retention(&self, plan: &mut Plan, setting: &str) -> Result {
        let mut records = Records::read(self.store.state()).await?;
        let mut all = records.all.iter();
        let Some(index) = all.position(|record| record.setting.name() == setting) else {
            return Err(Error::configuration(format!(
                "the store has no retention record `{setting}`: use one that `relaybus status` lists"
            )));
        };
        let cleared = records.all.remove(index);
        let next = records.shortest_in_use().instead_of(cleared.setting).name();
        plan.summary = format!("The retention record {setting}");
        plan.count = Some(Count::Exact(1));
        plan.warnings.push(format!(
            "The next purge can use {next}, and what it deletes is lost permanently"
        ));
        plan.warnings.push(format!(
            "{} wrote the record {} ago. A bus that still has the setting records it again, but a purge can come first",
            cleared.service,
            rough_span(plan.at.since(cleared.renewed_at))
        ));
        Ok(())
    }

    pub(super) async fn clear_retention(&self, setting: &str) -> Result {
        let store = self.store.state();
        store.delete_state(StateKind::Retention, setting).await
    }
}
