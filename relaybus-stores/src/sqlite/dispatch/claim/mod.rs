//! A session's dispatch cycle: complete finished deliveries, renew the lease, take over dead sessions and claim due
//! deliveries.
//!
//! A cycle with completions or a renewal normally needs one round trip to SQLite. That is a single transaction, which
//! renews, completes, reads the due deliveries with their payloads, and marks them as claimed. Any other cycle first
//! checks with a plain read whether anything is due, so an idle worker does not take the write lock.
//!
//! Invariant: the returned deliveries are read and marked as claimed in one transaction, and SQLite has only one
//! writer. No other session can therefore claim them in between.
//!
//! Invariant: with `Durability::Full`, a power failure can undo only lease renewals and claims for transactional
//! handlers. A cycle that writes nothing else does not wait for the disk. That is safe for three reasons:
//! - The write-ahead log is recovered in order, and a sync covers all earlier commits of every connection. A claim is
//!   therefore undone only if its handler has committed nothing, and the delivery is then pending in its old position.
//! - The failure ends every session on the file, so no worker still relies on the claim or the lease.
//! - The undone attempt is not counted, but its writes are gone too. Any other handler has effects that remain, so its
//!   claim waits for the disk. Otherwise `redelivered` would be false on its second run.
//!
//! Beside `Durability::Grouped`, the claimed event itself may not be durable yet, so every claim waits: see `log_sync`.
//!
//! Races, and how each is handled:
//! - *The result is lost*, because the future is dropped. Rows are then claimed, but no handler runs them. The session
//!   therefore sets the flag `in_flight_uncertain` before each claim. If its next cycle finds the flag still set, it
//!   first releases the claimed deliveries that the dispatcher never received.
//! - *A completion matches no delivery*, because the session was taken over or an earlier result was lost. The whole
//!   transaction is rolled back, and the completions are repeated one at a time to find the result of each.
//! - *A delivery is inserted between a head and its followers after the claim.* The run continues with the followers
//!   that it claimed. Each completion names the run's next delivery by its sequence number, and makes that delivery the
//!   key's head. The new delivery runs afterwards.
//! - *Another worker has begun a takeover, and marked the session as ended.* The cycle claims nothing. Its completions
//!   still apply to the rows that the session still owns.

mod queues;
pub(super) mod result;
mod runs;
pub(super) mod statement;

use std::sync::atomic::Ordering;

use relaybus::store::{
    ClaimRequest, Completed, HandlerSlots, PauseSet, Settled, Turn, TurnRequest,
};
use relaybus::{Result, clock::Timestamp, registry::HandlerId};
use sqlx::{ConnectOptions, FromRow};

use super::Sessions;
use super::lease::session::{LastClaim, SqliteSession};
use crate::background::instant;
use crate::sqlite::connection::call::{rows, run};
use crate::sqlite::connection::turns::Role;
use crate::sqlite::encoding::args::Binds;
use crate::sqlite::error::is_unmatched;
use crate::sqlite::options::Durability;
use statement::ClaimPlan;

/// The maximum number of handlers in one claim statement, where each is one arm of a `UNION ALL`. Further handlers are
/// claimed in further transactions.
const MAX_HANDLERS_PER_STATEMENT: usize = 256;
/// The maximum number of runs that one claim returns.
const MAX_RUNS: usize = 512;

