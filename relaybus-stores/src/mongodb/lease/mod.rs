//! Sessions: one document each, which is its lease, owns its buckets and lists what it may run.
//!
//! A session claims only from buckets that its document has for certain. No other process changes that
//! document; a takeover deletes it.
//!
//! - *A command runs late*, after its successor. Each has a number, and changes the document only
//!   if that is higher than the last.
//! - *Two take one bucket.* The unique index refuses all of the second one's command.
//! - *The answer to a take or a hand back is lost.* The session counts the buckets as not its own
//!   either way, and its next command writes the whole list anew. So none stays with a session
//!   that does not know of it.
//! - *The answer to a claim is lost.* Nothing was handed out, and each command writes anew what is
//!   in flight.

pub(super) mod document;
mod lanes;
pub(super) mod reservation;
pub(super) mod session;
mod silence;
pub(super) mod takeover;

use mongodb::bson::{Bson, DateTime, doc};
use relaybus::registry::HandlerId;
use relaybus::store::{SessionRequest, TurnRequest};
use relaybus::{Error, Result, clock::Timestamp};

use super::connection::lock;
use super::inner::Inner;
use document::Peer;
use session::{HeldRun, MongoSession};
use silence::Heartbeat;

impl Inner {
    pub(super) async fn open_session(&self, request: &SessionRequest) -> Result<MongoSession> {
        // An insert would create the collection, without the index that keeps sessions apart.
        self.verify().await?;
        let mut session = MongoSession::new(request, self.wakeups.earliest_heard());
        session.listener = self.wakeups.listeners.add(request);
        session.heartbeat = Heartbeat::of(request, self.options.silence_limit);
        let lost_after: Option<Timestamp> = lock(&self.lost_after).last().copied();
        if let Some((heartbeat, lost_after)) = session.heartbeat.as_mut().zip(lost_after) {
            heartbeat.follow(lost_after);
        }
        let mut commands = self.server.to("open a session").within(session.limit());
        let others = commands.ask(vec![self.all_sessions()]).await?;
        let others: Vec<Peer> = others.iter().map(|other| Peer::read(other)).collect();
        let opened = DateTime::from_millis(self.server.now().await?.as_millis());
        let mut document = doc! {
            "_id": &session.owner, "t": session.number, "own": session.pairs(), "hf": [],
            "x": session.ends.as_micros(), "ls": Timestamp::EPOCH.after(session.lease).as_micros(),
            "ck": takeover::own_clock(), "r": opened, "rv": crate::revision::REVISION,
            "hs": request.handlers.iter().map(HandlerId::as_str).collect::<Vec<_>>(),
        };
        if let Some(heartbeat) = &session.heartbeat {
            if let Some(limit) = heartbeat.stated_limit() {
                document.insert("sl", limit);
            }
            document.insert(
                "tx",
                request
                    .transactional
                    .iter()
                    .map(HandlerId::as_str)
                    .collect::<Vec<_>>(),
            );
        }
        let mut listed = self.transactions.handler_sessions.listed.lock().await;
        if !request.transactional.is_empty() {
            document.insert("ss", listed.add_owner(&session.owner_name));
        }
        commands
            .write(doc! { "insert": &self.server.sessions, "documents": [document] })
            .await?;
        drop(listed);
        lock(&self.lost_after).pop();
        session
            .heartbeat
            .iter()
            .for_each(Heartbeat::warn_about_probation);
        // The session exists now, and may own buckets: its first turn goes on from here.
        session.was_cut_off = self
            .share(
                &mut session,
                &others,
                &TurnRequest::new(request.now),
                &mut None,
            )
            .await
            .is_err();
        Ok(session)
    }

    /// Passes on the result of a dispatch cycle, and remembers the last heartbeat of a session that it reports as lost.
    pub(super) fn noting_loss<T>(&self, session: &MongoSession, result: Result<T>) -> Result<T> {
        if let (Err(Error::SessionLost), Some(heartbeat)) = (&result, &session.heartbeat) {
            lock(&self.lost_after).push(heartbeat.sent_at());
        }
        result
    }

    /// Writes what the session remembers into its document, with the runs that it is about to hand
    /// out and the pairs that it takes.
    pub(super) async fn record(
        &self,
        session: &mut MongoSession,
        runs: &[HeldRun],
        taken: Vec<Bson>,
        renew: Option<Timestamp>,
    ) -> Result<()> {
        session.number += 1;
        let ends = renew.map_or(session.ends, |ends| ends.max(session.ends));
        let mut fields = doc! { "t": session.number, "f": session.in_flight(runs) };
        // Each write of `own` makes the server compare all its keys in the index.
        if std::mem::replace(&mut session.must_record, true) || !taken.is_empty() {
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
            fields.insert("own", [session.pairs(), taken].concat());
        }
        let mut change = doc! { "$set": fields, "$max": { "x": ends.as_micros() } };
        if ends > session.ends {
            change.insert("$currentDate", doc! { "r": true });
        }
        let statement =
            doc! { "q": { "_id": &session.owner, "t": { "$lt": session.number } }, "u": change };
        let mut commands = self
            .server
            .to("record the session's claims and lease")
            .within(session.limit());
        if commands
            .each("update", &self.server.sessions, vec![statement])
            .await?
            == 0
        {
            return Err(Error::SessionLost);
        }
        (session.must_record, session.ends) = (false, ends);
        Ok(())
    }
}
