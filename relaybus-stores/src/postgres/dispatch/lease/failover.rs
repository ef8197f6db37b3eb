//! Ends a session when its server is replaced by a promoted standby, which may lack the last commits.
//!
//! The new primary may still have the session's row. It may also have deliveries that the session has completed, and it
//! gives the ids, `ctid`s and fencing counters of lost rows to new ones. So the usual fencing is not enough.
//!
//! **Invariant:** a write that is based on a claim commits only on the timeline on which the claim was made. Whatever
//! the new primary holds is therefore claimed anew, from the head of each key.
//!
//! | Write | Where the timeline is compared |
//! | --- | --- |
//! | Everything on the session's connection: completions, retries, dead letters, rate limits, lanes and takeovers | When the connection opens, because a primary's process never changes its timeline |
//! | The same behind a pooler, which can change servers under an open connection | In the `BEGIN` message of each transaction |
//! | A completion in a handler's transaction, with any client | In that transaction, against the timeline in the lease's token |
//!
//! | Interleaving | Rule |
//! | --- | --- |
//! | The server restarts | The timeline stays, and the session continues. |
//! | The session reaches a standby that is promoted later | Reading the timeline fails there, and the connection is closed. |
//! | A handler reaches the new primary before its session does | Its transaction rolls back with `LeaseLost`. |
//! | A new session's handler still reaches the old primary | The same. |
//! | The new primary answers for a commit in doubt | The answer may be wrong, but every write that follows from it is rejected. |
//! | A call of the old session ends after the new session has opened | The dispatcher discards its result. |
//! | A rename of the session's row was lost | The release finds the row under any of its names. |
//! | Another worker takes the old session over first | The release finds no row. |
//! | A close or takeover was lost, or the worker dies before the release | The row's lease expires. |
//! | The server denies the function | The store warns once, and compares no timelines from then on. |
//!
//! The old session is released when the next one opens. The dispatcher has cancelled its handlers by then, so other
//! workers do not get their keys earlier. The release counts no attempt.

use relaybus::clock::Timestamp;
use relaybus::{Error, Result};

use super::rename::session_name;
use super::session::PostgresSession;
use super::takeover::{BEGIN, LockedSession, ReleaseReason};
use crate::postgres::background::lock;
use crate::postgres::connection::session_connection::SessionConnection;
use crate::postgres::dispatch::Sessions;
use crate::postgres::encoding::args::Binds;
use crate::postgres::error::store_error;

impl Sessions {
    /// Passes on the result of a session's call, or returns `SessionLost` if the call has met another timeline. A lost
    /// session no longer counts among those that need the liveness lock.
    pub(crate) fn unless_lost<T>(
        &self,
        session: &PostgresSession,
        mut result: Result<T>,
    ) -> Result<T> {
        if session.connection.has_failed_over() {
            tracing::warn!(
                "the PostgreSQL server has failed over, so the worker gives up its claims: deliveries whose completion \
                 the new primary lacks will run again"
            );
            lock(&self.failed_over).push(session_name(&session.owner).to_owned());
            // Both assume that completed deliveries stay deleted.
            self.retention.forget_candidates();
            *lock(&self.marks) = None;
            result = Err(Error::SessionLost);
        }
        if matches!(result, Err(Error::SessionLost)) {
            self.db.wakeups.liveness_lock().closed();
        }
        if let (Err(_), Some(listener)) = (&result, &session.listener) {
            self.db.wakeups.notify_others(&listener.doubt());
        }
        result
    }

    /// Releases the sessions that a failover has ended, using only what the new primary knows about them. After an
    /// error, the caller must drop `connection`.
    pub(super) async fn release_failed_over(
        &self,
        connection: &mut SessionConnection,
        now: Timestamp,
    ) -> Result<()> {
        let names = lock(&self.failed_over).clone();
        for name in names {
            let released = async {
                connection.run(BEGIN).await?;
                let binds = Binds::default().bind("owner", name.as_str());
                for row in connection.rows(&self.db.sql.lock_session, binds).await? {
                    let old = LockedSession::read(&row)?;
                    self.free(connection, &old, &ReleaseReason::closed(now))
                        .await?;
                }
                connection.run("COMMIT").await
            };
            let released = Box::pin(released).await;
            released.map_err(|error| store_error("release a session after a failover", error))?;
            lock(&self.failed_over).retain(|other| *other != name);
        }
        Ok(())
    }
}
