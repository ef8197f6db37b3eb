//! Runs one *step* of an admin action, which is one transaction. The audit log is the collection `actions`, in which an
//! entry's `_id` is its number.
//!
//! A step reads its audit log entry first, but writes the entry only after its other changes. That keeps the time
//! between the transaction's snapshot and those changes short, which matters for a step that ends a session. The step
//! gets a write conflict if the worker has rewritten the session's document since the snapshot, and a busy worker does
//! that in every dispatch cycle.

use futures_util::FutureExt;
use mongodb::bson::{RawDocument, doc, oid::ObjectId};
use relaybus::Result;
use relaybus::store::operate::{Change, Record, Step};
use relaybus::store::{AfterCrash, StoreTransaction};

use super::Operator;
use super::again::deliver_again;
use super::changes::{change_retries, deliver, discard, is_dead, is_pending, requeue, retry_of};
use super::hand_over::hand_over;
use crate::mongodb::connection::Collection;
use crate::mongodb::connection::commands::{Commands, Query};
use crate::mongodb::dispatch::lease::takeover::Takeover;
use crate::mongodb::encoding::documents::number_at;
use crate::mongodb::retention::purge::PurgeCursor;
use crate::mongodb::transaction::retry_conflicts;
use crate::mongodb::wakeups::{RESCAN_ALL, wake_up_document};

/// The result of the changes that one transaction of an admin action has made.
#[derive(Default)]
struct Done {
    affected: u64,
    has_more: bool,
    /// Whether a delivery may have become claimable.
    wakes: bool,
    purge_cursor: Option<PurgeCursor>,
}

impl Operator {
    pub(super) async fn apply_step(&self, step: &Step) -> Result<Record> {
        if step.steps_before == 0 && step.is_recorded() {
            // Before an action's first transaction, check that setup has run. Otherwise inserting the audit log entry
            // would create its collection without the unique index that stops a step from being applied twice.
            self.schema.verify().await?;
        }
        retry_conflicts(|| self.try_step(step)).await
    }

    async fn try_step(&self, step: &Step) -> Result<Record> {
        let plan: &str = &step.plan;
        let mut transaction = self.transactions.begin_internal(None).await?;
        let mut commands = transaction.commands("apply an admin action");
        let mut record = Record::default();
        if step.is_recorded() {
            let own = Query::on(Collection::ACTIONS, doc! { "plan": plan });
            record = record_in(&commands.fetch(vec![own]).await?.pop().unwrap_or_default());
        }
        let (mut done, is_next): (Done, bool) = (Done::default(), step.follows(&record));
        if is_next {
            done = self.change(&mut commands, step).boxed().await?;
        }
        if step.is_recorded() && (is_next || record.number == 0) {
            if is_next {
                step.add_to(&mut record, done.affected, done.has_more);
            }
            write_record(&mut commands, plan, &mut record).await?;
        }
        if done.wakes {
            let id = ObjectId::new();
            commands.insert(&[wake_up_document(id)]).await?;
            commands.delete(vec![doc! { "_id": id }]).await?;
        }
        // Even a step that wrote nothing commits, because only the commit confirms that the data that it read has
        // reached a majority of the replica set, so that a failover cannot roll it back.
        transaction.commit().await?;
        if let Some(cursor) = done.purge_cursor {
            self.retention.set_cursor(cursor);
        }
        if done.wakes {
            self.db.wakeups.notify_all(RESCAN_ALL);
        }
        Ok(record)
    }

