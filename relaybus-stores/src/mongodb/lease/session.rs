//! What a session remembers between its turns.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::time::Duration;

use mongodb::bson::{Bson, Document, doc};
use relaybus::clock::Timestamp;
use relaybus::event::{EventId, OrderingKey};
use relaybus::registry::HandlerId;
use relaybus::store::{AfterCrash, DeliveryId, Lease, RateLimit, SessionRequest};

use super::document::{epoch_of, pair};
use super::silence::Heartbeat;
use crate::lanes::Mask;
use crate::lanes::sharing::Owned;
use crate::mongodb::claim::paused::Paused;
use crate::mongodb::claim::search::Search;
use crate::mongodb::documents::{BUCKETS, bucket_of, id_of};
use crate::waking::Listener;

/// A worker's registration with a [`MongoStore`](crate::MongoStore), called a session. The store uses it to track which
/// deliveries the worker has claimed. The bus opens and closes sessions automatically.
#[derive(Debug)]
pub struct MongoSession {
    pub(crate) owner: String,
    /// The same, for `HandlerSessions`, which forgets the session when this is dropped.
    pub(crate) owner_name: Arc<str>,
    pub(crate) heartbeat: Option<Heartbeat>,
    pub(crate) epoch: i64,
    pub(crate) lease: Duration,
    pub(crate) siblings: usize,
    pub(crate) has_global_limit: bool,
    pub(crate) after_crash: AfterCrash,
    /// The handlers whose dead letters block their keys.
    parking: Vec<HandlerId>,
    /// The number of its last command.
    pub(crate) number: i64,
    /// When its lease ends, in steady time.
    pub(crate) ends: Timestamp,
    /// It takes over nobody before this, in steady time.
    pub(crate) patient_until: Option<Timestamp>,
    pub(crate) handlers: BTreeMap<HandlerId, Handler>,
    /// The deliveries that an early takeover has reserved for it, each with its attempts until then. Empty while the
    /// session believes that it has its document.
    pub(crate) reserved: HashMap<DeliveryId, i64>,
    pub(crate) paused: Paused,
    /// The handlers whose deliveries without a key it claims through queues only.
    pub(crate) scheduled: Vec<HandlerId>,
    /// The rate limits that the current turn has read.
    pub(crate) rate_limits: Option<Vec<RateLimit>>,
    /// Its document may say something else than it remembers.
    pub(crate) must_record: bool,
    /// Its last turn did not come to its end.
    pub(crate) was_cut_off: bool,
    pub(crate) earliest_heard: Arc<AtomicI64>,
    pub(crate) listener: Option<Arc<Listener>>,
    /// The time of its last turn, and the latest of any.
    pub(crate) last_now: Timestamp,
    pub(crate) latest_now: Timestamp,
}

/// What it has of one handler.
#[derive(Debug, Default)]
pub(crate) struct Handler {
    /// The buckets that are its own for certain, leaving ones too.
    pub(crate) mine: Mask,
    pub(crate) buckets: Owned<BUCKETS>,
    pub(crate) wants: bool,
    pub(crate) is_full: bool,
    pub(crate) held: Held,
    pub(crate) search: Search,
}

/// The deliveries in hand.
#[derive(Debug, Default)]
pub(crate) struct Held {
    pub(crate) unkeyed: HashMap<EventId, Lease>,
    pub(crate) runs: HashMap<OrderingKey, HeldRun>,
}

#[derive(Debug)]
pub(crate) struct HeldRun {
    pub(crate) leases: Vec<Lease>,
    /// The position of its last delivery, unless its key is known to have more.
    pub(crate) ends_key_at: Option<i64>,
}

impl Held {
    pub(crate) fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.unkeyed
            .values()
            .chain(self.runs.values().flat_map(|run| &run.leases))
    }

    pub(crate) fn buckets(&self) -> Mask {
        self.leases()
            .map(|lease| bucket_of(lease.token.lane))
            .collect()
    }
}

impl Handler {
    /// The buckets that it claims from, for a query.
    pub(crate) fn claimed(&self) -> Vec<i32> {
        self.buckets.claimed().lanes().map(i32::from).collect()
    }
}

/// What leaves a session's hands with a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Along {
    Nothing,
    RestOfRun,
}

