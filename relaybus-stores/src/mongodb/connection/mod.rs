//! Communication with the MongoDB server: commands, and the estimate of its clock.

pub(super) mod clock;
pub(super) mod commands;
pub(super) mod server;
pub(super) mod url;

use std::hash::{BuildHasher, RandomState};
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;

use mongodb::bson::RawDocumentBuf;
use mongodb::options::{ReadPreference, SelectionCriteria};
use mongodb::{Collection, Database, bson};

use self::clock::ServerClock;

pub(super) use crate::background::lock;

pub(super) const PRIMARY: SelectionCriteria =
    SelectionCriteria::ReadPreference(ReadPreference::Primary);

/// The store's database and collections, and what this process has learned about the server.
#[derive(Debug)]
pub(crate) struct Connections {
    db: Database,
    outbox: Collection<RawDocumentBuf>,
    keys: String,
    sessions: String,
    pauses: String,
    rate_limits: String,
    timers: String,
    actions: String,
    reports: String,
    meta: String,
    clock: ServerClock,
    /// The operation time of this store's latest acknowledged write command or commit. Reads pass it as
    /// `afterClusterTime`, so that they see that write even after a failover.
    last_write_time: Mutex<Option<bson::Timestamp>>,
    is_supported: AtomicBool,
    is_sharded: AtomicBool,
    is_down: AtomicBool,
    is_closed: AtomicBool,
}

impl Connections {
    pub(crate) fn database(&self) -> &Database {
        &self.db
    }

    pub(crate) fn outbox(&self) -> &Collection<RawDocumentBuf> {
        &self.outbox
    }

    pub(crate) fn clock(&self) -> &ServerClock {
        &self.clock
    }

    pub(crate) fn keys(&self) -> &str {
        &self.keys
    }

    pub(crate) fn sessions(&self) -> &str {
        &self.sessions
    }

    pub(crate) fn pauses(&self) -> &str {
        &self.pauses
    }

    pub(crate) fn rate_limits(&self) -> &str {
        &self.rate_limits
    }

    pub(crate) fn timers(&self) -> &str {
        &self.timers
    }

    pub(crate) fn actions(&self) -> &str {
        &self.actions
    }

    pub(crate) fn reports(&self) -> &str {
        &self.reports
    }

    pub(crate) fn meta(&self) -> &str {
        &self.meta
    }
}

/// Returns a random byte, so that concurrent processes choose different retry delays and event positions. It need not
/// be reproducible from a seed.
pub(super) fn random_byte() -> u8 {
    RandomState::new().hash_one(0).to_le_bytes()[0]
}
