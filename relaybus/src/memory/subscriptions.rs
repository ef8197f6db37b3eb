//! Durable subscriptions in the in-memory store.
//!
//! An append checks the version under the store's mutex. A transaction holds no lock between its append and its commit,
//! so it is listed as open during that time, and a registration waits for it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::MemoryParts;
use super::state::{EventRow, State};
use crate::clock::Timestamp;
use crate::error::{Error, Result};
use crate::store::AppendBatch;
use crate::store::operate::{Answer, Page, invalid_cursor};
use crate::store::subscriptions::{EventSummary, Subscription, SubscriptionStore};

/// The numbers of the open transactions that have appended events. It has its own mutex, because a transaction can be
/// dropped while the store's mutex is held.
#[derive(Debug, Default)]
pub(super) struct OpenPublishers(Mutex<(u64, Vec<u64>)>);

/// Lists a transaction as open until it is dropped.
pub(super) struct OpenPublisher(Arc<OpenPublishers>, u64);

impl OpenPublishers {
    pub(super) fn open(self: &Arc<Self>) -> OpenPublisher {
        let (last, open) = &mut *self.lock();
        *last += 1;
        open.push(*last);
        OpenPublisher(self.clone(), *last)
    }

    fn lock(&self) -> MutexGuard<'_, (u64, Vec<u64>)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for OpenPublisher {
    fn drop(&mut self) {
        self.0.lock().1.retain(|number| *number != self.1);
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
        EventSummary::new(id, event_type, row.stored_at, handlers.collect())
            .with_headers(Some(row.event.headers.as_json()))
    }
}

impl SubscriptionStore for MemoryParts {
    fn version(&self) -> Answer<'_, i64> {
        self.answer(|state| Ok(state.subscriptions_version))
    }

    fn subscriptions(&self) -> Answer<'_, Vec<Subscription>> {
        self.answer(|state| Ok(state.subscriptions.clone()))
    }

    fn add_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        self.answer(move |state| {
            for new in subscriptions {
                if !state.subscriptions.iter().any(|stored| stored.is_same(new)) {
                    let mut new = new.clone();
                    new.is_ready = false;
                    state.subscriptions.push(new);
                }
            }
            Ok(())
        })
    }

    fn confirm_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        self.answer(move |state| {
            for stored in &mut state.subscriptions {
                if let Some(seen) = subscriptions.iter().find(|seen| seen.is_same(stored)) {
                    (stored.is_ready, stored.seen_at) = (true, seen.seen_at);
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
            let open = self.shared.open_publishers.lock();
            let name = |number: &u64| format!("the in-memory transaction {number}");
            Ok(open.1.iter().map(name).collect())
        })
    }

    fn scan_events<'a>(
        &'a self,
        since: Option<Timestamp>,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<EventSummary>> {
        self.answer(move |state| {
            let parse = |text: &str| text.parse().map_err(|_| invalid_cursor(text));
            let after: i64 = after.map_or(Ok(0), parse)?;
            let rest = state.events.range(after.saturating_add(1)..);
            let mut rest = rest.filter(|(_, row)| Some(row.stored_at) >= since);
            let page: Vec<(&i64, &EventRow)> = rest.by_ref().take(limit.max(1)).collect();
            let last = rest.next().and(page.last());
            Ok(Page {
                next: last.map(|(position, _)| position.to_string()),
                items: page.iter().map(|(_, row)| state.summary(row)).collect(),
            })
        })
    }

    fn recent_events(&self, since: Timestamp, limit: usize) -> Answer<'_, Vec<EventSummary>> {
        self.answer(move |state| {
            let newest = state.events.values().rev().take(limit);
            let recent = newest.filter(|row| row.stored_at >= since);
            Ok(recent.map(|row| state.summary(row)).collect())
        })
    }
}
