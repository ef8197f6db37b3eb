//! The in-memory state that a session keeps between dispatch cycles.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Duration;

use mongodb::bson::{Bson, Document, doc};
use relaybus::clock::Timestamp;
use relaybus::event::{EventId, OrderingKey};
use relaybus::registry::HandlerId;
use relaybus::store::{DeliveryId, Lease, SessionRequest};

use super::document::{bucket_id, epoch_of};
use super::heartbeat::Heartbeat;
use super::paused::Paused;
use crate::lanes::LaneSet;
use crate::lanes::sharing::OwnedLanes;
use crate::mongodb::dispatch::scan::state::Scanner;
use crate::mongodb::encoding::documents::{BUCKETS, bucket_of, id_of};
use crate::waking::Listener;

/// A worker's registration with a [`MongoStore`](crate::MongoStore), called a session. The store uses it to track which
/// deliveries the worker has claimed. The bus opens and closes sessions automatically.
#[derive(Debug)]
pub(crate) struct MongoSession {
    pub(crate) owner: String,
    /// A shared copy of the session's name `owner`. The store's list of open sessions (in `HandlerSessions`) holds a
    /// weak reference to it, so dropping the session removes it from that list.
    pub(crate) owner_name: Arc<str>,
    pub(crate) heartbeat: Option<Heartbeat>,
    pub(crate) epoch: i64,
    /// The request that opened the session, which holds its settings.
    pub(crate) request: SessionRequest,
    /// When the lease expires, in monotonic time.
    pub(crate) expires_at: Timestamp,
    /// Until this monotonic time, the session takes over no other session. It is set after a suspected database outage,
    /// to give the others time to renew their leases.
    pub(crate) takeover_backoff: Option<Timestamp>,
    pub(crate) handlers: BTreeMap<HandlerId, SessionHandler>,
    /// The deliveries that this session may still finish although it was taken over for missed heartbeats (see
    /// `reservation`). Empty until the session discovers such a takeover. Each value is the delivery's attempt count
    /// before the takeover. The stored count may include an attempt that was counted in advance, so the session
    /// computes new counts from this value instead.
    pub(crate) reserved: HashMap<DeliveryId, i64>,
    pub(crate) document: DocumentState,
    pub(crate) paused: Paused,
    /// Whether the previous dispatch cycle failed or was cancelled, in which case the next cycle sweeps and scans from
    /// the beginning. Each cycle sets the flag at its start, and clears it at the end of `claim`. A session that only
    /// finishes its `reserved` deliveries skips `claim`, so its flag stays set.
    pub(crate) was_interrupted: bool,
    pub(crate) earliest_notified: Arc<AtomicI64>,
    pub(crate) listener: Option<Arc<Listener>>,
    pub(crate) clock: ClockWatch,
}

/// Tracks the writes to the session's document.
#[derive(Debug, Default)]
pub(crate) struct DocumentState {
    /// The sequence number of the last write to the session's document. A write applies only if its number is higher
    /// than the stored one, so a delayed write cannot overwrite a newer one.
    pub(crate) statement_number: i64,
    /// Whether the document may differ from the session's in-memory state, so that the dispatch cycle must rewrite it.
    pub(crate) is_dirty: bool,
}

/// The wall-clock times that a session has observed, with which it detects a backward clock jump.
#[derive(Debug)]
pub(crate) struct ClockWatch {
    /// The time of the last dispatch cycle. A cycle whose time is earlier than this by more than `JUMP_TOLERANCE` has
    /// detected a backward jump. The field then keeps the time from before the jump, until `handle_clock_jump` has
    /// corrected the due times.
    pub(crate) last: Timestamp,
    /// The highest time that any dispatch cycle has seen. Unlike `last`, it is never lowered. Sweeps keep correcting
    /// due times until the clock has caught up with it, because a publisher may not have noticed the jump yet.
    pub(crate) latest: Timestamp,
}

