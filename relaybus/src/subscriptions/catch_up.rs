//! The catch-up: gives marked subscriptions the deliveries that they lack, and clears their marks. It keeps no cursor,
//! so any process can repeat it, also beside another. An added delivery keeps its event's place in the order of its key.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use super::announce::{announce, edit};
use crate::clock::{Clock, Timestamp};
use crate::error::Result;
use crate::event::{EventId, EventType, HandlerId};
use crate::reports::{HOUR, INTERVAL};
use crate::store::AnyStore;
use crate::store::operate::{Change, Step};
use crate::store::subscription_details::{Left, Mark, MarkId, Waiting};
use crate::store::subscriptions::{EventSummary, Scan, Subscription};

/// How many events one query examines.
const WINDOW: usize = 5_000;
/// How many events get their deliveries in one transaction.
const BATCH: usize = 500;

/// Completes the catch-up of every marked subscription. `timeout` limits the wait for open transactions, and `None` is a
/// worker's background task: it waits indefinitely, and returns early if another worker is searching.
pub(crate) async fn catch_up(
    store: &AnyStore,
    clock: &dyn Clock,
    timeout: Option<Duration>,
) -> Result {
    let all: Vec<Subscription> = store.subscriptions().subscriptions().await?;
    let marks = || all.iter().filter_map(|one| one.details.mark.as_ref());
    let ids = BTreeSet::from_iter(marks().map(|mark| &mark.id));
    if ids.is_empty() {
        return Ok(());
    }
    let now: Timestamp = store_time(store, clock).await?;
    if timeout.is_none() && marks().any(|mark| is_searched(mark, now)) {
        return Ok(());
    }
    let limit: Duration = timeout.unwrap_or(Duration::MAX);
    announce(store.subscriptions(), clock, limit).await?;
    for id in ids {
        let mut search = Search {
            store,
            clock,
            id,
            group: Vec::new(),
            shown_at: clock.monotonic(),
        };
        if !search.show(timeout.is_none()).await? {
            break;
        }
        search.decide().await?;
        search.deliver().await?;
        search.edit(clear).await?;
    }
    Ok(())
}

fn is_searched(mark: &Mark, now: Timestamp) -> bool {
    (mark.searched_at).is_some_and(|at| now.since(at).max(at.since(now)) < INTERVAL)
}

fn clear(subscription: &mut Subscription) {
    subscription.details.mark = None;
    subscription.is_ready = !subscription.is_held();
}

async fn store_time(store: &AnyStore, clock: &dyn Clock) -> Result<Timestamp> {
    let told: Option<Timestamp> = store.outbox().server_time().await?;
    Ok(told.unwrap_or_else(|| clock.now()))
}

/// The search for the events of one mark.
struct Search<'a> {
    store: &'a AnyStore,
    clock: &'a dyn Clock,
    id: &'a MarkId,
    /// The subscriptions that still had the mark after the last edit.
    group: Vec<(Subscription, Mark)>,
    /// The monotonic time of the last [`show`](Self::show).
    shown_at: Duration,
}

