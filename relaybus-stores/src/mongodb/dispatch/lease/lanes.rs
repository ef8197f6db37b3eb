//! Acquires and releases a session's buckets. `lanes::sharing` decides how many buckets each session should own.

use std::time::Duration;

use mongodb::bson::Bson;
use relaybus::Result;
use relaybus::registry::HandlerId;
use relaybus::store::TurnRequest;

use super::document::{SessionDocument, bucket_id, epoch_of};
use super::session::MongoSession;
use crate::lanes::LaneSet;
use crate::lanes::sharing::{LaneOwnership, Load, Peer};
use crate::mongodb::dispatch::Sessions;
use crate::mongodb::encoding::documents::{BUCKETS, bucket_of};
use crate::mongodb::error::{DUPLICATE, code_in};

impl Sessions {
    /// Rebalances buckets: decides which ones this session gives up, and acquires free ones up to its share. Returns
    /// whether it tried to acquire any. Lowers `look_again` to the delay after which the session must rebalance again.
    pub(crate) async fn rebalance(
        &self,
        session: &mut MongoSession,
        others: &[SessionDocument],
        request: &TurnRequest<'_>,
        look_again: &mut Option<Duration>,
    ) -> Result<bool> {
        let (mut after, mut taken) = (Vec::new(), Vec::<Bson>::new());
        for (id, handler) in &mut session.handlers {
            let (ownership, free) =
                bucket_ownership(id, handler.mine, others, session.request.siblings);
            let load: Load = Load::of(request, id, bucket_of);
            let decision = handler
                .buckets
                .rebalance(&ownership, &load, || handler.held.buckets());
            session.document.is_dirty |=
                (handler.wants, handler.is_full) != (decision.wants, decision.is_full);
            (handler.wants, handler.is_full) = (decision.wants, decision.is_full);
            *look_again = look_again.iter().copied().chain(decision.recheck_in).min();
            // Always take the free buckets with the lowest numbers. The session then tends to own the same buckets for
            // all its handlers, which lets a scan read their deliveries with one query.
            let take: LaneSet = free.lanes().take(decision.take).collect();
            taken.extend(take.lanes().map(|bucket| Bson::from(bucket_id(id, bucket))));
            let owned_after: LaneSet = handler
                .mine
                .lanes()
                .chain(take.lanes())
                .collect::<LaneSet>();
            after.push(owned_after);
        }
        if taken.is_empty() {
            return Ok(false);
        }
        match self.write_session(session, &[], taken, None).await {
            // Another session took one of the buckets first, so the unique index rejected the whole write. The caller
            // `sweep` recognizes this case because the result is `true` and the failed write has left
            // `session.document.is_dirty` set. It then schedules another try after `RECHECK_AFTER_RACE`.
            Err(error) if code_in(&error) == Some(DUPLICATE) => return Ok(true),
            result => result?,
        }
        for (handler, mine) in session.handlers.values_mut().zip(after) {
            if handler.mine != mine {
                handler.mine = mine;
                handler.buckets.record_taken(mine);
                handler.scanner = Default::default();
            }
        }
        Ok(true)
    }
}

/// Summarizes how one handler's buckets are distributed among the sessions, as input for the decision which buckets
/// this session takes or gives up. Also returns the buckets that have no owner.
fn bucket_ownership(
    id: &HandlerId,
    mine: LaneSet,
    others: &[SessionDocument],
    siblings: usize,
) -> (LaneOwnership, LaneSet) {
    let bucket_ids: Vec<(u8, i64)> = (0..)
        .take(BUCKETS)
        .map(|bucket| (bucket, bucket_id(id, bucket)))
        .collect();
    let number = |buckets: LaneSet| buckets.lanes().map(|bucket| 1_i64 << bucket).sum::<i64>();
    let mut free: LaneSet = (0..).take(BUCKETS).collect::<LaneSet>().without(mine);
    let (mut epoch, mut peers) = (number(mine), Vec::new());
    for other in others {
        let owned = bucket_ids
            .iter()
            .filter(|(_, bucket_id)| other.bucket_ids.contains(bucket_id));
        let buckets: LaneSet = owned.map(|(bucket, _)| *bucket).collect();
        free = free.without(buckets);
        epoch = epoch.wrapping_add(epoch_of(&other.lease.owner).wrapping_mul(number(buckets)));
        if !other.handlers.contains(id) {
            continue;
        }
        peers.push(Peer {
            lanes: buckets.count(),
            wants: other.wants.contains(id),
            is_full: other.full.contains(id),
        });
    }
    let ownership = LaneOwnership {
        mine,
        free: free.count(),
        epoch,
        peers,
        siblings,
    };
    (ownership, free)
}

impl MongoSession {
    /// Releases the buckets that the session has decided to give up, once it holds no delivery in them. The next write
    /// of the session's document frees them for other sessions.
    pub(crate) fn release_idle_buckets(&mut self) {
        for handler in self.handlers.values_mut() {
            let idle = handler.buckets.releasable(|| handler.held.buckets());
            handler.buckets.record_released(idle);
            handler.mine = handler.mine.without(idle);
            self.document.is_dirty |= !idle.is_empty();
        }
    }
}
