//! Creates, updates and drops a session's low-water marks. While an old snapshot keeps vacuum from removing completed
//! deliveries, scans start at these marks to skip the dead index entries. The query that computes the marks is called
//! the *survey*, and the module `low_water_marks` documents their invariant.
//!
//! Beside many blocked keys, the session runs the survey too, but uses only its report of changes (rule 9 of `scanner`).
//!
//! These still get slower as the tables grow: a worker's first claim of a key; claims of keys with retried or backfilled deliveries;
//! claims beside a delivery that stays due; and polls of a scheduled handler with a backlog, or of a worker that stands by.

use std::sync::MutexGuard;

use relaybus::__private::Escaped;
use relaybus::clock::Timestamp;
use relaybus::store::TurnRequest;
use sqlx::postgres::PgRow;

use crate::background::lock;
use crate::postgres::dispatch::Sessions;
use crate::postgres::dispatch::lease::session::PostgresSession;
use crate::postgres::dispatch::scan::key_marks::KeyMarks;
use crate::postgres::dispatch::scan::low_water_marks::{FULL_EVERY, LowWaterMarks};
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
        let is_held_back: bool = session.vacuum.horizon.is_held_back;
        let handlers: Vec<usize> = match is_held_back {
            true => (0..session.handlers.len()).collect(),
            false => session.scanner.skipping(),
        };
        let (own, other) = match is_held_back {
            true => (&session.vacuum.marks, &session.vacuum.watch),
            false => (&session.vacuum.watch, &session.vacuum.marks),
        };
        let is_due = request.sweep || own.as_ref().is_none_or(|own| own.are_stale(request.now));
        if are_doubtful || handlers.is_empty() || session.vacuum.horizon.is_backing_off() {
            return self.drop_marks(session);
        }
        if other.is_some() {
            self.drop_marks(session);
        }
        if is_due && let Err(error) = self.survey(session, handlers, request.now).await {
            tracing::warn!(error = %Escaped(&error), "could not skip the blocked deliveries, or the completed deliveries that vacuum cannot remove yet: claims are slower until the next attempt");
            session.vacuum.horizon.back_off();
            self.drop_marks(session);
        }
    }

    async fn survey(
        &self,
        session: &mut PostgresSession,
        handlers: Vec<usize>,
        now: Timestamp,
    ) -> sqlx::Result<()> {
        let ids = Vec::from_iter(handlers.iter().map(|&index| session.handlers[index].id));
        let is_held_back: bool = session.vacuum.horizon.is_held_back;
        let (marks, full_every) = match is_held_back {
            true => (&mut session.vacuum.marks, FULL_EVERY),
            false => (&mut session.vacuum.watch, session.scanner.reread_interval()),
        };
        let marks: &mut LowWaterMarks = marks.get_or_insert_default();
        let binds: Binds = marks.survey(Some(ids), now, full_every);
        let rows: Vec<PgRow> = session.connection.rows(&self.db.sql.survey, binds).await?;
        *marks = marks.after(rows.first().ok_or(sqlx::Error::RowNotFound)?, now)?;
        for index in handlers {
            let mark = marks.of(session.handlers[index].id);
            match is_held_back {
                true => session.scanner.set_mark(index, mark),
                false => session.scanner.watch(index, mark.map(|mark| mark.changed)),
            }
        }
        if is_held_back {
            session.vacuum.key_marks.keep_for(&marks.server);
            self.count_marks().get_or_insert_default();
        }
        Ok(())
    }

    pub(crate) fn drop_marks(&self, session: &mut PostgresSession) {
        if session.vacuum.watch.take().is_some() {
            (0..session.handlers.len()).for_each(|index| session.scanner.watch(index, None));
        }
        if session.vacuum.marks.take().is_some() {
            session.vacuum.key_marks = KeyMarks::default();
            (0..session.handlers.len()).for_each(|index| session.scanner.set_mark(index, None));
            *self.count_marks() = None;
        }
    }

    /// The store-wide low-water marks, which speed up the admin query that counts each handler's deliveries. They are
    /// `None` unless a session has marks.
    pub(crate) fn count_marks(&self) -> MutexGuard<'_, Option<LowWaterMarks>> {
        lock(&self.marks)
    }
}
