//! Claiming: the due heads of the queues that were asked for, oldest first, each with
//! the run behind it.
//!
//! A claim looks at the first entry of each queue it was given, and at the followers it takes.
//! What waits behind a head, is due later or belongs to another handler is not looked at, however
//! much there is of it.

use smallvec::SmallVec;

use super::due::Due;
use super::state::{Place, State, Status};
use crate::clock::Timestamp;
use crate::event::{Priority, Scheduling};
use crate::store::queues::{QueueClaim, QueueEntry, QueueSearch};
use crate::store::{ClaimRequest, Claimed, Lease, Run};

/// A handler of a claim: its queue, how many runs may still be taken from it, and its next
/// delivery if it is due.
struct Source {
    queue: usize,
    left: usize,
    next: Option<Due>,
}

impl State {
    /// Claims for `session`. The flag is whether more is due of the handlers that were asked for.
    pub(super) fn claim(
        &mut self,
        session: i64,
        request: &ClaimRequest<'_>,
        now: Timestamp,
    ) -> (Vec<Run>, bool) {
        if let Some(queues) = request.queues {
            return self.claim_queues(session, request, queues, now);
        }
        let mut sources = self.sources(session, request, now);
        let mut runs = Vec::new();
        let mut bytes = request.bytes;
        while runs.len() < request.limit
            && bytes > 0
            && let Some(source) = oldest(&mut sources)
            && let Some((_, position)) = source.next
        {
            if runs.is_empty() {
                runs.reserve(request.limit.min(MAX_RESERVED));
            }
            let head = Place {
                queue: source.queue,
                position,
            };
            runs.push(self.claim_run(session, head, request.run_length, &mut bytes, now));
            source.left -= 1;
            source.next = self.first_due(source.queue, now);
        }
        let more = sources.iter().any(|source| source.next.is_some());
        (runs, more)
    }

    fn claim_queues(
        &mut self,
        session: i64,
        request: &ClaimRequest<'_>,
        claim: &QueueClaim,
        now: Timestamp,
    ) -> (Vec<Run>, bool) {
        let (mut runs, mut bytes) = (Vec::new(), request.bytes);
        let Some(&queue) = self.names.get(&claim.handler) else {
            return (runs, false);
        };
        for read in &claim.reads {
            let skips =
                read.queue.priority() == Priority::High && !claim.skipped_tenants.is_empty();
            let is_skipped = |position: i64| {
                let tenant = self
                    .events
                    .get(&position)
                    .and_then(|row| Scheduling::of(&row.event.headers).tenant);
                tenant.is_some_and(|tenant| claim.skipped_tenants.contains(&tenant))
            };
            let entries = self.claimable(queue, self.queues[queue].due.of_queue(&read.queue), now);
            let heads: Vec<Due> = entries
                .filter(|&(_, position)| !(skips && is_skipped(position)))
                .take(read.limit)
                .collect();
            for (_, position) in heads {
                if runs.len() >= request.limit || bytes == 0 {
                    return (runs, true);
                }
                let mut run = self.claim_run(
                    session,
                    Place { queue, position },
                    request.run_length,
                    &mut bytes,
                    now,
                );
                if let Some(head) = run.deliveries.first_mut() {
                    head.queue = Some(read.queue.clone());
                }
                runs.push(run);
            }
        }
        (runs, false)
    }

    pub(super) fn search_queues(&self, search: &QueueSearch, now: Timestamp) -> Vec<QueueEntry> {
        let queue = self.names.get(&search.handler);
        queue.map_or_else(Vec::new, |&queue| {
            self.queues[queue].due.search(search.after.as_ref(), now)
        })
    }

    fn first_due(&self, queue: usize, now: Timestamp) -> Option<Due> {
        self.claimable(queue, self.queues[queue].due.iter().copied(), now)
            .next()
    }

