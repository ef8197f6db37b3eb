//! Commits the transactions that the store opens, with any database client, and checks that they have not ended early.
//!
//! The commit takes one round trip, together with the completion of a handler's deliveries. The client library does not
//! notice this SQL `COMMIT` and still expects an open transaction, so the same message begins a new one. That
//! transaction either serves the handler's next delivery (*chaining*), or stays empty and is committed when the
//! connection is reused or returned.
//!
//! Invariant: when several events share a transaction (*shared events*), the writes of one event commit only with its
//! completion, even if another event's handler commits, rolls back or cancels a nested transaction. A handler's own SQL
//! can still evade the checks in two ways. It can roll back to another event's savepoint and then release it. Or it can
//! run `ROLLBACK AND CHAIN`, followed by a `COMMIT` in a later event.
//!
//! The *marker* is a transaction-local setting that the store sets at `BEGIN`. A *guarded* server session is read-only
//! outside the store's transaction.
//!
//! | Check | When | What it catches |
//! | --- | --- | --- |
//! | `TransactionState::call_in_progress` | Before the commit | A call of the store that was dropped halfway |
//! | The marker, in [`CHECK_MARKER`] or in the completion | In the commit message, unless a publish has just checked it | A transaction that has ended, or has failed and would report a successful `COMMIT` |
//! | The fencing token, in the completion | In the commit message | A lost lease, or a failover since the claim |
//! | [`NO_SAVEPOINT`] | After the first shared event, and in the commit message | An event that rolled back to an earlier event's savepoint |
//! | [`FORBID_COMMIT`] | From the first shared event to the commit message | A handler's own `COMMIT` |
//! | A guarded session (see `pooled_transaction`), or else [`CHECK_MARKER`] after each shared event | Throughout | Later events whose writes would commit by themselves after an early end |
//! | [`check_open`] | After a call that did not succeed | A handler's own `COMMIT`, which forbids a retry |

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use relaybus::store::{CommitError, Lease, LeftSavepoint, StoreTransaction, TransactionOptions};
use relaybus::{Error, Result};

use super::Transactions;
use super::pooled_transaction::{MAX_TRIES, UNGUARD};
use super::shares::PoolPermit;
use crate::postgres::background::{SERVER_TIMEOUT, elapsed_since, instant};
use crate::postgres::connection::handle::{TransactionState, unusable};
use crate::postgres::connection::pooler::ServerLink;
use crate::postgres::connection::read_only::Uncommitted;
use crate::postgres::connection::silence::{Origin, SILENCE_TIMEOUT, Watchdog};
use crate::postgres::connection::timeline;
use crate::postgres::connection::timeline::Timeline;
use crate::postgres::error::{COMPLETING, RunError, mentions};
use crate::postgres::schema::Schema;
use crate::postgres::wakeups::Wakeups;

/// The custom SQLSTATE that the SQL function for completing deliveries (`sql/complete_function.sql`) raises if the
/// worker's fencing token is outdated.
const LEASE_LOST: &str = "RB002";
/// Checks that the transaction that the store began is still open. It fails if the transaction is aborted, or lacks the
/// transaction-local setting that the store sets at `BEGIN`. Plain SQL cannot raise an error, so it reads a setting
/// that does not exist.
pub(crate) const CHECK_MARKER: &str = "SELECT CASE WHEN current_setting('relaybus.transaction', true) IS DISTINCT FROM 'open' \
    THEN current_setting('relaybus.transaction_has_ended') END";
/// Replaces [`CHECK_MARKER`] in an aborted transaction, which has lost its settings and keeps only the access mode with
/// which it started. If that is read-only just because of the guard, the application has begun this transaction.
const CHECK_ABORTED: &str = "ROLLBACK AND CHAIN; SELECT CASE WHEN current_setting('transaction_read_only') = 'on' AND NOT pg_is_in_recovery() \
    AND (SELECT reset_val = 'off' FROM pg_settings WHERE name = 'default_transaction_read_only') THEN current_setting('relaybus.transaction_has_ended') END";
