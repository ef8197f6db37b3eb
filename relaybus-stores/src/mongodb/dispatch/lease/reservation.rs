//! Lets a stalled worker finish its non-transactional handlers after an *early takeover*: one that was caused by missed
//! heartbeats, before the lease expired.
//!
//! An early takeover ends every claim, but *reserves* the deliveries of non-transactional handlers: it writes the old
//! session's name into them, and delays them until the lease would have expired. If the worker resumes, it discovers
//! its reservations when one of its writes matches no document or its session document is missing. It then claims
//! nothing more, and renews its lease by postponing the due time of those deliveries. When it has no reservations left,
//! the session is lost and the dispatcher opens a new one.
//!
//! **Invariant: a reserved delivery is not due, so no other worker can claim it.** Each write by the stalled worker
//! applies only if the delivery is still not due by the server's clock. The attempt is counted before the delivery
//! starts, because no second takeover would count it after a crash. The possible interleavings are:
//!
//! - *The worker is dead, or dies later.* The deliveries become due by themselves, with their attempts counted. Other
//!   workers need not know about reservations.
//! - *A write arrives after the delivery became due.* Another worker may have claimed it, so the write does not match.
//! - *A completion races with the takeover.* If the takeover comes first, the completion matches no document, and the
//!   worker repeats it as a write to a reserved delivery.
//! - *The worker completes the head of a run and starts the next delivery.* The whole run is reserved, so the lane's
//!   new owner cannot start that delivery too. The dispatch cycle that writes the completion counts the next attempt.
//! - *An attempt fails, or the delivery is released.* The write recomputes the attempt count from its value before the
//!   takeover. A failure is therefore counted once, and a release undoes the attempt that was counted in advance.
//! - *Extending a reservation matches nothing,* for example because an operator made the delivery due, *or is
//!   acknowledged after the lease expired.* The session is lost, which cancels its handlers.
//! - *The session's handler has a concurrency limit across all workers.* The worker that replaces it may already use
//!   the whole limit, so the session ignores its reservations and is lost immediately. The reservations still prevent
//!   that worker from running the same keys concurrently.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use mongodb::bson::{Bson, Document, RawDocumentBuf, doc};
use relaybus::clock::Timestamp;
use relaybus::store::{DeliveryId, Lease, Settled, Turn, TurnRequest, Verdict};
use relaybus::{Error, Result};

use super::session::MongoSession;
use crate::background::elapsed_since;
use crate::mongodb::connection::Collection;
use crate::mongodb::dispatch::Sessions;
use crate::mongodb::encoding::documents::{Row, due_field, fence, id_of, number_at};
use crate::mongodb::error::malformed;

const FINISHING: &str = "finish deliveries after a takeover";

impl Sessions {
    /// Whether this session may still finish some deliveries although it was taken over for missed heartbeats. Such a
    /// takeover *reserves* the deliveries of non-transactional handlers, by delaying them and writing the session's
    /// name into them. This function loads the reserved deliveries into `session.reserved` if that map is empty.
    pub(crate) async fn find_reservations(&self, session: &mut MongoSession) -> Result<bool> {
        if session.reserved.is_empty()
            && session.heartbeat.is_some()
            && !session.request.has_global_limit
        {
            let held = session.handlers.values().flat_map(|own| own.held.leases());
            let ids: Vec<Bson> = held.map(id_of).collect();
            let fields = doc! { "h": 1, "ro": 1, "ra": 1 };
            let found: Vec<RawDocumentBuf> = self
                .commands(session, FINISHING)
                .by_ids(Collection::OUTBOX, ids, fields)
                .await?;
            let mut reserved: HashMap<DeliveryId, i64> = HashMap::new();
            for document in found {
                if document.get_str("ro").ok() == Some(&session.owner) {
                    let row: Row = Row::read(&document).map_err(malformed)?;
                    reserved.extend(row.delivery_id().zip(number_at(&document, "ra")));
                }
            }
            session.reserved = reserved;
        }
        Ok(!session.reserved.is_empty())
    }

