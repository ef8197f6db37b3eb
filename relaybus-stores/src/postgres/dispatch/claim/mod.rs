//! The dispatch cycle (a turn): one statement deletes completed deliveries, claims due deliveries, and records the
//! claim in the session's row.
//!
//! # How a claim finds deliveries
//!
//! Deliveries without a key are read in due order, starting at a per-handler cursor and excluding those in flight,
//! so every row that is read can be claimed. Deliveries with a key are scanned the same way, but only to discover
//! their keys. A key can be claimed if its first delivery can, and the run starts at that delivery. If a key's run
//! ended in this same cycle, the claim continues after the run's last sequence number without rediscovering the
//! key.
//!
//! A run ends before the first parked dead letter of its key (`sql/parked.sql`). The statement reads that row and the
//! deliveries in one snapshot. A key is parked only by the session that is running it, and that session does not claim
//! the key again until the write has returned. So no claim can miss the dead letter.
//!
//! `scanner` decides which deliveries are scanned and which are skipped. While an old snapshot keeps vacuum from
//! removing the index entries of completed deliveries, scans skip those entries by starting at remembered positions
//! (*low-water marks*): see `survey` and `key_marks`.
//!
//! # Races and failures
//!
//! - *The response is lost.* The worker does not know whether the rows were deleted or the claim was recorded. The
//!   caller resends its completions. Any deliveries that were claimed are not in flight, so a later cycle claims
//!   them again and overwrites the recorded claim.
//! - *A statement arrives late.* Its statement number is lower than the one in the session's row, so it records and
//!   claims nothing.
//! - *A late statement commits while the current one waits for it.* The late statement has replaced the version of the
//!   session's row that the current one saw. The current one then deletes completed deliveries, but records and claims
//!   nothing. The row still exists, so the session is not lost, and the cycle is repeated with the next statement
//!   number.
//! - *The session was taken over.* Its row no longer exists, so nothing is recorded or claimed.
//! - *A completion misses its row*, because a command such as `VACUUM FULL` has changed the row's physical location.
//!   The row is located again through the index before any later delivery with the same key is claimed.

pub(super) mod clock;
mod keys;
mod light;
mod queues;
mod result;
mod statement;
mod survey;
mod unreadable;

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use relaybus::store::{ClaimRequest, Completed, Run, RunPart, Settled, Turn, TurnRequest};
use relaybus::{Result, clock::Timestamp};

use self::result::{Completions, Picked, TurnResult};
use self::unreadable::Parked;
use super::Sessions;
use super::lease::rename::session_name;
use super::lease::session::PostgresSession;
use super::scan::plan::{Capacity, ClaimOptions, ScanPlan};
use crate::postgres::encoding::args::{Binds, Time, claims_column};
use crate::postgres::error::TURN;

/// The most deliveries that a session may have in flight, which is as many ids as fit into its row. At this limit a
/// dispatch cycle claims nothing and sets `Turn::full`, because more deliveries may be due.
const MAX_HELD: usize = 900;

