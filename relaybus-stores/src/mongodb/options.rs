//! The options of the store and their validation.

use std::time::Duration;

use mongodb::options::{
    Acknowledgment, ReadConcern, ReadConcernLevel, TransactionOptions, WriteConcern,
};
use relaybus::{Error, Result};

use super::connection::PRIMARY;

/// The default prefix of the store's collection names.
pub const DEFAULT_COLLECTION_PREFIX: &str = "relaybus_";
/// The default number of events that a purge (the deletion of events past their retention period) examines per batch.
pub const DEFAULT_PURGE_BATCH: usize = 500;
/// The default time that other workers wait, after a worker's lease has expired, before they take over its deliveries.
pub const DEFAULT_TAKEOVER_MARGIN: Duration = Duration::from_secs(1);
/// The default time that a worker may miss its heartbeats before other workers take over its deliveries.
pub const DEFAULT_SILENCE_LIMIT: Duration = Duration::from_secs(3);

const MAX_PURGE_BATCH: usize = 10_000;

/// The options of a [`MongoStore`](super::MongoStore). Call [`connect`](Self::connect) or
/// [`with_client`](Self::with_client) to create the store.
#[derive(Clone, Debug)]
#[must_use = "call `connect` or `with_client` to open the store"]
pub struct MongoOptions {
    pub(super) database: Option<String>,
    pub(super) prefix: String,
    pub(super) history: bool,
    pub(super) scheduling: bool,
    pub(super) timers: bool,
    pub(super) transactions: TransactionOptions,
    pub(super) purge_batch: usize,
    pub(super) change_streams: bool,
    pub(super) takeover_margin: Duration,
    pub(super) silence_limit: Duration,
}

impl Default for MongoOptions {
    fn default() -> Self {
        Self {
            database: None,
            prefix: DEFAULT_COLLECTION_PREFIX.to_owned(),
            history: false,
            scheduling: false,
            timers: false,
            transactions: with_defaults(TransactionOptions::default()),
            purge_batch: DEFAULT_PURGE_BATCH,
            change_streams: true,
            takeover_margin: DEFAULT_TAKEOVER_MARGIN,
            silence_limit: DEFAULT_SILENCE_LIMIT,
        }
    }
}

impl MongoOptions {
    /// Returns the default options.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the database that contains the store's collections: 1 to 63 letters, digits, `_` and `-`. Defaults to
    /// the database in the client's URL.
    pub fn database(mut self, name: impl Into<String>) -> Self {
        self.database = Some(name.into());
        self
    }

