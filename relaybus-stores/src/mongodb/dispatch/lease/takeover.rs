//! Ends a session, either by a takeover or because its own worker closes it. One transaction deletes the session's
//! document, which frees its buckets, and increments the claim counter of each delivery that it held.
//!
//! A session is taken over when its lease has expired, or earlier if it misses its heartbeats: see `heartbeat`.
//!
//! A takeover must handle these races and special cases:
//!
//! - *The session renews its lease concurrently.* The delete matches only if the document still has the expiry that was
//!   read and, in a takeover for missed heartbeats, no newer heartbeat.
//! - *A worker that missed its heartbeats is alive, and still runs its handlers.* The deliveries of non-transactional
//!   handlers stay reserved for it until its lease would have expired: see `reservation`. Those of transactional
//!   handlers need not wait, because a transaction under the old claim cannot commit.
//! - *The worker has left a transaction open.* The takeover first kills the driver sessions that its document lists.
//! - *A handler's transaction concurrently completes one of the deliveries.* Both transactions write that document, so
//!   only one commits. If the takeover gets the write conflict, it gives up, and a later sweep tries again.
//! - *The server was unavailable*, and every lease has expired. The first worker to reconnect gives the others time to
//!   renew, so that an outage does not use up any delivery's attempts.

use mongodb::bson::{Bson, Document, RawDocumentBuf, doc};
use relaybus::__private::Escaped;
use relaybus::store::{AfterCrash, StoreTransaction, TurnRequest, stable_hash};
use relaybus::{Result, clock::Timestamp};

use super::document::{InFlight, SessionDocument};
use super::session::MongoSession;
use crate::lanes::expired_leases::PeerLease;
use crate::machine::clock_or_process_name;
use crate::mongodb::connection::commands::{Commands, Query};
use crate::mongodb::connection::{Collection, lock};
use crate::mongodb::dispatch::Sessions;
use crate::mongodb::encoding::documents::{due_field, elements, fence, field};
use crate::mongodb::error::{can_retry_transaction, is_conflict, malformed};
use crate::mongodb::transaction::Backoff;

/// The maximum number of sessions that one sweep takes over. It is limited because the sweeping session's own lease
/// renewal has to wait until they are done.
const MAX_TAKEOVERS_PER_SWEEP: usize = 8;

pub(crate) fn own_clock() -> i64 {
    stable_hash(clock_or_process_name()).cast_signed()
}

/// The times from which a takeover computes when the dead session's deliveries become due again. They are wall-clock
/// times, like the due times.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Takeover {
    pub(crate) at: Timestamp,
    /// When the lease would have expired, plus `takeover_margin`. Only set for a takeover after missed heartbeats: the
    /// worker may still be running its non-transactional handlers, so their deliveries are delayed until this time.
    pub(crate) lease_ends: Option<Timestamp>,
}

/// A session to take over.
struct DeadSession {
    owner: String,
    /// A filter that matches the session's document only if the session has not shown itself alive since it was read.
    filter: Document,
    takeover: Takeover,
}

impl Sessions {
    /// Takes over the dead sessions among `others`, and removes them from that list. Returns how many it took over.
    pub(crate) async fn take_over(
        &self,
        session: &mut MongoSession,
        others: &mut Vec<SessionDocument>,
        request: &TurnRequest<'_>,
        read_at: Timestamp,
    ) -> usize {
        let dead: Vec<DeadSession> = self.find_dead(session, others, request, read_at);
        if session.takeover_backoff > Some(request.monotonic) {
            return 0;
        }
        let mut taken = 0;
        let owners: Vec<String> = dead.iter().map(|dead| dead.owner.clone()).collect();
        for dead in dead {
            self.kill_transactions(session, dead.filter.clone(), &owners)
                .await;
            match self
                .end_session(session, dead.filter, Some(dead.takeover))
                .await
            {
                Ok(true) => {
                    others.retain(|other| other.lease.owner != dead.owner);
                    taken += 1;
                }
                Err(error) if !is_conflict(&error) => {
                    // Continue the dispatch cycle: this session's deliveries and lease do not depend on the takeover.
                    tracing::warn!(session = dead.owner, error = %Escaped(&error), "could not take over the deliveries of a dead worker: will try again");
                    break;
                }
                Ok(false) | Err(_) => {}
            }
            if taken == MAX_TAKEOVERS_PER_SWEEP {
                break;
            }
        }
        taken
    }