impl Sessions {
    pub(crate) async fn turn(
        &self,
        session: &mut PostgresSession,
        request: &TurnRequest<'_>,
    ) -> Result<Turn> {
        session.has_turned = true;
        session.finish(request.finished);
        if request.sweep && self.db.connections.link().has_row_security() {
            self.db.schema.check_row_security().await?;
        }
        self.update_marks(session, request).await;
        if request.sweep
            || request.renew.is_some()
            || session.lanes.uncertain
            || self.status_is_stale(session)
        {
            self.coordinate_sessions(session, request).await?;
        }
        self.rename_if_due(session).await?;
        self.handle_clock_jump(session, request).await?;
        // Read the queues and rate limits before claiming. If one of these reads failed after the claim, this call
        // would return an error, and the dispatcher would not receive the claimed deliveries.
        let mut found = Vec::new();
        for search in request.searches {
            found.push(self.search_queues(session, search, request.now).await?);
        }
        let mut rate_limits = None;
        if request.sweep && self.db.options.scheduling {
            rate_limits = Some(self.rate_limits_for(session).await?);
        }
        let ended = self.completions(session, request);
        let stays = session.in_flight.held.len() - ended.ids.len() - ended.dropped.len();
        let room = MAX_HELD.saturating_sub(stays);
        let mut claim = request.claim;
        if let Some(claim) = &mut claim {
            claim.limit = claim.limit.min(room);
        }
        let claim = claim.filter(|claim| claim.limit > 0);
        let (result, more) = match claim.and_then(|claim| Some((claim, claim.queues?))) {
            Some((claim, queues)) => {
                let result = self
                    .send_queued(session, request, &ended, &claim, queues)
                    .await?;
                let picks = result.summary.picks;
                let is_cut = result.summary.hit_byte_limit
                    || picks >= claim.limit
                    || picks > result.picked.len();
                (result, is_cut)
            }
            None => {
                self.send_in_due_order(session, request, &ended, claim)
                    .await?
            }
        };
        let mut turn = self.apply_result(session, request, ended, result).await?;
        (turn.more, turn.found, turn.rate_limits) = (more, found, rate_limits);
        turn.more |=
            claim.is_some_and(|claim| claim.queues.is_none()) && session.scanner.has_skipped_keys();
        turn.full = room == 0 && request.claim.is_some_and(|claim| claim.limit > 0);
        if request.sweep {
            turn.has_unseen_lanes = session.scanner.has_failed_sweep();
            for own in &session.handlers {
                own.lanes.report_missing(&mut turn);
            }
        }
        if let Some(listener) = &session.listener {
            let owned = session.handlers.iter();
            let lost = listener.register_lanes(owned.map(|own| (&own.name, own.lanes.active())));
            self.db.wakeups.notify_others(&lost);
            turn.wakes_by_name = self.db.wakeups.receives_notifications();
        }
        Ok(turn)
    }

    /// Sends a dispatch cycle that claims in due order (not from queues), or claims nothing. Returns its result, and
    /// whether more deliveries may be due.
    async fn send_in_due_order(
        &self,
        session: &mut PostgresSession,
        request: &TurnRequest<'_>,
        ended: &Completions,
        claim: Option<ClaimRequest<'_>>,
    ) -> Result<(TurnResult, bool)> {
        let mut plan = claim.map_or_else(ScanPlan::default, |claim| {
            plan_scan(session, &claim, request)
        });
        let result = match claim {
            Some(claim) if !plan.is_empty() => {
                self.send_claim(session, request, ended, &claim, &mut plan)
                    .await?
            }
            _ => self.send_without_claim(session, request, ended).await?,
        };
        let more = session.scanner.record(&plan, &result.result);
        // The dispatcher relies on this cycle to continue the keys whose run it ends.
        let mut ending = (ended.keys.iter()).filter_map(|key| session.index_of_number(key.0));
        Ok((result, more || ending.any(|one| plan.has_swept_past(one))))
    }

    /// The part of a dispatch cycle that concerns other sessions: rebalances the lanes, suspends sessions that have
    /// lost their liveness lock, and takes over dead sessions.
    async fn coordinate_sessions(
        &self,
        session: &mut PostgresSession,
        request: &TurnRequest<'_>,
    ) -> Result<()> {
        let missing = self
            .share_lanes(session, request)
            .await
            .inspect_err(|_| session.lanes.uncertain = true)?;
        if self.db.options.margin == Duration::MAX {
            return Ok(());
        }
        let living = &request.living;
        let lives = |owner: &str| living.iter().any(|name| name == session_name(owner));
        let expired = &mut session.takeover.expired;
        expired.retain(|other| !lives(&other.owner));
        let suspended = self.suspend_lockless(session, &missing).await?;
        let mut taken = 0;
        if session.takeover.is_due() {
            if request.renew.is_some() {
                // A takeover may have to scan all due deliveries, which can be slow. Renew this session's lease first,
                // so that it does not expire meanwhile.
                self.send_without_claim(session, request, &Completions::default())
                    .await?;
            }
            taken = self.take_over_dead(session, request.now).await;
            session.takeover.taken_over += taken;
        }
        if suspended || taken > 0 {
            self.share_lanes(session, request)
                .await
                .inspect_err(|_| session.lanes.uncertain = true)?;
        }
        Ok(())
    }

