//! Sends heartbeats, and detects the sessions that have stopped sending them.
//!
//! While other sessions exist, each sweep renews the lease, which increments the sequence number `t` in the session's
//! document. That write is the heartbeat. The document also states the session's *silence limit*: how long it may go
//! without a heartbeat. A peer that sees the same `t` for that long takes the session over *early*, that is, before its
//! lease has expired.
//!
//! **A server outage causes no early takeover.** A session takes over silent peers only while its own heartbeats
//! succeed on time. After one of its own sweeps has failed or was late, it waits long enough for the other sessions'
//! commands to time out and be retried.
//!
//! **A worker that blocks its threads is taken over early only once.** Its next session is on *probation*: it states no
//! silence limit, so peers must wait for its lease to expire. Probation ends when its sweeps have been on time for
//! [`PROBATION`].

use std::collections::HashMap;
use std::time::Duration;

use relaybus::clock::Timestamp;
use relaybus::store::SessionRequest;

use super::document::SessionDocument;

/// The minimum number of heartbeats, one per sweep, that must fit into `silence_limit`, the time without a heartbeat
/// after which a session is taken over. A session that sweeps less often sends none, and relies on its lease alone.
const HEARTBEATS: u32 = 3;
const PROBATION: Duration = Duration::from_secs(600);

/// The state of a session that sends heartbeats. All times are monotonic.
#[derive(Debug)]
pub(crate) struct Heartbeat {
    /// How long this session may miss its heartbeats before another session takes it over.
    pub(crate) limit: Duration,
    /// After one of its own sweeps has failed or was late, the session ignores its peers' missed heartbeats for this
    /// long, because the cause may be a database outage that affected them too.
    takeover_backoff: Duration,
    takeovers_resume_at: Timestamp,
    /// Set if this session replaces one that was taken over for missed heartbeats. Until this time, the session is on
    /// *probation*: peers take it over only when its lease has expired, so that a worker that often stalls does not
    /// lose its session every time.
    probation_ends: Option<Timestamp>,
    swept_at: Timestamp,
    sent_at: Timestamp,
    has_peers: bool,
    /// For each other session, the statement number last seen in its document, and when that number was first seen.
    /// Every heartbeat increments the number, so an unchanged number means that the session has sent none since.
    seen: HashMap<String, (i64, Timestamp)>,
}

impl Heartbeat {
    /// Creates the heartbeat state. `limit` is how long the session may miss its heartbeats before it is taken over.
    /// Returns `None` if the session sweeps too rarely to meet that limit, or if its lease is not longer than the
    /// limit. Peers then take it over only when its lease has expired.
    pub(crate) fn of(request: &SessionRequest, limit: Duration) -> Option<Self> {
        let fits: bool =
            request.sweep_interval?.saturating_mul(HEARTBEATS) <= limit && limit < request.lease;
        fits.then(|| Self {
            limit,
            // A command that hangs during an outage times out after a third of the lease. Waiting twice that long gives
            // the other sessions time to notice the timeout and to send a new heartbeat.
            takeover_backoff: request.lease / 3 * 2,
            takeovers_resume_at: request.monotonic,
            probation_ends: None,
            swept_at: request.monotonic,
            sent_at: request.monotonic,
            has_peers: false,
            seen: HashMap::new(),
        })
    }

    /// Called for a session that replaces one that was taken over, whose last heartbeat was at `last_heartbeat`. If the
    /// gap since then is long enough to have caused the takeover, the worker may stall again. This session then starts
    /// a *probation*: a period in which other workers ignore its missed heartbeats and wait for its lease to expire.
    pub(crate) fn replace_lost_session(&mut self, last_heartbeat: Timestamp) {
        if self.sent_at.since(last_heartbeat) >= self.limit {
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

    /// Returns the silence limit to write into the session's document, in microseconds: how long the session may miss
    /// its heartbeats before peers take it over. Returns `None` during a probation, so that peers find no limit and
    /// wait for the lease to expire.
    pub(crate) fn stated_limit(&self) -> Option<i64> {
        let micros: i64 = Timestamp::EPOCH.after(self.limit).as_micros();
        self.probation_ends.is_none().then_some(micros)
    }

    /// Ends the probation (the period in which other workers ignore this session's missed heartbeats) if its time is
    /// up. Returns whether it ended, in which case the caller must rewrite the session's document to tell them.
    pub(crate) fn passes_probation(&mut self) -> bool {
        self.probation_ends
            .take_if(|ends| self.swept_at >= *ends)
            .is_some()
    }

    pub(crate) fn sent_at(&self) -> Timestamp {
        self.sent_at
    }

    /// Records that a dispatch cycle of this session failed or was late. The cause may be a database outage, which
    /// would also stop the peers' heartbeats, so the session ignores missed heartbeats for `takeover_backoff`. If the
    /// session is on probation (see `probation_ends`), the probation starts again.
    pub(crate) fn record_failure(&mut self, now: Timestamp) {
        self.takeovers_resume_at = now.after(self.takeover_backoff);
        self.probation_ends = self.probation_ends.map(|_| now.after(PROBATION));
    }

    /// Records the peers' heartbeats as read by a sweep that began at `now` and got its response at `read_at`. `peers`
    /// are the sessions of other buses. The time spent waiting for a slow response does not count as a peer's silence.
    pub(crate) fn observe_peers(
        &mut self,
        peers: &[&SessionDocument],
        now: Timestamp,
        read_at: Timestamp,
    ) {
        let limits = peers.iter().filter_map(|peer| peer.silence_limit);
        // Check whether this sweep is late: whether the time since the previous sweep exceeds 5/6 of the shortest
        // silence limit of any session. Whatever stalled this session may also have stalled its peers, so their missed
        // heartbeats must not cause a takeover yet.
        let longest_gap: Duration = limits.fold(self.limit, Duration::min) / 6 * 5;
        if now.since(std::mem::replace(&mut self.swept_at, now)) > longest_gap {
            self.record_failure(now);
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

    /// Whether, at the last sweep, the session `peer` had sent no heartbeat for the `silence_limit` in its document, so
    /// that it may be taken over. Always `false` shortly after a failed or late sweep of this session, because an
    /// outage may have stopped the peer's heartbeats too.
    pub(crate) fn finds_silent(&self, peer: &SessionDocument) -> bool {
        let (Some(limit), Some((_, since))) =
            (peer.silence_limit, self.seen.get(&peer.lease.owner))
        else {
            return false;
        };
        self.swept_at >= self.takeovers_resume_at && self.swept_at.since(*since) >= limit
    }

    /// Whether a sweep at `now` must write a heartbeat. None is needed if no other bus has a session that would read
    /// it, or if the last one is recent: younger than a tenth of `limit`, the gap that causes a takeover.
    pub(crate) fn is_due(&self, now: Timestamp) -> bool {
        self.has_peers && now.since(self.sent_at) >= self.limit / 10
    }

    pub(crate) fn sent(&mut self, now: Timestamp) {
        self.sent_at = now;
    }
}
