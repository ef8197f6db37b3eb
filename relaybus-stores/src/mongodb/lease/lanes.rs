//! Taking buckets and handing them back, by the rules of `lanes::sharing`.

use std::time::Duration;

use mongodb::bson::{Bson, doc};
use relaybus::Result;
use relaybus::registry::HandlerId;
use relaybus::store::TurnRequest;

use super::document::{Peer, epoch_of, pair};
use super::session::MongoSession;
use crate::lanes::Mask;
use crate::lanes::sharing::{Load, Rival, Seen, Slots};
use crate::mongodb::connection::commands::{Commands, Query};
use crate::mongodb::documents::{BUCKETS, bucket_of};
use crate::mongodb::error::{DUPLICATE, code_in};
use crate::mongodb::inner::Inner;

impl Inner {
    /// Every session without what it has in flight, and with the server's time.
    pub(crate) fn all_sessions(&self) -> Query<'_> {
        let fields = doc! {
            "is": "session", "now": "$$NOW", "t": 1, "sl": 1, "x": 1, "ls": 1, "ck": 1, "hs": 1, "w": 1, "hf": 1, "own": 1,
            "holds": { "$gt": ["$f", []] },
        };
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

    /// Decides what leaves and takes what is its due. Whether it has tried to take something. `look_again`
    /// gets the time after which a full session would yield.
    pub(crate) async fn share(
        &self,
        session: &mut MongoSession,
        others: &[Peer],
        request: &TurnRequest<'_>,
        look_again: &mut Option<Duration>,
    ) -> Result<bool> {
        let (mut after, mut taken) = (Vec::new(), Vec::<Bson>::new());
        for (id, handler) in &mut session.handlers {
            let (seen, free) = see(id, handler.mine, others, session.siblings);
            let load: Load = Load::of(request, id, bucket_of);
            let decision = handler
                .buckets
                .look(&seen, &load, || handler.held.buckets());
            session.must_record |=
                (handler.wants, handler.is_full) != (decision.wants, decision.is_full);
            (handler.wants, handler.is_full) = (decision.wants, decision.is_full);
            *look_again = look_again.iter().copied().chain(decision.looks_in).min();
            // The lowest for each handler: those with the same buckets share a query.
            let take: Mask = free.lanes().take(decision.take).collect();
            taken.extend(take.lanes().map(|bucket| Bson::from(pair(id, bucket))));
            after.push(handler.mine.lanes().chain(take.lanes()).collect::<Mask>());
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

/// What a session sees of a handler's buckets, and the free ones.
fn see(id: &HandlerId, mine: Mask, others: &[Peer], siblings: usize) -> (Seen, Mask) {
    let pairs: Vec<(u8, i64)> = (0..)
        .take(BUCKETS)
        .map(|bucket| (bucket, pair(id, bucket)))
        .collect();
    let number = |buckets: Mask| buckets.lanes().map(|bucket| 1_i64 << bucket).sum::<i64>();
    let mut free: Mask = (0..).take(BUCKETS).collect::<Mask>().without(mine);
    let (mut epoch, mut rivals) = (number(mine), Vec::new());
    for other in others {
        let owned = pairs.iter().filter(|(_, pair)| other.pairs.contains(pair));
        let buckets: Mask = owned.map(|(bucket, _)| *bucket).collect();
        free = free.without(buckets);
        epoch = epoch.wrapping_add(epoch_of(&other.lease.owner).wrapping_mul(number(buckets)));
        if !other.handlers.contains(id) {
            continue;
        }
        let is_full: Option<bool> = other.full.as_ref().map(|full| full.contains(id));
        rivals.push(Rival {
            lanes: buckets.count(),
            wants: other.wants.contains(id),
            slots: Slots::reported(is_full, other.holds_deliveries),
        });
    }
    (
        Seen {
            mine,
            free: free.count(),
            epoch,
            rivals,
            siblings,
        },
        free,
    )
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
