//! The statements that read, acquire and release lanes. `lanes/sharing` decides which lanes a session should own.
//!
//! The lane owners of each handler are stored in one row, with one byte per lane. The byte is the number of the
//! owning session, or 0 if the lane is free. A statement about one handler's lanes therefore locks one row.
//!
//! # Rules
//!
//! - Every statement about lanes first locks the session's own row and advances its statement number. If the row no
//!   longer exists, the statement does nothing.
//! - Acquiring changes only free lanes, and releasing changes only the session's own lanes. Both compute the new
//!   bytes from the locked row.
//! - After a lost response, the session runs a numbered statement and then rereads which lanes it owns. Lanes that
//!   it was releasing remain marked for release.
//! - The lock order is the session's own row, then handlers by number, then deliveries. A transaction that has
//!   locked a handler's row never waits for a session's row.

use std::sync::PoisonError;
use std::time::Duration;

use relaybus::{Error, Result, clock::Timestamp};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::session::{PostgresSession, busy_lanes};
use crate::lanes::Mask;
use crate::lanes::ended_sessions::Other;
use crate::lanes::sharing::Seen;
use crate::postgres::args::{Binds, Time, clock_number};
use crate::postgres::decode::first_or_default;
use crate::postgres::error::store_error;
use crate::postgres::inner::Inner;
use crate::postgres::marks::{Marks, NO_MARK};

const SHARING: &str = "distribute lanes among the workers";
impl Inner {
    /// Reads what is owned, free and shared, and who has ended; hands back what is too much, takes
    /// what is missing. The keys of those whose sign of life is missing.
    pub(crate) async fn share_lanes(
        &self,
        session: &mut PostgresSession,
        now: Timestamp,
        steady: Timestamp,
        may_take: bool,
    ) -> Result<Vec<i64>> {
        if session.unsure || self.must_sign(session) {
            self.sign(session, session.wants).await?;
        }
        let (seen, silent) = self.see_lanes(session, now, steady).await?;
        session.unsure = false;
        let (mut missing, mut wants) = (Vec::new(), false);
        for (place, seen) in seen {
            let (own, held) = (&mut session.handlers[place], &session.held);
            let decision = own
                .lanes
                .look(&seen, || busy_lanes(held, own.id))
                .taking_if(may_take);
            if decision.has_new {
                session.search.begin_anew(place);
            }
            if decision.take > 0 {
                missing.push((own.id, decision.take));
            }
            wants |= decision.wants;
        }
        self.hand_back(session).await?;
        if !missing.is_empty() {
            self.take(session, &missing).await?;
        }
        // A session that was only opened gets nothing for it: it may never come.
        if wants != session.wants && session.has_turned {
            self.sign(session, wants).await?;
            if session.unsure {
                // It was halted after it had read its lanes: they may be others' by now.
                return Err(self.refused(session).await);
            }
        }
        Ok(silent)
    }

    async fn see_lanes(
        &self,
        session: &mut PostgresSession,
        now: Timestamp,
        steady: Timestamp,
    ) -> Result<(Vec<(usize, Seen)>, Vec<i64>)> {
        let failed = |error| store_error(SHARING, error);
        let ended: Vec<&str> = session
            .ended
            .iter()
            .map(|other| other.owner.as_str())
            .collect();
        let mark: Timestamp = session.marks.as_ref().map_or(NO_MARK, Marks::sessions);
        let binds = Binds::default()
            .bind("owner", session.owner.as_str())
            .bind("ended", ended)
            .bind("sessions_mark", Time::from(mark))
            .bind("earlier_xid", session.horizon.due_check());
        let rows = session.ask(SHARING, &self.sql.shares, binds).await?;
        let first = rows.first().ok_or(Error::SessionLost)?;
        let horizon: Option<[i64; 2]> = first.try_get("horizon").map_err(failed)?;
        if let Some([next_id, held_back]) = horizon {
            session.horizon.saw(next_id, held_back == 1);
        }
        self.learn_pauses(session, first).await.map_err(failed)?;
        let (mut seen, mut silent, mut others, mut open_for) =
            (Vec::new(), Vec::new(), Vec::new(), None);
        for row in &rows {
            session.told = Some(
                row.try_get_unchecked::<Time, _>(6)
                    .map(Timestamp::from)
                    .map_err(failed)?,
            );
            silent = row.try_get_unchecked(10).map_err(failed)?;
            others.extend(others_of(row, 11).map_err(failed)?);
            let hidden: bool = row.try_get_unchecked(9).map_err(failed)?;
            let age: Option<f64> = row.try_get_unchecked(8).map_err(failed)?;
            open_for = (!hidden)
                .then(|| Duration::try_from_secs_f64(age.unwrap_or(0.0)).unwrap_or_default());
            let Some(id) = row.try_get_unchecked::<Option<i16>, _>(0).map_err(failed)? else {
                continue;
            };
            let name: &str = row.try_get_unchecked(7).map_err(failed)?;
            let place = session.place_of_number(id);
            let is_it = |place: &usize| session.handlers[*place].name.as_str() == name;
            if let Some(place) = place.filter(is_it) {
                seen.push((place, read_lanes(row, session).map_err(failed)?));
            }
        }
        if seen.len() < session.handlers.len() {
            // Somebody emptied or restored the tables: the numbers are others now.
            self.forget_handlers();
            return Err(Error::SessionLost);
        }
        session.ended = self.ended_of(&others, steady);
        session.search.look_back_to(now, open_for);
        Ok((seen, silent))
    }

