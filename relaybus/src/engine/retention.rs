//! The retention that a bus applies: for each option, the longest of its own setting or the default, and every record.
//!
//! Each bus records its explicit settings in the store's state, one record per option and value. The record without a
//! name holds the time of the last purge.
//!
//! **A record can only make a bus keep more.** A purge deletes nothing that a record keeps, if the record was stored
//! before the purge began. Every purge and every erasure therefore reads the records first, and fails if it cannot.
//!
//! - Buses write the same record only if they have the same setting, so no write replaces another bus's setting.
//! - The first `start` counts as a purge, which gives the other buses one interval to record their settings.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::options::{DEFAULT_RETENTION, RetainPayloads};
use crate::clock::{Timestamp, in_one_unit};
use crate::error::Result;
use crate::store::{StateKind, StateStore};

/// The name of the record that holds the time of the last purge.
pub(crate) const LAST_PURGE: &str = "";
pub(crate) const DEFAULTS: Retention = Retention([
    Setting::Completed(DEFAULT_RETENTION),
    Setting::Dead(Duration::MAX),
    Setting::Payloads(RetainPayloads::All),
]);

/// The explicit value of one retention option. `Duration::MAX` means forever.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Setting {
    Completed(Duration),
    Dead(Duration),
    Payloads(#[serde(with = "StoredPayloads")] RetainPayloads),
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "RetainPayloads", rename_all = "camelCase")]
enum StoredPayloads {
    All,
    Dead,
    None,
}

impl Setting {
    /// The name of its record, such as `completed=30d`.
    pub(crate) fn name(self) -> String {
        match self {
            Self::Completed(Duration::MAX) => "completed=forever".to_owned(),
            Self::Dead(Duration::MAX) => "dead=forever".to_owned(),
            Self::Completed(period) => format!("completed={}", in_one_unit(period)),
            Self::Dead(period) => format!("dead={}", in_one_unit(period)),
            Self::Payloads(keep) => format!("payloads={keep:?}").to_lowercase(),
        }
    }

    fn is_same_option(self, other: Self) -> bool {
        std::mem::discriminant(&self) == std::mem::discriminant(&other)
    }

    /// Orders the values of one option by how much they keep.
    fn length(self) -> Duration {
        match self {
            Self::Completed(period) | Self::Dead(period) => period,
            Self::Payloads(RetainPayloads::None) => Duration::ZERO,
            Self::Payloads(RetainPayloads::Dead) => Duration::from_secs(1),
            Self::Payloads(RetainPayloads::All) => Duration::MAX,
        }
    }
}

/// A setting, and the bus that recorded it last.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Record {
    pub(crate) setting: Setting,
    pub(crate) service: String,
    pub(crate) renewed_at: Timestamp,
}

/// The retention records of a store.
#[derive(Debug, Default)]
pub(crate) struct Records {
    pub(crate) all: Vec<Record>,
    pub(crate) last_purge: Option<Timestamp>,
}

impl Records {
    pub(crate) async fn read(store: &dyn StateStore) -> Result<Self> {
        let mut records = Self::default();
        for (name, body) in store.read_state(StateKind::Retention, "").await? {
            if name == LAST_PURGE {
                records.last_purge = serde_json::from_str(&body).ok();
            } else {
                records.all.extend(serde_json::from_str(&body).ok());
            }
        }
        Ok(records)
    }

    /// The least that any bus keeps: the longest recorded value of each option, or else its default.
    pub(crate) fn shortest_in_use(&self) -> Retention {
        DEFAULTS.with(self.all.iter().map(|one| one.setting))
    }

    /// The retention of a bus with the settings `own`.
    pub(crate) fn applied_to(&self, own: impl Iterator<Item = Setting>) -> Retention {
        let own = DEFAULTS.with(own).0.into_iter();
        DEFAULTS.with(own.chain(self.all.iter().map(|one| one.setting)))
    }
}

/// Also false if `at` is far in the future, because a clock was wrong.
pub(crate) fn is_within(period: Duration, at: Timestamp, now: Timestamp) -> bool {
    now.since(at).max(at.since(now)) < period
}

/// The values that apply to the store: completed events, dead letters and payloads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retention([Setting; 3]);

impl Retention {
    /// Replaces each option that `settings` has with its longest value there.
    fn with(self, settings: impl Iterator<Item = Setting>) -> Self {
        let settings: Vec<Setting> = settings.collect();
        Self(self.0.map(|former| {
            let same = settings
                .iter()
                .copied()
                .filter(|one| one.is_same_option(former));
            same.max_by_key(|one| one.length()).unwrap_or(former)
        }))
    }

    /// Whether `setting` keeps less than this does.
    pub(crate) fn exceeds(self, setting: Setting) -> bool {
        self.instead_of(setting).length() > setting.length()
    }

    pub(crate) fn completed_before(self, now: Timestamp) -> Option<Timestamp> {
        expired_before(self.0[0], now)
    }

    pub(crate) fn dead_before(self, now: Timestamp) -> Option<Timestamp> {
        expired_before(self.0[1], now)
    }

    pub(crate) fn erases(self) -> bool {
        !self.includes(Setting::Payloads(RetainPayloads::All))
    }

    pub(crate) fn erases_dead(self) -> bool {
        self.includes(Setting::Payloads(RetainPayloads::None))
    }

    pub(crate) fn keeps_everything(self) -> bool {
        self.0.iter().all(|one| one.length() == Duration::MAX)
    }

    pub(crate) fn includes(self, setting: Setting) -> bool {
        self.0.contains(&setting)
    }

    /// The value that applies to the option of `setting`.
    pub(crate) fn instead_of(self, setting: Setting) -> Setting {
        let mut values = self.0.into_iter();
        (values.find(|one| one.is_same_option(setting))).unwrap_or(setting)
    }
}

fn expired_before(setting: Setting, now: Timestamp) -> Option<Timestamp> {
    (setting.length() != Duration::MAX).then(|| now.before(setting.length()))
}
