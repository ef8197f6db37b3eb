//! The store interface for the small records that buses need in order to work correctly, unlike the workers' reports.

use serde::de::DeserializeOwned;

use super::operate::{Answer, Existing};

/// Keeps named records durably: a write that has returned survives the same failures as a published event. Any release may
/// change this trait.
pub trait StateStore: Send + Sync {
    /// Returns the name and the body of every record of this kind whose name begins with `prefix`, in any order. The cost does
    /// not depend on the other records.
    fn read_state<'a>(
        &'a self,
        kind: StateKind,
        prefix: &'a str,
    ) -> Answer<'a, Vec<(String, String)>>;

    /// Saves at least one record, each as its name and its body, in one round trip. The names are short and distinct, and all
    /// texts contain only ASCII characters.
    fn write_state<'a>(
        &'a self,
        kind: StateKind,
        records: &'a [(&'a str, &'a str)],
        existing: Existing,
    ) -> Answer<'a, ()>;

    /// Deletes a record, if it exists.
    fn delete_state<'a>(&'a self, kind: StateKind, name: &'a str) -> Answer<'a, ()>;
}

/// The kind of a durable record. Stores persist the numeric value, which no
/// [`ReportKind`](super::operate::ReportKind) has, so both can share a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum StateKind {
    /// The state of a recurring event's schedule.
    Recurring = 8,
    /// A retention setting of a bus, or the time of the last purge.
    Retention = 9,
    /// How far a transport has read a destination.
    Position = 10,
    /// The time before which no death is announced, unless [`AnnouncedFloor`](Self::AnnouncedFloor) has an earlier one.
    Announced = 11,
    /// That earlier time, which only release 0.13.0 writes.
    AnnouncedFloor = 12,
    /// A delivery whose handler erases its own key.
    Erasure = 13,
}

impl dyn StateStore + '_ {
    /// Saves `value` as JSON.
    pub(crate) async fn save(
        &self,
        kind: StateKind,
        name: &str,
        value: &(impl serde::Serialize + Sync),
        existing: Existing,
    ) -> crate::Result {
        let body: String = crate::text::ascii_json(value);
        self.write_state(kind, &[(name, &body)], existing).await
    }

    /// Reads records like [`StateStore::read_state`], and skips those that cannot be decoded.
    pub(crate) async fn load<T: DeserializeOwned>(
        &self,
        kind: StateKind,
        prefix: &str,
    ) -> crate::Result<Vec<(String, T)>> {
        let records = self.read_state(kind, prefix).await?.into_iter();
        let decoded =
            records.filter_map(|(name, body)| Some((name, serde_json::from_str(&body).ok()?)));
        Ok(decoded.collect())
    }
}
