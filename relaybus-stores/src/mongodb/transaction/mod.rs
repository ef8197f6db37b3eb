//! The transactions that the store opens, and how they are committed and rolled back.
//!
//! A MongoDB transaction outlives its connection: if it is abandoned, its documents stay locked for a minute. Each
//! commit and rollback therefore runs in its own task, which continues even if the caller is cancelled.
//!
//! - *The response to the commit is lost.* The store resends the commit, and the server responds with the outcome of
//!   the first one. Only the server's confirmation that nothing was committed counts as a rollback. After any other
//!   failure the outcome is unknown, and the transaction's code is not run again.
//! - *An abort overtakes the transaction's first command.* This can happen if the caller is cancelled while that
//!   command is on its way. The command would then open a transaction that nothing ends. Whenever there is that risk,
//!   the store runs an empty transaction on the same driver session. The server then aborts or rejects every earlier
//!   transaction of that session.

pub(super) mod begin;
pub(super) mod handler_sessions;
pub(super) mod key_locks;
pub(super) mod own_sessions;
pub(super) mod transaction_number;

use std::any::{Any, TypeId};
use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use mongodb::ClientSession;
use mongodb::bson::{Bson, Uuid, doc};
use mongodb::error::{ErrorKind, UNKNOWN_TRANSACTION_COMMIT_RESULT};
use mongodb::options::TransactionOptions;
use relaybus::store::{
    CommitError, Database, Family, HandleOf, IsolationLevel, Lends, StoreTransaction,
};
use relaybus::{Error, Result};

use self::handler_sessions::HandlerSessions;
use self::key_locks::{KeyLockGuard, KeyLocks};
use self::own_sessions::OwnSessions;
use self::transaction_number::{is_starting, transaction_number};
use super::connection::commands::Commands;
use super::connection::server::TIMEOUT;
use super::connection::{Collection, lock, random_byte};
use super::db::Db;
use crate::background::{detach, elapsed_since, instant, run_to_completion, sleep, timeout};
use crate::mongodb::error::{
    DUPLICATE, DriverError, MAX_TIME_EXPIRED, can_retry_transaction, code, code_in, is_conflict,
    is_transient, store_error, timed_out,
};
use crate::precompile::outlined;

/// How long a caller waits for a rollback, which then continues in the background. The transaction never commits either
/// way.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a transaction waits for [`OwnSessions`] to grow, before it uses an unlisted driver session.
const GROWTH_TIMEOUT: Duration = Duration::from_secs(1);

/// A write that conflicts for this long logs a warning. By then, a takeover would have freed its documents.
const WARN_AFTER: Duration = Duration::from_secs(5);

/// A marker type for the MongoDB store. It tells the compiler which types you can use to publish events: the driver's
/// `ClientSession` and [`MongoTransaction`].
#[derive(Debug)]
pub enum MongoDb {}

impl Family for MongoDb {
    type Handle<'c> = &'c mut ClientSession;
    const NAME: &'static str = "MongoDB";
}

impl Lends<ClientSession> for MongoDb {}
impl Lends<MongoTransaction> for MongoDb {}

impl HandleOf<MongoDb> for ClientSession {
    fn handle(&mut self) -> &mut ClientSession {
        self
    }
}

impl HandleOf<MongoDb> for MongoTransaction {
    fn handle(&mut self) -> &mut ClientSession {
        self
    }
}

/// A transaction that the bus opened. It dereferences to a `ClientSession` with a started transaction.
///
/// Pass it to each of your own operations with `.session(&mut *tx)`. Dropping it rolls it back.
pub struct MongoTransaction {
    /// The driver session. It is `None` only once the commit or rollback has taken it.
    session: Option<Box<ClientSession>>,
    state: Arc<TransactionState>,
    all: Arc<Transactions>,
}

/// What a transaction is for, which decides where its driver session comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Application,
    Handler,
    Timers,
    /// The transaction never leaves the store. If it appends, it does nothing else.
    Internal,
}

