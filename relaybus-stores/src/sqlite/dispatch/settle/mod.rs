//! Records the result of an attempt: a retry, a dead letter, a release, or a completion inside a handler's transaction.
//!
//! Invariant: each write matches the delivery by its full primary key, its session and `claims`, and changes nothing if
//! they differ. Ending a claim without completing the delivery raises `claims`, which invalidates the fencing token.
//!
//! If a write matches no row, a separate read determines which of the results `Settled::Gone` and `Settled::Lost` to
//! report. The delivery can change between the write and that read. This is harmless, because both results tell the
//! dispatcher that its claim has ended.
//!
//! Order: an earlier delivery of a key can arrive while the key's head is claimed, for example through a requeue. When
//! that claim ends, the earlier delivery becomes the head.

mod join;
pub(crate) mod rate_limits;

use relaybus::store::operate::{ErrorId, Failure};
use relaybus::store::{Completed, Settled, Settlement, Verdict};
use relaybus::{Error, Result, clock::Timestamp, observe::ErrorInfo, registry::HandlerId};

use super::Sessions;
use super::claim::result::UnreadableRow;
use super::claim::statement::bind_completions;
use super::lease::session::SqliteSession;
use crate::sqlite::connection::call::{Call, changes};
use crate::sqlite::encoding::args::Binds;
use crate::sqlite::sql::CallPosition;
use crate::sqlite::transaction::SqliteTransaction;

/// The maximum number of completions in one statement of a handler's transaction.
const MAX_COMPLETIONS: usize = 64;

/// The values that identify a claimed delivery's row in `ready`.
struct SettledRow<'a> {
    handler: &'a str,
    due_at: i64,
    seq: i64,
    session: i64,
    claims: i64,
    key: Option<&'a str>,
    /// Whether its handler's dead letters block their keys.
    parks: bool,
}

impl<'a> SettledRow<'a> {
    fn of(settlement: &'a Settlement, session: &SqliteSession) -> Self {
        let lease = &settlement.lease;
        Self {
            handler: lease.handler.as_str(),
            due_at: lease.due_at.as_micros(),
            seq: lease.position,
            session: lease.token.epoch,
            claims: lease.token.claims,
            key: lease.key.as_ref().map(|key| key.as_str()),
            parks: settlement.may_park && session.parks(lease.handler.as_str()),
        }
    }
}

impl Sessions {
    pub(crate) async fn settle(
        &self,
        session: &mut SqliteSession,
        settlements: &[Settlement],
        now: Timestamp,
    ) -> Result<Vec<Settled>> {
        if settlements.is_empty() {
            return Ok(Vec::new());
        }
        self.add_rate_limits(settlements, now).await?;
        self.join(settlements, now).await?;
        let is_join = |one: &Settlement| matches!(one.verdict, Verdict::Join { .. });
        let count: usize = settlements.iter().filter(|one| !is_join(one)).count();
        let others = settlements.iter().filter(|one| !is_join(one)).enumerate();
        let calls = others.map(|(index, one)| {
            let row = SettledRow::of(one, session);
            self.settle_call(&row, &one.verdict, now, CallPosition::of(index, count))
        });
        let (calls, mut results): (Vec<Call>, _) = (calls.collect(), Vec::new());
        if count > 0 {
            let written = self
                .db
                .connections
                .write("record the outcome of deliveries", calls);
            results = written.await?;
        }
        // The fencing token still matched only if the script's first write has changed a row. That write is the
        // script's first statement, or its second if the script starts with `BEGIN`.
        let changed = results
            .iter()
            .enumerate()
            .map(|(index, one)| changes(one, usize::from(index == 0)));
        let mut changed = Vec::from_iter(changed).into_iter();
        let mut settled = Vec::with_capacity(settlements.len());
        for settlement in settlements {
            settled.push(if is_join(settlement) || changed.next() > Some(0) {
                Settled::Applied
            } else {
                session.had_unmatched_write = true;
                self.gone_or_lost(&settlement.lease).await?
            });
            self.untrack(settlement.rest.iter().chain([&settlement.lease]));
        }
        // Only a release needs a wake-up. A retry is due later, and after a dead letter the same dispatcher claims the
        // key's next delivery itself.
        let is_release = |(settlement, settled): (&Settlement, &Settled)| {
            settlement.verdict == Verdict::Release && *settled == Settled::Applied
        };
        if settlements.iter().zip(&settled).any(is_release) {
            self.db.wakeups.watchers().wake();
        }
        Ok(settled)
    }

