//! Planted faults in admin queries and actions.

use std::ops::Range;
use std::time::Duration;

use relaybus::store::EventStore;
use relaybus::store::operate::{
    AdminStore, Answer, Chain, Change, Count, Counting, DeadGroup, DeadRange, Delivery,
    EventSearch, Existing, Listing, Located, Page, Pause, Queue, Record, Report, ReportKind,
    Session, Step, StoredEvent,
};
use relaybus::{Result, clock::Timestamp, event::EventId, event::OrderingKey, registry::HandlerId};

use super::fault::Fault;
use super::store::Mutant;

impl AdminStore for Mutant {
    fn description(&self) -> String {
        self.inner.description()
    }

    fn lists_newest_first(&self) -> bool {
        self.inner.lists_newest_first()
    }

    fn count_completed(&self) -> Answer<'_, u64> {
        self.inner.count_completed()
    }

    fn queues(&self, counting: Counting, now: Timestamp) -> Answer<'_, Vec<Queue>> {
        self.inner.queues(
            counting,
            self.unless(Fault::CountsTheDelayedAsWaiting, now, Timestamp::MAX),
        )
    }

    fn page<'a>(
        &'a self,
        listing: &'a Listing,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<Delivery>> {
        let listing = match (self.fault, listing.clone()) {
            (Fault::RequeuesByTimeOfDeath, Listing::DeadInOrder(range)) => Listing::Dead(range),
            (Fault::TakesAllForFailing, Listing::Failing(handler)) => Listing::Unfinished(handler),
            (_, listing) => listing,
        };
        Box::pin(async move {
            match self.inner.page(&listing, after, limit).await {
                Err(_) if self.is(Fault::TakesAnyCursor) => {
                    self.inner.page(&listing, None, limit).await
                }
                answer => answer,
            }
        })
    }

    fn parked<'a>(
        &'a self,
        handler: &'a HandlerId,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<Delivery>> {
        self.inner.parked(
            handler,
            after,
            self.unless(Fault::HidesParkedKeys, limit, 0),
        )
    }

    fn rate_limits(&self) -> Answer<'_, Vec<relaybus::store::RateLimit>> {
        self.inner.rate_limits()
    }

    fn locate<'a>(&'a self, event: &'a EventId) -> Answer<'a, Option<Located>> {
        Box::pin(async move {
            let mut located = self.inner.locate(event).await?;
            if let Some(Located { deliveries, .. }) = &mut located {
                match self.fault {
                    Fault::LocatesOnlyTheUnmoved => {
                        deliveries.retain(|own| own.due_at == own.stored_at)
                    }
                    Fault::KeepsFewFailures => deliveries
                        .iter_mut()
                        .for_each(|own| own.failures.truncate(9)),
                    _ => {}
                }
            }
            Ok(located)
        })
    }

    fn chain<'a>(&'a self, delivery: &'a Delivery) -> Answer<'a, Option<Chain>> {
        Box::pin(async move {
            let mut chain = self.inner.chain(delivery).await?;
            if let (Fault::GivesTheTurnToTheEarliest, Some(chain), Some(key)) =
                (self.fault, &mut chain, &delivery.key)
            {
                let listing = Listing::Key(delivery.id.handler().clone(), key.clone());
                chain.first = self.inner.page(&listing, None, 1).await?.items.remove(0);
            }
            Ok(chain)
        })
    }

    fn dead_groups<'a>(
        &'a self,
        handler: Option<&'a HandlerId>,
        counted: u64,
        limit: usize,
    ) -> Answer<'a, Vec<DeadGroup>> {
        self.inner.dead_groups(
            handler,
            self.unless(Fault::CountsWithoutEnd, counted, u64::MAX),
            limit,
        )
    }

    fn count_dead<'a>(&'a self, range: &'a DeadRange, counting: Counting) -> Answer<'a, Count> {
        self.inner.count_dead(range, counting)
    }

    fn events<'a>(
        &'a self,
        mut search: EventSearch<'a>,
        limit: usize,
    ) -> Answer<'a, Page<StoredEvent>> {
        if let (Fault::HasWildcards, EventSearch::Prefix(prefix)) = (self.fault, &mut search) {
            *prefix = prefix.trim_end_matches('%');
        }
        self.inner.events(search, limit)
    }

    fn sessions(&self, now: Timestamp, steady: Timestamp) -> Answer<'_, Vec<Session>> {
        self.inner.sessions(now, steady)
    }

    fn pauses(&self) -> Answer<'_, Vec<Pause>> {
        if self.is(Fault::HidesPauses) {
            return Box::pin(async { Ok(Vec::new()) });
        }
        self.inner.pauses()
    }

    fn step<'a>(&'a self, step: &'a Step) -> Answer<'a, Record> {
        Box::pin(async move {
            let mut step = step.clone();
            self.spoil_change(&mut step.change, step.now).await?;
            if let (Fault::ChangesBeforeItRecords, Change::Requeue(dead)) =
                (self.fault, &step.change)
            {
                self.inner
                    .requeue(&[dead[0].0.id.clone()], step.now)
                    .await?;
            }
            let record = self.inner.step(&step).await?;
            if self.is(Fault::RepeatsSteps) {
                step.plan = format!("{:032x}", fastrand::u128(..));
                step.steps_before = 0;
                self.inner.step(&step).await?;
            }
            Ok(record)
        })
    }

    fn step_each<'a>(
        &'a self,
        step: &'a Step,
        changes: &'a [(Change, Timestamp)],
    ) -> Answer<'a, Record> {
        let timed = |(change, at): &(Change, Timestamp)| {
            (
                change.clone(),
                self.unless(Fault::RunsRetriesAtOnce, *at, step.now),
            )
        };
        let changes: Vec<(Change, Timestamp)> = changes.iter().map(timed).collect();
        Box::pin(async move { self.inner.step_each(step, &changes).await })
    }

    fn count_retries<'a>(
        &'a self,
        handler: &'a HandlerId,
        after: Timestamp,
        counting: Counting,
    ) -> Answer<'a, Count> {
        let after: Timestamp = self.unless(Fault::CountsDueRetries, after, Timestamp::EPOCH);
        self.inner.count_retries(handler, after, counting)
    }

    fn records(&self, before: Option<u64>, limit: usize) -> Answer<'_, Vec<Record>> {
        self.inner.records(before, limit)
    }

    fn put_reports<'a>(&'a self, reports: &'a [Report], existing: Existing) -> Answer<'a, ()> {
        self.inner.put_reports(
            reports,
            self.unless(Fault::ReplacesEveryReport, existing, Existing::Replace),
        )
    }

    fn reports(
        &self,
        kind: ReportKind,
        range: Range<Timestamp>,
        limit: usize,
    ) -> Answer<'_, Vec<Report>> {
        self.inner.reports(kind, range, limit)
    }

    fn delete_reports<'a>(
        &'a self,
        kind: ReportKind,
        range: Range<Timestamp>,
        name: Option<&'a str>,
    ) -> Answer<'a, ()> {
        let end = self.unless(
            Fault::DeletesTheEndOfARange,
            range.end,
            range.end.after(Duration::from_micros(1)),
        );
        self.inner.delete_reports(kind, range.start..end, name)
    }
}

