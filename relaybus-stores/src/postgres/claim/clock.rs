//! Handles clock jumps, so that a jump never delays a delivery that is due.
//!
//! Due times use the server's clock. An event without a delay is stamped with the time of the statement that stores
//! it, so it is due when it commits, regardless of the publisher's clock. Each worker reads the server's time with
//! every sweep. That leaves jumps of the server's own clock:
//!
//! - *The clock jumps forward.* Events stored after the jump appear to be in the future until the worker's next
//!   sweep.
//! - *The clock jumps back.* Deliveries stored before the jump are now due in the future. The worker notices that
//!   its time went backwards or, when it opens its session, that an event was stored later than the current time.
//!   It then moves due times earlier in its own lanes, for events without a delay, for deliveries that it has
//!   already seen as due, and for retries. No other worker claims from those lanes, so no running delivery is
//!   modified. The worker's own in-flight deliveries keep their due time, which is part of their lease, and become
//!   due immediately if they are released.
//! - *The session was taken over, or its statement arrives late.* The lanes in the statement may now belong to
//!   another worker that is running their deliveries. The statement therefore locks the session's row and checks
//!   its statement number.
//! - *A transaction was open during the jump*, or *the worker later receives lanes* that their previous owner had
//!   not adjusted. To cover these cases, each sweep repeats the check for a while.
//!
//! Delayed deliveries that were not yet due keep their due time, which is now measured on the new clock.

use std::time::Duration;

use relaybus::store::TurnRequest;
use relaybus::{Result, clock::Timestamp};

use crate::postgres::encoding::args::{Binds, Time};
use crate::postgres::encoding::decode::first_or_default;
use crate::postgres::error::TURN;
use crate::postgres::error::store_error;
use crate::postgres::inner::Inner;
use crate::postgres::lease::session::PostgresSession;

/// If the clock jumped back by no more than this, scheduled retries keep their due times.
const JUMP_TOLERANCE: Duration = Duration::from_secs(1);
/// How long after a backward jump each sweep repeats the adjustment. Transactions are assumed to end within this time.
const RECHECK_PERIOD: Duration = Duration::from_secs(600);
/// Deliveries stored between the last dispatch cycle and a backward jump are assumed to be stamped at most this much
/// later than that cycle.
const SINCE_THE_LAST_TURN: Duration = Duration::from_secs(60);
/// The most keyed, and the most unkeyed, deliveries per handler that one statement makes due. It exceeds any claim's
/// size.
const MAX_ROWS: i32 = 5_000;

/// A session's observations of the server's clock, from which it detects backward jumps.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClockWatch {
    /// The time of the last dispatch cycle, or of the session's opening before the first cycle.
    last: Option<Timestamp>,
    /// The storage time of the newest event, if it was in the future when the session opened. The first cycle clears
    /// it.
    newest: Option<Timestamp>,
    /// Set after a backward jump: the monotonic time until which sweeps repeat the adjustment, and the latest due time
    /// that they adjust.
    recheck: Option<(Timestamp, Timestamp)>,
}

impl ClockWatch {
    pub(crate) fn new(now: Timestamp, newest: Option<Timestamp>) -> Self {
        Self {
            last: Some(now),
            newest,
            recheck: None,
        }
    }
}

impl Inner {
    /// Detects a backward clock jump, and makes the deliveries in the session's lanes that it has delayed due
    /// immediately.
    pub(crate) async fn handle_clock_jump(
        &self,
        session: &mut PostgresSession,
        request: &TurnRequest<'_>,
    ) -> Result<()> {
        let now = request.now;
        let seen = session.clock;
        (session.clock.last, session.clock.newest) = (Some(now), None);
        let last = seen.last.unwrap_or(now);
        let went_back = Some(seen.newest.map_or(last, |newest| newest.max(last)))
            .filter(|latest| *latest > now);
        if let Some(latest) = went_back {
            session.clock.recheck = Some((
                request.steady.after(RECHECK_PERIOD),
                latest.after(SINCE_THE_LAST_TURN),
            ));
        }
        let Some((until, latest)) = session.clock.recheck else {
            return Ok(());
        };
        if until < request.steady || latest < now {
            session.clock.recheck = None;
            return Ok(());
        }
        if went_back.is_none() && !request.sweep {
            return Ok(());
        }
        let retries = went_back.is_some_and(|latest| latest > now.after(JUMP_TOLERANCE));
        let number = session.next_statement_number();
        let (mut handlers, mut masks) = (Vec::new(), Vec::new());
        for own in session.handlers.iter() {
            let lanes = own.lanes.active();
            if !lanes.is_empty() {
                handlers.push(own.id);
                masks.push(lanes.bytes());
            }
        }
        let binds = Binds::default()
            .bind("owner", session.owner.as_str())
            .bind("turn", number)
            .bind("handlers", handlers)
            .bind("masks", masks)
            .bind("now", Time::from(now))
            .bind(
                "in_hand",
                session.held.keys().copied().collect::<Vec<i64>>(),
            )
            .bind("retries", retries)
            .bind(
                "latest",
                if retries {
                    Time::MAX
                } else {
                    Time::from(latest)
                },
            )
            .bind("rows", MAX_ROWS)
            .bind("was_due", Time::from(last));
        let rows = session.query(TURN, &self.sql.bring_forward, binds).await?;
        let moved: i64 = first_or_default(TURN, &rows, 0)?;
        if moved >= i64::from(MAX_ROWS) {
            // More rows may remain. Restore the earlier observations, so that the next cycle detects the jump again.
            (session.clock.last, session.clock.newest) = (seen.last, seen.newest);
        }
        Ok(())
    }

    /// Returns the storage time of the newest event if it is later than `now`, which shows that the clock has jumped
    /// back.
    pub(crate) async fn stored_later(
        &self,
        session: &mut PostgresSession,
        now: Timestamp,
    ) -> Result<Option<Timestamp>> {
        const CHECKING: &str = "check the events for a clock jump";
        let connection = &mut session.connection;
        let newest = Binds::default().bind("now", Time::from(now));
        // The BRIN index on `created_at` supports only bitmap scans, which are disabled on this connection.
        let result = async {
            connection
                .run("BEGIN; SET LOCAL enable_bitmapscan = on")
                .await?;
            let rows = connection.rows(&self.sql.newest, newest).await?;
            connection.run("COMMIT").await.map(|()| rows)
        };
        let result = result.await;
        if result.is_err() {
            // Closing the connection rolls back the open transaction.
            session.connection.disconnect();
        }
        let rows = result.map_err(|error| store_error(CHECKING, error))?;
        let newest: Option<Time> = first_or_default(CHECKING, &rows, 0)?;
        Ok(newest.map(Timestamp::from))
    }
}
