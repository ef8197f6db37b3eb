//! The admin queries and actions of the in-memory store, which is the reference for [`crate::store::operate`].
//!
//! Each query and each step is one critical section. A step and its audit log entry therefore change together, and a
//! claim, a settlement or a duplicate of the step runs entirely before or after it. Listings scan all events: they are
//! written to be obviously correct, and are not bounded like those of the stores with indexes.

mod page;
mod queries;
mod step;

use std::cmp::Reverse;
use std::ops::Range;

use super::MemoryParts;
use super::state::State;
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::{EventId, HandlerId, OrderingKey};
use crate::store::operate::{
    AdminStore, Answer, Chain, Count, Counting, DeadGroup, DeadRange, Delivery, DeliveryFacts,
    EventSearch, Existing, Listing, Page, Pause, Queue, Record, Report, ReportKind, Session,
    Sought, Step, StoredEvent,
};
use crate::store::{
    DeliveryId, DeliveryPage, DeliveryQuery, EventPage, EventQuery, StateKind, StateStore,
};

impl AdminStore for MemoryParts {
    fn description(&self) -> String {
        "in memory".to_owned()
    }

    fn queues(&self, counting: Counting, now: Timestamp) -> Answer<'_, Vec<Queue>> {
        self.answer(move |state| Ok(state.count_queues(counting, now)))
    }

    fn count_retries<'a>(
        &'a self,
        handler: &'a HandlerId,
        after: Timestamp,
        _counting: Counting,
    ) -> Answer<'a, Count> {
        self.answer(move |state| Ok(state.count_retries(handler, after)))
    }

    fn list_deliveries<'a>(
        &'a self,
        query: &'a DeliveryQuery,
        _now: Timestamp,
    ) -> Answer<'a, DeliveryPage> {
        self.answer(|state| Ok(state.list(query)))
    }

    fn list_events<'a>(&'a self, query: &'a EventQuery) -> Answer<'a, EventPage> {
        self.answer(|state| Ok(state.list_events(query)))
    }

    fn page<'a>(
        &'a self,
        listing: &'a Listing,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<Delivery>> {
        self.answer(move |state| state.page(listing, after, limit))
    }

    fn locate_deliveries<'a>(&'a self, ids: &'a [DeliveryId]) -> Answer<'a, Vec<Delivery>> {
        self.answer(move |state| Ok(state.locate_deliveries(ids)))
    }

    fn delivery_facts<'a>(&'a self, sought: &'a [Sought]) -> Answer<'a, Vec<DeliveryFacts>> {
        let facts = |state: &State, (id, _): &Sought| state.facts(id).unwrap_or_default();
        self.answer(move |state| Ok(sought.iter().map(|one| facts(state, one)).collect()))
    }

    fn chain<'a>(&'a self, delivery: &'a Delivery) -> Answer<'a, Option<Chain>> {
        self.answer(move |state| Ok(state.chain(delivery)))
    }

    fn dead_groups<'a>(
        &'a self,
        handler: Option<&'a HandlerId>,
        counted: u64,
        limit: usize,
    ) -> Answer<'a, Vec<DeadGroup>> {
        self.answer(move |state| Ok(state.dead_groups(handler, counted, limit)))
    }

    fn count_dead<'a>(&'a self, range: &'a DeadRange, _counting: Counting) -> Answer<'a, Count> {
        self.answer(move |state| Ok(state.count_dead(range)))
    }

    fn count_completed(&self) -> Answer<'_, u64> {
        self.answer(|state| Ok(state.queues.iter().map(|own| own.counts.completed).sum()))
    }

    fn events<'a>(
        &'a self,
        search: EventSearch<'a>,
        limit: usize,
    ) -> Answer<'a, Page<StoredEvent>> {
        self.answer(move |state| state.search(search, limit))
    }

    fn ids_of_key<'a>(
        &'a self,
        key: &'a OrderingKey,
        after: Option<&'a str>,
    ) -> Answer<'a, Page<EventId>> {
        self.answer(move |state| state.ids_of_key(key, after))
    }

    fn sessions(&self, now: Timestamp, monotonic: Timestamp) -> Answer<'_, Vec<Session>> {
        self.answer(move |state| {
            let sessions = state.sessions.values().map(|row| Session {
                owner: row.owner.clone(),
                handlers: row.handlers.clone(),
                expires_at: now
                    .after(row.expires_at.since(monotonic))
                    .before(monotonic.since(row.expires_at)),
            });
            Ok(sessions.collect())
        })
    }

    fn rate_limits(&self) -> Answer<'_, Vec<crate::store::RateLimit>> {
        self.answer(|state| Ok(state.rate_limits.list()))
    }

    fn pauses(&self) -> Answer<'_, Vec<Pause>> {
        self.answer(|state| Ok(state.pauses.values().cloned().collect()))
    }

    fn step<'a>(&'a self, step: &'a Step) -> Answer<'a, Record> {
        Box::pin(async move {
            let record: Record = self.shared.lock().step(step);
            self.shared.watchers.wake();
            Ok(record)
        })
    }

    fn unfinished_records(&self) -> Answer<'_, Vec<Record>> {
        Box::pin(async {
            let mut all: Vec<Record> = self.records(None, usize::MAX).await?;
            all.retain(|record| !record.is_finished);
            Ok(all)
        })
    }

    fn records(&self, before: Option<u64>, limit: usize) -> Answer<'_, Vec<Record>> {
        self.answer(move |state| {
            let mut records: Vec<&Record> = state.records.values().collect();
            records.retain(|record| before.is_none_or(|before| record.number < before));
            records.sort_unstable_by_key(|record| Reverse(record.number));
            Ok(records.into_iter().take(limit).cloned().collect())
        })
    }

    fn put_reports<'a>(&'a self, reports: &'a [Report], existing: Existing) -> Answer<'a, ()> {
        self.answer(move |state| {
            for report in reports {
                let key = (report.kind, report.at, report.name.clone());
                if existing == Existing::Replace || !state.reports.contains_key(&key) {
                    state.reports.insert(key, report.body.clone());
                }
            }
            Ok(())
        })
    }

    fn reports(
        &self,
        kind: ReportKind,
        range: Range<Timestamp>,
        limit: usize,
    ) -> Answer<'_, Vec<Report>> {
        self.answer(move |state| {
            let found = state.reports.range(keys_of(kind, range)).rev().take(limit);
            let reports = found.map(|((_, at, name), body)| Report {
                kind,
                at: *at,
                name: name.clone(),
                body: body.clone(),
            });
            Ok(reports.collect())
        })
    }

    fn delete_reports<'a>(
        &'a self,
        kind: ReportKind,
        range: Range<Timestamp>,
        name: Option<&'a str>,
    ) -> Answer<'a, ()> {
        self.answer(move |state| {
            let deleted = state
                .reports
                .extract_if(keys_of(kind, range), |(_, _, own), _| {
                    name.is_none_or(|name| name == own)
                });
            deleted.for_each(drop);
            Ok(())
        })
    }
}