/// The store's state for a transaction that it opened itself, as opposed to one that the application started.
#[derive(Debug)]
pub(crate) struct TransactionState {
    /// Identifies the transaction as the holder of in-process locks on ordering keys. A publish uses it to detect that
    /// it is nested inside the transaction that holds the lock it needs, where waiting would deadlock.
    pub(crate) name: Database,
    pub(crate) budget: Option<Duration>,
    pub(crate) lock_timeout: Option<Duration>,
    pub(crate) key_locks: Mutex<Vec<KeyLockGuard>>,
    /// Whether the caller asked for an isolation level above `read committed`. Such a caller expects conflicts and can
    /// retry the transaction. A publish that cannot get a key's in-process lock therefore fails with a serialization
    /// failure.
    pub(crate) may_rerun: bool,
    /// The hashes of the ordering keys and event ids of a publish that conflicted with another transaction. A retry of
    /// this transaction first acquires the in-process lock for each, so that it waits instead of conflicting again.
    pub(crate) contended_keys: Mutex<BTreeSet<u64>>,
    /// Set while a publish is running, and left set if it fails midway or is cancelled. The transaction must then not
    /// commit.
    pub(crate) has_partial_publish: AtomicBool,
    pub(crate) has_due: AtomicBool,
    options: TransactionOptions,
    purpose: Purpose,
    /// The driver session's operation time before the transaction began. Each response from the server updates the
    /// session's time, so an unchanged time at a rollback means that the transaction has had no response. Its first
    /// command may then still be on its way, and could reach the server after the abort.
    began_after: Option<mongodb::bson::Timestamp>,
    /// The driver's transaction number (`txnNumber`). It changes if application code starts another transaction on the
    /// session.
    number: Mutex<Option<u64>>,
}

/// The open transactions that a store has begun, by driver session id. A publish receives only the `ClientSession`, and
/// uses this map to find the transaction's state.
#[derive(Debug)]
pub(crate) struct Transactions {
    db: Arc<Db>,
    key_locks: KeyLocks,
    open: Mutex<HashMap<Uuid, Arc<TransactionState>>>,
    handler_sessions: HandlerSessions,
    own_sessions: OwnSessions,
}

impl Transactions {
    pub(crate) fn new(db: Arc<Db>) -> Arc<Self> {
        Arc::new(Self {
            db,
            key_locks: KeyLocks::default(),
            open: Mutex::default(),
            handler_sessions: HandlerSessions::default(),
            own_sessions: OwnSessions::default(),
        })
    }

    pub(crate) fn key_locks(&self) -> &KeyLocks {
        &self.key_locks
    }

    pub(crate) fn handler_sessions(&self) -> &HandlerSessions {
        &self.handler_sessions
    }

    pub(crate) fn own_sessions(&self) -> &OwnSessions {
        &self.own_sessions
    }

    async fn begin_for(
        self: &Arc<Self>,
        mut options: TransactionOptions,
        requested: &relaybus::store::TransactionOptions,
        purpose: Purpose,
    ) -> Result<MongoTransaction> {
        let budget = requested.budget;
        self.db.connections.require_supported().await?;
        // The server expects whole milliseconds that fit in 31 bits, and would interpret 0 as unlimited.
        let max = budget.map(|budget| budget.clamp(Duration::from_millis(1), TIMEOUT));
        options.max_commit_time = options.max_commit_time.or(max);
        let mut session = Box::new(self.session(purpose).await?);
        let id = id_of(&session);
        let state = Arc::new(TransactionState {
            name: Database::new(id.to_string()),
            budget,
            lock_timeout: requested.lock_timeout,
            key_locks: Mutex::default(),
            may_rerun: requested.isolation > Some(IsolationLevel::ReadCommitted),
            contended_keys: Mutex::default(),
            has_partial_publish: AtomicBool::new(false),
            has_due: AtomicBool::new(false),
            options,
            purpose,
            began_after: session.operation_time(),
            number: Mutex::default(),
        });
        state.start(&mut session).await?;
        lock(&self.open).insert(id, Arc::clone(&state));
        Ok(MongoTransaction {
            session: Some(session),
            state,
            all: Arc::clone(self),
        })
    }

    async fn session(self: &Arc<Self>, purpose: Purpose) -> Result<ClientSession> {
        let pooled = match purpose {
            Purpose::Application => None,
            Purpose::Handler => self.handler_sessions.take(),
            Purpose::Timers | Purpose::Internal => self.own_session().await,
        };
        if let Some(session) = pooled {
            return Ok(session);
        }
        let client = self.db.connections.database().client();
        let session: ClientSession = client.start_session().await.map_err(not_begun)?;
        if purpose == Purpose::Handler {
            self.handler_sessions
                .register(&self.db.connections, session.id().clone())
                .await?;
        }
        Ok(session)
    }

