//! The transaction of a step, and the collection `actions`, whose `_id` is the number of a record.
//!
//! The record is read first and written last. A session's document changes with each of its turns, so
//! a step that ends one has to reach it soon after its snapshot.

use futures_util::FutureExt;
use mongodb::bson::{RawDocument, doc, oid::ObjectId};
use relaybus::Result;
use relaybus::clock::Timestamp;
use relaybus::store::operate::{Change, Record, Step};
use relaybus::store::subscriptions::SubscriptionChange;
use relaybus::store::{AfterCrash, StoreTransaction};

use crate::mongodb::connection::commands::{Commands, Query};
use crate::mongodb::connection::lock;
use crate::mongodb::connection::server::PATIENCE;
use crate::mongodb::connection::transaction::Tries;
use crate::mongodb::documents::number_at;
use crate::mongodb::error::{DUPLICATE, code_in, may_run_again};
use crate::mongodb::inner::Inner;
use crate::mongodb::lease::takeover::Takeover;
use crate::mongodb::purge::Place;
use crate::mongodb::wakeups::{ANYTHING, bell};
use crate::rejections::unknown_change;
use crate::step_work::Work;

/// What a change has done.
struct Done {
    hits: u64,
    has_more: bool,
    purged_to: Option<Place>,
}

impl Inner {
    pub(super) async fn make_step(&self, step: &Step, work: Work<'_>) -> Result<Record> {
        if step.steps_before == 0 {
            // An insert would create a collection, without the index that lets a step happen once.
            self.verify().await?;
        }
        let mut tries = Tries::within(PATIENCE);
        loop {
            match self.try_step(step, work).await {
                Err(error)
                    if (may_run_again(&error) || code_in(&error) == Some(DUPLICATE))
                        && tries.again().await => {}
                answer => return answer,
            }
        }
    }

    async fn try_step(&self, step: &Step, work: Work<'_>) -> Result<Record> {
        let mut transaction = self.begin_own(None).await?;
        let mut commands = self
            .server
            .to("apply an admin action")
            .inside(&mut transaction);
        let own = Query::on(&self.server.actions, doc! { "plan": &step.plan });
        let mut record = record_in(&commands.ask(vec![own]).await?.pop().unwrap_or_default());
        let mut done = None;
        if !record.is_finished && record.steps == step.steps_before {
            let done = done.insert(self.change(&mut commands, step, work).boxed().await?);
            record.body.clone_from(&step.body);
            record.steps = record.steps.saturating_add(1);
            record.count = record.count.saturating_add(done.hits);
            record.is_finished = step.is_last && !done.has_more;
        }
        if done.is_some() || record.number == 0 {
            self.write_record(&mut commands, &step.plan, &mut record)
                .await?;
        }
        let wakes = done.as_ref().is_some_and(|done| done.hits > 0)
            && match (work, &step.change) {
                (Work::Own, Change::Discard(letters)) => {
                    letters.iter().any(|letter| letter.is_parked)
                }
                (_, change) => !matches!(change, Change::Purge(_)),
            };
        if wakes {
            let id = ObjectId::new();
            commands.insert(&[bell(id)]).await?;
            commands.delete(vec![doc! { "_id": id }]).await?;
        }
        // Also without a write: only the commit says that a majority has what was read.
        transaction.commit().await?;
        if let Some(place) = done.and_then(|done| done.purged_to) {
            *lock(&self.purged_to) = place;
        }
        if wakes {
            self.wakeups.hear(ANYTHING);
        }
        Ok(record)
    }