    /// Lets a worker that had only stalled record its outcomes after a takeover. `changes` are updates that the caller
    /// has already sent with the original fencing tokens, which the takeover has invalidated. This function resends the
    /// updates of the deliveries that the takeover *reserved* for this session. Returns how many matched.
    pub(crate) async fn write_reserved(
        &self,
        session: &mut MongoSession,
        changes: Vec<(&Lease, Document)>,
    ) -> Result<usize> {
        if !self.find_reservations(session).await? {
            return Ok(0);
        }
        let changes = changes.into_iter().filter_map(|(lease, mut change)| {
            let attempts: i64 = *session.reserved.get(&lease.delivery_id())?;
            let counts = change.get_document_mut("$inc").ok();
            let added: Option<Bson> = counts.and_then(|counts| counts.remove("a"));
            let attempts: i64 = attempts + added.and_then(|one| one.as_i64()).unwrap_or(0);
            change.get_document_mut("$set").ok()?.insert("a", attempts);
            Some((reservation_fence(session, lease), change))
        });
        self.commands(session, FINISHING)
            .update(changes.collect())
            .await
    }

    /// The end of a dispatch cycle for a session that was taken over during a stall. The session claims nothing new,
    /// and has no document in which to renew its lease. Instead, this function moves the due times of the session's
    /// *reserved* deliveries further into the future, so that no other worker claims them while it finishes them.
    ///
    /// It also counts an attempt in advance for the first delivery of each run. Normally a takeover counts the attempt
    /// after a crash, but this session cannot be taken over a second time.
    pub(crate) async fn extend_reservations(
        &self,
        session: &mut MongoSession,
        request: &TurnRequest<'_>,
        began: Instant,
        completed: Vec<Settled>,
    ) -> Result<Turn> {
        let renewed: Timestamp = request.renew.unwrap_or(session.expires_at);
        let expires_at: Timestamp = renewed.max(session.expires_at);
        let lease_ends: Timestamp = request.now.after(expires_at.since(request.monotonic));
        let due: Timestamp = lease_ends.after(self.db.options.takeover_margin);
        let mut changes: Vec<(Document, Document)> = Vec::new();
        for run in session.runs() {
            let reserved = run
                .iter()
                .filter_map(|lease| Some((lease, *session.reserved.get(&lease.delivery_id())?)));
            changes.extend(reserved.enumerate().map(|(index, (lease, attempts))| {
                let attempts: i64 = attempts + i64::from(index == 0);
                let least = doc! { due_field(lease.key.as_ref()): due.as_micros(), "a": attempts };
                (reservation_fence(session, lease), doc! { "$max": least })
            }));
        }
        let sent: usize = changes.len();
        let matched: usize = self.commands(session, FINISHING).update(changes).await?;
        let is_late: bool = request.monotonic.after(elapsed_since(began)) >= session.expires_at;
        // The session is lost if a reservation could not be extended (`matched < sent`), if the response came after the
        // lease had expired (`is_late`), or if no reservation is left (`sent == 0`). In the last case, a cycle that has
        // completions first returns their results, and the next cycle reports the loss.
        if matched < sent || is_late || (sent == 0 && completed.is_empty()) {
            return Err(Error::SessionLost);
        }
        session.expires_at = expires_at;
        let mut turn = Turn::new(completed, Vec::new(), false);
        turn.full = true;
        turn.found = vec![Vec::new(); request.searches.len()];
        turn.look_again = (sent == 0).then_some(Duration::ZERO);
        Ok(turn)
    }
}

/// Adapts the update `change` for a delivery that a takeover has delayed so that its stalled worker can finish it. If
/// that worker releases the delivery instead, the update must also restore the original due time.
pub(crate) fn without_delay(mut change: Document, lease: &Lease, verdict: &Verdict) -> Document {
    if matches!(verdict, Verdict::Release) {
        let due = doc! { due_field(lease.key.as_ref()): lease.due_at.as_micros() };
        change.insert("$set", due);
    }
    change
}

/// Returns the fencing filter for a delivery that a takeover has delayed so that this session can still finish it. It
/// matches only while the delivery names this session (in `ro`) and is not yet due by the server's clock, because
/// another worker may claim it once it is due.
fn reservation_fence(session: &MongoSession, lease: &Lease) -> Document {
    // Keep a safety margin: workers only estimate the server's clock, so one may consider the delivery due a little
    // early.
    let margin: i64 = Timestamp::EPOCH
        .after(session.request.lease / 20)
        .as_micros();
    let soon = doc! { "$add": [{ "$multiply": [{ "$toLong": "$$NOW" }, 1_000] }, margin] };
    let due: String = format!("${}", due_field(lease.key.as_ref()));
    let mut filter: Document = fence(vec![id_of(lease)], lease.token.claims + 1);
    filter.extend(doc! { "ro": &session.owner, "$expr": { "$gt": [due, soon] } });
    filter
}