    /// Returns the sessions whose lease has expired or that have missed their heartbeats, earliest lease expiry first.
    fn find_dead(
        &self,
        session: &mut MongoSession,
        others: &[SessionDocument],
        request: &TurnRequest<'_>,
        read_at: Timestamp,
    ) -> Vec<DeadSession> {
        let leases: Vec<PeerLease> = others.iter().map(|other| other.lease.clone()).collect();
        let (margin, mut lease_observations) = (
            self.db.options.takeover_margin,
            lock(&self.lease_observations),
        );
        let ended: Vec<PeerLease> =
            lease_observations.observe(&leases, own_clock(), request.monotonic.as_micros(), margin);
        let mut peers: Vec<&SessionDocument> = others
            .iter()
            .filter(|other| !request.living.contains(&other.lease.owner))
            .collect();
        peers.sort_by_key(|peer| peer.lease.expires_at);
        if let Some(heartbeat) = &mut session.heartbeat {
            heartbeat.observe_peers(&peers, request.monotonic, read_at);
            session.document.is_dirty |= heartbeat.passes_probation();
        }
        let dead = |peer: &SessionDocument| {
            let owner: String = peer.lease.owner.clone();
            let mut filter = doc! { "_id": &owner, "x": peer.lease.expires_at };
            let mut takeover = Takeover {
                at: request.now,
                lease_ends: None,
            };
            if !ended.contains(&peer.lease) {
                session
                    .heartbeat
                    .as_ref()
                    .filter(|heartbeat| heartbeat.finds_silent(peer))?;
                filter.insert("t", peer.number);
                let ends =
                    Timestamp::from_micros(lease_observations.expiry_of(&peer.lease, own_clock()))
                        .after(margin);
                takeover.lease_ends = Some(request.now.after(ends.since(request.monotonic)));
            }
            Some(DeadSession {
                owner,
                filter,
                takeover,
            })
        };
        peers.into_iter().filter_map(dead).collect()
    }

    /// Aborts the open transactions that a dead session's store has listed, with `killSessions`. That does not work for another
    /// database user's sessions or under the strict Stable API. The transactions then stay open until
    /// `transactionLifetimeLimitSeconds` has passed.
    async fn kill_transactions(&self, by: &MongoSession, filter: Document, dead: &[String]) {
        const KILLING: &str = "abort a dead worker's transactions";
        let killed = async {
            let query =
                Query::on(Collection::SESSIONS, filter).then(doc! { "$project": { "ss": 1 } });
            let found: Vec<RawDocumentBuf> = self.commands(by, KILLING).fetch(vec![query]).await?;
            let ids = found
                .iter()
                .filter_map(|document| field(document, "ss"))
                .flat_map(elements);
            let ids: Vec<Bson> = ids.filter_map(|id| id.try_into().ok()).collect();
            // `killSessions` with an empty list would kill every session of the database user.
            if ids.is_empty() {
                return Ok(());
            }
            // `ids` are the `ClientSession`s of the dead session's store. All dispatchers of one store share their
            // `ClientSession`s, so a live dispatcher's handlers may be using the same ones. Kill nothing if the
            // document of a session that is not dead lists them too.
            let sharing = doc! { "_id": { "$nin": dead }, "ss": &ids[0] };
            let sharing =
                Query::on(Collection::SESSIONS, sharing).then(doc! { "$project": { "_id": 1 } });
            let shared = self.commands(by, KILLING).fetch(vec![sharing]).await?;
            if !shared.is_empty() {
                return Ok(());
            }
            let command = doc! { "killSessions": ids };
            let kill = self.db.connections.run(KILLING, by.timeout(), command);
            kill.await.map(drop)
        };
        if let Err(error) = killed.await {
            tracing::debug!(error = %Escaped(&error), "a dead worker's transactions stay open until the server's limit");
        }
    }

