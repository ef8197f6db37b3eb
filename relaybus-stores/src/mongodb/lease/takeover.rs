//! The end of a session: one transaction deletes its document, which frees its buckets, and counts
//! up the claims of what it held.
//!
//! - *It renews meanwhile.* The document is deleted only with the expiry that was seen.
//! - *A handler's transaction completes one of its deliveries.* Both write that document, so only
//!   one commits. A takeover that meets the other gives up, and a later sweep tries again.
//! - *The server was away*, and every lease has ended. Who is back first gives the others time to
//!   renew, so that an outage is charged to nobody.

use mongodb::bson::{Document, RawDocumentBuf, doc};
use relaybus::store::{AfterCrash, StoreTransaction, TurnRequest, stable_hash};
use relaybus::{Result, clock::Timestamp};

use super::document::{InFlight, Peer};
use super::session::MongoSession;
use crate::machine::clock_name_or_own;
use crate::mongodb::connection::commands::Commands;
use crate::mongodb::connection::lock;
use crate::mongodb::connection::transaction::Tries;
use crate::mongodb::documents::{due_field, fence};
use crate::mongodb::error::{is_conflict, malformed, may_run_again};
use crate::mongodb::inner::Inner;

/// Sessions that one sweep takes over: its own renewal waits meanwhile.
const MOST_TAKEN: usize = 8;

pub(crate) fn own_clock() -> i64 {
    stable_hash(clock_name_or_own()).cast_signed()
}

impl Inner {
    /// Takes over those of `others` that have ended, and leaves them out; how many it took.
    pub(crate) async fn take_over(
        &self,
        session: &MongoSession,
        others: &mut Vec<Peer>,
        request: &TurnRequest<'_>,
    ) -> usize {
        let leases: Vec<_> = others.iter().map(|other| other.lease.clone()).collect();
        let margin = self.options.takeover_margin;
        let ended =
            lock(&self.sightings).look(&leases, own_clock(), request.steady.as_micros(), margin);
        if session.patient_until > Some(request.steady) {
            return 0;
        }
        let mut taken = 0;
        for dead in ended
            .iter()
            .filter(|other| !request.living.contains(&other.owner))
        {
            let which = doc! { "_id": &dead.owner, "x": dead.ends };
            match self.end_session(session, which, Some(request.now)).await {
                Ok(true) => {
                    others.retain(|other| other.lease.owner != dead.owner);
                    taken += 1;
                }
                Err(error) if !is_conflict(&error) => {
                    // The turn goes on: its own deliveries and its lease do not depend on this.
                    tracing::warn!(session = dead.owner, %error, "could not take over the deliveries of a dead worker: will try again");
                    break;
                }
                Ok(false) | Err(_) => {}
            }
            if taken == MOST_TAKEN {
                break;
            }
        }
        taken
    }

    pub(crate) async fn close_session(&self, session: MongoSession) -> Result<()> {
        let mut tries = Tries::within(session.limit());
        loop {
            match self
                .end_session(&session, doc! { "_id": &session.owner }, None)
                .await
            {
                Err(error) if may_run_again(&error) && tries.again().await => {}
                ended => return ended.map(drop),
            }
        }
    }

    /// Whether it was there. With the time of a takeover, what may have started is charged.
    async fn end_session(
        &self,
        by: &MongoSession,
        which: Document,
        taken_at: Option<Timestamp>,
    ) -> Result<bool> {
        let mut transaction = self.begin_own(Some(by.limit())).await?;
        let mut commands = self
            .server
            .to("end a session")
            .within(by.limit())
            .inside(&mut transaction);
        let was_there = self
            .remove_session(&mut commands, which, &by.after_crash, taken_at)
            .await?;
        if was_there {
            transaction.commit().await?;
        }
        Ok(was_there)
    }

    /// The same in the transaction of `commands`.
    pub(crate) async fn remove_session(
        &self,
        commands: &mut Commands<'_>,
        which: Document,
        after_crash: &AfterCrash,
        taken_at: Option<Timestamp>,
    ) -> Result<bool> {
        let answer = commands
            .write(doc! { "findAndModify": &self.server.sessions, "query": which, "remove": true })
            .await?;
        let Ok(document) = answer.get_document("value") else {
            return Ok(false);
        };
        let ended = Peer::read(&RawDocumentBuf::try_from(document).map_err(malformed)?);
        let held = ended.in_flight(commands).await?;
        let changes = held
            .into_iter()
            .map(|held| freed(held, after_crash, taken_at))
            .collect();
        commands.update(changes).await?;
        Ok(true)
    }
}

fn freed(
    held: InFlight,
    after_crash: &AfterCrash,
    taken_at: Option<Timestamp>,
) -> (Document, Document) {
    let InFlight {
        row,
        may_have_started,
    } = held;
    let mut fields = doc! { "c": row.claims.saturating_add(1) };
    if let (true, Some(now), Some(handler)) = (may_have_started, taken_at, &row.handler) {
        let attempts = row.attempts.saturating_add(1);
        fields.insert("a", i64::from(attempts));
        if let Some(due_at) = after_crash.due_at(handler, attempts, now) {
            fields.extend(doc! { due_field(row.key.as_ref()): due_at.as_micros(), "y": true });
        }
    }
    (fence(vec![row.id], row.claims), doc! { "$set": fields })
}
