//! Heartbeats, and finding the sessions that have stopped sending them.
//!
//! While other sessions exist, each sweep renews the lease, which raises the number `t` in the session's document. The
//! document states how long the session may be silent. A peer that sees the same `t` for that long takes it over early.
//!
//! **An outage of the server causes no early takeover.** A peer judges others only while its own heartbeats succeed on
//! time. After a failed or late sweep of its own, it waits until the others' commands have timed out and been repeated.
//!
//! **A worker that blocks its threads is taken over early only once.** Its next session states no limit, so peers judge it by
//! its lease, until it has swept on time for [`PROBATION`].

use std::collections::HashMap;
use std::time::Duration;

use relaybus::clock::Timestamp;
use relaybus::store::SessionRequest;

use super::document::Peer;

/// The number of sweeps that must fit into the silence limit.
const HEARTBEATS: u32 = 3;
const PROBATION: Duration = Duration::from_secs(600);

/// The state of a session that sends heartbeats. All times are steady.
#[derive(Debug)]
pub(crate) struct Heartbeat {
    /// How long this session may be silent.
    pub(crate) limit: Duration,
    /// How long it makes no early takeover after a failed or late sweep of its own.
    patience: Duration,
    judges_from: Timestamp,
    /// Set while the session's document does not state the limit.
    probation_ends: Option<Timestamp>,
    swept_at: Timestamp,
    sent_at: Timestamp,
    has_peers: bool,
    /// The `t` of each peer, and when it was first seen.
    seen: HashMap<String, (i64, Timestamp)>,
}

impl Heartbeat {
    /// `None` for a session that others must judge by its lease, because it sweeps too rarely or its lease is short.
    pub(crate) fn of(request: &SessionRequest, limit: Duration) -> Option<Self> {
        let fits: bool =
            request.sweep_interval?.saturating_mul(HEARTBEATS) <= limit && limit < request.lease;
        fits.then(|| Self {
            limit,
            // Twice the timeout of a command.
            patience: request.lease / 3 * 2,
            judges_from: request.steady,
            probation_ends: None,
            swept_at: request.steady,
            sent_at: request.steady,
            has_peers: false,
            seen: HashMap::new(),
        })
    }

    /// Starts a probation if the last session of this process was lost after a heartbeat at `lost_after`, and has been silent since.
    pub(crate) fn follow(&mut self, lost_after: Timestamp) {
        if self.sent_at.since(lost_after) >= self.limit {
            self.probation_ends = Some(self.sent_at.after(PROBATION));
        }
    }

    pub(crate) fn warn_about_probation(&self) {
        if self.probation_ends.is_some() {
            tracing::warn!(
                silence_limit = ?self.limit,
                "another worker took over this one, which had missed its heartbeats for `silence_limit`, so recovery from its crash now waits for the `lease` \
                 until it has polled on time for ten minutes: unless it was cut off from the server, move long computations to `spawn_blocking`, or raise `silence_limit`"
            );
        }
    }

    /// The limit in microseconds, if the session's document may state it.
    pub(crate) fn stated_limit(&self) -> Option<i64> {
        let micros: i64 = Timestamp::EPOCH.after(self.limit).as_micros();
        self.probation_ends.is_none().then_some(micros)
    }

    /// Ends a probation that has passed. Returns whether it did.
    pub(crate) fn passes_probation(&mut self) -> bool {
        self.probation_ends
            .take_if(|ends| self.swept_at >= *ends)
            .is_some()
    }

    pub(crate) fn sent_at(&self) -> Timestamp {
        self.sent_at
    }

    /// Notes that a turn of this session has failed.
    pub(crate) fn had_trouble(&mut self, now: Timestamp) {
        self.judges_from = now.after(self.patience);
        self.probation_ends = self.probation_ends.map(|_| now.after(PROBATION));
    }

    /// Takes in a sweep that began at `now` and had its answer at `read_at`. `peers` are the sessions of other buses.
    /// The time that a slow answer took does not count as silence.
    pub(crate) fn look(&mut self, peers: &[&Peer], now: Timestamp, read_at: Timestamp) {
        let limits = peers.iter().filter_map(|peer| peer.silence_limit);
        // Nearly long enough for one of the sessions to look silent.
        let longest_gap: Duration = limits.fold(self.limit, Duration::min) / 6 * 5;
        if now.since(std::mem::replace(&mut self.swept_at, now)) > longest_gap {
            self.had_trouble(now);
        }
        let read_at: Timestamp = read_at.before(longest_gap / 10).max(now);
        let seen = peers.iter().map(|peer| {
            let before = self
                .seen
                .get(&peer.lease.owner)
                .filter(|(number, _)| *number == peer.number);
            (
                peer.lease.owner.clone(),
                before.copied().unwrap_or((peer.number, read_at)),
            )
        });
        self.seen = seen.collect();
        self.has_peers = !self.seen.is_empty();
    }

    /// Whether a peer of the last sweep has been silent for longer than it allows.
    pub(crate) fn finds_silent(&self, peer: &Peer) -> bool {
        let (Some(limit), Some((_, since))) =
            (peer.silence_limit, self.seen.get(&peer.lease.owner))
        else {
            return false;
        };
        self.swept_at >= self.judges_from && self.swept_at.since(*since) >= limit
    }

    /// Whether a sweep at `now` must write a heartbeat. Very frequent sweeps skip some.
    pub(crate) fn is_due(&self, now: Timestamp) -> bool {
        self.has_peers && now.since(self.sent_at) >= self.limit / 10
    }

    pub(crate) fn sent(&mut self, now: Timestamp) {
        self.sent_at = now;
    }
}