    /// Collects the request's completions in id order, and works out which runs end with them.
    fn completions(&self, session: &PostgresSession, request: &TurnRequest<'_>) -> Completions {
        let mut ended = Completions::default();
        let late_before = self.late_before(request.now);
        let mut order: Vec<usize> = (0..request.completed.len()).collect();
        order.sort_by_key(|&index| request.completed[index].lease.position);
        for index in order {
            let completed = &request.completed[index];
            let Some(held) = session.in_flight.holds(&completed.lease) else {
                ended.unheld.push(index);
                continue;
            };
            ended.tids.push(held.tid);
            ended.ids.push(completed.lease.position);
            ended.claims.push(i32::try_from(held.claims).unwrap_or(-1));
            if held.stored_at < late_before {
                ended.late.push(completed.lease.position);
            }
        }
        if session.in_flight.runs.is_empty() {
            return ended;
        }
        let done: HashSet<i64> = ended.ids.iter().copied().collect();
        let mut keys: HashMap<(i16, i64), i64> = HashMap::new();
        for completed in request.completed {
            let Some(held) = session.in_flight.holds(&completed.lease) else {
                continue;
            };
            let Some(key) = held.key else { continue };
            let position = completed.lease.position;
            let rest = session.in_flight.others_in_run(held, position);
            let dropped = ended.dropped.len();
            ended.dropped.extend(rest.filter(|id| !done.contains(id)));
            if completed.part == RunPart::Last || ended.dropped.len() == dropped {
                keys.insert((held.handler, key), held.sequence);
            } else {
                ended.dropped.truncate(dropped);
            }
        }
        ended.keys = keys
            .into_iter()
            .map(|((handler, key), after)| (handler, key, after))
            .collect();
        ended
    }

    /// Applies the statement's result to the session: forgets the completed deliveries, dead-letters unreadable ones,
    /// and builds the `Turn` for the dispatcher.
    async fn apply_result(
        &self,
        session: &mut PostgresSession,
        request: &TurnRequest<'_>,
        ended: Completions,
        result: TurnResult,
    ) -> Result<Turn> {
        let TurnResult {
            summary,
            mut picked,
            unreadable,
            exhausted,
            caught_up,
            ..
        } = result;
        // If this call fails or is cancelled from here on, the session's row lists claimed deliveries that this process
        // does not track as in flight. The flag makes the next dispatch cycle rewrite that list.
        session.in_flight.uncertain = true;
        let mut unseen = summary.picks != picked.len();
        let mut parked: Vec<Parked> = Vec::new();
        if !unreadable.is_empty() {
            parked = self
                .dead_letter_unreadable(session, &unreadable, request.now)
                .await?;
        }
        if summary.picks != picked.len() + unreadable.len() {
            parked.extend(self.dead_letter_orphaned(session, request.now).await?);
        }
        picked.retain(|one| !parked.iter().any(|letter| letter.blocks(&one.held)));
        let done: HashSet<i64> = summary.done.iter().copied().collect();
        let outcomes = self
            .complete_missed(session, request, &ended, &done)
            .await?;
        for (index, completed) in request.completed.iter().enumerate() {
            let lease = &completed.lease;
            let held = session.in_flight.holds(lease).copied();
            if let Some(held) = held {
                session.forget(lease.position);
                if outcomes[index] == Settled::Lost {
                    // The completion was rejected, so the key is still blocked. Discard the later deliveries of that
                    // key that this cycle claimed, before the dispatcher sees them.
                    let before = picked.len();
                    picked.retain(|one| {
                        held.key.is_none()
                            || (one.held.handler, one.held.key) != (held.handler, held.key)
                    });
                    unseen |= picked.len() < before;
                }
            }
        }
        for id in &ended.dropped {
            session.forget(*id);
        }
        for (handler, key) in exhausted {
            session.scanner.key_claimed(handler, key);
        }
        // Keep the flag set if the statement claimed deliveries that the dispatcher will not receive (`unseen`),
        // because their event was missing or unreadable or their key turned out to be blocked. The session's row still
        // lists those as in flight, so the next cycle must rewrite the list.
        session.in_flight.uncertain = unseen;
        let mut turn = Turn::new(outcomes, runs_of(session, picked), false);
        turn.caught_up = caught_up;
        let lane_of = |run: &Run| run.deliveries[0].lease.token.lane;
        turn.lanes = turn.runs.iter().map(lane_of).collect::<HashSet<_>>().len();
        let takeover = &mut session.takeover;
        turn.taken_over = std::mem::take(&mut takeover.taken_over);
        let grace_end = takeover.missing_locks.next_grace_end();
        let grace_end = grace_end.filter(|_| !takeover.is_backing_off());
        let recheck_in = session.lanes.recheck_in.take();
        turn.look_again = grace_end.into_iter().chain(recheck_in).min();
        turn.store_time = session.server_time.take();
        turn.paused = std::mem::take(&mut session.pauses_changed).then(|| session.paused.targets());
        Ok(turn)
    }

