//! Planted faults in admin queries and actions.

use std::ops::Range;
use std::time::Duration;

use relaybus::store::operate::{
    AdminStore, Answer, Chain, Change, Count, Counting, DeadGroup, DeadRange, Delivery,
    DeliveryFacts, EventSearch, Existing, Listing, Located, Page, Pause, Queue, Record, Report,
    ReportKind, Session, Sought, Step, StoredEvent,
};
use relaybus::store::{
    DeliveryId, DeliveryPage, DeliveryQuery, EventPage, EventQuery, EventStore, HandlerBacklog,
    Requeued, Statistics,
};
use relaybus::{Result, clock::Timestamp, event::EventId, event::OrderingKey, registry::HandlerId};

use super::fault::Fault;
use super::store::Mutant;

impl AdminStore for Mutant {
    fn description(&self) -> String {
        self.inner.parts().admin.description()
    }

    fn ids_of_key<'a>(
        &'a self,
        key: &'a OrderingKey,
        after: Option<&'a str>,
    ) -> Answer<'a, Page<EventId>> {
        self.inner.parts().admin.ids_of_key(key, after)
    }

    fn delivery_facts<'a>(&'a self, sought: &'a [Sought]) -> Answer<'a, Vec<DeliveryFacts>> {
        Box::pin(async move {
            let mut found = self.inner.parts().admin.delivery_facts(sought).await?;
            for facts in &mut found {
                facts.is_removed &= !self.is(Fault::TakesRemovedForDone);
            }
            Ok(found)
        })
    }

    fn count_completed(&self) -> Answer<'_, u64> {
        if self.is(Fault::HasNoHistory) {
            return Box::pin(async { Ok(0) });
        }
        self.inner.parts().admin.count_completed()
    }

    fn list_deliveries<'a>(
        &'a self,
        query: &'a DeliveryQuery,
        now: Timestamp,
    ) -> Answer<'a, DeliveryPage> {
        Box::pin(async move {
            let mut page = self.inner.parts().admin.list_deliveries(query, now).await?;
            if self.is(Fault::ListsBackwards) {
                page.deliveries.reverse();
            }
            if let (Fault::SkipsBetweenPages, Some(next)) = (self.fault, &mut page.next) {
                next.handler = HandlerId::stored("\u{10ffff}".to_owned());
            }
            Ok(page)
        })
    }

    fn list_events<'a>(&'a self, query: &'a EventQuery) -> Answer<'a, EventPage> {
        Box::pin(async move {
            let mut page = self.inner.parts().admin.list_events(query).await?;
            if self.is(Fault::ForgetsTheHandled) {
                let backlog = self
                    .inner
                    .parts()
                    .admin
                    .list_deliveries(&DeliveryQuery::all(), Timestamp::MAX)
                    .await?;
                page.events.retain(|event| {
                    backlog
                        .deliveries
                        .iter()
                        .any(|delivery| *delivery.id.event_id() == event.id)
                });
            }
            Ok(page)
        })
    }

    fn requeue<'a>(&'a self, ids: &'a [DeliveryId], now: Timestamp) -> Answer<'a, Vec<Requeued>> {
        Box::pin(async move {
            let mut answers = self.inner.parts().admin.requeue(ids, now).await?;
            if self.is(Fault::RequeuesAnything) {
                answers.fill(Requeued::Requeued);
            }
            Ok(answers)
        })
    }

    fn statistics(&self, now: Timestamp) -> Answer<'_, Statistics> {
        Box::pin(async move {
            let mut statistics = self.inner.parts().admin.statistics(now).await?;
            if self.is(Fault::CountsTheHeldAsPending) {
                statistics.pending += std::mem::take(&mut statistics.processing);
            }
            Ok(statistics)
        })
    }

    fn backlog(&self) -> Answer<'_, Vec<HandlerBacklog>> {
        Box::pin(async move {
            let mut backlog = self.inner.parts().admin.backlog().await?;
            if self.is(Fault::HidesUnknownHandlers) {
                let sessions = self.sessions.lock().await;
                backlog.retain(|of| {
                    sessions
                        .living
                        .values()
                        .any(|session| session.request.handlers.contains(&of.handler))
                });
            }
            Ok(backlog)
        })
    }

    fn queues(&self, counting: Counting, now: Timestamp) -> Answer<'_, Vec<Queue>> {
        self.inner.parts().admin.queues(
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
        let limit: usize = match listing {
            Listing::Parked(_) => self.unless(Fault::HidesParkedKeys, limit, 0),
            _ => limit,
        };
        let listing = match (self.fault, listing.clone()) {
            (Fault::RequeuesByTimeOfDeath, Listing::DeadInOrder(range)) => Listing::Dead(range),
            (Fault::TakesAllForFailing, Listing::Failing(handler)) => Listing::Unfinished(handler),
            (_, listing) => listing,
        };
        Box::pin(async move {
            match self.inner.parts().admin.page(&listing, after, limit).await {
                Err(_) if self.is(Fault::TakesAnyCursor) => {
                    self.inner.parts().admin.page(&listing, None, limit).await
                }
                answer => answer,
            }
        })
    }

    fn rate_limits(&self) -> Answer<'_, Vec<relaybus::store::RateLimit>> {
        self.inner.parts().admin.rate_limits()
    }

    fn locate<'a>(&'a self, event: &'a EventId) -> Answer<'a, Option<Located>> {
        Box::pin(async move {
            let mut located = self.inner.parts().admin.locate(event).await?;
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

    fn locate_deliveries<'a>(&'a self, ids: &'a [DeliveryId]) -> Answer<'a, Vec<Delivery>> {
        self.inner.parts().admin.locate_deliveries(ids)
    }

    fn chain<'a>(&'a self, delivery: &'a Delivery) -> Answer<'a, Option<Chain>> {
        Box::pin(async move {
            let mut chain = self.inner.parts().admin.chain(delivery).await?;
            if let (Fault::GivesTheTurnToTheEarliest, Some(chain), Some(key)) =
                (self.fault, &mut chain, &delivery.key)
            {
                let listing = Listing::Key(delivery.id.handler().clone(), key.clone());
                chain.first = self
                    .inner
                    .parts()
                    .admin
                    .page(&listing, None, 1)
                    .await?
                    .items
                    .remove(0);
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
        self.inner.parts().admin.dead_groups(
            handler,
            self.unless(Fault::CountsWithoutEnd, counted, u64::MAX),
            limit,
        )
    }

    fn count_dead<'a>(&'a self, range: &'a DeadRange, counting: Counting) -> Answer<'a, Count> {
        self.inner.parts().admin.count_dead(range, counting)
    }

    fn events<'a>(
        &'a self,
        mut search: EventSearch<'a>,
        limit: usize,
    ) -> Answer<'a, Page<StoredEvent>> {
        if let (Fault::HasWildcards, EventSearch::Prefix(prefix)) = (self.fault, &mut search) {
            *prefix = prefix.trim_end_matches('%');
        }
        self.inner.parts().admin.events(search, limit)
    }

    fn sessions(&self, now: Timestamp, monotonic: Timestamp) -> Answer<'_, Vec<Session>> {
        self.inner.parts().admin.sessions(now, monotonic)
    }

    fn pauses(&self) -> Answer<'_, Vec<Pause>> {
        if self.is(Fault::HidesPauses) {
            return Box::pin(async { Ok(Vec::new()) });
        }
        self.inner.parts().admin.pauses()
    }

    fn step<'a>(&'a self, step: &'a Step) -> Answer<'a, Record> {
        Box::pin(async move {
            let mut step = step.clone();
            for (change, at) in &mut step.changes {
                self.spoil_change(change, step.now).await?;
                *at = self.unless(Fault::RunsRetriesAtOnce, *at, step.now);
            }
            if let (Fault::ChangesBeforeItRecords, [(Change::Requeue(dead), _)]) =
                (self.fault, &step.changes[..])
            {
                self.inner
                    .parts()
                    .requeue(&[dead[0].0.id.clone()], step.now)
                    .await?;
            }
            let record = self.inner.parts().admin.step(&step).await?;
            if self.is(Fault::RepeatsSteps) {
                step.plan = format!("{:032x}", fastrand::u128(..));
                step.steps_before = 0;
                self.inner.parts().admin.step(&step).await?;
            }
            Ok(record)
        })
    }

    fn count_retries<'a>(
        &'a self,
        handler: &'a HandlerId,
        after: Timestamp,
        counting: Counting,
    ) -> Answer<'a, Count> {
        let after: Timestamp = self.unless(Fault::CountsDueRetries, after, Timestamp::EPOCH);
        self.inner
            .parts()
            .admin
            .count_retries(handler, after, counting)
    }

    fn unfinished_records(&self) -> Answer<'_, Vec<Record>> {
        self.inner.parts().admin.unfinished_records()
    }

    fn records(&self, before: Option<u64>, limit: usize) -> Answer<'_, Vec<Record>> {
        self.inner.parts().admin.records(before, limit)
    }

    fn put_reports<'a>(&'a self, reports: &'a [Report], existing: Existing) -> Answer<'a, ()> {
        self.inner.parts().admin.put_reports(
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
        self.inner.parts().admin.reports(kind, range, limit)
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
        self.inner
            .parts()
            .admin
            .delete_reports(kind, range.start..end, name)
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
            (Fault::OverrulesWorkers, Change::GiveUp(seen, ..) | Change::RunNow(seen)) => {
                let located = self
                    .inner
                    .parts()
                    .admin
                    .locate(seen.id.event_id())
                    .await?
                    .unwrap();
                seen.claims = located.deliveries[0].claims;
            }
            (Fault::GivesUpWithoutAWord, Change::GiveUp(_, error, _)) => error.clear(),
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