    async fn change(
        &self,
        commands: &mut Commands<'_>,
        step: &Step,
        work: Work<'_>,
    ) -> Result<Done> {
        let now = step.now;
        let only = |hits: usize| Done {
            hits: hits as u64,
            has_more: false,
            purged_to: None,
        };
        match work {
            Work::Own => {}
            Work::Each(changes) => return self.change_each(commands, changes).await.map(only),
            Work::Subscription(SubscriptionChange::Deliver(handler, events)) => {
                return self.deliver(commands, handler, events, now).await.map(only);
            }
            Work::Subscription(SubscriptionChange::DiscardPending(deliveries)) => {
                return self.discard_pending(commands, deliveries).await.map(only);
            }
            Work::Subscription(_) => return Err(unknown_change()),
        }
        let hits = match &step.change {
            Change::Requeue(letters) => self.revive(commands, letters, now).await?,
            Change::Discard(letters) => self.discard(commands, letters).await?,
            Change::RunNow(delivery) => self.run_now(commands, delivery, now).await?,
            Change::GiveUp(delivery, error) => self.give_up(commands, delivery, error, now).await?,
            Change::Deliver(id) => {
                let event = std::slice::from_ref(id.event_id());
                self.deliver(commands, id.handler(), event, now).await?
            }
            Change::Pause(pause) => self.pause(commands, pause).await?,
            Change::Resume(target) => self.resume(commands, target).await?,
            Change::HandOver { from, to, limit } => {
                let hits = self.hand_over(commands, from, to, *limit).await?;
                return Ok(Done {
                    hits: hits.unwrap_or(0) as u64,
                    has_more: hits != Some(0),
                    purged_to: None,
                });
            }
            Change::EndSession(owner) => {
                let (which, at_once) = (doc! { "_id": owner }, AfterCrash::default());
                self.remove_session(
                    commands,
                    which,
                    &at_once,
                    Some(Takeover {
                        at: now,
                        lease_ends: None,
                    }),
                )
                .await?
                .into()
            }
            Change::Purge(request) => {
                if step.steps_before == 0 {
                    *lock(&self.purged_to) = None;
                }
                let (purged, place) = self.purge_by(commands, request).await?;
                return Ok(Done {
                    hits: purged.events + purged.dead,
                    has_more: purged.more,
                    purged_to: Some(place),
                });
            }
        };
        Ok(only(hits))
    }

    async fn change_each(
        &self,
        commands: &mut Commands<'_>,
        changes: &[(Change, Timestamp)],
    ) -> Result<usize> {
        let mut hits: usize = 0;
        for (change, at) in changes {
            hits += match change {
                Change::RunNow(delivery) => self.run_now(commands, delivery, *at).await?,
                Change::GiveUp(delivery, error) => {
                    self.give_up(commands, delivery, error, *at).await?
                }
                _ => return Err(unknown_change()),
            };
        }
        Ok(hits)
    }

    /// A new one gets its number here.
    async fn write_record(
        &self,
        commands: &mut Commands<'_>,
        plan: &str,
        record: &mut Record,
    ) -> Result<()> {
        let mut document = doc! {
            "plan": plan, "body": &record.body, "steps": i64::from(record.steps),
            "count": record.count.cast_signed(), "finished": record.is_finished,
        };
        let command = if record.number == 0 {
            let last = commands.ask(vec![self.last_records(None, 1)]).await?;
            record.number = last.first().map_or(0, |last| record_in(last).number) + 1;
            document.insert("_id", record.number.cast_signed());
            doc! { "insert": &self.server.actions, "documents": [document] }
        } else {
            doc! { "update": &self.server.actions, "updates": [{ "q": { "plan": plan }, "u": document }] }
        };
        commands.write(command).await.map(drop)
    }

    pub(super) async fn read_records(
        &self,
        before: Option<u64>,
        limit: usize,
    ) -> Result<Vec<Record>> {
        let found = self
            .looking()
            .ask(vec![self.last_records(before, limit.max(1))])
            .await?;
        Ok(found.iter().take(limit).map(|one| record_in(one)).collect())
    }

    fn last_records(&self, before: Option<u64>, limit: usize) -> Query<'_> {
        let before = before
            .and_then(|number| number.try_into().ok())
            .unwrap_or(i64::MAX);
        Query::on(&self.server.actions, doc! { "_id": { "$lt": before } })
            .first(limit, doc! { "_id": -1 })
    }
}

/// Of an empty document: an empty record with the number 0.
fn record_in(document: &RawDocument) -> Record {
    Record {
        number: number_at(document, "_id").unwrap_or(0),
        body: document.get_str("body").unwrap_or_default().to_owned(),
        steps: number_at(document, "steps").unwrap_or(0),
        count: number_at(document, "count").unwrap_or(0),
        is_finished: document.get_bool("finished").unwrap_or(false),
    }
}