    /// Returns the outcome of each of the request's completions. The cycle's statement deletes completed deliveries by
    /// `ctid`, which a table rewrite can change, and `done` has the ids that it deleted. For each other delivery, this
    /// function tries the deletion again through an index before it reports the delivery as `Gone` or `Lost`.
    async fn complete_missed(
        &self,
        session: &mut PostgresSession,
        request: &TurnRequest<'_>,
        ended: &Completions,
        done: &HashSet<i64>,
    ) -> Result<Vec<Settled>> {
        let mut missed = Vec::new();
        for (index, completed) in request.completed.iter().enumerate() {
            let is_done = done.contains(&completed.lease.position);
            if (!is_done || ended.unheld.contains(&index))
                && !self
                    .complete_by_index(session, completed, request.now)
                    .await?
            {
                missed.push(index);
            }
        }
        let mut outcomes = vec![Settled::Applied; request.completed.len()];
        let lease_at = |&index: &usize| &request.completed[index].lease;
        let found = self.gone_or_lost(missed.iter().map(lease_at)).await?;
        for index in missed {
            outcomes[index] = found[&request.completed[index].lease.position];
        }
        Ok(outcomes)
    }

    /// Deletes a completed delivery through the due-order index, for when its `ctid` is outdated or unknown. Returns
    /// whether the row was deleted.
    async fn complete_by_index(
        &self,
        session: &mut PostgresSession,
        completed: &Completed,
        now: Timestamp,
    ) -> Result<bool> {
        let lease = &completed.lease;
        let Some(handler) = self.db.schema.known_handler(&lease.handler).await? else {
            return Ok(false);
        };
        let text = if lease.key.is_some() {
            &self.db.sql.complete_keyed_by_index
        } else {
            &self.db.sql.complete_unkeyed_by_index
        };
        let binds = Binds::default()
            .bind("late_before", Time::from(self.late_before(now)))
            .bind("now", Time::from(now))
            .bind("handler", handler)
            .bind("due_at", Time::from(lease.due_at))
            .bind("id", lease.position)
            .bind("claims", claims_column(lease.token.claims));
        let rows = session.query(TURN, text, binds).await?;
        Ok(!rows.is_empty())
    }
}

/// Plans the scan for a claim, over the requested handlers that belong to this session and are not paused.
fn plan_scan(
    session: &mut PostgresSession,
    claim: &ClaimRequest<'_>,
    request: &TurnRequest<'_>,
) -> ScanPlan {
    let free = claim.handlers.iter().filter_map(|slots| {
        let handler = session.index_of(&slots.handler)?;
        let is_paused = session.paused.blocks(&slots.handler, None);
        (!is_paused).then(|| Capacity {
            handler,
            slots: slots.limit.min(claim.limit),
            lanes: session.handlers[handler].lanes.active().count(),
        })
    });
    let free = free.collect();
    let claim = ClaimOptions {
        limit: claim.limit,
        is_partial: claim.is_partial,
        now: request.now,
        sweep: request.sweep,
    };
    session.scanner.plan(free, claim)
}

/// Groups the claimed deliveries into runs, and records them in the session as in flight.
fn runs_of(session: &mut PostgresSession, picked: Vec<Picked>) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    let mut last = None;
    for one in picked {
        session.hold(one.id, one.held);
        match (runs.last_mut(), last == Some(one.run)) {
            (Some(run), true) => run.deliveries.push(one.claimed),
            _ => runs.push(Run::single(one.claimed)),
        }
        last = Some(one.run);
    }
    runs
}