impl StateStore for MemoryParts {
    fn read_state<'a>(
        &'a self,
        kind: StateKind,
        prefix: &'a str,
    ) -> Answer<'a, Vec<(String, String)>> {
        self.answer(move |state| {
            let from = state
                .durable
                .entry(kind)
                .or_default()
                .range(prefix.to_owned()..);
            let found = from.take_while(|(name, _)| name.starts_with(prefix));
            Ok(Vec::from_iter(
                found.map(|(name, body)| (name.clone(), body.clone())),
            ))
        })
    }

    fn write_state<'a>(
        &'a self,
        kind: StateKind,
        records: &'a [(&'a str, &'a str)],
        existing: Existing,
    ) -> Answer<'a, ()> {
        self.answer(move |state| {
            let stored = state.durable.entry(kind).or_default();
            for &(name, body) in records {
                if existing == Existing::Replace || !stored.contains_key(name) {
                    stored.insert(name.to_owned(), body.to_owned());
                }
            }
            Ok(())
        })
    }

    fn delete_state<'a>(&'a self, kind: StateKind, name: &'a str) -> Answer<'a, ()> {
        self.answer(move |state| {
            state.durable.entry(kind).or_default().remove(name);
            Ok(())
        })
    }
}

impl MemoryParts {
    pub(super) fn answer<'a, T>(
        &'a self,
        ask: impl FnOnce(&mut State) -> Result<T> + Send + 'a,
    ) -> Answer<'a, T> {
        Box::pin(async move { ask(&mut self.shared.lock()) })
    }
}

fn keys_of(kind: ReportKind, range: Range<Timestamp>) -> Range<(ReportKind, Timestamp, String)> {
    // A map panics at a range that ends before it begins.
    (kind, range.start, String::new())..(kind, range.end.max(range.start), String::new())
}