const USING: &str = "use a transaction";
const ABORTED: &str = "25P02";
/// The SQLSTATE with which these checks fail.
const UNKNOWN_SETTING: &str = "42704";
/// Detects a handler that has rolled back to an earlier event's savepoint, when several events share a transaction.
/// `ROLLBACK TO` does not remove the savepoint, so the transaction is then still inside it. PostgreSQL cannot export a
/// snapshot inside a savepoint, so this statement fails with [`IN_SAVEPOINT`].
const NO_SAVEPOINT: &str = "SELECT pg_export_snapshot()";
const IN_SAVEPOINT: &str = "25001";
/// Makes a handler's own `COMMIT` fail while several events share a transaction. That `COMMIT` would store the earlier
/// events' writes without completing their deliveries, so a retry would repeat the writes. A commit runs the query of a
/// `WITH HOLD` cursor, and this query raises an error. The store declares the cursor after the first event rather than
/// at `BEGIN`: the declaration takes a snapshot, after which a handler could no longer set the isolation level.
const FORBID_COMMIT: &str = "DECLARE relaybus_shared CURSOR WITH HOLD FOR SELECT current_setting('relaybus.transaction_has_ended')";
const ALLOW_COMMIT: &str = "CLOSE relaybus_shared";
/// Commits an unguarded transaction that no handler's transaction follows.
pub(super) const COMMIT_AND_CHAIN: &str = "COMMIT AND CHAIN";
/// How long a guarded chain may override the read-only default, and with it an operator's write freeze.
const MAX_OVERRIDE: Duration = Duration::from_millis(400);

/// The statements that begin the transaction for a handler's next delivery, right after the `COMMIT`.
pub(crate) struct Chain {
    begin: String,
    /// On a guarded connection, `begin` says `READ WRITE`. These statements obey the server's default instead, but cost
    /// an empty transaction.
    reguard: Option<String>,
    guarded_at: Instant,
}

impl Chain {
    pub(crate) fn new(begin: String, reguard: Option<String>) -> Self {
        Self {
            begin,
            reguard,
            guarded_at: instant(),
        }
    }

    /// Returns the next statements, and whether the guard must be removed before them.
    fn next_begin(&mut self) -> (&str, bool) {
        match &self.reguard {
            Some(reguard) if elapsed_since(self.guarded_at) >= MAX_OVERRIDE => {
                self.guarded_at = instant();
                (reguard, true)
            }
            _ => (&self.begin, false),
        }
    }
}

/// The state of a transaction that the store has opened, apart from its connection. It holds a handler's permit to use
/// a pool connection, so declare it after the connection: the permit is then dropped only after the connection.
pub(crate) struct CommitState {
    /// `None` if transactions are not chained.
    chain: Option<Chain>,
    /// Whether the store has made the connection read-only outside this transaction. If the application ends the
    /// transaction itself, its later writes then fail instead of committing one by one.
    pub(crate) is_guarded: bool,
    /// Whether several events are handled in this transaction, so that the store has run [`FORBID_COMMIT`] to make a
    /// handler's own `COMMIT` fail.
    pub(super) is_shared: bool,
    /// Whether [`CHECK_ABORTED`] applies. An abort undoes the `READ WRITE` of a chained transaction.
    keeps_access_mode: bool,
    pub(crate) flags: TransactionState,
    wakeups: Arc<Wakeups>,
    link: Arc<ServerLink>,
    end: Uncommitted,
    /// The permit to use one of the pool connections that are allotted to handlers. `None` for any other transaction.
    pub(super) share: Option<PoolPermit>,
}

impl CommitState {
    pub(crate) fn new(
        store: &Transactions,
        options: &TransactionOptions,
        chain: Option<Chain>,
        is_guarded: bool,
        share: Option<PoolPermit>,
        origin: Origin,
    ) -> Self {
        Self {
            chain,
            is_guarded,
            is_shared: false,
            keeps_access_mode: is_guarded,
            flags: TransactionState::new(&store.own_locks, options.budget, origin),
            wakeups: Arc::clone(&store.db.wakeups),
            link: Arc::clone(store.db.connections.link()),
            end: Uncommitted(Some(Arc::clone(store.db.connections.link()))),
            share,
        }
    }

    /// The arguments for watching a call in this transaction.
    pub(crate) fn watchdog(&self) -> (Arc<Watchdog>, Origin) {
        (Arc::clone(&self.link.watchdog), self.flags.origin)
    }

    /// Whether the store has replaced the pool's idle connections while this transaction was open. See `stale`.
    pub(crate) fn has_missed_replacement(&self) -> bool {
        let age: Option<Duration> = self.flags.origin.since.map(elapsed_since);
        age.is_some_and(|age| self.link.stale.has_replaced(age))
    }

    /// Implements [`StoreTransaction::__until_lost`]. A short timeout would always expire first.
    pub(crate) fn until_lost(&self) -> Option<BoxFuture<'static, Error>> {
        let flags = &self.flags;
        let may_last = flags.budget.is_none_or(|budget| budget > SILENCE_TIMEOUT);
        may_last.then(|| {
            self.link
                .watchdog
                .transaction_lost(flags.origin, flags.begun)
        })
    }

    /// How long a caller waits for a rollback. The application expects a transaction with a timeout to return in time. A
    /// handler keeps waiting, so that its retry does not overlap with a statement that is still running.
    pub(crate) fn rollback_timeout(&self) -> Duration {
        match (self.flags.budget, &self.share) {
            (Some(_), None) => SERVER_TIMEOUT,
            _ => Duration::MAX,
        }
    }
}