impl MongoSession {
    pub(crate) fn new(request: &SessionRequest, earliest_heard: Arc<AtomicI64>) -> Self {
        Self {
            owner: request.owner.clone(),
            owner_name: request.owner.as_str().into(),
            heartbeat: None,
            epoch: epoch_of(&request.owner),
            lease: request.lease,
            siblings: request.siblings,
            has_global_limit: request.has_global_limit,
            after_crash: request.after_crash.clone(),
            parking: request.parking.clone(),
            number: 0,
            ends: request.steady.after(request.lease),
            patient_until: None,
            handlers: request
                .handlers
                .iter()
                .map(|id| (id.clone(), Handler::default()))
                .collect(),
            reserved: HashMap::new(),
            paused: Paused::default(),
            scheduled: request.scheduled.clone(),
            rate_limits: None,
            must_record: false,
            was_cut_off: false,
            earliest_heard,
            listener: None,
            last_now: request.now,
            latest_now: request.now,
        }
    }

    /// How long a command may take, so that another can still renew in time.
    pub(crate) fn limit(&self) -> Duration {
        (self.lease / 3).max(Duration::from_secs(1))
    }

    /// Whether dead-lettering a delivery with this handler and key parks the key.
    pub(crate) fn parks(&self, handler: &HandlerId, key: Option<&OrderingKey>) -> bool {
        key.is_some() && self.parking.contains(handler)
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
            .is_some_and(|Handler { held, .. }| match &lease.key {
                Some(key) => held
                    .runs
                    .get(key)
                    .is_some_and(|run| run.leases.contains(lease)),
                None => held.unkeyed.get(&lease.event_id) == Some(lease),
            })
    }

    /// Lets go of a lease, if it is in hand.
    pub(crate) fn forget(&mut self, lease: &Lease, along: Along) {
        let Some(Handler { held, search, .. }) = self.handlers.get_mut(&lease.handler) else {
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
        let Some(place) = run.leases.iter().position(|held| held == lease) else {
            return;
        };
        run.leases.remove(place);
        if along == Along::RestOfRun && place < run.leases.len() {
            run.leases.truncate(place);
            run.ends_key_at = None;
            // Or a takeover charges the first of them, which never started.
            self.must_record = true;
        }
        if run.leases.is_empty() {
            if run.ends_key_at.is_none() {
                search.go_on_with(key.clone(), lease.due_at.as_micros());
            }
            held.runs.remove(key);
        }
    }

    /// Lets go of a lease whose delivery may be due again at `due_at`.
    pub(crate) fn give_back(&mut self, lease: &Lease, due_at: Timestamp) {
        if let Some(Handler { held, search, .. }) = self.handlers.get_mut(&lease.handler) {
            match lease.key.as_ref().and_then(|key| held.runs.get_mut(key)) {
                Some(run) => run.ends_key_at = None,
                None => search.go_back_to(due_at.as_micros()),
            }
        }
        self.forget(lease, Along::RestOfRun);
    }

    /// The field `own`. It begins with the session's name: two empty arrays are duplicates.
    pub(crate) fn pairs(&self) -> Vec<Bson> {
        let pairs = self
            .handlers
            .iter()
            .flat_map(|(id, handler)| handler.mine.lanes().map(|bucket| pair(id, bucket).into()));
        std::iter::once(self.owner.as_str().into())
            .chain(pairs)
            .collect()
    }

    /// The runs in flight. A delivery without a key is a run of its own.
    pub(crate) fn runs(&self) -> impl Iterator<Item = &[Lease]> {
        self.handlers.values().flat_map(|Handler { held, .. }| {
            let runs = held.runs.values().map(|run| &run.leases[..]);
            runs.chain(held.unkeyed.values().map(std::slice::from_ref))
        })
    }

    /// The field `f`: what is in hand, and the runs that are about to be.
    pub(crate) fn in_flight(&self, more: &[HeldRun]) -> Vec<Document> {
        let (mut groups, mut singles) = (Vec::new(), BTreeMap::<i64, Vec<Bson>>::new());
        for run in self.runs().chain(more.iter().map(|run| &run.leases[..])) {
            match run {
                [lease] => singles
                    .entry(lease.token.claims)
                    .or_default()
                    .push(id_of(lease)),
                // The deliveries of a run have the same count of claims.
                run => groups.push(
                    doc! { "c": run.first().map_or(0, |first| first.token.claims), "r": true, "i": run.iter().map(id_of).collect::<Vec<_>>() },
                ),
            }
        }
        groups.extend(
            singles
                .into_iter()
                .map(|(claims, ids)| doc! { "c": claims, "i": ids }),
        );
        groups
    }
}
