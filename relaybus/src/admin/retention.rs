//! Lists and clears the retention settings that buses have recorded.

use serde::Serialize;

use super::handle::Admin;
use super::plan::Plan;
use super::words::rough_span;
use crate::clock::Timestamp;
use crate::engine::Records;
use crate::error::{Error, Result};
use crate::store::StateKind;
use crate::store::operate::{Count, Existing};

/// A retention option that a bus has set. See [Retention](crate::docs::production#retention).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct RetentionRecord {
    /// The option and its value, such as `completed=30d`, `completed=forever` or `payloads=dead`.
    pub setting: String,
    /// The source of the bus that renewed the record last.
    pub service: String,
    /// When the record was last renewed. A running bus renews its records every hour.
    pub renewed_at: Timestamp,
    /// Whether purges use this value. They do not if another record or the default keeps more.
    pub applies: bool,
}

impl Admin {
    pub(super) async fn retention_at(&self, now: Timestamp) -> Result<Vec<RetentionRecord>> {
        let records = Records::read(self.store.state()).await?;
        let agreed = records.agreed(now);
        let mut shown = Vec::from_iter(records.all.into_iter().map(|record| RetentionRecord {
            setting: record.setting.name(),
            service: record.service,
            renewed_at: record.renewed_at,
            applies: agreed.includes(record.setting),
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
        let next = records.agreed(plan.at).instead_of(cleared.setting).name();
        plan.summary = format!("The retention record {setting}");
        plan.count = Some(Count::Exact(1));
        plan.warnings.push(format!(
            "The next purge uses {next}, and what it deletes is lost permanently"
        ));
        plan.warnings.push(format!(
            "{} renewed the record {} ago. A bus that still has the setting records it again, but a purge can come first",
            cleared.service,
            rough_span(plan.at.since(cleared.renewed_at))
        ));
        Ok(())
    }

    pub(super) async fn clear_retention(&self, setting: &str) -> Result {
        let store = self.store.state();
        (store.write_state(StateKind::Retention, setting, None, Existing::Replace)).await
    }
}