    async fn own_session(self: &Arc<Self>) -> Option<ClientSession> {
        loop {
            let idle = self.own_sessions.take();
            if idle.is_some() || !self.own_sessions.should_grow() {
                return idle.or_else(|| self.own_sessions.take());
            }
            let all = Arc::clone(self);
            let growing = Box::pin(async move {
                let registry = all.handler_sessions.registry.lock().await;
                match all.own_sessions.should_grow() {
                    true => all.own_sessions.grow(&all.db.connections, &registry).await,
                    false => Some(()),
                }
            });
            timeout(GROWTH_TIMEOUT, run_to_completion(growing))
                .await
                .flatten()??;
        }
    }

    pub(crate) fn state(&self, session: &ClientSession) -> Option<Arc<TransactionState>> {
        lock(&self.open).get(&id_of(session)).cloned()
    }
}

fn id_of(session: &ClientSession) -> Uuid {
    match session.id().get("id") {
        Some(Bson::Binary(id)) => id.to_uuid().unwrap_or_default(),
        _ => Uuid::default(),
    }
}

fn not_begun(error: DriverError) -> Error {
    store_error("begin a transaction", error)
}

impl TransactionState {
    /// How long the transaction's first write waits for an in-process lock, or retries after write conflicts.
    pub(crate) fn max_lock_wait(&self) -> Duration {
        self.lock_timeout.or(self.budget).unwrap_or(TIMEOUT)
    }

    /// Whether the transaction has probably sent no command. On a reused driver session this is no proof, because a
    /// response can repeat the previous operation time, even the response to a write.
    pub(crate) fn seems_unused(&self, session: &ClientSession) -> bool {
        session.operation_time() == self.began_after
    }

    /// Whether the transaction has certainly done no work that a restart would lose.
    pub(crate) fn can_restart(&self, session: &ClientSession) -> bool {
        session.operation_time().is_none()
            || match self.purpose {
                Purpose::Internal => true,
                Purpose::Timers => self.seems_unused(session) && is_starting(session),
                Purpose::Application | Purpose::Handler => false,
            }
    }

    pub(crate) async fn start(&self, session: &mut ClientSession) -> Result<()> {
        session
            .start_transaction()
            .with_options(self.options.clone())
            .await
            .map_err(not_begun)?;
        *lock(&self.number) = transaction_number(session);
        Ok(())
    }

    /// Fails if application code has committed or aborted the transaction, even if it has started another one.
    pub(crate) async fn check_open(&self, session: &mut ClientSession) -> Result<()> {
        if is_open(session).await && transaction_number(session) == *lock(&self.number) {
            return Ok(());
        }
        Err(Error::transaction_ended(None))
    }
}

/// Whether a transaction is in progress on the driver session. The driver reveals this only by refusing to start
/// another one. No command is sent in either case.
pub(crate) async fn is_open(session: &mut ClientSession) -> bool {
    match session.start_transaction().await {
        Ok(()) => {
            abort(session).await;
            false
        }
        Err(error) => {
            matches!(&*error.kind, ErrorKind::Transaction { message, .. } if message.contains("already in progress"))
        }
    }
}

pub(crate) async fn abort(session: &mut ClientSession) {
    // Ignore the result: the driver returns an error only if there is no transaction to abort.
    drop(timeout(TIMEOUT, session.abort_transaction().into_future()).await);
}

/// Repeats a transaction while it conflicts with another one.
pub(crate) async fn retry_conflicts<T, F: Future<Output = Result<T>>>(
    attempt: impl Fn() -> F,
) -> Result<T> {
    let mut backoff = Backoff::new(TIMEOUT);
    loop {
        match attempt().await {
            Err(error) if backoff.wait_after_conflict(&error).await => {}
            result => return result,
        }
    }
}

/// Exponential backoff with jitter between retries, up to a total timeout.
pub(crate) struct Backoff {
    began: Instant,
    limit: Duration,
    max_delay: Duration,
    has_warned: bool,
}

impl Backoff {
    pub(crate) fn new(limit: Duration) -> Self {
        Self {
            began: instant(),
            limit,
            max_delay: Duration::from_millis(4),
            has_warned: false,
        }
    }

