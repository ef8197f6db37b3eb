//! Builds the runs that a claim returns: each claimed head, followed by the followers that may run directly after it.

use std::collections::HashMap;

use relaybus::store::{Run, Turn};
use relaybus::{
    Error, Result,
    clock::Timestamp,
    event::{Headers, OrderingKey, RawPayload},
    registry::HandlerId,
};
use sqlx::Row;

use super::result::{ClaimedRow, Malformed, Unpacker, UnreadableRow};
use super::statement::{ClaimPlan, RUN_BYTES};
use crate::sqlite::connection::call::{Outcome, first_row, rows};
use crate::sqlite::dispatch::Sessions;
use crate::sqlite::dispatch::lease::held::{Held, held_key};
use crate::sqlite::dispatch::lease::release::{ReleaseReason, RowToRelease};
use crate::sqlite::dispatch::lease::session::SqliteSession;
use crate::sqlite::encoding::args::Binds;

/// The decoded result of one claim transaction.
#[derive(Default)]
pub(super) struct Claim {
    pub(super) heads: Vec<ClaimedRow>,
    followers: HashMap<(HandlerId, OrderingKey), Vec<ClaimedRow>>,
    pub(super) unreadable: Vec<UnreadableRow>,
}

impl Claim {
    /// Whether the claim has reached its own limit, or that of a handler or of a run.
    pub(super) fn is_cut(&self, plan: &ClaimPlan<'_>) -> bool {
        let heads_of = |id: &HandlerId| self.heads.iter().filter(|one| one.handler == *id).count();
        self.heads.len() + self.unreadable.len() >= plan.limit
            || (plan.handlers.iter()).any(|slots| heads_of(&slots.handler) >= slots.limit)
            || (self.followers.values()).any(|run| run.len() + 1 >= plan.run_length)
    }

    fn add_follower(&mut self, follower: ClaimedRow) {
        if let Some(key) = follower.key.clone() {
            let run = self.followers.entry((follower.handler.clone(), key));
            run.or_default().push(follower);
        }
    }

    /// Cuts a run off before a follower that cannot be decoded. That follower is dead-lettered once it becomes the
    /// head. It may then park its key, so later deliveries must not overtake it.
    fn end_run_before(&mut self, unreadable: UnreadableRow) {
        let Some(key) = unreadable.key else { return };
        let handler = HandlerId::stored(unreadable.handler);
        let name = (handler, OrderingKey::stored(key));
        if let Some(run) = self.followers.get_mut(&name) {
            run.retain(|follower| follower.position < unreadable.position);
        }
    }
}

impl Sessions {
    /// Records in memory that the dispatcher has received the deliveries of `runs`. Call this only after the whole
    /// dispatch cycle has succeeded. A failed cycle can leave claimed rows that no handler will run, and the next cycle
    /// releases every claimed row that is missing from this record.
    pub(super) fn track_leases(&self, runs: &[Run]) {
        if runs.is_empty() {
            return;
        }
        let mut held = self.held();
        for run in runs {
            for (index, claimed) in run.deliveries.iter().enumerate() {
                let next = run
                    .deliveries
                    .get(index + 1)
                    .map(|next| next.lease.position);
                let entry = Held {
                    claim: (claimed.lease.due_at, claimed.lease.token.claims),
                    stored_at: claimed.stored_at,
                    next,
                };
                held.insert(held_key(&claimed.lease), entry);
            }
        }
    }

    /// Decodes the result row of a dispatch cycle's transaction into the claimed heads and their followers. Returns
    /// `None` if a takeover has fenced the session (marked it as ended) or deleted it.
    pub(super) fn read_claim(
        &self,
        outcomes: &[Outcome],
        plan: Option<&ClaimPlan<'_>>,
    ) -> Result<Option<Claim>> {
        let Some(row) = first_row(outcomes).filter(|row| row.try_get(0).unwrap_or(false)) else {
            return Ok(None);
        };
        let mut claim = Claim::default();
        let Some(plan) = plan else {
            return Ok(Some(claim));
        };
        let malformed = |Malformed| {
            Error::store(
                "the result of a claim query is truncated: check the file with `PRAGMA integrity_check`",
                None,
            )
        };
        let packed: Option<&[u8]> = self.db.connections.column(row.try_get_unchecked(1))?;
        let mut heads = Unpacker::new(packed.unwrap_or_default(), plan.head_cap());
        while let Some(head) = heads.next().map_err(malformed)? {
            match head {
                Ok(head) => claim.heads.push(head),
                Err(unreadable) => claim.unreadable.push(unreadable),
            }
        }
        if plan.queues.is_none() {
            claim.heads.sort_by_key(|head| (head.due_at, head.position));
        }
        if plan.followers {
            let packed: Option<&[u8]> = self.db.connections.column(row.try_get_unchecked(2))?;
            let mut followers = Unpacker::new(packed.unwrap_or_default(), plan.follower_cap());
            let mut unreadable_followers: Vec<UnreadableRow> = Vec::new();
            while let Some(follower) = followers.next().map_err(malformed)? {
                match follower {
                    Ok(follower) => claim.add_follower(follower),
                    Err(unreadable) => unreadable_followers.push(unreadable),
                }
            }
            unreadable_followers
                .into_iter()
                .for_each(|unreadable| claim.end_run_before(unreadable));
        }
        Ok(Some(claim))
    }

