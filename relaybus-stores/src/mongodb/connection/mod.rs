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
use mongodb::{Database, bson};

use self::clock::ServerClock;

pub(super) use crate::background::lock;

pub(super) const PRIMARY: SelectionCriteria =
    SelectionCriteria::ReadPreference(ReadPreference::Primary);

/// One of the store's collections, identified by the part of its name that follows the prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Collection(&'static str);

impl Collection {
    pub(crate) const OUTBOX: Self = Self("outbox");
    pub(crate) const KEYS: Self = Self("keys");
    pub(crate) const SESSIONS: Self = Self("sessions");
    pub(crate) const PAUSES: Self = Self("pauses");
    pub(crate) const RATE_LIMITS: Self = Self("rate_limits");
    pub(crate) const TIMERS: Self = Self("timers");
    pub(crate) const ACTIONS: Self = Self("actions");
    pub(crate) const REPORTS: Self = Self("reports");
    pub(crate) const META: Self = Self("meta");
    /// The events of the TypeScript package.
    pub(crate) const OLD_EVENTS: Self = Self("events");
    /// The deliveries of the TypeScript package.
    pub(crate) const OLD_DELIVERIES: Self = Self("deliveries");
}

/// The store's database and collections, and what this process has learned about the server.
#[derive(Debug)]
pub(crate) struct Connections {
    db: Database,
    outbox: mongodb::Collection<RawDocumentBuf>,
    prefix: String,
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

    pub(crate) fn outbox(&self) -> &mongodb::Collection<RawDocumentBuf> {
        &self.outbox
    }

    pub(crate) fn clock(&self) -> &ServerClock {
        &self.clock
    }

    /// Returns the name of `collection` in the database.
    pub(crate) fn name_of(&self, collection: Collection) -> String {
        [self.prefix.as_str(), collection.0].concat()
    }
}

/// Returns a random byte, so that concurrent processes choose different retry delays and event positions. It need not
/// be reproducible from a seed.
pub(super) fn random_byte() -> u8 {
    RandomState::new().hash_one(0).to_le_bytes()[0]
}