    /// Like [`Self::wait`], and warns once if `error` is a write conflict that has lasted long.
    pub(crate) async fn wait_after(&mut self, error: &Error) -> bool {
        if !self.has_warned && is_conflict(error) && elapsed_since(self.began) >= WARN_AFTER {
            self.has_warned = true;
            tracing::warn!(
                waited = ?WARN_AFTER,
                "a write is blocked by another transaction that holds its key, event or timer: if that transaction's process has crashed, \
                 the wait can last for the server's `transactionLifetimeLimitSeconds`, so consider lowering it"
            );
        }
        self.wait().await
    }

    /// Sleeps before the next retry and returns `true`, or returns `false` immediately if the total timeout has passed.
    pub(crate) async fn wait(&mut self) -> bool {
        if elapsed_since(self.began) >= self.limit {
            return false;
        }
        sleep(self.max_delay * u32::from(random_byte()) / 255).await;
        self.max_delay = (self.max_delay * 3 / 2).min(Duration::from_millis(100));
        true
    }

    /// Like [`Self::wait_after`], but only if the transaction has conflicted with another one, which may also have
    /// inserted the same document first.
    pub(crate) async fn wait_after_conflict(&mut self, error: &Error) -> bool {
        (can_retry_transaction(error) || code_in(error) == Some(DUPLICATE))
            && self.wait_after(error).await
    }
}

/// A transaction that is being committed or rolled back. It keeps its in-process key locks until that has finished.
struct EndingTransaction {
    session: Box<ClientSession>,
    state: Arc<TransactionState>,
    all: Arc<Transactions>,
}

impl EndingTransaction {
    async fn commit(mut self) -> Result<(), CommitError> {
        if let Err(error) = self.state.check_open(&mut self.session).await {
            detach(self.roll_back());
            return Err(CommitError::InDoubt(error));
        }
        if self.state.has_partial_publish.load(Ordering::Relaxed) {
            detach(self.roll_back());
            return Err(CommitError::RolledBack(Error::store(
                "the transaction was rolled back, because a publish in it failed or was cancelled midway: await each publish, and return its error",
                None,
            )));
        }
        let ended = self.commit_with_retries().await;
        if ended.is_err() {
            detach(self.supersede());
            return ended;
        }
        self.all
            .db
            .connections
            .record_write_time(self.session.operation_time());
        if self.state.has_due.load(Ordering::Relaxed) {
            self.all.db.wakeups.committed();
        }
        self.keep_session();
        ended
    }

    /// Sends the commit, and resends it while the driver reports an unknown outcome, until the timeout passes.
    async fn commit_with_retries(&mut self) -> Result<(), CommitError> {
        let limit = self
            .state
            .budget
            .map_or(TIMEOUT, |budget| budget.min(TIMEOUT));
        let (mut backoff, mut overrun) = (None, None);
        loop {
            let result = timeout(TIMEOUT, self.session.commit_transaction().into_future()).await;
            let error = match result {
                Some(Ok(())) => return Ok(()),
                Some(Err(error)) => error,
                None => return Err(in_doubt(Some(timed_out()))),
            };
            let is_unknown = error.contains_label(UNKNOWN_TRANSACTION_COMMIT_RESULT);
            if is_transient(&error) && !is_unknown {
                return Err(CommitError::RolledBack(match overrun {
                    // The transaction was rolled back after an earlier try of this commit had exceeded the
                    // transaction's timeout, so report the timeout as the cause. Do not attach the driver's error: its
                    // label `TransientTransactionError` would make the caller run the transaction again.
                    Some(budget) => Error::TransactionTimeout {
                        budget,
                        source: None,
                    },
                    None => store_error("commit", error),
                }));
            }
            if code(&error) == Some(MAX_TIME_EXPIRED) {
                overrun = self.state.budget;
            }
            if !is_unknown
                || !backoff
                    .get_or_insert_with(|| Backoff::new(limit))
                    .wait()
                    .await
            {
                return Err(in_doubt(Some(error)));
            }
        }
    }

    async fn roll_back(mut self) {
        let may_be_overtaken = self.state.seems_unused(&self.session)
            || self.state.has_partial_publish.load(Ordering::Relaxed);
        abort(&mut self.session).await;
        if may_be_overtaken {
            self.supersede().await;
        } else {
            self.keep_session();
        }
    }

    fn keep_session(self) {
        match self.state.purpose {
            Purpose::Handler if self.all.db.connections.require_open().is_ok() => {
                self.all.handler_sessions.put(*self.session)
            }
            Purpose::Timers | Purpose::Internal => self.all.own_sessions.put(*self.session),
            Purpose::Application | Purpose::Handler => {}
        }
    }

