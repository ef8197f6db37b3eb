//! Records the outcome of attempts that did not complete, and completes a delivery inside its handler's
//! transaction.
//!
//! Invariants:
//! - Rescheduling, dead-lettering and releasing a delivery all increment `claims`, so any later write from the same
//!   attempt has no effect.
//! - The same statement updates the session's list of in-flight deliveries, so an immediate takeover does not count
//!   an attempt for a delivery that has already been settled.
//! - A completion in a handler's transaction checks only `claims`. A concurrent takeover finds the row locked and
//!   retries later. An earlier takeover has incremented `claims`, so the completion matches no row.
//! - If the handler has ended the transaction that the store began, nothing is completed. See
//!   `transaction`.
//! - A delivery that was claimed before runs alone, because it may have crashed its worker. The exception is a delivery
//!   that its worker settled as part of a longer run, and that stays pending with no attempt counted. It caused no
//!   crash, so it may *rejoin* a run in any session. To mark such a delivery, the settlement sets `error_id`, which
//!   otherwise only dead letters use, to the new value of `claims`. The mark is valid only while the two columns are
//!   equal. Dead-lettering, a takeover and an admin action all increment `claims`, in every relaybus release, and so
//!   remove the mark.
//!
//! Races: a repeated settlement finds a different value of `claims` and changes nothing. If a table rewrite has
//! moved a row, the row is located again through the index.

pub(crate) mod complete;
pub(crate) mod rate_limits;

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use relaybus::store::operate::{ErrorId, Failure};
use relaybus::store::{Completed, Lease, Settled, Settlement, Verdict, lane_of};
use relaybus::{Error, Result, clock::Timestamp};
use sqlx::Row;

use super::Sessions;
use super::lease::session::PostgresSession;
use crate::postgres::connection::handle::{PgColumn, PgHandle};
use crate::postgres::connection::values::{PgValue, Values};
use crate::postgres::encoding::args::{Tid, Time, claims_column, key_hash};
use crate::postgres::encoding::decode::first_or_default;
use crate::postgres::error::{RunError, store_error};

const SETTLING: &str = "record the outcome of deliveries";

/// If an event has no recorded completion time, a purge assumes that it was completed within this many seconds of being
/// stored. The table `meta` has the same value as `slack_seconds`.
pub(crate) const SLACK_SECONDS: u64 = 3_600;
/// A safety margin in seconds, by which `LATE_AFTER` is shorter than `SLACK_SECONDS`. It exceeds a statement's timeout
/// plus clock skew. A completion whose time is not recorded therefore commits within `SLACK_SECONDS` of the event's
/// storage, as purges assume.
const SLACK_MARGIN: u64 = 600;
/// A purge counts an event's retention period from its last completion. To save a write, the time of a completion is
/// recorded only if the event was stored more than this long ago.
const LATE_AFTER: Duration = Duration::from_secs(SLACK_SECONDS - SLACK_MARGIN);

/// The changes that the statement `settle` makes to one delivery.
struct SettledRow {
    id: i64,
    tid: Tid,
    claims: i32,
    added_attempts: i32,
    dead: bool,
    may_park: bool,
    due: Option<Time>,
    error: Option<String>,
    error_id: Option<i32>,
    joins: Option<Join>,
    /// Whether the session still has the delivery in flight under the lease that is being settled. `false` if the
    /// session no longer holds the delivery, or has claimed it again under a newer lease.
    held: bool,
}

/// The key that a delayed delivery joins.
#[derive(Clone, Copy)]
struct Join {
    key: i64,
    lane: u8,
    was_due_at: Timestamp,
}

impl SettledRow {
    fn of(lease: &Lease, (tid, held): (Tid, bool), verdict: &Verdict, now: Timestamp) -> Self {
        let mut joins = None;
        let (added_attempts, dead, due, error) = match verdict {
            Verdict::Reschedule { due_at, error } => (1, false, Some(*due_at), Some(error)),
            Verdict::Postpone { due_at, error } => (0, false, Some(*due_at), Some(error)),
            Verdict::DeadLetter { error, counted } => {
                (i32::from(*counted), true, None, Some(error))
            }
            Verdict::Release => (0, false, None, None),
            // The lane's owner may have scanned past the old due time.
            Verdict::Join { key } => {
                joins = Some(Join {
                    key: key_hash(key.as_str()),
                    lane: lane_of(key.as_str()),
                    was_due_at: lease.due_at,
                });
                (0, false, Some(now), None)
            }
        };
        let dead_letter_error = error.filter(|_| dead);
        Self {
            id: lease.position,
            tid,
            claims: claims_column(lease.token.claims),
            added_attempts,
            dead,
            may_park: false,
            due: due.map(Time::from),
            error_id: dead_letter_error.map(|error| ErrorId::of(&lease.handler, error).0),
            error: error.cloned(),
            joins,
            held,
        }
    }

