//! Repairs due times when the wall clock jumps back, and explains which clock measures leases.
//!
//! # Due times
//!
//! After the clock jumps back, deliveries that should run now have due times in the future. A sweep suspects a jump if
//! the newest event's timestamp is in the future, which also happens if the publisher's clock was ahead. It then makes
//! the deliveries of all events without a delay due now, in one transaction. A session's first sweep always looks for
//! such deliveries, because the clock may have jumped while no worker was running.
//!
//! A sweep also detects a jump if the session's previous clock reading is in the future. After either sign of a jump,
//! the sweep makes all scheduled retries due now too. If the session was running during the jump, the sweep does the
//! same for all deliveries that were already due before the jump. A delayed delivery that was not due yet keeps its due
//! time.
//!
//! Claimed deliveries and the followers of a claimed head keep their due times, because their worker finds their rows
//! by due time when it records the results. A released delivery becomes due immediately. After a jump, the session
//! repeats the check for a while. That finds those followers, and the events of transactions that were open during the
//! jump.
//!
//! # Leases
//!
//! Leases are measured by a monotonic clock that all processes of a machine share. That clock restarts at boot, and
//! differs on another machine to which the file is copied. The file therefore records which clock its sessions use, and
//! the first session that opens with a different clock expires the existing ones. Sessions whose liveness lock is held
//! are spared, because containers on one machine may identify the same clock differently. Outside Linux, each process
//! can have its own clock: see `lease/overdue`.

use std::time::{Duration, Instant};

use relaybus::store::TurnRequest;
use relaybus::{Result, clock::Timestamp};

use crate::background::elapsed_since;
use crate::sqlite::dispatch::Sessions;
use crate::sqlite::encoding::args::Binds;

/// A backward clock jump up to this size is ignored, because the affected deliveries become due soon anyway.
const JUMP_TOLERANCE: Duration = Duration::from_secs(1);

/// How long a session keeps checking for deliveries that a backward clock jump has delayed. The period starts at the
/// jump, and restarts whenever a check finds such a delivery.
const RECHECK_PERIOD: Duration = Duration::from_secs(600);

/// A session's past observations of the wall clock, with which it detects a backward jump.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockWatch {
    /// The wall-clock time of the last sweep or, before the first sweep, of the session's opening.
    last: Timestamp,
    has_swept: bool,
    /// The timestamp of the event that was the newest at the last sweep.
    newest: Option<Timestamp>,
    /// The monotonic time until which every sweep checks for deliveries whose due time is in the future only because
    /// the wall clock jumped back.
    recheck_until: Option<Timestamp>,
    /// Identifies the deliveries that were already due before the last backward jump, so that later sweeps can still
    /// make them due. Holds the newest event's sequence number when the jump was detected, and the session's last
    /// wall-clock reading before the jump.
    jump: (i64, Timestamp),
}

impl ClockWatch {
    pub(crate) fn new(now: Timestamp) -> Self {
        Self {
            last: now,
            has_swept: false,
            newest: None,
            recheck_until: None,
            jump: (0, now),
        }
    }
}

impl Sessions {
    /// Detects a backward jump of the wall clock, and makes the deliveries that it delayed due now.
    ///
    /// `newest` is the timestamp and the sequence number of the newest event. `began` is when the dispatch cycle
    /// started. An event that was stored during the cycle is newer than `request.now`, but is no sign of a jump.
    /// Timestamps are therefore compared with `request.now` plus the time since `began`.
    pub(crate) async fn handle_clock_jump(
        &self,
        clock: &mut ClockWatch,
        request: &TurnRequest<'_>,
        newest: Option<(Timestamp, i64)>,
        began: Instant,
    ) -> Result<()> {
        let now = request.now;
        let soon = now.after(elapsed_since(began)).after(JUMP_TOLERANCE);
        let previous = *clock;
        let (newest, newest_seq) = newest.unzip();
        let jump = if previous.last > soon {
            (newest_seq.unwrap_or(0), previous.last)
        } else {
            previous.jump
        };
        *clock = ClockWatch {
            last: now,
            has_swept: true,
            newest,
            jump,
            ..previous
        };
        // A future timestamp on the newest event suggests that the clock jumped back. Ignore the timestamp if the
        // previous sweep has already seen it. Otherwise one event would be taken for a new jump at every sweep.
        let latest = newest
            .filter(|_| newest != previous.newest)
            .map_or(previous.last, |newest| newest.max(previous.last));
        let rechecks = previous
            .recheck_until
            .is_some_and(|until| request.monotonic < until);
        let went_back = latest > soon;
        if !previous.has_swept || went_back || rechecks {
            let binds = |from: Timestamp| {
                Binds::default()
                    .with("now", from.as_micros())
                    .with("was_due", previous.last.as_micros())
                    .with("retries", went_back)
                    .with("jump_seq", jump.0)
                    .with("jump_time", jump.1.as_micros())
            };
            let late = (self.db.connections).read_as(&self.db.sql.fixed.late, binds(soon));
            let (is_late, has_late_followers): (bool, bool) = late.await?.pop().unwrap_or_default();
            if went_back || is_late || has_late_followers {
                clock.recheck_until = Some(request.monotonic.after(RECHECK_PERIOD));
            }
            if is_late {
                let text = &self.db.sql.fixed.bring_forward;
                self.db
                    .connections
                    .write_one("follow the clock", text, binds(now))
                    .await?;
            }
        }
        Ok(())
    }
}
