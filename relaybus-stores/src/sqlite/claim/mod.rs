//! One turn of a session: settle what completed, renew, take over what is orphaned,
//! claim what is due.
//!
//! A turn that has something to settle is one call: one transaction of the writer, which
//! completes, renews, reads what is due with its payloads, and marks it. A turn that has nothing
//! to settle first looks, without a lock, whether anything is due: an idle turn is that look
//! alone, and takes no write lock.
//!
//! Invariant: what is handed out was read and marked in one transaction, and there is one writer.
//! So nobody else can have it, and no mark misses.
//!
//! Interleavings and what stops them:
//! - *The answer is lost* (the future is dropped): marks are in the file, nobody runs them. The
//!   session notes that an answer is missing before it sends, and the next turn first frees every
//!   row of the session that is not among the leases this process handed out.
//! - *A completion meets no delivery*, because its session was taken over or an earlier answer was
//!   lost: the whole transaction is taken back, and its completions are done one by one, which
//!   tells them apart.
//! - *A delivery is put between a head and its followers after the claim*: the run goes on with the
//!   followers it has; the late one comes after the run. Promotion names the follower by its `seq`.
//! - *The session was ended by another*: nothing is marked, its completions stand where its rows
//!   were still its own.

pub(super) mod answer;
pub(super) mod paused;
mod queues;
mod runs;
pub(super) mod statement;

use std::sync::atomic::Ordering;

use relaybus::store::{
    ClaimRequest, Completed, HandlerSlots, PauseSet, Settled, Turn, TurnRequest,
};
use relaybus::{Result, clock::Timestamp};
use sqlx::Row;

use super::args::Binds;
use super::connection::call::{rows, run};
use super::connection::fair_lock::Role;
use super::error::is_missed;
use super::inner::Inner;
use super::lease::session::SqliteSession;
use crate::background::instant;
use statement::Wanted;

/// Handlers that one transaction reads; more take turns.
const MAX_ARMS: usize = 256;
/// Most runs of one claim.
const MAX_RUNS: usize = 512;

impl Inner {
    pub(crate) async fn turn(
        &self,
        session: &mut SqliteSession,
        request: &TurnRequest<'_>,
    ) -> Result<Turn> {
        let began = instant();
        self.forget(request.finished);
        session.note_blocked(self.counters.note_blocked(), request.steady);
        if session.unanswered {
            self.free_unknown(session, request.now).await?;
        }
        let looks_at_pauses = request.sweep || session.paused.is_none();
        let mut turn = Turn::default();
        if request.sweep {
            self.check_file()?;
            self.keep_log_small().await;
            self.look_around(session, request, began, &mut turn).await?;
        }
        for search in request.searches {
            turn.found
                .push(self.search_queues(search, request.now).await?);
        }
        let groups = session.groups(request.claim.as_ref());
        let limit = request.claim.as_ref().map_or(0, |claim| {
            claim.limit.min(MAX_RUNS).min(session.fitting(claim.bytes))
        });
        let mut settles = !request.completed.is_empty() || request.renew.is_some();
        if settles && session.paused.is_none() {
            let seen = self.read(&self.sql.fixed.paused, Binds::default()).await?;
            session.paused = Some(self.column(paused::read(&seen))?);
        }
        // More handlers than a text has room for are read group by group.
        for (index, mut handlers) in groups.into_iter().enumerate() {
            let left = limit - turn.runs.len();
            if index > 0 && (turn.more || left == 0) {
                turn.more = true;
                break;
            }
            // A search stands in for the probe if there is no other handler to ask about.
            let only_searches =
                handlers.is_empty() && !request.searches.is_empty() && session.paused.is_some();
            if !settles && (only_searches || !self.is_due(session, request.now, &handlers).await?) {
                continue;
            }
            // A first turn knows the pauses only now.
            handlers.retain(|slots| session.may_claim(slots));
            let wanted = match &request.claim {
                Some(claim) if !handlers.is_empty() => {
                    Some(Wanted::new(claim, handlers, left, session))
                }
                _ => None,
            };
            let completed = if std::mem::take(&mut settles) {
                request.completed
            } else {
                &[]
            };
            self.write_turn(session, request, completed, wanted.as_ref(), &mut turn)
                .await?;
        }
        if request.claim.is_some_and(|claim| claim.queues.is_some()) {
            queues::name_queues(&mut turn.runs);
        }
        if looks_at_pauses {
            turn.paused = session.paused.as_ref().map(PauseSet::targets);
        }
        self.hold(&turn.runs);
        session.unanswered = false;
        Ok(turn)
    }

