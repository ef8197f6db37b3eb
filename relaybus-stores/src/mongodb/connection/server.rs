//! The handle to the MongoDB deployment: the names of the collections, and what this process has learned about the
//! server.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mongodb::Database;
use mongodb::action::RunCommand;
use mongodb::bson::{self, Document, doc};
use relaybus::{Error, Result, clock::Timestamp};

use super::clock::ServerClock;
use super::{Connections, PRIMARY, lock};
use crate::background::{instant, timeout};
use crate::mongodb::error::{DriverError, is_interrupted, is_outage, store_error, timed_out};

/// The default timeout of a command. It is long enough to outlast the election of a new primary.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// The wire protocol version of MongoDB 6.0, the oldest supported release.
const OLDEST_WIRE_VERSION: i32 = 17;

impl Connections {
    pub(crate) fn new(db: Database, prefix: &str) -> Self {
        Self {
            outbox: db.collection(&format!("{prefix}outbox")),
            prefix: prefix.to_owned(),
            db,
            clock: ServerClock::default(),
            last_write_time: Mutex::default(),
            is_supported: AtomicBool::new(false),
            is_sharded: AtomicBool::new(false),
            is_down: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
        }
    }

    /// Prepares a command that always goes to the primary. Without the explicit selection, it would inherit the read
    /// preference of the caller's transaction.
    pub(crate) fn command(&self, command: Document) -> RunCommand<'_> {
        self.db.run_command(command).selection_criteria(PRIMARY)
    }

    /// Whether the server is a `mongos`, the router of a sharded cluster. `false` until [`Self::hello`] has checked.
    pub(crate) fn is_sharded(&self) -> bool {
        self.is_sharded.load(Ordering::Relaxed)
    }

    /// Awaits a driver call with the timeout `limit`, because the driver would wait forever for an unresponsive server.
    /// Records whether the server is down, and converts the error. The error message names `operation`.
    pub(crate) async fn call<T>(
        &self,
        operation: &str,
        limit: Duration,
        call: impl Future<Output = Result<T, DriverError>>,
    ) -> Result<T> {
        self.require_open()?;
        let result = timeout(limit, call)
            .await
            .unwrap_or_else(|| Err(timed_out()));
        self.is_down
            .store(result.as_ref().is_err_and(is_outage), Ordering::Relaxed);
        result.map_err(|error| store_error(operation, error))
    }

    /// Sends `command` to the primary as it is, through [`Self::call`].
    pub(crate) async fn run(
        &self,
        what: &str,
        limit: Duration,
        command: Document,
    ) -> Result<Document> {
        let sent = self.command(command).into_future();
        self.call(what, limit, sent).await
    }

    /// Sends `hello`, rejects a standalone or outdated server, and records whether the deployment is sharded. Returns
    /// the server's time.
    pub(crate) async fn hello(&self) -> Result<Timestamp> {
        let (sent, hello): (Instant, Document) = retry_read(|| async {
            let sent: Instant = instant();
            // If the server is unreachable, let the driver's server selection time out before this call does. The
            // driver's error is more helpful, because it lists the hosts that it tried.
            let hello = self.run("reach MongoDB", TIMEOUT * 2, doc! { "hello": 1 });
            Ok((sent, hello.await?))
        })
        .await?;
        let is_sharded = hello.get_str("msg").ok() == Some("isdbgrid");
        self.is_sharded.store(is_sharded, Ordering::Relaxed);
        if !hello.contains_key("setName") && !self.is_sharded() {
            return Err(Error::configuration(
                "the MongoDB server is standalone, but transactions require a replica set: start it with `mongod --replSet rs0` and run `rs.initiate()` once; a single member is enough",
            ));
        }
        match (
            hello.get_i32("maxWireVersion"),
            hello.get_datetime("localTime"),
        ) {
            (Ok(OLDEST_WIRE_VERSION..), Ok(time)) => {
                self.is_supported.store(true, Ordering::Relaxed);
                Ok(self.clock.update(sent, *time))
            }
            _ => Err(Error::configuration(
                "the MongoDB server is older than 6.0: upgrade it",
            )),
        }
    }

    /// Fails if the server is unsupported or the store is closed. The server is queried only until it has passed once.
    pub(crate) async fn require_supported(&self) -> Result<()> {
        if !self.is_supported.load(Ordering::Relaxed) {
            self.hello().await?;
        }
        self.require_open()
    }

    pub(crate) async fn now(&self) -> Result<Timestamp> {
        match self.clock.now() {
            Some(now) => Ok(now),
            None => self.hello().await,
        }
    }

    pub(crate) fn record_write_time(&self, time: Option<bson::Timestamp>) {
        let mut last_write_time = lock(&self.last_write_time);
        *last_write_time = time.max(*last_write_time);
    }

    pub(crate) fn last_write_time(&self) -> Option<bson::Timestamp> {
        *lock(&self.last_write_time)
    }

    /// Whether the store's most recent command failed because no primary was available.
    pub(crate) fn is_down(&self) -> bool {
        self.is_down.load(Ordering::Relaxed)
    }

    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn require_open(&self) -> Result<()> {
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(Error::store(
                "the MongoDB store is closed: create a new store",
                None,
            ));
        }
        Ok(())
    }
}

/// Sends a read once more if a failover interrupted it. The driver retries a publish's insert by itself, but not the
/// reads that precede it, because the store sends those as raw commands.
pub(crate) async fn retry_read<T, F: Future<Output = Result<T>>>(
    read: impl Fn() -> F,
) -> Result<T> {
    match read().await {
        Err(error) if is_interrupted(&error) => read().await,
        result => result,
    }
}