    /// Builds the SQL script that ends a claim. The template `dead_letter` dead-letters the delivery, and `reschedule` makes it
    /// pending again, at `free_at` or else immediately. If the delivery has a key, the script also makes the key's
    /// earliest pending delivery its head.
    fn settle_call(
        &self,
        row: &SettledRow<'_>,
        verdict: &Verdict,
        now: Timestamp,
        position: CallPosition,
    ) -> Call {
        let (text, free_at, counted, error) = match verdict {
            Verdict::Reschedule { due_at, error } => {
                ("reschedule", Some(due_at), true, Some(error))
            }
            Verdict::Postpone { due_at, error } => ("reschedule", Some(due_at), false, Some(error)),
            Verdict::Release | Verdict::Join { .. } => ("reschedule", None, false, None),
            Verdict::DeadLetter { error, counted } => ("dead_letter", None, *counted, Some(error)),
        };
        let mut binds = Binds::default()
            .with("handler", row.handler)
            .with("due_at", row.due_at)
            .with("seq", row.seq)
            .with("session", row.session)
            .with("claims", row.claims);
        if !matches!(verdict, Verdict::DeadLetter { .. }) {
            binds.push("free_at", free_at.map(|at| at.as_micros()));
        }
        binds.push("added_attempts", i64::from(counted));
        binds.push("error", error.map(String::as_str));
        if let Verdict::DeadLetter { error, .. } = verdict {
            let handler = HandlerId::stored(row.handler.to_owned());
            binds.push("error_id", ErrorId::of(&handler, error).0);
        }
        binds.push("failure", error.map(|error| Failure::line(now, error)));
        binds.push("now", now.as_micros());
        if let Some(key) = row.key {
            binds.push("keys.handler", row.handler);
            binds.push("keys.key", key);
        }
        let [begin, commit] = position.parts();
        let keys = ("keys", usize::from(row.key.is_some()));
        let parks = ("parks", usize::from(row.parks && row.key.is_some()));
        let statement = self.db.sql.variant(text, &[begin, keys, parks, commit]);
        Call::new(&statement, binds)
    }

    /// Dead-letters deliveries whose stored event cannot be decoded. No attempt is counted, because no handler ran.
    pub(super) async fn dead_letter_unreadable(
        &self,
        session: &SqliteSession,
        unreadable: &[UnreadableRow],
        now: Timestamp,
    ) -> Result<()> {
        let calls = unreadable.iter().enumerate().map(|(index, delivery)| {
            let invalid = Error::InvalidEnvelope {
                reason: delivery.reason.to_owned(),
            };
            let message = format!("the stored event cannot be read: {}", delivery.reason);
            let error = ErrorInfo {
                message,
                ..ErrorInfo::of(&invalid)
            };
            let row = SettledRow {
                handler: &delivery.handler,
                due_at: delivery.due_at,
                seq: delivery.position,
                session: session.id,
                parks: session.parks(&delivery.handler),
                claims: delivery.claims,
                key: delivery.key.as_deref(),
            };
            let position = CallPosition::of(index, unreadable.len());
            let (error, counted) = (error.to_json(), false);
            self.settle_call(&row, &Verdict::DeadLetter { error, counted }, now, position)
        });
        self.db
            .connections
            .write("dead-letter deliveries", calls.collect())
            .await?;
        Ok(())
    }

    pub(crate) async fn complete_in(
        &self,
        transaction: &mut SqliteTransaction,
        completed: &Completed,
        now: Timestamp,
    ) -> Result<Settled> {
        let all = std::slice::from_ref(completed);
        if self.complete_all_in(transaction, all, now).await? {
            return Ok(Settled::Applied);
        }
        // The completion matched no row, so look up why on a read connection, which sees the committed state. The row
        // cannot change meanwhile, because the caller holds the write lock until it rolls back.
        self.gone_or_lost(&completed.lease).await
    }

    pub(crate) async fn complete_all_in(
        &self,
        transaction: &mut SqliteTransaction,
        mut completed: &[Completed],
        now: Timestamp,
    ) -> Result<bool> {
        while let Some(first) = completed.first() {
            // Each number of completions needs its own prepared statement. To keep those statements few, send the
            // completions in groups whose sizes are powers of two.
            let count = 1 << completed.len().min(MAX_COMPLETIONS).ilog2();
            let binds = self.completion_binds(first, &completed[..count], now);
            let statement = self.db.sql.variant("complete_in", &[("done", count)]);
            if !transaction.complete(Call::new(&statement, binds)).await? {
                return Ok(false);
            }
            completed = &completed[count..];
        }
        Ok(true)
    }

    /// The call that completes one delivery and commits its handler's transaction.
    pub(crate) fn completion_with_commit(&self, completed: &Completed, now: Timestamp) -> Call {
        let binds: Binds = self.completion_binds(completed, std::slice::from_ref(completed), now);
        Call::new(&self.db.sql.fixed.complete_and_commit, binds)
    }

    fn completion_binds(&self, first: &Completed, all: &[Completed], now: Timestamp) -> Binds {
        let mut binds: Binds = Binds::default();
        bind_completions(self, &mut binds, all, now);
        binds
            .with("session", first.lease.token.epoch)
            .with("now", now.as_micros())
    }
}
