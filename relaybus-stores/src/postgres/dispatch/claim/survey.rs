//! Creates, updates and drops a session's low-water marks. While an old snapshot keeps vacuum from removing completed
//! deliveries, scans start at these marks to skip the dead index entries. The query that computes the marks is called
//! the *survey*, and the module `low_water_marks` documents their invariant.
//!
//! These still get slower as the tables grow: a worker's first claim of a key; claims of keys with retried or backfilled deliveries;
//! claims beside a delivery that stays due; and polls of a scheduled handler with a backlog, or of a worker that stands by.

use std::sync::{MutexGuard, PoisonError};

use relaybus::__private::Escaped;
use relaybus::clock::Timestamp;
use relaybus::store::TurnRequest;
use sqlx::postgres::PgRow;

use crate::postgres::dispatch::Sessions;
use crate::postgres::dispatch::lease::session::PostgresSession;
use crate::postgres::dispatch::scan::key_marks::KeyMarks;
use crate::postgres::dispatch::scan::low_water_marks::LowWaterMarks;
use crate::postgres::encoding::args::Binds;

impl Sessions {
    /// While an old snapshot keeps vacuum from removing completed deliveries, recomputes the low-water marks that let
    /// scans skip them, at every sweep and whenever the marks are stale. Otherwise drops the marks. An error is only
    /// logged, because it must not keep the dispatch cycle from renewing the lease.
    pub(super) async fn update_marks(
        &self,
        session: &mut PostgresSession,
        request: &TurnRequest<'_>,
    ) {
        // Drop the low-water marks in two cases, in which they could hide pending deliveries:
        // - The outcome of a claim is unknown. Sweeps must then find that claim's keys again, but while marks are set,
        //   sweeps skip the keyed deliveries that they have already seen.
        // - The connection is new. A server crash or failover may have undone completions, so that deliveries before
        //   the marks are pending again.
        let are_doubtful: bool =
            std::mem::take(&mut session.connection.is_new) || session.in_flight.uncertain;
        if are_doubtful || !session.vacuum.horizon.is_held_back {
            return self.drop_marks(session);
        }
        let is_stale = |marks: &LowWaterMarks| marks.are_stale(request.now);
        if (request.sweep || session.vacuum.marks.as_ref().is_none_or(is_stale))
            && let Err(error) = self.survey(session, request.now).await
        {
            tracing::warn!(error = %Escaped(&error), "could not skip the completed deliveries that vacuum cannot remove yet: claims are slower until the next attempt");
            session.vacuum.horizon.back_off();
            self.drop_marks(session);
        }
    }

    async fn survey(&self, session: &mut PostgresSession, now: Timestamp) -> sqlx::Result<()> {
        let ids: Vec<i16> = session.handlers.iter().map(|own| own.id).collect();
        let marks: &mut LowWaterMarks = session.vacuum.marks.get_or_insert_default();
        let binds: Binds = marks.survey(Some(ids), now);
        let rows: Vec<PgRow> = session.connection.rows(&self.db.sql.survey, binds).await?;
        *marks = marks.after(rows.first().ok_or(sqlx::Error::RowNotFound)?, now)?;
        session.vacuum.key_marks.keep_for(&marks.server);
        for (index, own) in session.handlers.iter().enumerate() {
            session.scanner.set_mark(index, marks.of(own.id));
        }
        self.count_marks().get_or_insert_default();
        Ok(())
    }

    pub(crate) fn drop_marks(&self, session: &mut PostgresSession) {
        if session.vacuum.marks.take().is_some() {
            session.vacuum.key_marks = KeyMarks::default();
            (0..session.handlers.len()).for_each(|index| session.scanner.set_mark(index, None));
            *self.count_marks() = None;
        }
    }

    /// The store-wide low-water marks, which speed up the admin query that counts each handler's deliveries. They are
    /// `None` unless a session has marks.
    pub(crate) fn count_marks(&self) -> MutexGuard<'_, Option<LowWaterMarks>> {
        self.marks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