    /// Builds runs from the claimed heads and adds them to `turn`. Heads beyond the byte limit `bytes` are released
    /// again.
    pub(super) async fn build_runs(
        &self,
        session: &SqliteSession,
        now: Timestamp,
        mut claim: Claim,
        mut bytes: usize,
        turn: &mut Turn,
    ) -> Result<()> {
        let fitting_heads = heads_within_budget(&claim.heads, &mut bytes);
        if fitting_heads < claim.heads.len() {
            let surplus = claim.heads.drain(fitting_heads..);
            let rows: Vec<RowToRelease> = surplus
                .map(|head| row_to_release(&head, session.id))
                .collect();
            self.release(&rows, ReleaseReason::Unstarted, now).await?;
            turn.more = true;
        }
        let mut runs = Vec::with_capacity(claim.heads.len());
        let mut large_bodies = HashMap::new();
        for head in &claim.heads {
            if head.body.is_none() {
                large_bodies.insert(head.position, self.read_large(head.position).await?);
            }
        }
        for head in claim.heads {
            let behind = head
                .key
                .clone()
                .and_then(|key| claim.followers.remove(&(head.handler.clone(), key)));
            let run = run_of(head, behind.unwrap_or_default(), &mut bytes, now);
            let claimed = |delivery: ClaimedRow| {
                let body = large_bodies.get(&delivery.position).cloned();
                delivery.claimed(session.id, body)
            };
            runs.push(Run {
                deliveries: run.into_iter().map(claimed).collect(),
            });
        }
        turn.runs.append(&mut runs);
        Ok(())
    }

    /// Reads the headers and payload of an event that was too large to be returned with its claim.
    async fn read_large(&self, position: i64) -> Result<(Headers, RawPayload)> {
        let binds = Binds::default().with("seq", position);
        let outcomes = self
            .db
            .connections
            .read(&self.db.sql.fixed.large, binds)
            .await?;
        let Some(row) = rows(&outcomes).first() else {
            return Err(Error::store(
                "the event of a claimed delivery is missing from the database: restore the file from a backup",
                None,
            ));
        };
        let headers: String = self.db.connections.column(row.try_get_unchecked(0))?;
        let payload: String = self.db.connections.column(row.try_get_unchecked(1))?;
        Ok((Headers::stored(headers), RawPayload::stored(payload)))
    }
}

/// Builds a run from a head and its followers, in order. The run ends before the first follower that is not due, was
/// claimed before, or is too large.
///
/// A head that was claimed before runs alone, so that another crash counts an attempt only for the delivery that was
/// running. `budget` is how many more bytes the claim may load. The follower that uses it up is the last one included.
fn run_of(
    head: ClaimedRow,
    mut followers: Vec<ClaimedRow>,
    budget: &mut usize,
    now: Timestamp,
) -> Vec<ClaimedRow> {
    if head.claims > 0 {
        return vec![head];
    }
    let mut run = vec![head];
    followers.sort_by_key(|follower| follower.position);
    let mut bytes = 0;
    for follower in followers {
        bytes += follower.bytes;
        let behind = run
            .last()
            .is_some_and(|last| follower.position > last.position);
        let fits = *budget > 0 && bytes <= RUN_BYTES;
        if !behind
            || follower.due_at > now
            || follower.claims > 0
            || follower.body.is_none()
            || !fits
        {
            break;
        }
        *budget = budget.saturating_sub(follower.bytes);
        run.push(follower);
    }
    run
}

/// Returns how many heads fit into `budget`, in bytes, and subtracts their sizes from it. The head that exhausts
/// the budget is still included.
fn heads_within_budget(heads: &[ClaimedRow], budget: &mut usize) -> usize {
    let fits = heads.iter().take_while(|head| {
        let fits = *budget > 0;
        *budget = budget.saturating_sub(head.bytes);
        fits
    });
    fits.count()
}

fn row_to_release(head: &ClaimedRow, session: i64) -> RowToRelease {
    RowToRelease {
        handler: head.handler.as_str().to_owned(),
        due_at: head.due_at.as_micros(),
        position: head.position,
        claims: head.claims,
        session,
        key: head.key.as_ref().map(|key| key.as_str().to_owned()),
        ..Default::default()
    }
}