impl Sessions {
    pub(crate) async fn turn(
        &self,
        session: &mut SqliteSession,
        request: &TurnRequest<'_>,
    ) -> Result<Turn> {
        let began = instant();
        self.untrack(request.finished);
        let slow_writes = self.db.connections.counters().note_blocked();
        session
            .takeover
            .note_blocked(slow_writes, request.monotonic);
        if session.in_flight_uncertain {
            self.release_untracked(session, request.now).await?;
        }
        let reads_pauses = request.sweep || session.paused.is_none();
        let mut turn = Turn::default();
        if request.sweep {
            self.db.connections.check_file()?;
            self.db.schema.keep_log_small().await;
            self.sweep(session, request, began, &mut turn).await?;
        }
        for search in request.searches {
            turn.found
                .push(self.search_queues(search, request.now).await?);
        }
        let groups = session.groups(request.claim.as_ref());
        let limit = request.claim.as_ref().map_or(0, |claim| {
            let fitting = session.last_claim.events_fitting_in(claim.bytes);
            claim.limit.min(MAX_RUNS).min(fitting)
        });
        let mut settles = !request.completed.is_empty() || request.renew.is_some();
        if settles && session.paused.is_none() {
            session.paused = Some(self.read_pause_set().await?);
        }
        // If there are more handlers than fit into one statement, claim for one group of handlers at a time.
        for (index, mut handlers) in groups.into_iter().enumerate() {
            let left = limit - turn.runs.len();
            if index > 0 && (turn.more || left == 0) {
                turn.more = true;
                break;
            }
            // To avoid the write lock, a cycle with no completions or renewal first checks with a plain read (`first_due`)
            // whether anything is due. `only_searches` skips even that read: the cycle claims nothing and only looks
            // for priority or tenant queues that have deliveries. The pauses must be loaded already, because `first_due`
            // would otherwise load them.
            let only_searches =
                handlers.is_empty() && !request.searches.is_empty() && session.paused.is_some();
            if !settles {
                if only_searches {
                    continue;
                }
                let Some(due) = self.first_due(session, request.now, &handlers).await? else {
                    continue;
                };
                // Nothing is due for the other handlers then. Without them, the claim need not wait for the disk.
                if session.request.transactional.contains(&due) {
                    handlers.retain(|slots| session.request.transactional.contains(&slots.handler));
                }
            }
            // Remove paused handlers again. In a session's first cycle, the list of pauses may have been loaded only
            // after `handlers` was chosen.
            handlers.retain(|slots| session.may_claim(slots));
            let plan = match &request.claim {
                Some(claim) if !handlers.is_empty() => {
                    Some(ClaimPlan::new(claim, handlers, left, session))
                }
                _ => None,
            };
            let completed = if std::mem::take(&mut settles) {
                request.completed
            } else {
                &[]
            };
            self.write_turn(session, request, completed, plan.as_ref(), &mut turn)
                .await?;
        }
        if request.claim.is_some_and(|claim| claim.queues.is_some()) {
            queues::name_queues(&mut turn.runs);
        }
        if reads_pauses {
            turn.paused = session.paused.as_ref().map(PauseSet::targets);
        }
        self.track_leases(&turn.runs);
        session.in_flight_uncertain = false;
        Ok(turn)
    }

    async fn read_pause_set(&self) -> Result<PauseSet> {
        let connections = &self.db.connections;
        let rows = connections
            .read(&self.db.sql.fixed.paused, Binds::default())
            .await?;
        connections.column(super::lease::paused::read(&rows))
    }

    /// Returns a handler that has a due delivery, without taking the write lock. It is transactional only if no other
    /// kind of handler has one. Fails with `SessionLost` if a takeover has fenced the session (marked it as ended) or
    /// deleted it.
    async fn first_due(
        &self,
        session: &mut SqliteSession,
        now: Timestamp,
        handlers: &[&HandlerSlots],
    ) -> Result<Option<HandlerId>> {
        let mut handlers = handlers.to_vec();
        handlers.sort_by_key(|slots| session.request.transactional.contains(&slots.handler));
        let call = statement::probe(self, session, now, &handlers);
        let connections = &self.db.connections;
        connections.counters().reads.fetch_add(1, Ordering::Relaxed);
        let connection = match &mut session.connection {
            Some(connection) => connection,
            none => {
                let opened = connections.reader_options().connect().await;
                none.insert(opened.map_err(|error| connections.error("open a connection", error))?)
            }
        };
        let outcomes = run(connection, call).await.map_err(|error| {
            session.connection = None;
            connections.error("check for due deliveries", error)
        })?;
        if session.paused.is_none() {
            session.paused = Some(connections.column(super::lease::paused::read(&outcomes))?);
        }
        let row = rows(&outcomes).first().map(FromRow::from_row);
        let (alive, due): (bool, Option<String>) =
            connections.column(row.transpose())?.unwrap_or_default();
        if alive {
            Ok(due.map(HandlerId::stored))
        } else {
            Err(self.lost(session))
        }
    }

