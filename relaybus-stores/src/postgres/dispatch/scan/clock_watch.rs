//! Detects backward jumps of the server's clock. This is pure state without I/O: `claim/clock` adjusts the due times.

use std::time::Duration;

use relaybus::{clock::Timestamp, store::TurnRequest};

/// How long after a backward clock jump each sweep corrects due times again. The jump moves due deliveries into the
/// future, and the worker makes them due again. But the worker cannot see the deliveries of a transaction that was open
/// during the jump until it commits. Such transactions are assumed to end within this period.
const RECHECK_PERIOD: Duration = Duration::from_secs(600);
/// The assumed maximum time between a worker's last dispatch cycle and a backward clock jump. Deliveries that were
/// stored in that gap are due later than the last time that the worker saw. So the worker corrects due times up to the
/// time of that cycle plus this duration.
const SINCE_THE_LAST_TURN: Duration = Duration::from_secs(60);

/// A session's observations of the server's clock, from which it detects backward jumps.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClockWatch {
    /// The time of the last dispatch cycle, or of the session's opening before the first cycle.
    pub(crate) last: Option<Timestamp>,
    /// The storage time of the newest event, if it was in the future when the session opened, which shows that the
    /// clock had jumped back. The first dispatch cycle clears it.
    pub(crate) newest: Option<Timestamp>,
    /// Set while sweeps must correct due times after a backward clock jump. The first value is the monotonic time at
    /// which they stop. The second is the latest due time that they correct.
    recheck: Option<(Timestamp, Timestamp)>,
}

impl ClockWatch {
    /// Records the time of a dispatch cycle. Returns `Some` if the cycle must correct due times after a backward clock
    /// jump: when it detects the jump, and at the sweeps that follow.
    ///
    /// The first value is the latest time seen before the jump, or `None` if an earlier cycle detected the jump. The
    /// second value is the latest due time to correct.
    pub(crate) fn observe(
        &mut self,
        turn: &TurnRequest<'_>,
    ) -> Option<(Option<Timestamp>, Timestamp)> {
        let seen = self.last.replace(turn.now).max(self.newest.take());
        let went_back = seen.filter(|seen| *seen > turn.now);
        if let Some(latest) = went_back {
            let until = turn.monotonic.after(RECHECK_PERIOD);
            self.recheck = Some((until, latest.after(SINCE_THE_LAST_TURN)));
        }
        let (until, latest) = self.recheck?;
        if until < turn.monotonic || latest < turn.now {
            self.recheck = None;
            return None;
        }
        (went_back.is_some() || turn.sweep).then_some((went_back, latest))
    }
}