    /// Looks whether one of the handlers has something due, and whether the session lives.
    async fn is_due(
        &self,
        session: &mut SqliteSession,
        now: Timestamp,
        handlers: &[&HandlerSlots],
    ) -> Result<bool> {
        let call = statement::probe(self, session, now, handlers);
        self.counters.reads.fetch_add(1, Ordering::Relaxed);
        let outcomes = match run(self.session_connection(session).await?, call).await {
            Ok(outcomes) => outcomes,
            Err(error) => {
                session.connection = None;
                return Err(self.error("check for due deliveries", error));
            }
        };
        if session.paused.is_none() {
            session.paused = Some(self.column(paused::read(&outcomes))?);
        }
        let (alive, due) = match rows(&outcomes).first() {
            Some(row) => self.column(
                row.try_get(0)
                    .and_then(|alive| Ok((alive, row.try_get(1)?))),
            )?,
            None => (false, false),
        };
        if alive {
            Ok(due)
        } else {
            Err(self.lost(session))
        }
    }

    async fn write_turn(
        &self,
        session: &mut SqliteSession,
        request: &TurnRequest<'_>,
        completed: &[Completed],
        wanted: Option<&Wanted<'_>>,
        turn: &mut Turn,
    ) -> Result<()> {
        let call = statement::turn(self, session.id, request, completed, wanted);
        session.unanswered = true;
        let outcomes = match self.writer.run(Role::Background, vec![call]).await {
            Ok(answers) => answers.into_iter().next().unwrap_or_default(),
            Err(error) if is_missed(&error) => {
                (session.unanswered, session.has_missed) = (false, true);
                turn.completed
                    .extend(self.complete_singly(session, request, completed).await?);
                turn.more = wanted.is_some();
                return Ok(());
            }
            Err(error) => return Err(self.error("complete and claim deliveries", error)),
        };
        let claim = self.read_claim(&outcomes, wanted)?;
        self.forget(completed.iter().map(|done| &done.lease));
        let Some(claim) = claim else {
            session.unanswered = false;
            return Err(self.lost(session));
        };
        turn.completed
            .extend(completed.iter().map(|_| Settled::Applied));
        if !claim.broken.is_empty() {
            self.bury_broken(session, &claim.broken, request.now)
                .await?;
        }
        if let Some(wanted) = wanted {
            let found = claim.heads.len() + claim.broken.len();
            let keyed = claim.heads.iter().any(|head| head.key.is_some());
            session.keyed = keyed || (session.keyed && found == 0);
            session.found = found;
            session.usual_bytes =
                claim.heads.iter().map(|head| head.bytes).sum::<usize>() / claim.heads.len().max(1);
            turn.more |= found >= wanted.limit || !claim.broken.is_empty();
            self.hand_out(session, request.now, claim, wanted.bytes, turn)
                .await?;
        }
        Ok(())
    }

    /// Completions of a batch of which one is not there any more, each in a transaction of its own.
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
            settled.push(match self.writer.run(Role::Background, vec![call]).await {
                Ok(_) => Settled::Applied,
                Err(error) if is_missed(&error) => self.gone_or_lost(&done.lease).await?,
                Err(error) => return Err(self.error("record the outcome of deliveries", error)),
            });
            self.forget([&done.lease]);
        }
        // Renews, and tells whether the session lives.
        let call = statement::turn(self, session.id, request, &[], None);
        let answers = self.write("renew a session", vec![call]).await?;
        let answer = answers.first().map_or(&[][..], Vec::as_slice);
        match self.read_claim(answer, None)? {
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

    /// How many events like those of the last claim have so many bytes: what is claimed beyond them
    /// would only be given back.
    fn fitting(&self, bytes: usize) -> usize {
        bytes
            .checked_div(self.usual_bytes)
            .map_or(usize::MAX, |whole| whole.saturating_add(1))
    }

    /// The handlers of a claim in groups that a text has room for; one group, maybe empty, at
    /// least. Groups take turns at being first, so that none starves.
    fn groups<'a>(&mut self, claim: Option<&ClaimRequest<'a>>) -> Vec<Vec<&'a HandlerSlots>> {
        let wanted: Vec<&HandlerSlots> = match claim {
            Some(claim) if claim.limit > 0 => claim
                .handlers
                .iter()
                .filter(|slots| self.may_claim(slots))
                .filter(|slots| claim.queues.is_some() || !self.scheduled.contains(&slots.handler))
                .collect(),
            _ => Vec::new(),
        };
        if wanted.len() <= MAX_ARMS {
            return vec![wanted];
        }
        let mut groups: Vec<_> = wanted.chunks(MAX_ARMS).map(<[_]>::to_vec).collect();
        self.turns = (self.turns + 1) % groups.len();
        groups.rotate_left(self.turns);
        groups
    }
}
