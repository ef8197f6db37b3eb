//! Lists blocked ordering keys and pauses.

use std::cmp::Reverse;
use std::collections::HashSet;

use serde::Serialize;

use super::handle::Admin;
use crate::clock::Timestamp;
use crate::error::Result;
use crate::event::{HandlerId, OrderingKey};
use crate::reports::LongRun;
use crate::store::operate::{Chain, Count, Counting, Delivery, Listing, Page, Pause, Queue};
use crate::store::{DeliveryId, MAX_PAGE, RateLimit};

/// How many of a handler's failing deliveries an overview reads.
const COMPARED: usize = 100;
/// For how many of those deliveries the overview counts the deliveries waiting behind them.
const WORST: usize = 10;
/// The prefix of a cursor into the parked keys. Other cursors start with a handler id, which cannot contain `#`.
const PARKED: &str = "##";
/// The cursor for the first page of failing keys.
const FIRST_FAILING: &str = "#";

/// A blocked ordering key. Its first delivery cannot finish now, and later deliveries with the key must wait for it
/// (head-of-line blocking). That delivery has failed, is a parked dead letter ([`Delivery::is_parked`]), has been running
/// for longer than a lease, or is not due yet, as in a requeue that is spread over time. Or the key is paused.
#[doc(alias("BlockedKey", "head_of_line_blocking"))]
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct HeldKey {
    /// The ordering key.
    pub key: OrderingKey,
    /// The delivery that blocks the key. The delivery's id also shows which handler is affected.
    pub first: Delivery,
    /// The number of later deliveries with this ordering key that are waiting for that delivery.
    pub behind: Count,
    /// Whether an operator has paused this key.
    pub is_paused: bool,
}

impl HeldKey {
    pub(super) fn note_pause(&mut self, pauses: &[Pause]) {
        self.is_paused = pauses.iter().any(|Pause { target, .. }| {
            target.handler == *self.first.id.handler() && target.key.as_ref() == Some(&self.key)
        });
    }
}