impl ClockWatch {
    pub(crate) fn observe(&mut self, now: Timestamp) {
        (self.last, self.latest) = (self.last.max(now), self.latest.max(now));
    }
}

/// A session's state for one handler: its buckets, its claimed deliveries and its scan state.
#[derive(Debug, Default)]
pub(crate) struct SessionHandler {
    /// The buckets that the session is certain to own, including those that it is about to give up.
    pub(crate) mine: LaneSet,
    pub(crate) buckets: OwnedLanes<BUCKETS>,
    pub(crate) wants: bool,
    pub(crate) is_full: bool,
    pub(crate) held: Held,
    pub(crate) scanner: Scanner,
}

/// The deliveries of one handler that the session has claimed and not finished yet.
#[derive(Debug, Default)]
pub(crate) struct Held {
    pub(crate) unkeyed: HashMap<EventId, Lease>,
    pub(crate) runs: HashMap<OrderingKey, HeldRun>,
}

#[derive(Debug)]
pub(crate) struct HeldRun {
    pub(crate) leases: Vec<Lease>,
    /// The position (the number that orders a key's events) of the run's last delivery, if the key had no further
    /// deliveries when it was read. `None` if it may have more, in which case the key is read again when the run ends.
    pub(crate) last_of_key: Option<i64>,
}

impl Held {
    pub(crate) fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.unkeyed
            .values()
            .chain(self.runs.values().flat_map(|run| &run.leases))
    }

    pub(crate) fn buckets(&self) -> LaneSet {
        self.leases()
            .map(|lease| bucket_of(lease.token.lane))
            .collect()
    }
}

impl SessionHandler {
    /// Returns the buckets that the session claims from, as values for a filter on a delivery's bucket field `l`.
    pub(crate) fn active_buckets(&self) -> Vec<i32> {
        self.buckets.active().lanes().map(i32::from).collect()
    }
}

/// When a session removes a delivery from its in-memory list of claimed deliveries, this selects which others it
/// removes too: none, or those after it in its run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AlsoUntrack {
    Nothing,
    RestOfRun,
}

impl MongoSession {
    pub(crate) fn new(request: &SessionRequest, earliest_notified: Arc<AtomicI64>) -> Self {
        Self {
            owner: request.owner.clone(),
            owner_name: request.owner.as_str().into(),
            heartbeat: None,
            epoch: epoch_of(&request.owner),
            request: request.clone(),
            expires_at: request.monotonic.after(request.lease),
            takeover_backoff: None,
            handlers: request
                .handlers
                .iter()
                .map(|id| (id.clone(), SessionHandler::default()))
                .collect(),
            reserved: HashMap::new(),
            paused: Paused::default(),
            document: DocumentState::default(),
            was_interrupted: false,
            earliest_notified,
            listener: None,
            clock: ClockWatch {
                last: request.now,
                latest: request.now,
            },
        }
    }

    /// Returns the timeout for this session's commands. It is a third of the lease, but at least a second, so that
    /// after a timeout another command can still renew the lease in time.
    pub(crate) fn timeout(&self) -> Duration {
        (self.request.lease / 3).max(Duration::from_secs(1))
    }

    /// Whether dead-lettering a delivery with this handler and key parks the key.
    pub(crate) fn parks(&self, handler: &HandlerId, key: Option<&OrderingKey>) -> bool {
        key.is_some() && self.request.parking.contains(handler)
    }

    pub(crate) fn held(&self) -> usize {
        self.handlers
            .values()
            .map(|handler| handler.held.leases().count())
            .sum()
    }

    pub(crate) fn holds(&self, lease: &Lease) -> bool {
        self.handlers
            .get(&lease.handler)
            .is_some_and(|SessionHandler { held, .. }| match &lease.key {
                Some(key) => held
                    .runs
                    .get(key)
                    .is_some_and(|run| run.leases.contains(lease)),
                None => held.unkeyed.get(&lease.event_id) == Some(lease),
            })
    }

