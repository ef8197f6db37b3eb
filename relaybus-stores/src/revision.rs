//! Schema revisions: which stored layouts this code may use. The rule is the same for every store.
//!
//! A store keeps two numbers. The *revision* counts the upgrade steps that have been applied. The
//! *minimum reader* is the oldest revision of the code that may start on the store. `setup` applies every
//! missing step and raises both. No operation lowers either number. The previous release must keep running and be
//! able to restart, so the minimum reader is at most that release's revision.
//!
//! | Revision | Release | Adds |
//! | --- | --- | --- |
//! | 1 | 0.1.0 | the first tables |
//! | 2, 3 | 0.2.0 | liveness locks, pauses, the audit log, reports |
//! | 4 | 0.3.0 | the revision itself; durable subscriptions; parked keys |
//! | 5 | 0.4.0 | PostgreSQL: indexes on the age of events, the expiry of sessions and returned deliveries |
//! | 6 | 0.13.0 | the details of subscriptions, such as marks; which deaths are announced; PostgreSQL: the transaction id of each event |

use relaybus::{Error, Result};

/// The schema revision that this release of the code implements.
pub(crate) const REVISION: i64 = 6;
/// The *minimum reader* that `setup` stores: the oldest revision of the code that may start on the store.
pub(crate) const MINIMUM_READER: i64 = 6;
/// The revision of release 0.2.0. A store with a lower `version` has no valid `revision`.
pub(crate) const FIRST_RECORDED: i64 = 3;

/// The two version numbers that a store records in its database. `revision` counts the applied schema upgrades, and
/// `minimum_reader` is the oldest revision of the code that may start on the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SchemaVersion {
    pub(crate) minimum_reader: i64,
    pub(crate) revision: i64,
}

impl SchemaVersion {
    /// Builds the value from two stored settings. `version` is the oldest revision of the code that may start on the
    /// store, and `revision` is the schema's revision. Releases up to 0.2.0 store only `version`, so a missing
    /// `revision` defaults to `version`.
    pub(crate) fn new(version: i64, revision: Option<i64>) -> Self {
        let revision = revision.filter(|_| version >= FIRST_RECORDED);
        Self {
            minimum_reader: version,
            revision: revision.map_or(version, |revision| revision.max(version)),
        }
    }

    /// Whether `setup` has yet to raise one of the numbers. `own` is the revision that the running code implements.
    #[cfg(any(feature = "postgres", feature = "mongodb-any-bson"))]
    pub(crate) fn is_behind(self, own: i64) -> bool {
        self.revision < own || self.minimum_reader < MINIMUM_READER
    }

    /// Fails if the running code is too old for the store: `own`, the schema revision that it implements, is below the
    /// oldest one that the store admits. `place` names the store's tables or collections in the error message.
    pub(crate) fn require_reader(self, own: i64, place: &str) -> Result<()> {
        if self.minimum_reader <= own {
            return Ok(());
        }
        Err(Error::configuration(format!(
            "{place} have version `{}`, which is newer than this program's schema revision `{own}`: upgrade the program to a newer relaybus",
            self.minimum_reader
        )))
    }
}

/// Returns the value of the setting `wanted`. `settings` are the rows of an SQL store's `meta` table.
#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub(crate) fn setting(settings: &[(String, i64)], wanted: &str) -> Option<i64> {
    let found = settings.iter().find(|(name, _)| name == wanted);
    found.map(|(_, value)| *value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_revision_is_the_version_unless_a_later_one_is_recorded() {
        for (version, recorded, revision) in [
            (1, None, 1),
            (2, Some(4), 2),
            (3, None, 3),
            (3, Some(9), 9),
            (5, Some(4), 5),
        ] {
            assert_eq!(SchemaVersion::new(version, recorded).revision, revision);
        }
    }

    #[test]
    fn only_the_minimum_reader_rejects_older_code() {
        assert!(
            SchemaVersion::new(4, Some(9))
                .require_reader(4, "x")
                .is_ok()
        );
        assert!(
            SchemaVersion::new(5, Some(9))
                .require_reader(4, "x")
                .is_err()
        );
    }
}
