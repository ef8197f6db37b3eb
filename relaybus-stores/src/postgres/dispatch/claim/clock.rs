//! Handles jumps of the database server's clock, so that a jump never delays a delivery that is due.
//!
//! Due times use the server's clock. An event without a delay is stamped with the time of the statement that stores
//! it, so it is due when it commits, regardless of the publisher's clock. Each worker reads the server's time with
//! every sweep. That leaves jumps of the server's own clock:
//!
//! - *The clock jumps forward.* Events stored after the jump appear to be in the future until the worker's next
//!   sweep.
//! - *The clock jumps back.* Deliveries stored before the jump are now due in the future. The worker notices that its
//!   time went backwards or, when it opens its session, that an event was stored later than the current time. It then
//!   makes three kinds of delivery in its own lanes due again: those of events without a delay, those that were due
//!   before the jump, and retries. No other worker claims from those lanes, so no running delivery is modified. The
//!   worker's own in-flight deliveries keep their due time, because it is used to find their rows. They become due
//!   immediately if they are released.
//! - *The session was taken over, or its statement arrives late.* The lanes in the statement may now belong to another
//!   worker that is running their deliveries. The statement therefore locks the session's row, and changes nothing if
//!   that row is gone or a newer statement has written it.
//! - *A transaction was open during the jump*, or *the worker later receives lanes* that their previous owner had
//!   not adjusted. To cover these cases, each sweep repeats the check for a while.
//!
//! Delayed deliveries that were not yet due keep their due time, which is now measured on the new clock.

use std::time::Duration;

use relaybus::Error;
use relaybus::clock::Timestamp;
use relaybus::{Result, store::TurnRequest};
use sqlx::Row;

use crate::postgres::dispatch::Sessions;
use crate::postgres::dispatch::lease::session::PostgresSession;
use crate::postgres::encoding::args::{Binds, Time};
use crate::postgres::encoding::decode::first_or_default;
use crate::postgres::error::{TURN, store_error};

/// When the server's clock jumps back by more than this, scheduled retries are made due immediately. After a smaller
/// jump they keep their due times.
const JUMP_TOLERANCE: Duration = Duration::from_secs(1);
/// A backward clock jump moves due deliveries into the future. One statement makes at most this many keyed, and this
/// many unkeyed, deliveries of each handler due again, which is more than any claim takes.
const MAX_ROWS: i32 = 5_000;

impl Sessions {
    /// Detects that the server's clock has jumped back. Deliveries in the session's lanes whose due time is in the
    /// future only because of that jump are then made due immediately.
    pub(crate) async fn handle_clock_jump(
        &self,
        session: &mut PostgresSession,
        request: &TurnRequest<'_>,
    ) -> Result<()> {
        let now = request.now;
        let seen = session.clock;
        let Some((went_back, latest)) = session.clock.observe(request) else {
            return Ok(());
        };
        let retries = went_back.is_some_and(|latest| latest > now.after(JUMP_TOLERANCE));
        let number = session.row.next_statement_number();
        let (mut handlers, mut masks) = (Vec::new(), Vec::new());
        for own in session.handlers.iter() {
            let lanes = own.lanes.active();
            if !lanes.is_empty() {
                handlers.push(own.id);
                masks.push(lanes.bytes());
            }
        }
        let in_flight = session.in_flight.held.keys().copied();
        let binds = session
            .binds()
            .bind("turn", number)
            .bind("handlers", handlers)
            .bind("masks", masks)
            .bind("now", Time::from(now))
            .bind("in_hand", Vec::from_iter(in_flight))
            .bind("retries", retries)
            .bind("latest", if retries { Time::MAX } else { latest.into() })
            .bind("rows", MAX_ROWS)
            .bind("was_due", Time::from(seen.last.unwrap_or(now)));
        let rows = session
            .query(TURN, &self.db.sql.bring_forward, binds)
            .await?;
        let moved: i64 = first_or_default(TURN, &rows, 0)?;
        if moved >= i64::from(MAX_ROWS) {
            // The statement reached its row limit, so the clock jump may have delayed more deliveries. Restore the
            // clock readings from before this cycle, so that the next cycle detects the jump again.
            (session.clock.last, session.clock.newest) = (seen.last, seen.newest);
        }
        Ok(())
    }

    /// Reads the server's current time, rather than the start time of a transaction.
    pub(crate) async fn server_time(&self) -> Result<Timestamp> {
        const READING: &str = "read the server's clock";
        let rows = self
            .db
            .connections
            .fetch(READING, &self.db.sql.clock, Binds::default())
            .await?;
        let row = rows
            .first()
            .ok_or_else(|| Error::store("the server did not return its current time", None))?;
        row.try_get_unchecked::<Time, _>(0)
            .map(Timestamp::from)
            .map_err(|error| store_error(READING, error))
    }
}
