//! Reads and compares the server's timeline, the number that PostgreSQL raises when it promotes a standby.
//! `lease/failover` explains how the store uses it.

use std::sync::atomic::{AtomicBool, Ordering};

use relaybus::store::Lease;

/// The function whose result starts with the timeline. `pg_control_checkpoint` would lag behind a promotion.
pub(crate) const FUNCTION: &str = "pg_walfile_name";
/// A WAL file name of the current timeline. A standby has none, and may be promoted under an open connection, so
/// `txid_current` makes the expression fail there as a write would.
pub(crate) const WAL_FILE: &str = "pg_walfile_name(CASE WHEN NOT pg_is_in_recovery() OR txid_current() IS NULL THEN '0/1'::pg_lsn END)";
/// The nonexistent setting that [`Timeline::check`] reads to raise an error.
pub(crate) const HAS_CHANGED: &str = "relaybus.timeline_has_changed";
/// A token's epoch has the session's number in this many low bits, and the timeline above them.
const EPOCH_BITS: u32 = 47;

/// A timeline id. A new server starts with 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Timeline(pub(crate) i64);

impl Timeline {
    /// Parses the value of [`WAL_FILE`]. Returns `None` if its timeline does not fit into a token.
    pub(crate) fn parse(wal_file: &str) -> Option<Self> {
        let id = u16::from_str_radix(wal_file.get(..8)?, 16).ok()?;
        (id > 0).then_some(Self(id.into()))
    }

    /// The epoch for the tokens of a session on this timeline. A new primary can issue the same `number` again.
    pub(crate) fn epoch(self, number: i64) -> i64 {
        ((self.0 - 1) << EPOCH_BITS) | (number & ((1 << EPOCH_BITS) - 1))
    }

    /// A further column for a `SELECT`, with its comma, which fails on any other timeline.
    pub(crate) fn check(self) -> String {
        format!(
            ", CASE WHEN NOT starts_with({WAL_FILE}, '{:08X}') THEN current_setting('{HAS_CHANGED}') END",
            self.0
        )
    }
}

/// Whether the store compares timelines. Once it has stopped, it never resumes, because the tokens of the sessions that
/// have opened since then carry no timeline.
#[derive(Debug, Default)]
pub(crate) struct TimelineChecks {
    are_stopped: AtomicBool,
}

impl TimelineChecks {
    pub(crate) fn are_on(&self) -> bool {
        !self.are_stopped.load(Ordering::SeqCst)
    }

    /// The timeline on which `lease` was claimed, if it must be compared.
    pub(crate) fn of(&self, lease: &Lease) -> Option<Timeline> {
        self.are_on()
            .then_some(Timeline((lease.token.epoch >> EPOCH_BITS) + 1))
    }

    pub(crate) fn stop(&self) {
        if !self.are_stopped.swap(true, Ordering::SeqCst) {
            tracing::warn!(
                "the store cannot read the server's timeline, so a failover that loses commits can reorder or drop events: \
                 grant EXECUTE on `pg_walfile_name`, or stop the workers before you promote an asynchronous standby"
            );
        }
    }
}

/// Whether this SQLSTATE says that a function is forbidden, missing, unsupported or unusable on this server.
pub(crate) fn is_denial(code: &str) -> bool {
    matches!(code, "42501" | "42883" | "0A000" | "55000")
}
