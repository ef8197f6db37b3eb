//! Sessions. Each has one document, which holds its lease, the buckets that it owns and the deliveries that it has
//! claimed.
//!
//! A session claims from a bucket only after the server has confirmed that its document lists that bucket. No other
//! process updates that document; a takeover deletes it.
//!
//! - *The server executes a delayed write after a newer one.* Each write carries a sequence number, and changes the
//!   document only if that is higher than the stored number.
//! - *Two sessions acquire the same bucket.* A unique index on the listed buckets rejects the second session's whole
//!   write.
//! - *The response is lost when a session acquires or releases buckets.* In both cases the session treats them as not
//!   its own, and its next write replaces the whole list of buckets. A session therefore never keeps a bucket without
//!   knowing it.
//! - *The response to a claim is lost.* The dispatcher has received none of those deliveries, and the next write
//!   replaces the whole list of claimed deliveries.

pub(crate) mod document;
mod heartbeat;
mod lanes;
pub(crate) mod paused;
pub(super) mod reservation;
pub(crate) mod session;
pub(crate) mod takeover;

use mongodb::bson::{Bson, DateTime, doc};
use relaybus::registry::HandlerId;
use relaybus::store::{SessionRequest, TurnRequest};
use relaybus::{Error, Result, clock::Timestamp};

use super::Sessions;
use crate::mongodb::connection::commands::Commands;
use crate::mongodb::connection::{Collection, lock};
use heartbeat::Heartbeat;
use session::{HeldRun, MongoSession};

impl Sessions {
    /// Returns a command sender with the timeout of `session`.
    pub(super) fn commands(&self, session: &MongoSession, what: &'static str) -> Commands<'_> {
        self.db
            .connections
            .commands(what)
            .with_timeout(session.timeout())
    }

    pub(crate) async fn open_session(&self, request: &SessionRequest) -> Result<MongoSession> {
        // Check that setup has run. Otherwise inserting the session's document would create the collection `sessions`
        // without the unique index that gives each bucket only one owner.
        self.schema.verify().await?;
        let mut session = MongoSession::new(request, self.db.wakeups.earliest_notified());
        session.listener = self.db.wakeups.listeners().add(request);
        session.heartbeat = Heartbeat::of(request, self.db.options.silence_limit);
        let last_heartbeat: Option<Timestamp> = lock(&self.lost_heartbeats).last().copied();
        if let Some((heartbeat, last_heartbeat)) = session.heartbeat.as_mut().zip(last_heartbeat) {
            heartbeat.replace_lost_session(last_heartbeat);
        }
        let mut commands = self.commands(&session, "open a session");
        let others = document::fetch(&mut commands, document::all_sessions()).await?;
        let opened = DateTime::from_millis(self.db.connections.now().await?.as_millis());
        let mut document = doc! {
            "_id": &session.owner, "t": session.document.statement_number, "own": session.bucket_ids(), "hf": [],
            "x": session.expires_at.as_micros(), "ls": Timestamp::EPOCH.after(session.request.lease).as_micros(),
            "ck": takeover::own_clock(), "r": opened,
            "hs": request.handlers.iter().map(HandlerId::as_str).collect::<Vec<_>>(),
        };
        if let Some(heartbeat) = &session.heartbeat {
            if let Some(limit) = heartbeat.stated_limit() {
                document.insert("sl", limit);
            }
            let transactional = request.transactional.iter().map(HandlerId::as_str);
            document.insert("tx", transactional.collect::<Vec<_>>());
        }
        let mut registry = self.transactions.handler_sessions().registry.lock().await;
        let own = self.transactions.own_sessions();
        let mut ids = own.ids(&self.db.connections, &registry).await;
        ids.extend(registry.add_owner(&session.owner_name));
        document.insert("ss", ids);
        commands.insert_one(Collection::SESSIONS, document).await?;
        drop(registry);
        lock(&self.lost_heartbeats).pop();
        session
            .heartbeat
            .iter()
            .for_each(Heartbeat::warn_about_probation);
        // The session exists now and may own buckets, so do not fail if acquiring them fails. Setting `was_interrupted`
        // makes the first dispatch cycle sweep, which tries to acquire buckets again.
        let first_turn = TurnRequest::new(request.now);
        session.was_interrupted = self
            .rebalance(&mut session, &others, &first_turn, &mut None)
            .await
            .is_err();
        Ok(session)
    }

    /// Remembers when `session` sent its last heartbeat, if `result` says that the session was taken over. The session
    /// that replaces it uses that time to tell whether missed heartbeats caused the takeover. Returns `result`
    /// unchanged.
    pub(crate) fn track_session_loss<T>(
        &self,
        session: &MongoSession,
        result: Result<T>,
    ) -> Result<T> {
        if let (Err(Error::SessionLost), Some(heartbeat)) = (&result, &session.heartbeat) {
            lock(&self.lost_heartbeats).push(heartbeat.sent_at());
        }
        result
    }

    /// Writes the session's in-memory state to its document, together with the `runs` that it is about to return to the
    /// dispatcher and the buckets that it acquires (`taken`). `renew` extends the lease. Fails with `SessionLost` if
    /// the document has been deleted.
    pub(super) async fn write_session(
        &self,
        session: &mut MongoSession,
        runs: &[HeldRun],
        taken: Vec<Bson>,
        renew: Option<Timestamp>,
    ) -> Result<()> {
        session.document.statement_number += 1;
        let expires_at = renew.map_or(session.expires_at, |expires_at| {
            expires_at.max(session.expires_at)
        });
        let mut fields =
            doc! { "t": session.document.statement_number, "f": session.in_flight(runs) };
        // Write the array of buckets, `own`, only if it may have changed. The array is indexed, so each write makes the
        // server compare the index entries of all its elements. Setting `is_dirty` until the write has succeeded makes
        // the next write include the array if this one fails.
        if std::mem::replace(&mut session.document.is_dirty, true) || !taken.is_empty() {
            if let Some(limit) = session.heartbeat.as_ref().and_then(Heartbeat::stated_limit) {
                fields.insert("sl", limit);
            }
            let wanted = session.handlers.iter().filter(|(_, handler)| handler.wants);
            fields.insert("w", wanted.map(|(id, _)| id.as_str()).collect::<Vec<_>>());
            let full = session
                .handlers
                .iter()
                .filter(|(_, handler)| handler.is_full);
            fields.insert("hf", full.map(|(id, _)| id.as_str()).collect::<Vec<_>>());
            fields.insert("own", [session.bucket_ids(), taken].concat());
        }
        let mut change = doc! { "$set": fields, "$max": { "x": expires_at.as_micros() } };
        if expires_at > session.expires_at {
            change.insert("$currentDate", doc! { "r": true });
        }
        let statement = doc! { "q": { "_id": &session.owner, "t": { "$lt": session.document.statement_number } }, "u": change };
        let mut commands = self.commands(session, "record the session's claims and lease");
        if commands
            .write_all("update", Collection::SESSIONS, vec![statement])
            .await?
            == 0
        {
            return Err(Error::SessionLost);
        }
        (session.document.is_dirty, session.expires_at) = (false, expires_at);
        Ok(())
    }
}