impl Mutant {
    fn unless<T>(&self, fault: Fault, right: T, wrong: T) -> T {
        if self.is(fault) { wrong } else { right }
    }

    async fn spoil_change(&self, change: &mut Change, now: Timestamp) -> Result<()> {
        match (self.fault, change) {
            (Fault::RequeuesAtOnce, Change::Requeue(dead)) => {
                dead.iter_mut().for_each(|(_, due_at)| *due_at = now)
            }
            (Fault::OverrulesWorkers, Change::GiveUp(seen, _) | Change::RunNow(seen)) => {
                let located = self.inner.locate(seen.id.event_id()).await?.unwrap();
                seen.claims = located.deliveries[0].claims;
            }
            (Fault::GivesUpWithoutAWord, Change::GiveUp(_, error)) => error.clear(),
            (Fault::PausesWholeHandlers, Change::Pause(pause)) => pause.target.key = None,
            (Fault::ResumesWholeHandlers, Change::Resume(target)) => target.key = None,
            (Fault::KeepsRateLimits, Change::Resume(target)) => {
                target.key = Some(OrderingKey::new("no key")?)
            }
            (Fault::CutsPausedKeys, Change::Pause(pause)) => {
                let cut = |key: &OrderingKey| {
                    OrderingKey::new(key.as_str().chars().take(2_000).collect::<String>())
                };
                pause.target.key = pause.target.key.as_ref().map(cut).transpose()?;
            }
            (Fault::HandsOverWithoutEnd, Change::HandOver { limit, .. }) => *limit = usize::MAX,
            (Fault::EndsNoSession, Change::EndSession(owner)) => owner.clear(),
            (Fault::PurgesWithoutEnd, Change::Purge(request)) => request.limit = usize::MAX,
            _ => {}
        }
        Ok(())
    }
}
