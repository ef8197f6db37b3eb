//! Detects backward jumps of the server's clock. This is pure state without I/O: `claim/clock` adjusts the due times.

use std::time::Duration;

use relaybus::{clock::Timestamp, store::TurnRequest};

/// A backward clock jump moves due deliveries into the future, and the worker makes them due again. Each sweep repeats
/// that for this long, to catch transactions that were open during the jump. They are assumed to end within this time.
const RECHECK_PERIOD: Duration = Duration::from_secs(600);
/// After a backward clock jump, the worker looks for delayed deliveries with due times up to this much after its last
/// dispatch cycle before the jump. That covers the deliveries that were stored between that cycle and the jump.
const SINCE_THE_LAST_TURN: Duration = Duration::from_secs(60);

/// A session's observations of the server's clock, from which it detects backward jumps.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClockWatch {
    /// The time of the last dispatch cycle, or of the session's opening before the first cycle.
    pub(crate) last: Option<Timestamp>,
    /// The storage time of the newest event, if it was in the future when the session opened, which shows that the
    /// clock had jumped back. The first dispatch cycle clears it.
    pub(crate) newest: Option<Timestamp>,
    /// Set after a backward clock jump. Until the first value, a monotonic time, each sweep makes the deliveries that
    /// the jump has delayed due again. The second value is the latest due time that the jump can have caused.
    recheck: Option<(Timestamp, Timestamp)>,
}

impl ClockWatch {
    /// Records the time of a dispatch cycle. Returns `Some` if the cycle must correct due times after a backward clock
    /// jump: when it detects the jump, and at the sweeps that follow. The pair is the time from which the clock went
    /// back (only if this cycle detected the jump) and the latest due time to correct.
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