    /// Sets the prefix of the store's collection names: up to 63 letters, digits, `_` and `-`. Defaults to
    /// [`DEFAULT_COLLECTION_PREFIX`].
    pub fn collection_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefix = prefix.into();
        self
    }

    /// Sets whether the store keeps a record of each completed delivery until its event is purged. Defaults to
    /// `false`. Use the same value in every process.
    pub fn completion_history(mut self, keep: bool) -> Self {
        self.history = keep;
        self
    }

    /// Sets whether the store supports event priorities, tenants, and rate limits that all workers share. Defaults to
    /// `false`. Enable it in every process that publishes or handles events with a priority or a tenant.
    ///
    /// `setup` then adds an index. Rate limits are kept in the collection `rate_limits`.
    #[doc(alias("priority", "tenant", "rate_limit"))]
    pub fn scheduling(mut self, enabled: bool) -> Self {
        self.scheduling = enabled;
        self
    }

    /// Sets whether the store keeps timers: named events that a transaction can replace or cancel until they are due.
    /// Defaults to `false`. Enable it in every process that sets, cancels or fires timers.
    ///
    /// `setup` then adds the collection `timers` with an index.
    #[doc(alias("debounce", "reminder"))]
    pub fn timers(mut self, enabled: bool) -> Self {
        self.timers = enabled;
        self
    }

    /// Sets the options of the transactions that the bus opens.
    ///
    /// Options that you leave unset default to snapshot read concern, reads from the primary, and `w: "majority"`,
    /// regardless of the client's defaults. A handler's transaction always uses majority write concern, because the
    /// next delivery with the same ordering key relies on that commit being durable.
    pub fn transaction_options(mut self, options: TransactionOptions) -> Self {
        self.transactions = with_defaults(options);
        self
    }

    /// Sets how many events a purge examines per batch, from 1 to 10,000. Defaults to [`DEFAULT_PURGE_BATCH`].
    pub fn purge_batch_size(mut self, events: usize) -> Self {
        self.purge_batch = events;
        self
    }

    /// Sets whether a change stream wakes the dispatcher when events are published. Defaults to `true`. If
    /// disabled, the dispatcher finds events from other processes at its next poll.
    pub fn change_streams(mut self, watch: bool) -> Self {
        self.change_streams = watch;
        self
    }

    /// Sets how long other workers wait, after a worker's lease has expired, before they take over its deliveries.
    /// Defaults to [`DEFAULT_TAKEOVER_MARGIN`].
    pub fn takeover_margin(mut self, margin: Duration) -> Self {
        self.takeover_margin = margin;
        self
    }

    /// Sets how long this process's workers may miss their heartbeats before other workers take over their deliveries.
    /// Defaults to [`DEFAULT_SILENCE_LIMIT`]. A worker that returns within its lease still finishes its
    /// non-transactional handlers. Raise the limit if transactional handlers must survive a longer stall.
    ///
    /// A worker sends a heartbeat at each poll. If the limit is less than three poll intervals, or is not less than the
    /// lease, the worker sends none and is taken over only when its lease has expired.
    #[doc(alias = "heartbeat")]
    pub fn silence_limit(mut self, limit: Duration) -> Self {
        self.silence_limit = limit;
        self
    }

    pub(super) fn check(&self, database: &str) -> Result<()> {
        let transactions = &self.transactions;
        let w = transactions
            .write_concern
            .as_ref()
            .and_then(|concern| concern.w.as_ref());
        let level = transactions
            .read_concern
            .as_ref()
            .map(|concern| &concern.level);
        let fault = if database.is_empty() || !is_name(database) {
            format!("`database` is `{database}`, expected 1 to 63 letters, digits, `_` and `-`")
        } else if ["admin", "config", "local"].contains(&database) {
            format!(
                "`database` is `{database}`, which is reserved for MongoDB itself: use your application's database"
            )
        } else if !is_name(&self.prefix) {
            format!(
                "`collection_prefix` is `{}`, expected up to 63 letters, digits, `_` and `-`",
                self.prefix
            )
        } else if !(1..=MAX_PURGE_BATCH).contains(&self.purge_batch) {
            format!(
                "`purge_batch_size` is `{}`, expected 1 to {MAX_PURGE_BATCH}",
                self.purge_batch
            )
        } else if w == Some(&Acknowledgment::Nodes(0)) {
            "`transaction_options` has `w: 0`, but commits must be acknowledged: remove this write concern"
                .to_owned()
        } else if !matches!(
            level,
            Some(ReadConcernLevel::Snapshot | ReadConcernLevel::Majority | ReadConcernLevel::Local)
        ) {
            "`transaction_options` has a read concern that transactions do not support: use `snapshot`, `majority` or `local`".to_owned()
        } else if transactions.selection_criteria != Some(PRIMARY) {
            "`transaction_options` selects a server other than the primary, but transactions must run on the primary: remove the selection criteria"
                .to_owned()
        } else {
            return Ok(());
        };
        Err(Error::configuration(fault))
    }
}

pub(super) fn with_defaults(mut options: TransactionOptions) -> TransactionOptions {
    options
        .read_concern
        .get_or_insert_with(ReadConcern::snapshot);
    options
        .write_concern
        .get_or_insert_with(WriteConcern::majority);
    options.selection_criteria.get_or_insert(PRIMARY);
    options
}

fn is_name(text: &str) -> bool {
    text.len() < 64
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
}