    /// Those of the others whose lease has ended.
    pub(crate) fn ended_of(&self, others: &[Other], steady: Timestamp) -> Vec<Other> {
        let mut sightings = self
            .sightings
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        sightings.look(
            others,
            clock_number().into(),
            steady.as_micros(),
            self.builder.margin,
        )
    }

    /// Hands back the leaving lanes in which nothing is in hand. Not while the session's row may
    /// list what it does not know.
    async fn hand_back(&self, session: &mut PostgresSession) -> Result<()> {
        if session.dirty {
            return Ok(());
        }
        let (mut ids, mut masks) = (Vec::new(), Vec::new());
        for own in &session.handlers {
            let idle = own.lanes.idle_leaving(|| busy_lanes(&session.held, own.id));
            if !idle.is_empty() {
                ids.push(own.id);
                masks.push(idle);
            }
        }
        if ids.is_empty() {
            return Ok(());
        }
        let turn = session.next_turn();
        let lanes: Vec<&[u8]> = masks.iter().map(Mask::bytes).collect();
        let binds = Binds::default()
            .bind("owner", session.owner.as_str())
            .bind("turn", turn)
            .bind("handlers", ids.as_slice())
            .bind("masks", lanes);
        session.unsure = true;
        let rows = session.ask(SHARING, &self.sql.hand_back, binds).await?;
        session.unsure = false;
        if !has_number(&rows)? {
            return Err(self.refused(session).await);
        }
        for (id, mask) in ids.into_iter().zip(masks) {
            if let Some(place) = session.place_of_number(id) {
                session.handlers[place].lanes.handed_back(mask);
            }
        }
        Ok(())
    }

    async fn take(&self, session: &mut PostgresSession, wanted: &[(i16, usize)]) -> Result<()> {
        let failed = |error| store_error(SHARING, error);
        let turn = session.next_turn();
        let ids: Vec<i16> = wanted.iter().map(|(id, _)| *id).collect();
        let counts: Vec<i32> = wanted
            .iter()
            .map(|(_, count)| i32::try_from(*count).unwrap_or(0))
            .collect();
        let binds = Binds::default()
            .bind("owner", session.owner.as_str())
            .bind("turn", turn)
            .bind("handlers", ids)
            .bind("counts", counts);
        session.unsure = true;
        let rows = session.ask(SHARING, &self.sql.take, binds).await?;
        session.unsure = false;
        if !has_number(&rows)? {
            return Err(self.refused(session).await);
        }
        for row in &rows {
            let Some(id) = row.try_get_unchecked::<Option<i16>, _>(1).map_err(failed)? else {
                continue;
            };
            let owners: &[u8] = row.try_get_unchecked(2).map_err(failed)?;
            if let Some(place) = session.place_of_number(id) {
                let mine = Mask::owned(owners, session.no);
                session.handlers[place].lanes.took(mine);
                session.search.begin_anew(place);
            }
        }
        Ok(())
    }
}

/// The lanes of a handler as a row tells of them.
fn read_lanes(row: &PgRow, session: &PostgresSession) -> std::result::Result<Seen, sqlx::Error> {
    let owners: &[u8] = row.try_get_unchecked(1)?;
    let (workers, wanting): (i64, i64) = (row.try_get_unchecked(4)?, row.try_get_unchecked(5)?);
    Ok(Seen {
        mine: Mask::owned(owners, session.no),
        free: owners.iter().filter(|&&owner| owner == 0).count(),
        epoch: row.try_get_unchecked(2)?,
        workers: usize::try_from(workers)
            .unwrap_or(0)
            .max(session.siblings + 1),
        wanting: usize::try_from(wanting).unwrap_or(0),
    })
}

/// The other sessions as a row tells of them, from this column on.
pub(crate) fn others_of(row: &PgRow, first: usize) -> std::result::Result<Vec<Other>, sqlx::Error> {
    let owners: Option<Vec<String>> = row.try_get_unchecked(first)?;
    let Some(owners) = owners else {
        return Ok(Vec::new());
    };
    let ends: Vec<i64> = row.try_get_unchecked(first + 1)?;
    let leases: Vec<i64> = row.try_get_unchecked(first + 2)?;
    let clocks: Vec<i64> = row.try_get_unchecked(first + 3)?;
    let all = owners
        .into_iter()
        .zip(ends)
        .zip(leases.into_iter().zip(clocks));
    Ok(all
        .map(|((owner, ends), (lease, clock))| Other {
            owner,
            ends,
            lease,
            clock,
        })
        .collect())
}

/// Whether the session's row was there with a lower number.
fn has_number(rows: &[PgRow]) -> Result<bool> {
    Ok(first_or_default::<Option<i16>>(SHARING, rows, 0)?.is_some())
}