impl Admin {
    /// Returns a page of blocked ordering keys, for one handler or for all handlers. A key is blocked when its later
    /// deliveries must wait for a failed delivery to be retried. Within a page, the key with the most waiting
    /// deliveries comes first. `after` is the [`Page::next`] of the previous page.
    ///
    /// Keys that are parked by a dead letter are included, and come before the failing ones. As far as they fit,
    /// the first page also has the paused keys, the keys whose events wait for an attempt that has been running for longer
    /// than a lease, and a sample of those whose first delivery is not due yet.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    #[doc(alias("blocked_keys", "stuck"))]
    pub async fn held_keys(
        &self,
        handler: Option<&HandlerId>,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Page<HeldKey>> {
        let limit = limit.clamp(1, MAX_PAGE);
        let pauses: Vec<Pause> = self.pauses().await?;
        let mut unfailed: Vec<HeldKey> = match after {
            None => self.unfailed_keys(handler, &pauses, limit).await?,
            Some(_) => Vec::new(),
        };
        let limit: usize = limit - unfailed.len();
        let mut page = match after.map(|cursor| cursor.strip_prefix(PARKED)) {
            None if limit == 0 => Page {
                items: Vec::new(),
                next: Some(format!("{PARKED}{FIRST_FAILING}")),
            },
            None => self.parked_page(handler, None, limit).await?,
            Some(Some(cursor)) => self.parked_page(handler, Some(cursor), limit).await?,
            Some(None) => Page {
                items: Vec::new(),
                next: after.map(str::to_owned),
            },
        };
        let is_past_parked = |cursor: &&str| !cursor.starts_with(PARKED);
        if let Some(cursor) = page.next.as_deref().filter(is_past_parked)
            && page.items.len() < limit
        {
            let room: usize = limit - page.items.len();
            let failing = self
                .across(handler, Some(cursor), room, Listing::Failing, |_| true)
                .await?;
            page.items.extend(failing.items);
            page.next = failing.next;
        }
        let mut items: Vec<HeldKey> = self.held_by(page.items).await?;
        items.append(&mut unfailed);
        items.iter_mut().for_each(|held| held.note_pause(&pauses));
        items.sort_by_key(rank);
        let next: Option<String> = page.next;
        Ok(Page { items, next })
    }

    /// Returns up to `limit` blocked keys whose first delivery has not failed. No store has a list of those.
    async fn unfailed_keys(
        &self,
        handler: Option<&HandlerId>,
        pauses: &[Pause],
        limit: usize,
    ) -> Result<Vec<HeldKey>> {
        let now: Timestamp = self.now().await?;
        let is_asked = |id: &HandlerId| handler.is_none_or(|handler| handler == id);
        let mut all: Vec<HeldKey> = self.hung_keys(handler, limit).await?;
        let paused = pauses
            .iter()
            .filter(|pause| is_asked(&pause.target.handler));
        let listings = paused.filter_map(|Pause { target, .. }| {
            Some(Listing::Key(target.handler.clone(), target.key.clone()?))
        });
        let mut firsts: Vec<Delivery> = Vec::new();
        for listing in Vec::from_iter(listings.take(COMPARED)) {
            firsts.extend(self.first_of(listing, 1).await?);
        }
        all.extend(self.held_by(firsts).await?);
        for queue in self.store().queues(Counting::Any, now).await? {
            if is_asked(&queue.handler) {
                all.extend(self.held_by(self.heads_not_due(&queue, now).await?).await?);
            }
        }
        let mut seen: HashSet<DeliveryId> = HashSet::new();
        all.retain(|held| held.first.attempts == 0 && seen.insert(held.first.id.clone()));
        all.truncate(limit);
        Ok(all)
    }

    /// Samples the deliveries that block their keys because they are not due yet, although they have not failed.
    async fn heads_not_due(&self, queue: &Queue, now: Timestamp) -> Result<Vec<Delivery>> {
        if queue.waiting.is_zero() || queue.later.is_zero() {
            return Ok(Vec::new());
        }
        let listing = Listing::Unfinished(queue.handler.clone());
        let mut sample: Vec<Delivery> = self.first_of(listing, COMPARED).await?;
        let mut keys: HashSet<OrderingKey> = HashSet::new();
        sample
            .retain(|one| one.attempts == 0 && one.key.clone().is_some_and(|key| keys.insert(key)));
        // Some stores list the blocking deliveries first, and others those that wait behind them.
        sample.sort_by_key(|one| one.due_at <= now);
        sample.truncate(WORST);
        let mut heads: Vec<Delivery> = Vec::new();
        for chain in self.store().chains(&sample).await? {
            let head = chain.filter(|chain| !(chain.ahead + chain.behind).is_zero());
            heads.extend(head.map(|chain| chain.first));
        }
        heads.retain(|head| head.attempts == 0 && head.due_at > now && !head.is_parked);
        Ok(heads)
    }

    /// Returns up to `limit` keys that are blocked by a slow first attempt. A slow retry is among the failing deliveries.
    async fn hung_keys(&self, handler: Option<&HandlerId>, limit: usize) -> Result<Vec<HeldKey>> {
        let reports = self
            .workers()
            .await?
            .into_iter()
            .filter_map(|worker| worker.report);
        let mut runs: Vec<LongRun> = reports.flat_map(|report| report.long_runs).collect();
        runs.retain(|run| handler.is_none_or(|id| run.delivery.handler() == id));
        runs.sort_by_key(|run| run.since);
        let mut hung: Vec<HeldKey> = Vec::new();
        for run in runs.iter().take(COMPARED) {
            let held: Option<HeldKey> = self.held_by_run(&run.delivery).await?;
            let is_new = |held: &HeldKey| held.first.attempts == 0 && !hung.contains(held);
            hung.extend(held.filter(is_new));
            if hung.len() == limit {
                break;
            }
        }
        Ok(hung)
    }

    /// Returns the key of a running delivery, if events are waiting behind it.
    pub(super) async fn held_by_run(&self, id: &DeliveryId) -> Result<Option<HeldKey>> {
        let running = self.located(id).await?.filter(|one| one.session.is_some());
        let held: Option<HeldKey> = self.held_by(Vec::from_iter(running)).await?.pop();
        Ok(held.filter(|held| !held.behind.is_zero()))
    }

    /// Returns a page of parked dead letters. The last page continues with the failing deliveries.
    async fn parked_page(
        &self,
        handler: Option<&HandlerId>,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Page<Delivery>> {
        let mut page = self
            .across(handler, after, limit, Listing::Parked, |_| true)
            .await?;
        page.next = Some(match page.next {
            Some(cursor) => format!("{PARKED}{cursor}"),
            None => FIRST_FAILING.to_owned(),
        });
        Ok(page)
    }

    /// Returns some of a handler's keys that are parked or not due, and the blocked keys that have failed most often.
    /// These are rarely the next ones due.
    pub(super) async fn worst_keys(&self, queue: &Queue, now: Timestamp) -> Result<Vec<HeldKey>> {
        let mut blocking: Vec<Delivery> = Vec::new();
        if !queue.waiting.is_zero() {
            let listing = Listing::Failing(queue.handler.clone());
            blocking = self.first_of(listing, COMPARED).await?;
            blocking.sort_by_key(|first| (Reverse(first.attempts), first.stored_at));
            blocking.truncate(WORST);
        }
        if !queue.dead.is_zero() {
            let listing = Listing::Parked(queue.handler.clone());
            blocking.extend(self.first_of(listing, WORST).await?);
        }
        blocking.extend(self.heads_not_due(queue, now).await?);
        self.held_by(blocking).await
    }

    async fn held_by(&self, mut failing: Vec<Delivery>) -> Result<Vec<HeldKey>> {
        self.redact(&mut failing).await?;
        let mut items = Vec::new();
        let chains: Vec<Option<Chain>> = self.store().chains(&failing).await?;
        for (first, chain) in failing.into_iter().zip(chains) {
            if let Some(chain) = chain
                && chain.first.id == first.id
                && let Some(key) = first.key.clone()
            {
                items.push(HeldKey {
                    key,
                    first,
                    behind: chain.behind,
                    is_paused: false,
                });
            }
        }
        items.sort_by_key(rank);
        Ok(items)
    }

    /// Returns the handlers and ordering keys that an operator has paused, sorted by handler and key.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn pauses(&self) -> Result<Vec<Pause>> {
        let mut pauses = self.store().pauses().await?;
        pauses.sort_by(|one, other| one.target.cmp(&other.target));
        Ok(pauses)
    }

    /// Returns the rate limits that are in force, sorted by handler and tenant. [`Action::Resume`](super::Action::Resume)
    /// of a handler ends all of its rate limits.
    ///
    /// # Errors
    /// Returns the store's error if a query fails.
    ///
    /// # Cancel safety
    /// This method only reads from the store, so it is safe to cancel.
    pub async fn rate_limits(&self) -> Result<Vec<RateLimit>> {
        self.rate_limits_at(self.now().await?).await
    }

    pub(super) async fn rate_limits_at(&self, now: Timestamp) -> Result<Vec<RateLimit>> {
        let mut limits = self.store().rate_limits().await?;
        limits.retain(|limit| limit.until > now);
        limits.sort();
        Ok(limits)
    }
}

/// Parked keys come first, and then those with the most waiting deliveries.
fn rank(held: &HeldKey) -> Reverse<(bool, u64)> {
    Reverse((held.first.is_parked, held.behind.number()))
}
