//! Taking buckets and handing them back, by the rules of `lanes::sharing`.

use mongodb::bson::{Bson, doc};
use relaybus::Result;

use super::document::{Peer, pair};
use super::session::MongoSession;
use crate::lanes::Mask;
use crate::lanes::sharing::Seen;
use crate::mongodb::connection::commands::{Commands, Query};
use crate::mongodb::documents::BUCKETS;
use crate::mongodb::error::{DUPLICATE, code_in};
use crate::mongodb::inner::Inner;

impl Inner {
    /// Every session without what it has in flight, and with the server's time.
    pub(crate) fn all_sessions(&self) -> Query<'_> {
        let fields = doc! { "is": "session", "now": "$$NOW", "t": 1, "sl": 1, "x": 1, "ls": 1, "ck": 1, "hs": 1, "w": 1, "own": 1 };
        Query {
            collection: &self.server.sessions,
            stages: vec![doc! { "$project": fields }],
        }
    }

    /// Every session with what it has in flight.
    pub(crate) async fn peers(&self, commands: &mut Commands<'_>) -> Result<Vec<Peer>> {
        let all = commands
            .ask(vec![Query::on(&self.server.sessions, doc! {})])
            .await?;
        Ok(all.iter().map(|session| Peer::read(session)).collect())
    }

    /// Decides what leaves and takes what is its due. Whether it has tried to take something.
    pub(crate) async fn share(
        &self,
        session: &mut MongoSession,
        others: &[Peer],
        may_take: bool,
    ) -> Result<bool> {
        let (mut after, mut taken) = (Vec::new(), Vec::<Bson>::new());
        for (id, handler) in &mut session.handlers {
            let is_free = |&bucket: &u8| {
                let pair = pair(id, bucket);
                !handler.mine.has(bucket) && !others.iter().any(|other| other.pairs.contains(&pair))
            };
            let free: Vec<u8> = (0..).take(BUCKETS).filter(is_free).collect();
            let rivals = || others.iter().filter(|other| other.handlers.contains(id));
            let seen = Seen {
                mine: handler.mine,
                free: free.len(),
                epoch: free.iter().map(|bucket| 1_i64 << bucket).sum(),
                workers: rivals().count().max(session.siblings) + 1,
                wanting: rivals().filter(|other| other.wants.contains(id)).count(),
            };
            let decision = handler
                .buckets
                .look(&seen, || handler.held.buckets())
                .taking_if(may_take);
            session.must_record |= handler.wants != decision.wants;
            handler.wants = decision.wants;
            // The lowest for each handler: those with the same buckets share a query.
            let take = free.into_iter().take(decision.take);
            taken.extend(take.clone().map(|bucket| Bson::from(pair(id, bucket))));
            after.push(handler.mine.lanes().chain(take).collect::<Mask>());
        }
        if taken.is_empty() {
            return Ok(false);
        }
        match self.record(session, &[], taken, None).await {
            // Another was faster. `must_record` stays set, which tells the turn to look again.
            Err(error) if code_in(&error) == Some(DUPLICATE) => return Ok(true),
            answer => answer?,
        }
        for (handler, mine) in session.handlers.values_mut().zip(after) {
            if handler.mine != mine {
                handler.mine = mine;
                handler.buckets.took(mine);
                handler.search = Default::default();
            }
        }
        Ok(true)
    }
}

impl MongoSession {
    /// Gives up the leaving buckets of which nothing is in hand; the next record frees them.
    pub(crate) fn hand_back(&mut self) {
        for handler in self.handlers.values_mut() {
            let idle = handler.buckets.idle_leaving(|| handler.held.buckets());
            handler.buckets.handed_back(idle);
            handler.mine = handler.mine.without(idle);
            self.must_record |= !idle.is_empty();
        }
    }
}