impl Search<'_> {
    /// Changes the subscriptions that still have the mark.
    async fn edit(&mut self, change: impl Fn(&mut Subscription) + Sync) -> Result {
        let id: &MarkId = self.id;
        let mark_of = |one: &Subscription| one.details.mark.clone().filter(|mark| mark.id == *id);
        let all = edit(self.store.subscriptions(), |one| {
            if mark_of(one).is_some() {
                change(one);
            }
        });
        let marked = all.await?.into_iter();
        self.group = Vec::from_iter(marked.filter_map(|one| mark_of(&one).map(|mark| (one, mark))));
        Ok(())
    }

    /// Shows the other workers that this one is searching. If it `yields`, returns `false` where another already is.
    async fn show(&mut self, yields: bool) -> Result<bool> {
        let now: Timestamp = store_time(self.store, self.clock).await?;
        self.shown_at = self.clock.monotonic();
        self.edit(|one| {
            if let Some(mark) = &mut one.details.mark
                && !(yields && is_searched(mark, now))
            {
                (mark.searched_at, mark.blocker) = (Some(now), None);
            }
        })
        .await?;
        Ok((self.group.iter()).all(|(_, mark)| mark.searched_at == Some(now)))
    }

    /// Records which subscriptions take their waiting events. Adding deliveries ends the waiting, so it must come later.
    async fn decide(&mut self) -> Result {
        let is_open = |mark: &Mark| matches!(mark.waiting, Waiting::Leave | Waiting::TakeIfRecent);
        let types: Vec<EventType> = self.types(is_open);
        if types.is_empty() {
            return Ok(());
        }
        let mut found: BTreeMap<(HandlerId, EventType), Left> = BTreeMap::new();
        let (mut after, mut late): (Option<String>, Option<HashSet<EventId>>) = (None, None);
        let scan: Scan<'_> = match self.group.iter().any(|(_, mark)| mark.counts_handled) {
            true => Scan::All,
            false => Scan::Waiting(&types),
        };
        loop {
            for event in self.next_page(scan, &mut after).await? {
                let late: &HashSet<EventId> = match &late {
                    Some(late) => late,
                    None => late.insert(self.late_events().await?),
                };
                for (one, mark) in self.takers(&event) {
                    let must_get: bool = late.contains(&event.id)
                        || mark.since.is_some_and(|since| event.stored_at >= since);
                    if is_open(mark)
                        && (mark.counts_handled || waits_for(&event, mark))
                        && !must_get
                    {
                        let left = found.entry((one.handler.clone(), one.event_type.clone()));
                        count(left.or_insert_with(|| none_like(&event, mark)), &event);
                    }
                }
            }
            if after.is_none() {
                break;
            }
        }
        let left_by =
            |one: &Subscription| found.get(&(one.handler.clone(), one.event_type.clone()));
        let recent: Timestamp = self.id.at.before(HOUR);
        let leaves = |one: &Subscription, mark: &Mark| {
            left_by(one)
                .is_some_and(|left| mark.waiting == Waiting::Leave || left.oldest_at < recent)
        };
        // A new handler takes the waiting events of all its types or of none, so that its keys have no holes.
        let asking = self
            .group
            .iter()
            .filter(|(one, mark)| mark.is_new && leaves(one, mark));
        let asking: HashSet<HandlerId> = asking.map(|(one, _)| one.handler.clone()).collect();
        self.edit(|one| {
            if let Some(mut mark) = one.details.mark.clone().filter(is_open) {
                let is_left: bool = asking.contains(&one.handler) || leaves(one, &mark);
                one.details.left = left_by(one).filter(|_| is_left).cloned();
                mark.waiting = match left_by(one) {
                    Some(_) if !is_left => Waiting::Take,
                    _ => Waiting::Ignore,
                };
                one.details.mark = Some(mark);
            }
        })
        .await
    }

    /// The events that committed after the mark without its deliveries. The subscriptions must get them, so they need no decision.
    async fn late_events(&mut self) -> Result<HashSet<EventId>> {
        let (scan, mut after) = (Scan::CommittedAfter(&self.id.commits), None);
        let mut late: HashSet<EventId> = HashSet::new();
        loop {
            let events = self.next_page(scan, &mut after).await?.into_iter();
            let missing = events.filter(|one| self.takers(one).next().is_some());
            late.extend(missing.map(|one| one.id));
            if after.is_none() {
                return Ok(late);
            }
        }
    }

    /// Adds the missing deliveries. The waiting events come first, because the other scans can end their waiting.
    async fn deliver(&mut self) -> Result {
        let takes = |mark: &Mark| mark.waiting == Waiting::Take;
        let types: Vec<EventType> = self.types(takes);
        if !types.is_empty() {
            let must_get =
                |event: &EventSummary, mark: &Mark| takes(mark) && waits_for(event, mark);
            self.add(Scan::Waiting(&types), &must_get).await?;
        }
        if let Some(since) = self.group.iter().find_map(|(_, mark)| mark.since) {
            let must_get = |_: &EventSummary, mark: &Mark| mark.since.is_some();
            self.add(Scan::Since(since), &must_get).await?;
        }
        self.add(Scan::CommittedAfter(&self.id.commits), &|_, _| true)
            .await
    }

    async fn add(
        &mut self,
        scan: Scan<'_>,
        must_get: &(dyn Fn(&EventSummary, &Mark) -> bool + Sync),
    ) -> Result {
        let mut after: Option<String> = None;
        loop {
            for events in self.next_page(scan, &mut after).await?.chunks(BATCH) {
                let mut missing: BTreeMap<HandlerId, Vec<EventId>> = BTreeMap::new();
                for event in events {
                    for (one, _) in self.takers(event).filter(|(_, mark)| must_get(event, mark)) {
                        let ids: &mut Vec<EventId> =
                            missing.entry(one.handler.clone()).or_default();
                        ids.push(event.id.clone());
                    }
                }
                if !missing.is_empty() {
                    let now: Timestamp = store_time(self.store, self.clock).await?;
                    let changes = missing
                        .into_iter()
                        .map(|(to, ids)| (Change::Deliver(to, ids), now));
                    let step = Step::unrecorded(changes.collect(), now);
                    self.store.admin().step(&step).await?;
                }
            }
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Reads the page at the cursor `after`, and advances the cursor. It becomes `None` at the end, or once another process
    /// has cleared the mark.
    async fn next_page(
        &mut self,
        scan: Scan<'_>,
        after: &mut Option<String>,
    ) -> Result<Vec<EventSummary>> {
        if self.clock.monotonic().saturating_sub(self.shown_at) >= INTERVAL / 3 {
            self.show(false).await?;
        }
        let cursor: Option<String> = after.take();
        if self.group.is_empty() {
            return Ok(Vec::new());
        }
        let store = self.store.subscriptions();
        let page = store.scan_events(scan, cursor.as_deref(), WINDOW).await?;
        *after = page.next;
        Ok(page.items)
    }

    fn types(&self, is_wanted: impl Fn(&Mark) -> bool) -> Vec<EventType> {
        let wanted = self.group.iter().filter(|(_, mark)| is_wanted(mark));
        wanted.map(|(one, _)| one.event_type.clone()).collect()
    }

    /// The subscriptions that could get a delivery of this event.
    fn takers(&self, event: &EventSummary) -> impl Iterator<Item = &(Subscription, Mark)> {
        self.group.iter().filter(|(one, _)| {
            one.event_type == event.event_type && !event.is_erased && event.lacks(&one.handler)
        })
    }
}

fn waits_for(event: &EventSummary, mark: &Mark) -> bool {
    event.handlers.is_empty() && (event.is_received || !mark.only_received)
}

fn none_like(event: &EventSummary, mark: &Mark) -> Left {
    Left {
        count: 0,
        oldest_at: event.stored_at,
        newest_at: event.stored_at,
        newest: event.id.clone(),
        needs_answer: mark.is_new,
    }
}

fn count(left: &mut Left, event: &EventSummary) {
    left.count += 1;
    left.oldest_at = left.oldest_at.min(event.stored_at);
    if event.stored_at >= left.newest_at {
        (left.newest_at, left.newest) = (event.stored_at, event.id.clone());
    }
}
