//! Detects backward jumps of the server's clock. This is pure state without I/O: `claim/clock` adjusts the due times.

use std::time::Duration;

use relaybus::{clock::Timestamp, store::TurnRequest};

/// How long after a backward jump each sweep repeats the adjustment. Transactions are assumed to end within this time.
const RECHECK_PERIOD: Duration = Duration::from_secs(600);
/// Deliveries stored between the last dispatch cycle and a backward jump are assumed to be stamped at most this much
/// later than that cycle.
const SINCE_THE_LAST_TURN: Duration = Duration::from_secs(60);

/// A session's observations of the server's clock, from which it detects backward jumps.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClockWatch {
    /// The time of the last dispatch cycle, or of the session's opening before the first cycle.
    pub(crate) last: Option<Timestamp>,
    /// The storage time of the newest event, if it was in the future when the session opened. The first cycle clears
    /// it.
    pub(crate) newest: Option<Timestamp>,
    /// Set after a backward jump: the monotonic time until which sweeps repeat the adjustment, and the latest due time
    /// that they adjust.
    recheck: Option<(Timestamp, Timestamp)>,
}

impl ClockWatch {
    /// Records the time of a dispatch cycle. Returns `None` unless the cycle must adjust due times. Otherwise returns
    /// the time from which the clock went back, if this cycle detected the jump, and the latest due time to adjust.
    pub(crate) fn observe(
        &mut self,
        turn: &TurnRequest<'_>,
    ) -> Option<(Option<Timestamp>, Timestamp)> {
        let seen = self.last.replace(turn.now).max(self.newest.take());
        let went_back = seen.filter(|seen| *seen > turn.now);
        if let Some(latest) = went_back {
            let until = turn.steady.after(RECHECK_PERIOD);
            self.recheck = Some((until, latest.after(SINCE_THE_LAST_TURN)));
        }
        let (until, latest) = self.recheck?;
        if until < turn.steady || latest < turn.now {
            self.recheck = None;
            return None;
        }
        (went_back.is_some() || turn.sweep).then_some((went_back, latest))
    }
}
