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
//!
//! Without the privilege `inprog`, a catch-up cannot see another database user's transactions. So each process records its
//! user before it first publishes, in `keys`, which a publisher may write: `{ _id: { user: <name@database> } }`.

use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use mongodb::bson::{Bson, Document, doc, oid::ObjectId};
use relaybus::Result;
use relaybus::store::{AppendBatch, stable_hash};
use tokio::sync::OnceCell;

use crate::background::{detach, elapsed_since, instant, sleep};
use crate::mongodb::connection::commands::Query;
use crate::mongodb::connection::server::{TIMEOUT, retry_read};
use crate::mongodb::connection::{Collection, Connections, lock};
use crate::mongodb::encoding::documents::number_at;
use crate::mongodb::error::{NOT_STABLE, UNAUTHORIZED, code_in, meta_error};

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
    /// The `_id` of this process's database user. It is `None` without authentication.
    user: OnceCell<Option<Bson>>,
    recorded: OnceCell<()>,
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
        Arc::new(Self {
            connections,
            state,
            user: OnceCell::new(),
            recorded: OnceCell::new(),
        })
    }

    /// Whether the batch's handlers were chosen from the current version of the subscriptions. Uses the cached version
    /// unless that has expired.
    pub(crate) async fn is_current(self: &Arc<Self>, batch: &AppendBatch) -> Result<bool> {
        let Some(version) = batch.subscriptions_version else {
            return Ok(true);
        };
        let record = || Box::pin(retry_read(|| self.record_user()));
        self.recorded.get_or_try_init(record).await?;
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
        self.user().await?;
        retry_read(|| self.read_once()).await
    }

    async fn user(&self) -> Result<&Option<Bson>> {
        let ask = || async {
            let status = doc! { "connectionStatus": 1 };
            let asked = (self.connections).run("read the database user", TIMEOUT, status);
            match asked.await {
                // An unknown user differs from every known one.
                Err(error) if code_in(&error) == Some(NOT_STABLE) => {
                    Ok(Some(doc! { "user": "" }.into()))
                }
                status => Ok(user_in(&status?)),
            }
        };
        self.user
            .get_or_try_init(|| Box::pin(retry_read(ask)))
            .await
    }

    async fn record_user(&self) -> Result {
        let Some(id) = self.user().await? else {
            return Ok(());
        };
        let mut commands = self.connections.commands("record the database user");
        let recorded = async {
            if commands
                .by_ids(Collection::KEYS, vec![id.clone()], doc! {})
                .await?
                .is_empty()
            {
                let upsert = doc! { "q": { "_id": id }, "u": {}, "upsert": true };
                commands
                    .write_all("update", Collection::KEYS, vec![upsert])
                    .await?;
            }
            Ok(())
        };
        match recorded.await {
            Err(error) if code_in(&error) != Some(UNAUTHORIZED) => Err(error),
            _ => Ok(()),
        }
    }

    /// Whether a process has published as another database user than this one's.
    pub(crate) async fn has_other_users(&self) -> Result<bool> {
        let others = doc! { "_id": { "$type": "object", "$ne": self.user().await? }, "_id.user": { "$exists": true } };
        let query = Query::on(Collection::KEYS, others).then(doc! { "$limit": 1 });
        let mut commands = self.connections.commands("read the database users");
        Ok(!commands.fetch(vec![query]).await?.is_empty())
    }

    async fn read_once(&self) -> Result<i64> {
        let sent = instant();
        let mut commands = self.connections.commands("read the subscriptions");
        let found = commands.by_ids(Collection::META, vec![ID.into()], doc! {});
        let found = (found.await).map_err(|error| meta_error(&self.connections, error))?;
        let version = found.first().and_then(|one| number_at(one, "version"));
        let version = version.unwrap_or(0);
        let mut state = lock(&self.state);
        if state.read.is_none_or(|(earlier, _)| earlier <= sent) {
            state.read = Some((sent, version));
        }
        Ok(version)
    }

    /// Changes the version of the durable subscriptions, then waits until every publisher's cached version has expired.
    pub(crate) async fn advance(&self) -> Result {
        let update: Document = Self::update(true);
        let mut commands = self.connections.commands("change the subscriptions");
        commands
            .write_all("update", Collection::META, vec![update])
            .await?;
        sleep(LIFETIME + MARGIN).await;
        Ok(())
    }

    /// The statement that writes the version's document, on which concurrent changes of the subscriptions conflict. A new
    /// version is random, so that a database restored from a backup is unlikely to repeat one that a publisher has cached.
    pub(crate) fn update(advances: bool) -> Document {
        let random: i64 = (stable_hash(&ObjectId::new().to_hex()) | 1).cast_signed();
        let field: &str = if advances { "version" } else { "lock" };
        doc! { "q": { "_id": ID }, "u": { "$set": { field: random } }, "upsert": true }
    }
}

fn user_in(status: &Document) -> Option<Bson> {
    let users = status
        .get_document("authInfo")
        .ok()?
        .get_array("authenticatedUsers");
    let user: &Document = users.ok()?.first()?.as_document()?;
    let name = format!(
        "{}@{}",
        user.get_str("user").ok()?,
        user.get_str("db").ok()?
    );
    Some(doc! { "user": name }.into())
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
