//! Tells the store which deliveries this dispatcher cannot run, so that a store with lanes can give them to other workers.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::Claims;
use crate::dispatch::runs::Runs;
use crate::store::{HandlerLoad, Lease};

/// Long enough for a postponed delivery to become due, and for the lane's new owner to claim it.
const DECLINED_FOR: Duration = Duration::from_secs(10);

impl Claims {
    /// Records that this delivery was postponed for another worker.
    pub(crate) fn decline(&mut self, lease: &Lease) {
        let mut handlers = self.cx.assignment.handlers.iter();
        if let Some(handler) = handlers.position(|(spec, _)| spec.id == lease.handler) {
            let until: Duration = self.cx.monotonic() + DECLINED_FOR;
            self.declined.insert((handler, lease.token.lane), until);
        }
    }

    /// The handlers that have no free slot, or have declined lanes.
    pub(crate) fn loads(&mut self, now: Duration, runs: &mut Runs) -> Vec<HandlerLoad> {
        self.declined.retain(|_, until| *until > now);
        if self.cx.assignment.is_manual {
            // A manual run ends when it finds nothing, so it must keep its lanes.
            return Vec::new();
        }
        let mut youngest: BTreeMap<usize, Duration> = BTreeMap::new();
        for run in runs.in_flight.iter_mut() {
            let is_ending: bool = run.running.is_none() && run.rest.is_empty();
            let age: Duration = now.saturating_sub(run.began.filter(|_| !is_ending).unwrap_or(now));
            let least: &mut Duration = youngest.entry(run.handler).or_insert(age);
            *least = age.min(*least);
        }
        let is_full: bool = runs.in_flight.occupied() >= self.cx.options().concurrency;
        let all: Option<Duration> = youngest.values().min().copied().filter(|_| is_full);
        // Free slots that cannot be used must not attract the lanes of other workers.
        let bytes = runs.in_flight.bytes_after(&Default::default());
        let is_blocked = runs.in_flight.active() > 0
            && (runs.poison.is_isolating() || bytes >= self.cx.options().bytes_in_flight);
        let all: Option<Duration> = all.or(is_blocked.then_some(Duration::ZERO));
        let mut loads: Vec<HandlerLoad> = Vec::new();
        for (index, (spec, limit)) in self.cx.assignment.handlers.iter().enumerate() {
            let own = (runs.in_flight.free_of(index) == 0)
                .then(|| youngest.get(&index).copied().unwrap_or_default());
            let mut load: HandlerLoad = HandlerLoad::new(spec.id.clone(), all.max(own));
            spec.meter.was_full.store(load.full_for.is_some(), Relaxed);
            let is_shared = all.is_none() && runs.in_flight.used_by(index) < *limit;
            (spec.meter.was_at_share).store(own.is_some() && is_shared, Relaxed);
            load.has_healthy_peer = spec.health.has_healthy_peer();
            if spec.transactional && self.cx.engine.transactions.is_rejected() {
                load.declined_lanes.extend(0..=u8::MAX);
            } else {
                let lanes = self.declined.range((index, 0)..=(index, u8::MAX));
                load.declined_lanes
                    .extend(lanes.map(|((_, lane), _)| *lane));
            }
            if load.full_for.is_some() || !load.declined_lanes.is_empty() {
                loads.push(load);
            }
        }
        loads
    }
}
