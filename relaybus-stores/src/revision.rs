//! Schema revisions: which stored layouts this code may use. The rule is the same for every store.
//!
//! A store keeps two numbers. The *revision* counts the upgrade steps that have been applied. The
//! *minimum reader* is the oldest revision of the code that may start on the store. `setup` only adds
//! to the schema and raises the revision, so the previous release keeps running and can restart.
//! Only `finalize_upgrade` raises the minimum reader. No operation lowers either number.
//!
//! | Revision | Release | Adds |
//! | --- | --- | --- |
//! | 1 | 0.1.0 | the first tables |
//! | 2, 3 | 0.2.0 | liveness locks, pauses, the audit log, reports |
//! | 4 | 0.3.0 | the revision itself; each session records the revision of its code; durable subscriptions; parked keys |
//! | 5 | 0.4.0 | PostgreSQL: indexes on the age of events, the expiry of sessions and returned deliveries |

use relaybus::__private::Escaped;
use relaybus::clock::{Clock, SystemClock, Timestamp};
use relaybus::store::EventStore;
use relaybus::{Error, Result};

/// The schema revision that this release of the code implements.
pub(crate) const REVISION: i64 = 5;
/// The schema revision of the first release that respects every opt-in feature, such as parked keys and durable
/// subscriptions. Workers of older releases ignore those features.
const KNOWS_ALL_FEATURES: i64 = 4;
/// The *minimum reader* that `setup` stores: the oldest revision of the code that may start on the store. Release 0.2.0
/// starts only if it finds exactly this number.
pub(crate) const MINIMUM_READER: i64 = 3;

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
        let revision = revision.filter(|_| version >= MINIMUM_READER);
        Self {
            minimum_reader: version,
            revision: revision.map_or(version, |revision| revision.max(version)),
        }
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

/// Extracts from the rows of an SQL store's `meta` table the revision that each session has recorded, as pairs of the
/// session's owner name and the revision.
#[cfg(any(feature = "postgres", feature = "sqlite"))]
pub(crate) fn session_revisions(settings: Vec<(String, i64)>) -> Vec<(String, i64)> {
    let settings = settings.into_iter();
    settings
        .filter_map(|(name, value)| Some((name.strip_prefix("session:")?.to_owned(), value)))
        .collect()
}

/// Fails if a worker of an older release has a live session. `finalize_upgrade` must not proceed in that case, because
/// it keeps older releases from starting on the store.
///
/// `recorded` returns each session's owner name and the revision that it has recorded. Releases up to 0.2.0 record
/// none.
pub(crate) async fn require_no_older_session(
    store: &impl EventStore,
    recorded: impl Future<Output = Result<Vec<(String, i64)>>>,
) -> Result<()> {
    let older = older_sessions(store, recorded, REVISION).await?;
    if older.is_empty() {
        return Ok(());
    }
    Err(Error::configuration(format!(
        "the upgrade cannot be finalized while workers of an older release are running ({}): upgrade or stop them, then try again",
        older.join(", ")
    )))
}

/// Logs a warning if a live session belongs to a release that is too old to know `feature`, and so ignores it.
pub(crate) async fn warn_about_older_sessions(
    store: &impl EventStore,
    recorded: impl Future<Output = Result<Vec<(String, i64)>>>,
    feature: &str,
) -> Result<()> {
    let older = older_sessions(store, recorded, KNOWS_ALL_FEATURES).await?;
    if !older.is_empty() {
        tracing::warn!(
            sessions = older.join(", "),
            "workers of an older release are running, and they ignore {feature}: upgrade them",
            feature = Escaped(&feature)
        );
    }
    Ok(())
}

/// Returns whether all live sessions belong to releases that know every opt-in feature, such as parked keys. `recorded`
/// reads the schema revision that each session has stored for its release. A PostgreSQL session stores it shortly after
/// it has opened, so this retries for a second before it returns `false`.
#[cfg(any(feature = "postgres", test))]
pub(crate) async fn all_sessions_are_current<F: Future<Output = Result<Vec<(String, i64)>>>>(
    store: &impl EventStore,
    recorded: impl Fn() -> F,
) -> Result<bool> {
    for _ in 0..10 {
        if older_sessions(store, recorded(), KNOWS_ALL_FEATURES)
            .await?
            .is_empty()
        {
            return Ok(true);
        }
        crate::background::sleep(std::time::Duration::from_millis(100)).await;
    }
    Ok(false)
}

async fn older_sessions(
    store: &impl EventStore,
    recorded: impl Future<Output = Result<Vec<(String, i64)>>>,
    than: i64,
) -> Result<Vec<String>> {
    let admin = store
        .operate()
        .ok_or_else(|| Error::configuration("this store cannot list its sessions"))?;
    let now = store.server_time().await?;
    let now = now.unwrap_or_else(|| SystemClock::default().now());
    let monotonic = Timestamp::EPOCH.after(SystemClock::default().monotonic());
    let sessions = admin.sessions(now, monotonic).await?;
    // A session without a recorded schema revision counts as belonging to an older release. So read the revisions after
    // the sessions. In the other order, a session that opens between the two reads would be listed without its
    // revision.
    let recorded = recorded.await?;
    let is_current = |name: &str| {
        let mut recorded = recorded.iter();
        recorded.any(|(owner, revision)| owner == name && *revision >= than)
    };
    Ok(sessions
        .iter()
        .filter(|session| session.expires_at > now && !is_current(&session.owner))
        .map(|session| format!("`{}`", session.owner.escape_debug()))
        .collect())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use relaybus::MemoryStore;
    use relaybus::store::SessionRequest;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_session_that_records_its_revision_late_is_not_older() -> Result<()> {
        let (store, clock) = (MemoryStore::new(), SystemClock::default());
        let mut request =
            SessionRequest::new("late", Vec::new(), Duration::from_secs(3_600), clock.now());
        request.steady = Timestamp::EPOCH.after(clock.monotonic());
        let _session = store.open_session(&request).await?;
        let records = Cell::new(Vec::new());
        let recorded = || async { Ok(records.replace(vec![("late".to_owned(), REVISION)])) };
        assert!(all_sessions_are_current(&store, recorded).await?);
        assert!(!all_sessions_are_current(&store, || async { Ok(Vec::new()) }).await?);
        Ok(())
    }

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
