//! Records the outcome of a claimed delivery: completed, rescheduled, dead-lettered or released. Every write checks the
//! fencing token.
//!
//! The server reports only how many documents a command matched, not which. If it matched fewer than expected, the
//! store reads the deliveries to find out. It also rewrites the session's document, which reveals whether the session
//! was taken over.
//!
//! - *A command is interrupted*, or a failover keeps only some of its writes. Several completions of one key are
//!   therefore written in a transaction: if only a later one survived, the earlier delivery would run again, out of
//!   order.
//! - *MongoDB moves documents between shards.* Outside a transaction, a statement for several ids can then miss a
//!   document or count it twice. On a sharded cluster, several completions are therefore always written in a
//!   transaction.
//! - *The outcome of a handler's commit is unknown.* A read would return the state from before a transaction that is
//!   still open. `inspect` therefore writes the delivery, which waits until that transaction has ended.
//! - *Another session claims a run that was released.* A delivery that was claimed before normally runs alone, in case
//!   it crashed its worker. Released deliveries did not, so they may form a run again. The release marks them by
//!   copying the new claim counter into the field `rj`, and the mark is valid while the two are equal. A later takeover
//!   or admin action increments the claim counter, even in a relaybus version that does not know `rj`. The delivery
//!   then runs alone again.

pub(crate) mod rate_limits;

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use mongodb::bson::{Bson, Document, doc};
use relaybus::registry::HandlerId;
use relaybus::store::operate::{ErrorId, FAILURES_KEPT, Failure};
use relaybus::store::{
    Completed, DeliveryId, Lease, LeaseState, RunPart, Settled, Settlement, StoreTransaction,
    Verdict, lane_of,
};
use relaybus::{Result, clock::Timestamp};

use super::Sessions;
use super::lease::reservation::without_delay;
use super::lease::session::{AlsoUntrack, MongoSession};
use crate::mongodb::connection::commands::{Commands, id_parts};
use crate::mongodb::encoding::documents::{
    PARKED, Row, bucket_of, due_field, fence, id_of, is_separate, is_stored_before, long,
};
use crate::mongodb::error::is_conflict;
use crate::mongodb::retention::purge::COMPLETION_SLACK;
use crate::mongodb::transaction::{Backoff, MongoTransaction};

const COMPLETING: &str = "complete deliveries";

impl Sessions {
    pub(super) async fn complete(
        &self,
        session: &mut MongoSession,
        completed: &[Completed],
        now: Timestamp,
    ) -> Result<Vec<Settled>> {
        let leases: Vec<&Lease> = completed.iter().map(|one| &one.lease).collect();
        let mut commands = self.commands(session, COMPLETING);
        let mut backoff = Backoff::new(session.timeout());
        let needs_transaction =
            share_a_key(&leases) || self.db.connections.is_sharded() && leases.len() > 1;
        let mut matched = loop {
            if !needs_transaction {
                break self.write_completions(&mut commands, &leases, now).await?;
            }
            match self
                .complete_together(session.timeout(), &leases, now)
                .await
            {
                Err(error) if is_conflict(&error) && backoff.wait().await => {}
                matched => break matched?,
            }
        };
        if matched < leases.len() {
            session.document.is_dirty = true;
            let changes = leases
                .iter()
                .map(|lease| (*lease, self.completion(due_field(lease.key.as_ref()), now)));
            matched += self.write_reserved(session, changes.collect()).await?;
        }
        let mut results = vec![Settled::Applied; leases.len()];
        if matched < leases.len() {
            let left = unfinished(&mut commands, &leases).await?;
            for (result, lease) in results.iter_mut().zip(leases) {
                if left.contains(&lease.delivery_id()) {
                    *result = Settled::Lost;
                } else if matched == 0 || !session.holds(lease) {
                    *result = Settled::Gone;
                }
            }
        }
        for one in completed {
            let also = if one.part == RunPart::Last {
                AlsoUntrack::RestOfRun
            } else {
                AlsoUntrack::Nothing
            };
            session.untrack(&one.lease, also);
        }
        Ok(results)
    }

    async fn complete_together(
        &self,
        limit: Duration,
        leases: &[&Lease],
        now: Timestamp,
    ) -> Result<usize> {
        let mut transaction = self.transactions.begin_internal(Some(limit)).await?;
        let mut commands = transaction.commands(COMPLETING).with_timeout(limit);
        let matched = self.write_completions(&mut commands, leases, now).await?;
        transaction.commit().await?;
        Ok(matched)
    }

