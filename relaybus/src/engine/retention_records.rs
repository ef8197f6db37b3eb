//! Writes this bus's retention records, and combines them with those of the other buses. `retention` has the rules.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::retention::{LAST_PURGE, RENEWAL_INTERVAL, Record, Records, Retention, is_within};
use super::{Engine, RetainPayloads};
use crate::clock::Timestamp;
use crate::error::Result;
use crate::escaped::Escaped;
use crate::panics::lock;
use crate::store::StateKind;
use crate::store::operate::Existing;

impl Engine {
    /// Whether this bus collects the events that it finishes, in order to erase them.
    pub(crate) fn erases_payloads(&self) -> bool {
        let own = self.options.retention.payloads;
        own.is_some_and(|keep| keep != RetainPayloads::All) || self.retention.erases.load(Relaxed)
    }

    /// Records the settings that the store lacks, and returns the time until the first purge. No error fails `start`,
    /// because a role that only publishes has no access to the records.
    pub(crate) async fn announce_retention(&self) -> Duration {
        let (now, interval) = (self.now(), self.options.retention.interval);
        let store = self.store.state();
        let mut records = match Records::read(store).await {
            Ok(records) => records,
            Err(_) => {
                self.renew_retention().await;
                return interval;
            }
        };
        let is_recorded = |own| records.all.iter().any(|one| one.setting == own);
        if !self.options.retention.settings().all(is_recorded) {
            self.renew_retention().await;
        }
        let agreed = self.agree(&mut records, now);
        for own in self.options.retention.settings() {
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

    /// Writes this bus's records, at most twice per [`RENEWAL_INTERVAL`].
    pub(crate) async fn renew_retention(&self) {
        let (store, monotonic) = (self.store.state(), self.clock.monotonic());
        let last = *lock(&self.retention.renewed_at);
        if last.is_some_and(|at| monotonic.saturating_sub(at) < RENEWAL_INTERVAL / 2) {
            return;
        }
        if self.options.retention.settings().next().is_none() {
            return;
        }
        let written = async {
            for one in Vec::from_iter(self.own_records(self.asked_now().await?)) {
                let name: String = one.setting.name();
                store
                    .save(StateKind::Retention, &name, &one, Existing::Replace)
                    .await?;
            }
            Result::<()>::Ok(())
        };
        match written.await {
            Ok(()) => *lock(&self.retention.renewed_at) = Some(monotonic),
            Err(error) => {
                tracing::warn!(error = %Escaped(&error), "could not record this bus's retention, so other buses may purge earlier: let its role write the reports, or set the retention on a worker instead");
            }
        }
    }

    /// Reads the retention that applies now.
    pub(crate) async fn agreed_retention(&self, now: Timestamp) -> Result<Retention> {
        let mut records = Records::read(self.store.state()).await?;
        Ok(self.agree(&mut records, now))
    }

    /// Ignores an error, which only makes the next `start` purge early.
    pub(crate) async fn record_purge(&self, at: Timestamp) {
        let store = self.store.state();
        drop(
            store
                .save(StateKind::Retention, LAST_PURGE, &at, Existing::Replace)
                .await,
        );
    }

    fn agree(&self, records: &mut Records, now: Timestamp) -> Retention {
        records.all.extend(self.own_records(now));
        let agreed = records.agreed(now);
        self.retention.erases.store(agreed.erases(), Relaxed);
        agreed
    }

    fn own_records(&self, now: Timestamp) -> impl Iterator<Item = Record> {
        self.options
            .retention
            .settings()
            .map(move |setting| Record {
                setting,
                service: self.options.source.to_string(),
                renewed_at: now,
            })
    }
}
