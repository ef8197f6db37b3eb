//! Lists and cancels pending timers.

use serde::Serialize;

use super::handle::Admin;
use super::plan::Plan;
use super::records::{Progress, Stage};
use crate::clock::Timestamp;
use crate::engine::TimerBody;
use crate::error::Result;
use crate::event::{EventType, OrderingKey};
use crate::publish::{check_timer_name, emptying};
use crate::store::operate::{Count, Page, invalid_cursor};
use crate::store::timers::{StoredTimer, TimerFound, TimerQuery, begin_for_timers, unsupported};
use crate::store::{DEFAULT_PAGE, EventStore, StoreTransaction};

/// How many pages of cancelled timers one call skips.
const MAX_PAGES: usize = 20;

/// A pending [timer](crate::publish::Publish::timer).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Timer {
    /// The timer's name.
    pub name: String,
    /// The type of its event, or `None` if this release cannot read the timer.
    pub event_type: Option<EventType>,
    /// The ordering key of its event.
    pub key: Option<OrderingKey>,
    /// When the timer is due.
    pub due_at: Timestamp,
}

impl Timer {
    fn of(stored: StoredTimer) -> Option<Self> {
        let (event_type, key) = match TimerBody::decode(&stored.body?) {
            Ok(body) => (Some(body.event_type), body.key),
            Err(_) => (None, None),
        };
        Some(Self {
            name: stored.name,
            event_type,
            key,
            due_at: stored.due_at,
        })
    }
}

impl Admin {
    /// Returns a page of at most `limit` pending timers, and at most 100, earliest due time first. `after` is the [`Page::next`] of the
    /// previous page. It finds them even if this store was opened without `timers(true)`.
    ///
    /// # Errors
    /// Returns `RELAYBUS_CONFIGURATION` for an invalid cursor, and the store's error if the query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn timers(&self, after: Option<&str>, limit: usize) -> Result<Page<Timer>> {
        self.timers_containing(None, after, limit).await
    }

    /// Returns a page of the pending timers whose events have `key`. It can be empty although more follow.
    pub(super) async fn timers_of_key(
        &self,
        key: &OrderingKey,
        after: Option<&str>,
    ) -> Result<Page<Timer>> {
        let text: String = TimerBody::text_of_key(key);
        let mut page = self
            .timers_containing(Some(text), after, DEFAULT_PAGE)
            .await?;
        page.items.retain(|timer| timer.key.as_ref() == Some(key));
        Ok(page)
    }

    async fn timers_containing(
        &self,
        text: Option<String>,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Page<Timer>> {
        let parse = |cursor: &str| {
            let (at, name) = cursor
                .split_once(':')
                .filter(|(_, name)| !name.contains('\0'))?;
            Some((Timestamp::from_micros(at.parse().ok()?), name.to_owned()))
        };
        let mut query: TimerQuery = TimerQuery::new(Timestamp::MAX, DEFAULT_PAGE);
        query.containing = text;
        query.after = after
            .map(|cursor| parse(cursor).ok_or_else(|| invalid_cursor(cursor)))
            .transpose()?;
        self.pending_timers(query, limit.clamp(1, DEFAULT_PAGE))
            .await
    }

    pub(super) async fn pending_timers(
        &self,
        mut query: TimerQuery,
        limit: usize,
    ) -> Result<Page<Timer>> {
        let (mut items, mut has_more): (Vec<Timer>, bool) = (Vec::new(), self.has_timers().await?);
        for _ in 0..MAX_PAGES {
            if has_more && items.len() <= limit {
                let page: Vec<StoredTimer> = self.store.outbox().list_timers(&query).await?;
                has_more = query.advance(&page);
                items.extend(page.into_iter().filter_map(Timer::of));
            }
        }
        if items.len() > limit {
            items.truncate(limit);
            (has_more, query.after) = (
                true,
                items.last().map(|last| (last.due_at, last.name.clone())),
            );
        }
        let next = query
            .after
            .filter(|_| has_more)
            .map(|(at, name)| format!("{}:{name}", at.as_micros()));
        Ok(Page { items, next })
    }

    async fn has_timers(&self) -> Result<bool> {
        Ok(self.store.backend().capabilities().timers || self.store().has_timers().await?)
    }

    async fn check_timer(&self, name: &str) -> Result {
        if !self.has_timers().await? {
            return Err(unsupported(self.store.backend().name()));
        }
        check_timer_name(name)
    }

    pub(super) async fn plan_cancel_timer(&self, plan: &mut Plan, name: &str) -> Result {
        self.check_timer(name).await?;
        (plan.summary, plan.count) = (format!("The timer {name}"), Some(Count::Exact(1)));
        plan.warnings.push(
            "If the timer is pending, its event is deleted permanently and never published".into(),
        );
        Ok(())
    }

    /// The audit log entry comes first, so that an interrupted cancel is recorded.
    pub(super) async fn cancel_timer(&self, progress: &mut Progress, name: &str) -> Result {
        if progress.stage == Stage::None {
            self.check_timer(name).await?;
            progress.stage = Stage::Cancelling;
            return Ok(());
        }
        if progress.continued_by.is_some() {
            // The cancel may have committed, and the name may belong to a new timer by now.
            progress.stopped = Some(
                "it was interrupted: `relaybus timers` shows whether the timer is pending"
                    .to_owned(),
            );
            progress.stage = Stage::None;
            return Ok(());
        }
        let was_pending: bool = self.cancel_alone(name, progress.updated_at).await?;
        (progress.stage, progress.selected) = (Stage::None, was_pending.into());
        Ok(())
    }

    /// Cancels a timer in a transaction of its own, and returns whether it was pending.
    pub(super) async fn cancel_alone(&self, name: &str, now: Timestamp) -> Result<bool> {
        let mut transaction = begin_for_timers(&self.store, None).await?;
        let was_pending: bool = self
            .store
            .put_timer(&mut transaction, &emptying(name, now))
            .await?
            != TimerFound::Nothing;
        transaction.commit().await?;
        Ok(was_pending)
    }
}