    /// Those of a handler's `entries` that are due and not paused.
    fn claimable(
        &self,
        queue: usize,
        entries: impl Iterator<Item = Due>,
        now: Timestamp,
    ) -> impl Iterator<Item = Due> {
        let handler = &self.queues[queue].handler;
        let is_running = !self.paused.blocks(handler, None);
        let has_paused_keys = self.paused.keys_of(handler).next().is_some();
        let is_paused = move |position: i64| {
            let row = self.events.get(&position);
            row.is_some_and(|row| self.paused.blocks(handler, row.key.as_ref()))
        };
        entries
            .take_while(move |&(due_at, _)| is_running && due_at <= now)
            .filter(move |&(_, position)| !(has_paused_keys && is_paused(position)))
    }

    /// The queues to claim from, each once, with its slots.
    fn sources(
        &self,
        session: i64,
        request: &ClaimRequest<'_>,
        now: Timestamp,
    ) -> SmallVec<Source, 8> {
        let mut sources: SmallVec<Source, 8> = SmallVec::new();
        let scheduled = self
            .sessions
            .get(&session)
            .map_or(&[][..], |row| &row.scheduled);
        for slots in request
            .handlers
            .iter()
            .filter(|slots| !scheduled.contains(&slots.handler))
        {
            let Some(&queue) = self.names.get(&slots.handler) else {
                continue;
            };
            match sources.iter_mut().find(|source| source.queue == queue) {
                Some(source) => source.left = source.left.saturating_add(slots.limit),
                None => sources.push(Source {
                    queue,
                    left: slots.limit,
                    next: self.first_due(queue, now),
                }),
            }
        }
        sources
    }

    /// Claims a head and the due deliveries behind it.
    ///
    /// A delivery that was claimed before may be the one that its worker died of, so it runs alone:
    /// then the next death counts an attempt for it and for no other delivery.
    fn claim_run(
        &mut self,
        session: i64,
        head: Place,
        run_length: usize,
        bytes: &mut usize,
        now: Timestamp,
    ) -> Run {
        let followers = if run_length > 1 && !self.queues[head.queue].keys.is_empty() {
            self.followers(head, run_length - 1, now)
        } else {
            SmallVec::new()
        };
        let mut deliveries: SmallVec<Claimed, 1> = SmallVec::with_capacity(1 + followers.len());
        for position in std::iter::once(head.position).chain(followers) {
            if *bytes == 0 {
                break;
            }
            let Some(claimed) = self.hold(session, Place { position, ..head }) else {
                continue;
            };
            *bytes = bytes.saturating_sub(claimed.bytes());
            deliveries.push(claimed);
        }
        Run { deliveries }
    }

    fn followers(&self, head: Place, most: usize, now: Timestamp) -> SmallVec<i64, 8> {
        let may_join = |place| {
            self.delivery(place)
                .is_some_and(|(_, delivery)| delivery.claims == 0 || delivery.rejoins)
        };
        let key = self
            .events
            .get(&head.position)
            .and_then(|row| row.key.as_ref());
        let queue = &self.queues[head.queue];
        let Some(chain) = key
            .and_then(|key| queue.keys.get(key))
            .filter(|_| may_join(head))
        else {
            return SmallVec::new();
        };
        let behind = chain.pending.iter().skip(1).take(most);
        behind
            .take_while(|&(&position, &due_at)| {
                due_at <= now
                    && !chain.is_blocked_at(position)
                    && may_join(Place { position, ..head })
            })
            .map(|(&position, _)| position)
            .collect()
    }

    fn hold(&mut self, session: i64, place: Place) -> Option<Claimed> {
        let (row, delivery) = self.delivery(place)?;
        let event = row.event.clone();
        let token = row.token(delivery, session);
        let handler = self.queues[place.queue].handler.clone();
        let lease = Lease::new(
            event.id.clone(),
            handler,
            row.key.clone(),
            place.position,
            delivery.due_at,
            token,
        );
        let claimed = Claimed::new(lease, event, delivery.attempts, row.stored_at);
        self.set_status(place, Some(Status::Processing { session }), |_| {});
        Some(claimed)
    }
}

/// The source with slots whose next delivery is the oldest. There are few sources, and each has
/// its next at hand.
fn oldest(sources: &mut [Source]) -> Option<&mut Source> {
    let open = sources
        .iter_mut()
        .filter(|source| source.left > 0 && source.next.is_some());
    open.min_by_key(|source| source.next)
}

/// Runs that an answer has room for without growing.
const MAX_RESERVED: usize = 256;