/// The outcome of the protocol message that contains the `COMMIT`.
pub(crate) enum CommitOutcome {
    /// The commit succeeded. `is_usable` is `false` if a statement after it failed, so that the connection cannot be
    /// reused as it is.
    Committed {
        is_usable: bool,
    },
    Failed {
        error: RunError,
        is_in_doubt: bool,
    },
}

/// The parts of a commit that depend on the client.
pub(crate) trait Commits: StoreTransaction {
    /// Whether the client can roll back to the savepoint of an earlier nested transaction, which could undo the writes
    /// of another event in the same transaction. See
    /// [`PgClientPool::REUSES_SAVEPOINTS`](crate::postgres::clients::PgClientPool::REUSES_SAVEPOINTS).
    const REUSES_SAVEPOINTS: bool;

    fn state(&mut self) -> &mut CommitState;

    /// Runs statements in the transaction, without committing it.
    fn run(&mut self, text: &str) -> impl Future<Output = Result<(), RunError>> + Send;

    /// Sends the statements `before` and then `from_commit` in one protocol message. `from_commit` starts with the
    /// `COMMIT`. The lists are separate so that an implementation can work out whether an error came after the commit.
    fn send(
        &mut self,
        before: &[&str],
        from_commit: &[&str],
    ) -> impl Future<Output = CommitOutcome> + Send;

    /// Releases the connection after a commit.
    fn release(self, is_usable: bool) -> impl Future<Output = ()> + Send;
}

/// Implements [`StoreTransaction::protect_writes`], which the bus calls after each of several events that share a
/// transaction. It checks that the transaction is still open. The first call also keeps the handlers of later events
/// from committing the writes so far.
pub(crate) async fn protect_writes<T: Commits>(transaction: &mut T) -> Result<(), Error> {
    if transaction.state().is_shared {
        return check(transaction, CHECK_MARKER).await;
    }
    let mut statements = vec![CHECK_MARKER];
    // `FORBID_COMMIT` declares a cursor that makes a handler's own `COMMIT` fail. A rollback to an older
    // savepoint would remove that cursor, so check first that no savepoint exists.
    statements.extend(T::REUSES_SAVEPOINTS.then_some(NO_SAVEPOINT));
    statements.push(FORBID_COMMIT);
    check(transaction, &statements.join("; ")).await?;
    transaction.state().is_shared = true;
    Ok(())
}

/// Implements [`StoreTransaction::check_open`]. It asks the server, because no client notices a `COMMIT` in SQL.
pub(crate) async fn check_open<T: Commits>(transaction: &mut T) -> Result<(), Error> {
    let mut checked = run_checks(transaction, CHECK_MARKER).await;
    for _ in 1..MAX_TRIES {
        let Err(error) = &checked else { break };
        checked = match error.code().as_deref() {
            Some(ABORTED) if transaction.state().keeps_access_mode => {
                check(transaction, CHECK_ABORTED).await?;
                break;
            }
            None | Some(ABORTED | UNKNOWN_SETTING) => break,
            Some(_) if error.is_connection_lost() => break,
            // The error belongs to a statement whose future was dropped.
            Some(_) => run_checks(transaction, CHECK_MARKER).await,
        };
    }
    checked.map_err(|error| failure(error, USING, transaction.state()))
}

/// Checks that the transaction is still open, and returns whether it runs on the timeline of `lease`.
pub(crate) async fn may_complete<T: Commits>(
    transaction: &mut T,
    lease: &Lease,
) -> Result<bool, Error> {
    let timeline = transaction.state().link.timelines.of(lease);
    let column = timeline.map(Timeline::check).unwrap_or_default();
    match check(transaction, &format!("{CHECK_MARKER}{column}")).await {
        Err(Error::LeaseLost) => Ok(false),
        checked => checked.map(|()| true),
    }
}

async fn check<T: Commits>(transaction: &mut T, checks: &str) -> Result<(), Error> {
    let checked = run_checks(transaction, checks).await;
    checked.map_err(|error| failure(error, USING, transaction.state()))
}

/// Runs SQL checks of the transaction in a round trip of their own, and records whether the connection was lost.
async fn run_checks<T: Commits>(transaction: &mut T, checks: &str) -> Result<(), RunError> {
    let (watchdog, origin) = transaction.state().watchdog();
    let checked = watchdog.watch(origin, pin!(transaction.run(checks))).await;
    let checked = checked.unwrap_or_else(RunError::silent);
    checked.inspect_err(|error| transaction.state().flags.lost |= error.is_connection_lost())
}

/// Replaces the `error` of a commit that did not get to check the marker, if the transaction has ended early.
async fn unless_ended<T: Commits>(transaction: &mut T, error: Error) -> Error {
    match Box::pin(check_open(transaction)).await {
        Err(ended @ Error::TransactionEnded { .. }) => ended,
        _ => error,
    }
}