    async fn write_turn(
        &self,
        session: &mut SqliteSession,
        request: &TurnRequest<'_>,
        completed: &[Completed],
        plan: Option<&ClaimPlan<'_>>,
        turn: &mut Turn,
    ) -> Result<()> {
        let call = statement::turn(self, session.id, request, completed, plan);
        session.in_flight_uncertain = true;
        let mut claimed_for = plan.iter().flat_map(|plan| &plan.handlers);
        let may_be_undone = completed.is_empty()
            && claimed_for.all(|slots| session.request.transactional.contains(&slots.handler));
        let needed = if may_be_undone {
            Durability::Normal
        } else {
            Durability::Full
        };
        // Going first after each publish would claim one event at a time. In line, a cycle claims what the writers ahead of it publish.
        let role: Role = match plan.is_some() && !session.last_claim.was_cut {
            true => Role::Background,
            false => Role::Cycle,
        };
        let outcomes = match self
            .db
            .connections
            .writer()
            .run_with(needed, role, vec![call])
            .await
        {
            Ok(results) => results.into_iter().next().unwrap_or_default(),
            Err(error) if is_unmatched(&error) => {
                (session.in_flight_uncertain, session.had_unmatched_write) = (false, true);
                turn.completed
                    .extend(self.complete_singly(session, request, completed).await?);
                turn.more = plan.is_some();
                return Ok(());
            }
            Err(error) => {
                return Err(self
                    .db
                    .connections
                    .error("complete and claim deliveries", error));
            }
        };
        let claim = self.read_claim(&outcomes, plan)?;
        self.untrack(completed.iter().map(|done| &done.lease));
        let Some(claim) = claim else {
            session.in_flight_uncertain = false;
            return Err(self.lost(session));
        };
        turn.completed
            .extend(completed.iter().map(|_| Settled::Applied));
        if !claim.unreadable.is_empty() {
            self.dead_letter_unreadable(session, &claim.unreadable, request.now)
                .await?;
        }
        if may_be_undone && !claim.heads.is_empty() {
            self.db.connections.await_sync("claim deliveries").await?;
        }
        if let Some(plan) = plan {
            let found = claim.heads.len() + claim.unreadable.len();
            let keyed = claim.heads.iter().any(|head| head.key.is_some());
            let bytes: usize = claim.heads.iter().map(|head| head.bytes).sum();
            session.last_claim = LastClaim {
                has_keys: keyed || (session.last_claim.has_keys && found == 0),
                runs: found,
                was_cut: claim.is_cut(plan),
                average_bytes: bytes / claim.heads.len().max(1),
            };
            turn.more |= found >= plan.limit || !claim.unreadable.is_empty();
            self.build_runs(session, request.now, claim, plan.bytes, turn)
                .await?;
        }
        Ok(())
    }

    /// Completes each delivery in its own transaction. This is the fallback after a batch of completions was rolled
    /// back because one of them matched no row.
    async fn complete_singly(
        &self,
        session: &mut SqliteSession,
        request: &TurnRequest<'_>,
        completed: &[Completed],
    ) -> Result<Vec<Settled>> {
        let mut settled = Vec::with_capacity(completed.len());
        for done in completed {
            let one = std::slice::from_ref(done);
            let alone = TurnRequest::new(request.now);
            let call = statement::turn(self, session.id, &alone, one, None);
            settled.push(
                match self
                    .db
                    .connections
                    .writer()
                    .run(Role::Background, vec![call])
                    .await
                {
                    Ok(_) => Settled::Applied,
                    Err(error) if is_unmatched(&error) => self.gone_or_lost(&done.lease).await?,
                    Err(error) => {
                        return Err(self
                            .db
                            .connections
                            .error("record the outcome of deliveries", error));
                    }
                },
            );
            self.untrack([&done.lease]);
        }
        // The lease renewal was rolled back together with the failed batch of completions, so repeat it. This also
        // checks that the session has not been taken over.
        let call = statement::turn(self, session.id, request, &[], None);
        let results = self
            .db
            .connections
            .write("renew a session", vec![call])
            .await?;
        let result = results.first().map_or(&[][..], Vec::as_slice);
        match self.read_claim(result, None)? {
            Some(_) => Ok(settled),
            None => Err(self.lost(session)),
        }
    }
}

impl SqliteSession {
    fn may_claim(&self, slots: &HandlerSlots) -> bool {
        let paused = self.paused.as_ref();
        slots.limit > 0 && !paused.is_some_and(|paused| paused.blocks(&slots.handler, None))
    }

    /// Splits the claimable handlers into groups of at most [`MAX_HANDLERS_PER_STATEMENT`], one for each claim
    /// statement. Always returns at least one group, which may be empty. The first group rotates from cycle to cycle,
    /// because it can use up the claim's limit and would starve the others.
    fn groups<'a>(&mut self, claim: Option<&ClaimRequest<'a>>) -> Vec<Vec<&'a HandlerSlots>> {
        let claimable: Vec<&HandlerSlots> = match claim {
            Some(claim) if claim.limit > 0 => claim
                .handlers
                .iter()
                .filter(|slots| self.may_claim(slots))
                .filter(|slots| {
                    claim.queues.is_some() || !self.request.scheduled.contains(&slots.handler)
                })
                .collect(),
            _ => Vec::new(),
        };
        if claimable.len() <= MAX_HANDLERS_PER_STATEMENT {
            return vec![claimable];
        }
        let mut groups: Vec<_> = claimable
            .chunks(MAX_HANDLERS_PER_STATEMENT)
            .map(<[_]>::to_vec)
            .collect();
        self.first_group = (self.first_group + 1) % groups.len();
        groups.rotate_left(self.first_group);
        groups
    }
}
