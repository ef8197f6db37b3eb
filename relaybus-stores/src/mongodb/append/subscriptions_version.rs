//! Caches the version of the durable subscriptions, which publishers check to detect an outdated list of handlers.
//!
//! The write of an event cannot check the version itself: an insert cannot read another document, and a transaction
//! would read it from an old snapshot. A publisher therefore reads the version separately, and trusts it for
//! [`LIFETIME`] from the start of that read. A process that changes the version waits equally long, so that every
//! cached copy has expired. While a process is publishing, a background task refreshes the cache, so a publish does not
//! have to wait for a read.
//!
//! A publish checks the version before its write and again after it, because the write may have stalled. If the second
//! check fails, the bus adds the missing deliveries before the publish returns.

use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use mongodb::bson::{doc, oid::ObjectId};
use relaybus::Result;
use relaybus::store::{AppendBatch, stable_hash};

use crate::background::{detach, elapsed_since, instant, sleep};
use crate::mongodb::connection::server::retry_read;
use crate::mongodb::connection::{Connections, lock};
use crate::mongodb::encoding::documents::number_at;
use crate::mongodb::error::meta_error;

const LIFETIME: Duration = Duration::from_secs(2);
/// A process that changes the subscriptions waits until every publisher's cached version of them has expired. It waits
/// this much longer, because the clocks of other processes may run at slightly different rates.
const MARGIN: Duration = Duration::from_millis(20);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// The background task that refreshes the cached version of the subscriptions stops when the process has not published
/// for this long.
const IDLE: Duration = Duration::from_secs(60);
/// The `_id` of the document in the collection `meta` that holds the version of the durable subscriptions.
const ID: &str = "subscriptions";

#[derive(Debug)]
pub(crate) struct SubscriptionsVersion {
    connections: Arc<Connections>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// When the last query for the version of the durable subscriptions was sent, and the version that it returned.
    read: Option<(Instant, i64)>,
    /// When the last publish began. This is `Some` exactly while the background task that refreshes `read` is running.
    published_at: Option<Instant>,
}

impl SubscriptionsVersion {
    pub(crate) fn new(connections: Arc<Connections>) -> Arc<Self> {
        let state = Mutex::default();
        Arc::new(Self { connections, state })
    }

    /// Whether the batch's handlers were chosen from the current version of the subscriptions. Uses the cached version
    /// unless that has expired.
    pub(crate) async fn is_current(self: &Arc<Self>, batch: &AppendBatch) -> Result<bool> {
        let Some(version) = batch.subscriptions_version else {
            return Ok(true);
        };
        let (read, is_renewed) = {
            let mut state = lock(&self.state);
            (state.read, state.published_at.replace(instant()).is_some())
        };
        if !is_renewed {
            detach(renew(Arc::downgrade(self)));
        }
        match read {
            Some((sent, current)) if elapsed_since(sent) < LIFETIME => Ok(current == version),
            _ => Ok(self.read().await? == version),
        }
    }

    pub(crate) async fn read(&self) -> Result<i64> {
        retry_read(|| self.read_once()).await
    }

    async fn read_once(&self) -> Result<i64> {
        let sent = instant();
        let mut commands = self.connections.commands("read the subscriptions");
        let found = commands.by_ids(self.connections.meta(), vec![ID.into()], doc! {});
        let found = (found.await).map_err(|error| meta_error(self.connections.meta(), error))?;
        let version = found.first().and_then(|one| number_at(one, "version"));
        let version = version.unwrap_or(0);
        let mut state = lock(&self.state);
        if state.read.is_none_or(|(earlier, _)| earlier <= sent) {
            state.read = Some((sent, version));
        }
        Ok(version)
    }

    /// Changes the version of the durable subscriptions, then waits until every publisher's cached version has expired.
    /// The new version is random, so that a database restored from a backup is unlikely to repeat a version that a
    /// publisher has cached.
    pub(crate) async fn advance(&self) -> Result {
        let version = (stable_hash(&ObjectId::new().to_hex()) | 1).cast_signed();
        let update =
            doc! { "q": { "_id": ID }, "u": { "$set": { "version": version } }, "upsert": true };
        let mut commands = self.connections.commands("change the subscriptions");
        commands
            .write_all("update", self.connections.meta(), vec![update])
            .await?;
        sleep(LIFETIME + MARGIN).await;
        Ok(())
    }
}

async fn renew(version: Weak<SubscriptionsVersion>) {
    loop {
        sleep(RENEWAL_INTERVAL).await;
        let Some(version) = version.upgrade() else {
            return;
        };
        let is_idle = |published_at: &mut Instant| elapsed_since(*published_at) > IDLE;
        if lock(&version.state).published_at.take_if(is_idle).is_some() {
            return;
        }
        // Ignore a failed refresh. Once the cached version has expired, the next publish reads it and reports the
        // error.
        let _ = version.read().await;
    }
}