    async fn supersede(mut self) {
        if self.state.start(&mut self.session).await.is_ok() {
            let connections = &self.all.db.connections;
            // This query matches nothing. It only starts a new transaction on the server, which then aborts or rejects
            // the previous transaction of this `ClientSession`. That must happen on every shard, so the filter does not
            // use the shard key.
            let (collection, filter) = match connections.is_sharded() {
                true => (Collection::OUTBOX, doc! { "at": i64::MIN }),
                false => (Collection::KEYS, doc! { "_id": 0 }),
            };
            let find = doc! { "find": connections.name_of(collection), "filter": filter };
            let nothing = connections.command(find);
            // Ignore the result. If this command does not reach the server, the previous transaction of this
            // `ClientSession` may stay open until the server aborts it after `transactionLifetimeLimitSeconds`.
            drop(timeout(TIMEOUT, nothing.session(&mut *self.session).into_future()).await);
            abort(&mut self.session).await;
            self.keep_session();
        }
    }
}

fn in_doubt(cause: Option<DriverError>) -> CommitError {
    CommitError::InDoubt(Error::Store {
        message: "it is not known whether the transaction committed: check its effects before you retry it, or set your own event ids so that a retry is deduplicated".to_owned(),
        retryable: true,
        source: cause.filter(|cause| !is_transient(cause)).map(Into::into),
    })
}

impl MongoTransaction {
    pub(crate) fn state(&self) -> &TransactionState {
        &self.state
    }

    fn end(&mut self) -> Option<EndingTransaction> {
        let session = self.session.take()?;
        lock(&self.all.open).remove(&id_of(&session));
        Some(EndingTransaction {
            session,
            state: Arc::clone(&self.state),
            all: Arc::clone(&self.all),
        })
    }

    /// Returns a sender of commands that run in this transaction. `operation` is as for `Connections::commands`.
    pub(crate) fn commands(&mut self, operation: &'static str) -> Commands<'_> {
        let Some(session) = self.session.as_deref_mut() else {
            unreachable!("its end consumes it")
        };
        self.all.db.connections.commands(operation).inside(session)
    }
}

impl StoreTransaction for MongoTransaction {
    async fn commit(mut self) -> Result<(), CommitError> {
        let ending = self.end().ok_or_else(|| in_doubt(None))?;
        drop(self);
        outlined!(run_to_completion(ending.commit()))
            .await
            .unwrap_or_else(|| Err(in_doubt(None)))
    }

    async fn rollback(mut self) -> Result<()> {
        if let Some(ending) = self.end() {
            outlined!(timeout(
                ROLLBACK_TIMEOUT,
                run_to_completion(ending.roll_back())
            ))
            .await;
        }
        Ok(())
    }

    fn lend(&mut self, wanted: TypeId) -> Option<&mut (dyn Any + Send)> {
        if wanted == TypeId::of::<Self>() {
            Some(self)
        } else if wanted == TypeId::of::<ClientSession>() {
            Some(&mut **self)
        } else {
            None
        }
    }

    fn contended_keys(&self) -> Vec<u64> {
        let mut keys: BTreeSet<u64> = lock(&self.state.contended_keys).clone();
        if !keys.is_empty() {
            keys.extend(lock(&self.state.key_locks).iter().map(|guard| guard.key));
        }
        keys.into_iter().collect()
    }

    async fn check_open(&mut self) -> Result<()> {
        Arc::clone(&self.state).check_open(self).await
    }

    fn database(&self) -> Option<&Database> {
        Some(&self.state.name)
    }
}

impl Drop for MongoTransaction {
    fn drop(&mut self) {
        if let Some(ending) = self.end() {
            detach(ending.roll_back());
        }
    }
}

impl Deref for MongoTransaction {
    type Target = ClientSession;

    fn deref(&self) -> &ClientSession {
        self.session
            .as_deref()
            .unwrap_or_else(|| unreachable!("its end consumes it"))
    }
}

impl DerefMut for MongoTransaction {
    fn deref_mut(&mut self) -> &mut ClientSession {
        self.session
            .as_deref_mut()
            .unwrap_or_else(|| unreachable!("its end consumes it"))
    }
}

impl<'a> From<&'a mut MongoTransaction> for &'a mut ClientSession {
    fn from(transaction: &'a mut MongoTransaction) -> Self {
        transaction
    }
}

impl fmt::Debug for MongoTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MongoTransaction")
    }
}