    async fn write_completions(
        &self,
        commands: &mut Commands<'_>,
        leases: &[&Lease],
        now: Timestamp,
    ) -> Result<usize> {
        let mut groups = BTreeMap::<_, Vec<Bson>>::new();
        for lease in leases {
            let stays = self.db.options.history
                || !is_separate(lease)
                || is_stored_before(lease, now.before(COMPLETION_SLACK));
            let due = stays.then(|| due_field(lease.key.as_ref()));
            groups
                .entry((lease.token.claims, due))
                .or_default()
                .push(id_of(lease));
        }
        let (mut changes, mut deletes) = (Vec::new(), Vec::new());
        for ((claims, due), ids) in groups {
            for ids in id_parts(ids) {
                match due {
                    Some(due) => changes.push((fence(ids, claims), self.completion(due, now))),
                    None => deletes.push(fence(ids, claims)),
                }
            }
        }
        Ok(commands.update(changes).await? + commands.delete(deletes).await?)
    }

    fn completion(&self, due: &str, now: Timestamp) -> Document {
        let time = doc! { "z": now.as_micros() };
        if self.db.options.history {
            doc! { "$set": time, "$unset": { "l": 1, "err": 1, "ff": 1, "fl": 1 }, "$rename": { due: "v" } }
        } else {
            doc! { "$set": time, "$unset": { "l": 1, "err": 1, "ff": 1, "fl": 1, "h": 1, due: 1 } }
        }
    }

    pub(crate) async fn complete_in(
        &self,
        transaction: &mut MongoTransaction,
        lease: &Lease,
        now: Timestamp,
    ) -> Result<Settled> {
        if self.complete_all_in(transaction, &[lease], now).await? {
            return Ok(Settled::Applied);
        }
        let mut commands = self.db.connections.commands(COMPLETING).inside(transaction);
        Ok(if unfinished(&mut commands, &[lease]).await?.is_empty() {
            Settled::Gone
        } else {
            Settled::Lost
        })
    }

    pub(crate) async fn complete_all_in(
        &self,
        transaction: &mut MongoTransaction,
        leases: &[&Lease],
        now: Timestamp,
    ) -> Result<bool> {
        // Fail if the handler has committed or aborted the transaction itself, because the completion would then be
        // committed independently of the handler's writes.
        relaybus::store::StoreTransaction::check_open(transaction).await?;
        let mut commands = self.db.connections.commands(COMPLETING).inside(transaction);
        Ok(self.write_completions(&mut commands, leases, now).await? == leases.len())
    }

    pub(crate) async fn inspect(&self, lease: &Lease) -> Result<LeaseState> {
        let mut commands = self
            .db
            .connections
            .commands("check whether a transaction committed");
        let touch = (fence_of(lease), doc! { "$inc": { "i": 1 } });
        Ok(if commands.update(vec![touch]).await? == 1 {
            LeaseState::Held
        } else if unfinished(&mut commands, &[lease]).await?.is_empty() {
            LeaseState::Gone
        } else {
            LeaseState::Lost
        })
    }

    pub(crate) async fn settle(
        &self,
        session: &mut MongoSession,
        settlements: &[Settlement],
        now: Timestamp,
    ) -> Result<Vec<Settled>> {
        let mut verdicts = Vec::new();
        for one in settlements {
            let rest = one.rest.iter().map(|behind| (behind, &Verdict::Release));
            for (lease, verdict) in std::iter::once((&one.lease, &one.verdict)).chain(rest) {
                let parks = one.may_park && session.parks(&lease.handler, lease.key.as_ref());
                let mut change = verdict_update(verdict, lease, parks, now, || {
                    self.publisher.reserve(1, now)
                });
                if !one.rest.is_empty() {
                    change.insert("$max", doc! { "rj": lease.token.claims + 1 });
                }
                verdicts.push((lease, verdict, change));
            }
        }
        let changes: Vec<_> = verdicts
            .iter()
            .map(|(lease, verdict, change)| {
                let mut filter = fence_of(lease);
                if matches!(verdict, Verdict::Join { .. }) {
                    // A join leaves the claim counter as it is, so the session's document must stop listing the delivery.
                    session.document.is_dirty = true;
                    filter.insert("k", Bson::Null);
                }
                (filter, change.clone())
            })
            .collect();
        let mut commands = self.commands(session, "record the outcome of deliveries");
        rate_limits::add_rate_limits(&mut commands, settlements, now).await?;
        let (sent, mut matched) = (changes.len(), commands.update(changes).await?);
        if matched < sent {
            session.document.is_dirty = true;
            let changes = verdicts
                .into_iter()
                .map(|(lease, verdict, change)| (lease, without_delay(change, lease, verdict)))
                .collect();
            matched += self.write_reserved(session, changes).await?;
        }
        let mut results = vec![Settled::Applied; settlements.len()];
        if matched < sent {
            let leases: Vec<&Lease> = settlements.iter().map(|one| &one.lease).collect();
            let left = unfinished(&mut commands, &leases).await?;
            for (result, lease) in results.iter_mut().zip(leases) {
                if !left.contains(&lease.delivery_id()) {
                    *result = Settled::Gone;
                } else if matched == 0 || !session.holds(lease) {
                    *result = Settled::Lost;
                }
            }
        }
        for Settlement {
            lease,
            verdict,
            rest,
            ..
        } in settlements
        {
            let due_at = match verdict {
                Verdict::Reschedule { due_at, .. } | Verdict::Postpone { due_at, .. } => *due_at,
                Verdict::DeadLetter { .. } => now,
                Verdict::Release | Verdict::Join { .. } => lease.due_at,
            };
            for lease in std::iter::once(lease).chain(rest) {
                session.untrack_and_rescan(lease, due_at);
            }
        }
        Ok(results)
    }
}