    pub(crate) async fn close_session(&self, session: MongoSession) -> Result<()> {
        let mut backoff = Backoff::new(session.timeout());
        loop {
            match self
                .end_session(&session, doc! { "_id": &session.owner }, None)
                .await
            {
                Err(error) if can_retry_transaction(&error) && backoff.wait().await => {}
                Err(error) => return Err(error),
                Ok(_) => break,
            }
        }
        drop(session);
        let registry = self.transactions.handler_sessions().registry.lock().await;
        if !registry.has_owners() {
            self.transactions.own_sessions().clear();
        }
        Ok(())
    }

    /// Deletes the session document that matches `filter` and ends its claims, in a new transaction. Returns whether a
    /// document matched. `by` is the session that does the takeover, or that closes itself.
    async fn end_session(
        &self,
        by: &MongoSession,
        filter: Document,
        takeover: Option<Takeover>,
    ) -> Result<bool> {
        let mut transaction = self.transactions.begin_internal(Some(by.timeout())).await?;
        let mut commands = self.commands(by, "end a session").inside(&mut transaction);
        let was_there = self
            .remove_session(&mut commands, filter, &by.request.after_crash, takeover)
            .await?;
        if was_there {
            transaction.commit().await?;
        }
        Ok(was_there)
    }

    /// Deletes the session document that matches `filter` and ends its claims, in the transaction of `commands`. A
    /// takeover also counts an attempt for deliveries that may have started. Returns whether a document matched.
    pub(crate) async fn remove_session(
        &self,
        commands: &mut Commands<'_>,
        filter: Document,
        after_crash: &AfterCrash,
        takeover: Option<Takeover>,
    ) -> Result<bool> {
        let result = commands
            .write(doc! { "findAndModify": self.db.connections.name_of(Collection::SESSIONS), "query": filter, "remove": true })
            .await?;
        let Ok(document) = result.get_document("value") else {
            return Ok(false);
        };
        let ended = SessionDocument::read(&RawDocumentBuf::try_from(document).map_err(malformed)?);
        let held = ended.in_flight(commands).await?;
        let count: usize = held.len();
        let changes = held
            .into_iter()
            .map(|one| end_claim_update(one, count, &ended, after_crash, takeover))
            .collect();
        commands.update(changes).await?;
        Ok(true)
    }
}

fn end_claim_update(
    held: InFlight,
    count: usize,
    session: &SessionDocument,
    after_crash: &AfterCrash,
    takeover: Option<Takeover>,
) -> (Document, Document) {
    let InFlight {
        row,
        may_have_started,
    } = held;
    let mut fields = doc! { "c": row.claims.saturating_add(1) };
    if let (Some(takeover), Some(handler)) = (takeover, &row.handler) {
        let mut due_at: Option<Timestamp> = takeover
            .lease_ends
            .filter(|_| !session.transactional.contains(handler));
        if due_at.is_some() {
            fields.extend(doc! { "ro": &session.lease.owner, "ra": i64::from(row.attempts) });
        }
        let added = after_crash.added_attempts(
            handler,
            row.attempts,
            row.claims,
            row.error.as_deref(),
            count,
        );
        if may_have_started && added > 0 {
            fields.insert("a", i64::from(row.attempts.saturating_add(added)));
            let attempts: u32 = row.attempts.saturating_add(1);
            due_at = due_at.max(after_crash.due_at(handler, attempts, takeover.at));
        }
        if let Some(due_at) = due_at {
            fields.extend(doc! { due_field(row.key.as_ref()): due_at.as_micros(), "y": true });
        }
    }
    (fence(vec![row.id], row.claims), doc! { "$set": fields })
}