    /// A delivery that was claimed before normally runs alone, because it may have crashed its worker. If this one
    /// stays pending and no attempt is counted, mark it as safe to claim in a run again, by storing its new `claims`
    /// value in the column `error_id`, which otherwise only dead letters use.
    fn let_rejoin(&mut self) {
        if !self.dead && self.added_attempts == 0 {
            self.error_id = self.claims.checked_add(1);
        }
    }

    /// Whether the delivery is only released: it stays pending and gets no new due time.
    fn is_release(&self) -> bool {
        !self.dead && self.due.is_none()
    }
}

fn column<'e, T>(settled: &[&'e SettledRow], of: impl Fn(&'e SettledRow) -> T) -> Vec<T> {
    settled.iter().copied().map(of).collect()
}

impl Sessions {
    /// A purge assumes that an event was completed soon after it was stored, unless a completion time is recorded. So
    /// completing a delivery must record that time if the event was stored before the cutoff that this returns.
    pub(super) fn late_before(&self, now: Timestamp) -> Timestamp {
        now.before(LATE_AFTER)
    }

    pub(crate) async fn settle(
        &self,
        session: &mut PostgresSession,
        settlements: &[Settlement],
        now: Timestamp,
    ) -> Result<Vec<Settled>> {
        if settlements.is_empty() {
            return Ok(Vec::new());
        }
        self.add_rate_limits(session, settlements, now).await?;
        let mut settled = Vec::new();
        let mut leases = Vec::new();
        for settlement in settlements {
            let first = settled.len();
            let tid = self.tid_of(session, &settlement.lease).await?;
            settled.push(SettledRow {
                may_park: settlement.may_park,
                ..SettledRow::of(&settlement.lease, tid, &settlement.verdict, now)
            });
            for lease in &settlement.rest {
                let tid = self.tid_of(session, lease).await?;
                settled.push(SettledRow::of(lease, tid, &Verdict::Release, now));
            }
            if !settlement.rest.is_empty() {
                settled[first..].iter_mut().for_each(SettledRow::let_rejoin);
            }
            leases.extend(std::iter::once(&settlement.lease).chain(&settlement.rest));
        }
        let ended = settled.iter().filter(|row| row.held);
        let ended: HashSet<i64> = ended.map(|row| row.id).collect();
        let all = settled.iter().collect();
        let mut applied = self.send_settlement(session, all, &ended, now).await?;
        // A row that was not updated was either moved by a table rewrite or now belongs to another session. Look each
        // one up, and retry those that moved.
        let mut moved = Vec::new();
        for (row, lease) in settled.iter_mut().zip(leases) {
            if row.held && !applied.contains(&row.id) {
                let tid = self.look_up_tid(lease).await?;
                if tid != Tid::default() && tid != row.tid {
                    row.tid = tid;
                    moved.push(&*row);
                }
            }
        }
        if !moved.is_empty() {
            applied.extend(self.send_settlement(session, moved, &ended, now).await?);
        }
        for row in settled.iter().filter(|row| row.held) {
            let held = session.in_flight.held.get(&row.id).copied();
            if let Some(held) = held.filter(|held| held.key.is_none() && row.is_release())
                && let Some(index) = session.index_of_number(held.handler)
            {
                let due_at = held.due_at.into();
                session.scanner.released(index, due_at, row.id);
            }
            if let Some((held, join)) = held.zip(row.joins)
                && let Some(index) = session.index_of_number(held.handler)
            {
                session.scanner.key_freed(index, join.key, join.lane);
            }
            session.forget(row.id);
        }
        let is_missed = |lease: &&Lease| !applied.contains(&lease.position);
        let leases = settlements.iter().map(|settlement| &settlement.lease);
        let missed = self.gone_or_lost(leases.filter(is_missed)).await?;
        let result = |settlement: &Settlement| missed.get(&settlement.lease.position).copied();
        let results = settlements.iter().map(result);
        Ok(results
            .map(|result| result.unwrap_or(Settled::Applied))
            .collect())
    }

    /// Returns the `ctid` of a lease's delivery, and whether the session has that delivery in flight under this lease.
    /// The session remembers the `ctid` of such a delivery. For any other, this queries the database.
    async fn tid_of(&self, session: &PostgresSession, lease: &Lease) -> Result<(Tid, bool)> {
        match session.in_flight.holds(lease) {
            Some(held) => Ok((held.tid, true)),
            None => Ok((self.look_up_tid(lease).await?, false)),
        }
    }

    pub(super) async fn look_up_tid(&self, lease: &Lease) -> Result<Tid> {
        let Some(handler) = self.db.schema.known_handler(&lease.handler).await? else {
            return Ok(Tid::default());
        };
        let rows = self.row_of(SETTLING, handler, lease).await?;
        first_or_default(SETTLING, &rows, 1)
    }