    /// Removes a lease from the session's claimed deliveries, if it is among them. When that ends a run and the key may
    /// have more deliveries, the key is queued for the next claim.
    pub(crate) fn untrack(&mut self, lease: &Lease, also: AlsoUntrack) {
        let Some(SessionHandler { held, scanner, .. }) = self.handlers.get_mut(&lease.handler)
        else {
            return;
        };
        let Some(key) = &lease.key else {
            if held.unkeyed.get(&lease.event_id) == Some(lease) {
                held.unkeyed.remove(&lease.event_id);
            }
            return;
        };
        let Some(run) = held.runs.get_mut(key) else {
            return;
        };
        let Some(index) = run.leases.iter().position(|held| held == lease) else {
            return;
        };
        run.leases.remove(index);
        if also == AlsoUntrack::RestOfRun && index < run.leases.len() {
            run.leases.truncate(index);
            run.last_of_key = None;
            // The session's document must stop listing the rest of the run as claimed. Otherwise a takeover would count
            // an attempt for the first of those deliveries, which never started.
            self.document.is_dirty = true;
        }
        if run.leases.is_empty() {
            if run.last_of_key.is_none() {
                scanner.continue_key(key.clone(), lease.due_at.as_micros());
            }
            held.runs.remove(key);
        }
    }

    /// Removes a delivery and the rest of its run from the session's claimed deliveries, and makes sure that a later
    /// claim finds the delivery, which may be due again at `due_at`.
    pub(crate) fn untrack_and_rescan(&mut self, lease: &Lease, due_at: Timestamp) {
        if let Some(SessionHandler { held, scanner, .. }) = self.handlers.get_mut(&lease.handler) {
            match lease.key.as_ref().and_then(|key| held.runs.get_mut(key)) {
                Some(run) => run.last_of_key = None,
                None => scanner.rewind_to(due_at.as_micros()),
            }
        }
        self.untrack(lease, AlsoUntrack::RestOfRun);
    }

    /// Returns the field `own` of the session's document: the buckets that it owns. The array starts with the session's
    /// name, because the unique index would treat two empty arrays as duplicates.
    pub(crate) fn bucket_ids(&self) -> Vec<Bson> {
        let bucket_ids = self.handlers.iter().flat_map(|(id, handler)| {
            let buckets = handler.mine.lanes();
            buckets.map(|bucket| bucket_id(id, bucket).into())
        });
        std::iter::once(self.owner.as_str().into())
            .chain(bucket_ids)
            .collect()
    }

    /// Returns the runs that the session has claimed. A delivery without a key counts as a run of its own.
    pub(crate) fn runs(&self) -> impl Iterator<Item = &[Lease]> {
        self.handlers
            .values()
            .flat_map(|SessionHandler { held, .. }| {
                let runs = held.runs.values().map(|run| &run.leases[..]);
                runs.chain(held.unkeyed.values().map(std::slice::from_ref))
            })
    }

    /// Returns the field `f` of the session's document: the deliveries that the session holds, plus the runs in `more`,
    /// which it is about to claim.
    pub(crate) fn in_flight(&self, more: &[HeldRun]) -> Vec<Document> {
        let (mut groups, mut singles) = (Vec::new(), BTreeMap::<i64, Vec<Bson>>::new());
        for run in self.runs().chain(more.iter().map(|run| &run.leases[..])) {
            match run {
                [lease] => singles
                    .entry(lease.token.claims)
                    .or_default()
                    .push(id_of(lease)),
                // All deliveries of a run have the same claim counter.
                run => groups.push(
                    doc! { "c": run.first().map_or(0, |first| first.token.claims), "r": true, "i": run.iter().map(id_of).collect::<Vec<_>>() },
                ),
            }
        }
        for (claims, ids) in singles {
            groups.push(doc! { "c": claims, "i": ids });
        }
        groups
    }
}