/// Commits in one round trip. The same message first runs the store's `completion` statement, which completes a handler's
/// deliveries, and checks that the transaction is intact. If either fails, nothing commits. Returns a new transaction
/// on the same connection for the handler's next delivery, if the caller `wants_chain` and `chain_transactions` is on.
pub(crate) async fn commit_after<T: Commits>(
    mut transaction: T,
    completion: Option<(&Schema, &str)>,
    wants_chain: bool,
) -> Result<Option<T>, CommitError> {
    let (schema, completion) = completion.unzip();
    let state = transaction.state();
    if state.flags.call_in_progress {
        return Err(CommitError::RolledBack(match completion {
            Some(_) => unless_ended(&mut transaction, unusable()).await,
            None => unusable(),
        }));
    }
    let mut chain = state.chain.take().filter(|_| wants_chain);
    let (begin, unguards) = chain.as_mut().map(Chain::next_begin).unzip();
    let checks = [
        completion.or((!state.flags.is_verified).then_some(CHECK_MARKER)),
        (state.is_shared && T::REUSES_SAVEPOINTS).then_some(NO_SAVEPOINT),
        state.is_shared.then_some(ALLOW_COMMIT),
        unguards.unwrap_or(state.is_guarded).then_some(UNGUARD),
    ];
    let before: Vec<&str> = checks.into_iter().flatten().collect();
    // The client library does not notice this `COMMIT` and still expects an open transaction, so begin a new one. `AND
    // CHAIN` gives the new transaction the old one's isolation level, which is harmless only if the new transaction
    // stays empty. A guarded connection may be kept for another caller (see `reuse`), whose transaction would in turn
    // inherit that level through the `AND CHAIN` in `GUARD`. So a guarded connection gets a plain `BEGIN`, which uses
    // the default level.
    let from_commit: &[&str] = match begin {
        Some(begin) => &["COMMIT", begin],
        None if state.is_guarded => &["COMMIT", "BEGIN"],
        None => &[COMMIT_AND_CHAIN],
    };
    let sent_at = instant();
    let sent = send(&mut transaction, &before, from_commit).await;
    let state = transaction.state();
    let is_usable = match sent {
        CommitOutcome::Committed { is_usable } => is_usable,
        CommitOutcome::Failed { error, is_in_doubt } => {
            let what = completion.map_or("commit a transaction", |_| COMPLETING);
            let is_unchecked: bool =
                completion.is_some() && error.code().as_deref() == Some(ABORTED);
            let mut error = match schema.filter(|schema| schema.is_function_rejected(&error)) {
                Some(schema) => schema.stop_calling_functions(error),
                None => failure(error, what, state),
            };
            if is_unchecked {
                error = unless_ended(&mut transaction, error).await;
            }
            // The failed transaction may still lock the deliveries that it tried to complete. Roll back now, because
            // the caller may inspect or update those deliveries next.
            drop(transaction.rollback().await);
            return Err(match is_in_doubt {
                true => CommitError::InDoubt(error),
                false => CommitError::RolledBack(error),
            });
        }
    };
    state.wakeups.committed(&state.flags.published);
    if chain.is_some() && is_usable {
        (state.chain, state.flags, state.is_shared) = (chain, state.flags.next(sent_at), false);
        state.keeps_access_mode = unguards == Some(true);
        return Ok(Some(transaction));
    }
    state.end.committed();
    transaction.release(is_usable).await;
    Ok(None)
}

async fn send<T: Commits>(
    transaction: &mut T,
    before: &[&str],
    from_commit: &[&str],
) -> CommitOutcome {
    let (watchdog, origin) = transaction.state().watchdog();
    let sent = watchdog
        .watch(origin, pin!(transaction.send(before, from_commit)))
        .await;
    sent.map_or_else(RunError::silent, Ok)
        .unwrap_or_else(|error| {
            transaction.state().flags.lost = true;
            CommitOutcome::Failed {
                error,
                is_in_doubt: true,
            }
        })
}

fn failure(error: RunError, what: &str, state: &CommitState) -> Error {
    let names = |name: &str| mentions(error.source(), name);
    match error.code().as_deref() {
        Some(LEASE_LOST) => Error::LeaseLost,
        _ if names(timeline::HAS_CHANGED) => Error::LeaseLost,
        // The handlers' pool may have another role than the session. The attempt does not count.
        Some(code) if timeline::is_denial(code) && names(timeline::FUNCTION) => {
            state.link.timelines.stop();
            let message = format!("could not {what}, because the server's timeline is unreadable");
            Error::store_retryable(message, error.into_source())
        }
        Some(IN_SAVEPOINT) => Error::transaction_ended(Some(Box::new(LeftSavepoint))),
        _ => error.into_error_within(what, state.flags.budget),
    }
}