/// Returns the update that applies a verdict to the lease's delivery.
fn verdict_update(
    verdict: &Verdict,
    lease: &Lease,
    parks: bool,
    now: Timestamp,
    next_position: impl FnOnce() -> i64,
) -> Document {
    let due = due_field(lease.key.as_ref());
    let is_counted = matches!(
        verdict,
        Verdict::Reschedule { .. } | Verdict::DeadLetter { counted: true, .. }
    );
    let counts = doc! { "c": 1_i64, "a": i64::from(is_counted) };
    let (mut change, error) = match verdict {
        Verdict::Reschedule { due_at, error } | Verdict::Postpone { due_at, error } => (
            doc! { "$set": { due: due_at.as_micros(), "y": true, "err": error } },
            error,
        ),
        Verdict::DeadLetter { error, .. } if parks => (
            park_update(&lease.handler, lease.due_at.as_micros(), error, now),
            error,
        ),
        Verdict::DeadLetter { error, .. } => {
            (dead_letter_update(&lease.handler, due, error, now), error)
        }
        Verdict::Release => return doc! { "$inc": counts, "$unset": { "y": 1 } },
        Verdict::Join { key } => {
            let bucket = i32::from(bucket_of(lane_of(key.as_str())));
            return doc! {
                "$set": { "k": key.as_str(), "n": next_position(), "d": now.as_micros(), "l": bucket },
                "$unset": { "u": 1, "y": 1, "q": 1, "tn": 1 },
            };
        }
    };
    // The field `ff` keeps the delivery's first failure, and `fl` its latest ones. `$min` selects the first because
    // BSON documents compare by their first field, here the claim counter `c`, which only increases.
    let failure = doc! { "c": lease.token.claims, "m": Failure::line(now, error) };
    let last = doc! { "$each": [&failure], "$slice": 1 - long(FAILURES_KEPT) };
    change.extend(doc! { "$inc": counts, "$min": { "ff": failure }, "$push": { "fl": last } });
    change
}

/// Returns the update that dead-letters a delivery without counting an attempt. `due` is the name of the field that
/// holds the delivery's due time.
pub(crate) fn dead_letter_update(
    handler: &HandlerId,
    due: &str,
    error: &str,
    now: Timestamp,
) -> Document {
    doc! {
        "$set": { "x": now.as_micros(), "err": error, "e": ErrorId::of(handler, error).0 },
        "$inc": { "c": 1_i64 }, "$unset": { "l": 1, "y": 1 }, "$rename": { due: "v" },
    }
}

/// Returns the update that dead-letters a delivery and parks its key: the delivery stays the head of the key, with a
/// due time that never arrives. `due` is its previous due time, which is kept to show to operators.
pub(crate) fn park_update(handler: &HandlerId, due: i64, error: &str, now: Timestamp) -> Document {
    doc! {
        "$set": { "x": now.as_micros(), "err": error, "e": ErrorId::of(handler, error).0, "d": PARKED, "pv": due, "y": true },
        "$inc": { "c": 1_i64 },
    }
}

fn fence_of(lease: &Lease) -> Document {
    fence(vec![id_of(lease)], lease.token.claims)
}

fn share_a_key(leases: &[&Lease]) -> bool {
    let mut seen = HashSet::new();
    leases
        .iter()
        .any(|lease| lease.key.is_some() && !seen.insert((&lease.handler, &lease.key)))
}

async fn unfinished(commands: &mut Commands<'_>, leases: &[&Lease]) -> Result<HashSet<DeliveryId>> {
    let ids = leases.iter().map(|lease| id_of(lease)).collect();
    let states = commands.row_states(ids).await?;
    let rows = states.into_iter().filter(Row::is_unfinished);
    Ok(rows.filter_map(|row| row.delivery_id()).collect())
}