    async fn change(&self, commands: &mut Commands<'_>, step: &Step) -> Result<Done> {
        let mut done = Done::default();
        let is_retry = |(change, _): &(Change, _)| retry_of(change).is_some();
        for changes in step.changes.chunk_by(|a, b| is_retry(a) && is_retry(b)) {
            let (ref change, now) = changes[0];
            let mut wakes: bool = true;
            let affected: usize = match change {
                Change::Requeue(letters) => requeue(commands, letters, now).await?,
                Change::Discard(letters) => {
                    wakes = letters.iter().any(|letter| letter.is_parked);
                    discard(commands, letters, is_dead).await?
                }
                Change::DiscardPending(all) => discard(commands, all, is_pending).await?,
                Change::RunNow(_) | Change::GiveUp(..) => change_retries(commands, changes).await?,
                Change::Deliver(to, events) => deliver(commands, to, events, 0, now).await?,
                Change::DeliverAgain(to, ids) => deliver_again(commands, to, ids, now).await?,
                Change::Pause(pause) => super::pauses::pause(commands, pause).await?,
                Change::Resume(target) | Change::EndPause(target) => {
                    self.resume(commands, target, change).await?
                }
                Change::HandOver { from, to, limit } => {
                    let moved: Option<usize> = hand_over(commands, from, to, *limit).await?;
                    done.has_more |= moved != Some(0);
                    moved.unwrap_or(0)
                }
                Change::EndSession(owner) => {
                    let (filter, at_once) = (doc! { "_id": owner }, AfterCrash::default());
                    let takeover = Takeover {
                        at: now,
                        lease_ends: None,
                    };
                    let ending =
                        self.sessions
                            .remove_session(commands, filter, &at_once, Some(takeover));
                    ending.await?.into()
                }
                Change::Purge(request) => {
                    if step.steps_before == 0 {
                        self.retention.set_cursor(None);
                    }
                    let (purged, cursor) = self.retention.purge_by(commands, request).await?;
                    done.affected += purged.events + purged.dead;
                    (done.has_more, done.purge_cursor) = (purged.more, Some(cursor));
                    continue;
                }
            };
            done.affected += affected as u64;
            done.wakes |= wakes && affected > 0;
        }
        Ok(done)
    }

    pub(super) async fn read_records(
        &self,
        before: Option<u64>,
        limit: usize,
    ) -> Result<Vec<Record>> {
        let query = last_records(before, limit.max(1));
        let found = self.admin_commands().fetch(vec![query]).await?;
        Ok(found.iter().take(limit).map(|one| record_in(one)).collect())
    }

    pub(super) async fn read_unfinished_records(&self) -> Result<Vec<Record>> {
        let query = Query::on(Collection::ACTIONS, doc! { "finished": false });
        let newest_first = query.then(doc! { "$sort": { "finished": 1, "_id": -1 } });
        let found = self.admin_commands().fetch(vec![newest_first]).await?;
        Ok(found.iter().map(|one| record_in(one)).collect())
    }
}

/// Inserts or updates an audit log entry. A new entry gets its number here.
async fn write_record(commands: &mut Commands<'_>, plan: &str, record: &mut Record) -> Result<()> {
    let mut document = doc! {
        "plan": plan, "body": &record.body, "steps": i64::from(record.steps),
        "count": record.count.cast_signed(), "finished": record.is_finished,
    };
    if record.number == 0 {
        let last = commands.fetch(vec![last_records(None, 1)]).await?;
        record.number = last.first().map_or(0, |last| record_in(last).number) + 1;
        document.insert("_id", record.number.cast_signed());
        return commands.insert_one(Collection::ACTIONS, document).await;
    }
    let replace = vec![doc! { "q": { "plan": plan }, "u": document }];
    let written = commands.write_all("update", Collection::ACTIONS, replace);
    written.await.map(drop)
}

fn last_records(before: Option<u64>, limit: usize) -> Query {
    let before = before
        .and_then(|number| number.try_into().ok())
        .unwrap_or(i64::MAX);
    Query::on(Collection::ACTIONS, doc! { "_id": { "$lt": before } }).top(limit, doc! { "_id": -1 })
}

/// Reads an audit log entry. For an action that has no entry yet, `try_step` passes an empty document. The result then
/// has the number 0, which tells `write_record` to insert the entry.
fn record_in(document: &RawDocument) -> Record {
    Record {
        number: number_at(document, "_id").unwrap_or(0),
        body: document.get_str("body").unwrap_or_default().to_owned(),
        steps: number_at(document, "steps").unwrap_or(0),
        count: number_at(document, "count").unwrap_or(0),
        is_finished: document.get_bool("finished").unwrap_or(false),
    }
}
