//! Clocks: what is due when the wall clock was set, and which clock leases are measured by.
//!
//! # What is due
//!
//! An event without a delay is due, whatever the time at which it was stored. Each sweep looks at
//! the newest event: one that was stored later than now shows that the clock went back, or that its
//! publisher's was ahead. Then the times of all such are brought forward, in one transaction. The
//! first sweep of a session looks at everything that is due later, because the clock may have gone
//! back while nobody worked. Who sees the clock go back also brings forward everything that was due
//! before, and retries. What was delayed and not due yet stays delayed, by the clock as it is.
//!
//! Rows in hand keep their times, which are part of their leases: those that a session holds, and
//! the followers of keys that one works on. What is handed back was due, so it is due at once;
//! followers are found by looking again for a while, and so is what a transaction commits that was
//! open when the clock was set.
//!
//! # Leases
//!
//! They are measured by a clock that only passes and that all processes of a machine share. It
//! begins anew when the machine starts, and a copy of the file on another machine meets another
//! one. So the file says by whose clock its sessions are measured, and the first session that is
//! opened by another ends all that are there: none of them lives. But containers of one machine may
//! each have a name of their own for its clock: whose file is locked (`lease/liveness_lock`) does live.
//! Outside Linux, the clocks of two processes can differ, which `lease/overdue` allows for.

use std::time::{Duration, Instant};

use relaybus::store::TurnRequest;
use relaybus::{Result, clock::Timestamp};
use sqlx::Row;

use super::args::Binds;
use super::connection::call::rows;
use super::inner::Inner;
use crate::background::passed_since;

/// A clock that is set back by no more than this is left alone: what waits for it is
/// due by itself soon.
const SMALL_STEP: Duration = Duration::from_secs(1);

/// How long a session keeps checking after the clock went back, or after it last found a late delivery.
const LOOK_AGAIN: Duration = Duration::from_secs(600);

/// What a session has seen of the wall clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Seen {
    /// The time of the last sweep, and before that of its opening.
    last: Timestamp,
    has_swept: bool,
    /// When the event was stored that was the newest then.
    newest: Option<Timestamp>,
    /// Until when it looks at everything that is due later, in steady time.
    look_until: Option<Timestamp>,
    /// When the clock last went back: the number of the newest event, and the time before the jump.
    jump: (i64, Timestamp),
}

impl Seen {
    pub(super) fn new(now: Timestamp) -> Self {
        Self {
            last: now,
            has_swept: false,
            newest: None,
            look_until: None,
            jump: (0, now),
        }
    }
}

impl Inner {
    /// Brings forward what waits for a clock that was set back. `newest` is the time and the number
    /// of the newest event; what is stored while the turn waits for a lock, since `began`, is later than its
    /// time by any clock.
    pub(super) async fn follow_the_clock(
        &self,
        clock: &mut Seen,
        request: &TurnRequest<'_>,
        newest: Option<(Timestamp, i64)>,
        began: Instant,
    ) -> Result<()> {
        let now = request.now;
        let soon = now.after(passed_since(began)).after(SMALL_STEP);
        let seen = *clock;
        let (newest, newest_seq) = newest.unzip();
        let jump = if seen.last > soon {
            (newest_seq.unwrap_or(0), seen.last)
        } else {
            seen.jump
        };
        *clock = Seen {
            last: now,
            has_swept: true,
            newest,
            jump,
            ..seen
        };
        // The same event tells nothing new, however long it stays the newest.
        let latest = newest
            .filter(|_| newest != seen.newest)
            .map_or(seen.last, |newest| newest.max(seen.last));
        let looks_again = seen.look_until.is_some_and(|until| request.steady < until);
        let went_back = latest > soon;
        if !seen.has_swept || went_back || looks_again {
            let binds = |from: Timestamp| {
                Binds::default()
                    .with("now", from.as_micros())
                    .with("was_due", seen.last.as_micros())
                    .with("retries", went_back)
                    .with("jump_seq", jump.0)
                    .with("jump_time", jump.1.as_micros())
            };
            let late = self.read(&self.sql.fixed.late, binds(soon)).await?;
            let flag = |column: usize| {
                let row = rows(&late).first();
                self.column(row.map_or(Ok(false), |row| row.try_get::<bool, _>(column)))
            };
            let (is_late, has_late_followers) = (flag(0)?, flag(1)?);
            if went_back || is_late || has_late_followers {
                clock.look_until = Some(request.steady.after(LOOK_AGAIN));
            }
            if is_late {
                let text = &self.sql.fixed.bring_forward;
                self.write_one("follow the clock", text, binds(now)).await?;
            }
        }
        Ok(())
    }
}
