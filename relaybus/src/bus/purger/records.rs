//! Writes this bus's retention records, and combines them with those of the other buses. `engine::retention` has the rules.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::Purger;
use crate::clock::Timestamp;
use crate::engine::retention::{LAST_PURGE, Record, Records, Retention, Setting, is_within};
use crate::error::Result;
use crate::store::StateKind;
use crate::store::operate::Existing;
use crate::text::Escaped;

impl Purger {
    /// Whether the application has chosen how long this bus keeps events or their payloads.
    pub(super) fn limits_events(&self) -> bool {
        let mut own = self.options.settings();
        self.options.erases_payloads() || own.any(|one| matches!(one, Setting::Completed(_)))
    }

    /// Records the settings that the store lacks, and returns the time until the first purge. No error fails `start`,
    /// because a role that only publishes has no access to the records.
    pub(crate) async fn announce_retention(&self) -> Duration {
        let (now, interval) = (self.time.now(), self.options.interval);
        let read: Result<Records> = Records::read(self.store.state()).await;
        self.record_retention(read.as_ref().unwrap_or(&Records::default()))
            .await;
        let Ok(records) = read else {
            return interval;
        };
        let agreed: Retention = records.applied_to(self.options.settings());
        for own in self.options.settings() {
            if !agreed.includes(own) {
                let (setting, longer) = (own.name(), agreed.instead_of(own).name());
                tracing::warn!(setting = %Escaped(&setting), longer = %Escaped(&longer), "the store has a record of a longer retention, which applies instead: if no service needs it, remove it with `relaybus clear-retention`");
            }
        }
        match records.last_purge {
            Some(at) if is_within(interval, at, now) => interval.saturating_sub(now.since(at)),
            Some(_) => Duration::ZERO,
            None => {
                self.record_purge(now).await;
                interval
            }
        }
    }

    /// Records the settings of a bus that has not started, unless an earlier call has.
    pub(crate) async fn record_retention_once(&self) {
        if !self.has_recorded.load(Relaxed) {
            let read: Result<Records> = Records::read(self.store.state()).await;
            self.record_retention(&read.unwrap_or_default()).await;
        }
    }

    /// Reads the retention of a purge, and records again what an operator or a restore has removed.
    pub(super) async fn retention_of_purge(&self) -> Result<Retention> {
        let records: Records = Records::read(self.store.state()).await?;
        self.record_retention(&records).await;
        Ok(records.applied_to(self.options.settings()))
    }

    /// Ignores an error, which only makes the next `start` purge early.
    pub(super) async fn record_purge(&self, at: Timestamp) {
        let store = self.store.state();
        let saved = store.save(StateKind::Retention, LAST_PURGE, &at, Existing::Replace);
        drop(saved.await);
    }

    /// Writes the settings that `records` lacks.
    async fn record_retention(&self, records: &Records) {
        let written = async {
            for setting in Vec::from_iter(self.options.settings()) {
                if records.all.iter().all(|one| one.setting != setting) {
                    let record = Record {
                        setting,
                        service: self.service.clone(),
                        renewed_at: self.time.asked_now().await?,
                    };
                    let (store, name) = (self.store.state(), setting.name());
                    store
                        .save(StateKind::Retention, &name, &record, Existing::Replace)
                        .await?;
                }
            }
            Result::<()>::Ok(())
        };
        match written.await {
            Ok(()) => self.has_recorded.store(true, Relaxed),
            Err(error) => {
                tracing::warn!(error = %Escaped(&error), "could not record this bus's retention, so other buses may purge earlier: let its role write the reports, or set the retention on a worker instead");
            }
        }
    }
}