    async fn send_settlement(
        &self,
        session: &mut PostgresSession,
        mut settled: Vec<&SettledRow>,
        ended: &HashSet<i64>,
        now: Timestamp,
    ) -> Result<HashSet<i64>> {
        let failed = |error| store_error(SETTLING, error);
        // Joins get their sequence numbers in this order.
        settled.sort_by_key(|row| (row.joins.map(|join| join.was_due_at), row.id));
        let number = session.row.next_statement_number();
        let running = session.in_flight.running(ended);
        let failure = |one: &SettledRow| Some(Failure::line(now, one.error.as_deref()?));
        let binds = session
            .binds()
            .bind("turn", number)
            .bind("running", running)
            .bind("now", Time::from(now))
            .bind("at", column(&settled, |one| one.tid))
            .bind("ids", column(&settled, |one| one.id))
            .bind("claims", column(&settled, |one| one.claims))
            .bind("added_attempts", column(&settled, |one| one.added_attempts))
            .bind("dead", column(&settled, |one| one.dead))
            .bind("may_park", column(&settled, |one| one.may_park))
            .bind("due", column(&settled, |one| one.due))
            .bind("errors", column(&settled, |one| one.error.as_deref()))
            .bind("error_ids", column(&settled, |one| one.error_id))
            .bind("failures", column(&settled, failure))
            .bind("keys", column(&settled, |one| Some(one.joins?.key)))
            .bind(
                "lanes",
                column(&settled, |one| Some(i16::from(one.joins?.lane))),
            );
        let (statement, binds) =
            session.dead_lettering(&self.db.sql.settle, &self.db.sql.settle_parking, binds);
        if std::mem::replace(&mut session.in_flight.uncertain, true) {
            // An earlier claim had an unknown outcome, so the low-water marks may hide pending deliveries and must be
            // dropped. Normally the next dispatch cycle does that when it sees `uncertain`. This settlement clears that
            // flag, so it must drop the marks itself.
            self.drop_marks(session);
        }
        let rows = session.query(SETTLING, statement, binds).await?;
        let Some(row) = rows.first() else {
            return Err(Error::SessionLost);
        };
        if !row.try_get_unchecked::<bool, _>(0).map_err(failed)? {
            return Err(self.recover_from_rejection(session).await);
        }
        session.in_flight.uncertain = false;
        let applied: Option<Vec<i64>> = row.try_get_unchecked(1).map_err(failed)?;
        Ok(applied.unwrap_or_default().into_iter().collect())
    }

    /// Determines, for each delivery that a write did not find under its lease, whether it is `Gone` (deleted) or
    /// `Lost` (it exists, but the lease is outdated). One query covers all of them, because it may scan the handlers'
    /// whole backlog.
    pub(super) async fn gone_or_lost(
        &self,
        leases: impl Iterator<Item = &Lease>,
    ) -> Result<HashMap<i64, Settled>> {
        let mut missed = HashMap::new();
        let (mut ids, mut handlers) = (Vec::new(), Vec::new());
        for lease in leases {
            missed.insert(lease.position, Settled::Gone);
            if let Some(handler) = self.db.schema.known_handler(&lease.handler).await? {
                ids.push(lease.position);
                handlers.push(handler);
            }
        }
        if ids.is_empty() {
            return Ok(missed);
        }
        handlers.sort_unstable();
        handlers.dedup();
        let existing = self.locate(&ids, &handlers).await?;
        missed.extend(existing.into_iter().map(|id| (id, Settled::Lost)));
        Ok(missed)
    }

    pub(crate) async fn complete_in(
        &self,
        mut handle: PgHandle<'_>,
        completed: &Completed,
        now: Timestamp,
    ) -> Result<Settled> {
        let lease = &completed.lease;
        let Some(handler) = self.db.schema.claimed_handler(&lease.handler).await? else {
            return Ok(Settled::Gone);
        };
        let text = if lease.key.is_some() {
            &self.db.sql.complete_keyed
        } else {
            &self.db.sql.complete_unkeyed
        };
        let mut values = Values::with_capacity(6);
        values.push("late_before", PgValue::Time(Some(self.late_before(now))));
        values.push("now", PgValue::Time(Some(now)));
        values.push("handler", PgValue::Int2(handler));
        values.push("due_at", PgValue::Time(Some(lease.due_at)));
        values.push("id", PgValue::Int8(Some(lease.position)));
        values.push("claims", PgValue::Int4(claims_column(lease.token.claims)));
        handle.begin_call()?;
        let result = handle
            .run(
                text,
                &values,
                &[PgColumn::Int8; 2],
                self.db.connections.link(),
            )
            .await;
        let budget = handle.state().and_then(|state| {
            state.call_in_progress = false;
            state.lost |= result.as_ref().is_err_and(RunError::is_connection_lost);
            state.budget
        });
        let result = result
            .map_err(|error| error.into_error_within(crate::postgres::error::COMPLETING, budget))?;
        match result.rows.first().map(Vec::as_slice) {
            Some([PgValue::Int8(Some(1)), PgValue::Int8(Some(_))]) => Ok(Settled::Applied),
            Some([PgValue::Int8(Some(1)), _]) => {
                let missed = self.gone_or_lost(std::iter::once(lease)).await?;
                Ok(missed[&lease.position])
            }
            _ => Err(Error::transaction_ended(None)),
        }
    }
}
