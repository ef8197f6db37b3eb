//! Durable subscriptions in the in-memory store.
//!
//! An append checks the version under the store's mutex. A transaction holds no lock between its append and its commit,
//! so it is listed as open during that time, and a catch-up waits for it.

use std::sync::{Arc, Mutex};

use super::MemoryParts;
use super::state::{EventRow, State};
use crate::error::{Error, Result};
use crate::panics::lock;
use crate::store::AppendBatch;
use crate::store::operate::{Answer, Page, invalid_cursor};
use crate::store::subscriptions::{Decide, EventSummary, Scan, Subscription, SubscriptionStore};

/// The numbers of the open transactions that have appended events. It has its own mutex, because a transaction can be
/// dropped while the store's mutex is held.
#[derive(Debug, Default)]
pub(super) struct OpenPublishers(Mutex<(u64, Vec<u64>)>);

/// Lists a transaction as open until it is dropped.
pub(super) struct OpenPublisher(Arc<OpenPublishers>, u64);

impl OpenPublishers {
    pub(super) fn open(self: &Arc<Self>) -> OpenPublisher {
        let (last, open) = &mut *lock(&self.0);
        *last += 1;
        open.push(*last);
        OpenPublisher(self.clone(), *last)
    }
}

impl Drop for OpenPublisher {
    fn drop(&mut self) {
        lock(&self.0.0).1.retain(|number| *number != self.1);
    }
}

impl State {
    /// Rejects a batch whose handlers were chosen from outdated subscriptions.
    pub(super) fn check_version(&self, batch: &AppendBatch) -> Result {
        match batch.subscriptions_version {
            Some(version) if version != self.subscriptions_version => {
                Err(Error::subscriptions_changed(Vec::new()))
            }
            _ => Ok(()),
        }
    }

    fn summary(&self, row: &EventRow) -> EventSummary {
        let queues = row.handlers.iter();
        let handlers = queues.map(|&queue| self.queues[queue].handler.clone());
        let (id, event_type) = (row.event.id.clone(), row.event.event_type.clone());
        let headers = Some(row.event.headers.as_json());
        EventSummary::new(id, event_type, row.stored_at, handlers.collect(), headers)
    }
}

impl SubscriptionStore for MemoryParts {
    fn version(&self) -> Answer<'_, i64> {
        self.answer(|state| Ok(state.subscriptions_version))
    }

    fn subscriptions(&self) -> Answer<'_, Vec<Subscription>> {
        self.answer(|state| Ok(state.subscriptions.clone()))
    }

    fn change_subscriptions<'a>(&'a self, decide: Decide<'a>) -> Answer<'a, ()> {
        self.answer(move |state| {
            let decision = decide(
                state.subscriptions.clone(),
                &state.last_position.to_string(),
            );
            for new in decision.changed {
                state.subscriptions.retain(|stored| !stored.is_same(&new));
                state.subscriptions.push(new);
            }
            state.subscriptions_version += i64::from(decision.concerns_publishers);
            Ok(())
        })
    }

    fn renew_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        self.answer(move |state| {
            for stored in &mut state.subscriptions {
                if let Some(seen) = subscriptions.iter().find(|seen| seen.is_same(stored)) {
                    stored.seen_at = seen.seen_at;
                }
            }
            Ok(())
        })
    }

    fn remove_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        self.answer(move |state| {
            let is_kept =
                |stored: &Subscription| !subscriptions.iter().any(|one| one.is_same(stored));
            state.subscriptions.retain(is_kept);
            Ok(())
        })
    }

    fn advance_version(&self) -> Answer<'_, ()> {
        self.answer(|state| {
            state.subscriptions_version += 1;
            Ok(())
        })
    }

    fn open_transactions(&self) -> Answer<'_, Vec<String>> {
        self.answer(|_| {
            let open = lock(&self.shared.open_publishers.0);
            let name = |number: &u64| format!("the in-memory transaction {number}");
            Ok(open.1.iter().map(name).collect())
        })
    }

    fn scan_events<'a>(
        &'a self,
        scan: Scan<'a>,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<EventSummary>> {
        self.answer(move |state| {
            let parse = |text: &str| text.parse().map_err(|_| invalid_cursor(text));
            let mark: i64 = match scan {
                Scan::CommittedAfter(commits) => parse(commits)?,
                _ => 0,
            };
            let is_selected = |row: &&EventRow| match scan {
                Scan::Waiting(types) => {
                    row.handlers.is_empty() && types.contains(&row.event.event_type)
                }
                Scan::Since(since) => row.stored_at >= since,
                Scan::All | Scan::CommittedAfter(_) => row.commit > mark,
            };
            let after: i64 = after.map_or(Ok(mark), parse)?;
            let mut rest = state.events.range(after.saturating_add(1)..);
            let page: Vec<(&i64, &EventRow)> = rest.by_ref().take(limit.max(1)).collect();
            let last = rest.next().and(page.last());
            let selected = page.iter().map(|(_, row)| *row).filter(is_selected);
            Ok(Page {
                next: last.map(|(position, _)| position.to_string()),
                items: selected.map(|row| state.summary(row)).collect(),
            })
        })
    }
}
