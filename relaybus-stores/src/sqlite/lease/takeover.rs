//! Taking over what dead sessions held; the steps are told in the module above.

use std::time::{Duration, Instant};

use relaybus::store::{AfterCrash, TurnRequest};
use relaybus::{Result, clock::Timestamp, registry::HandlerId};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use super::free::{Freeing, HeldRow};
use super::session::SqliteSession;
use crate::machine::IS_LINUX;
use crate::sqlite::args::Binds;
use crate::sqlite::claim::paused;
use crate::sqlite::connection::call::rows;
use crate::sqlite::inner::Inner;
use crate::sqlite::rate_limits::rate_limit;
use relaybus::store::Turn;

/// How long after its expiry a session is taken over at the earliest. All processes on one file
/// share one clock that only passes, so this covers only the time between reading it and writing.
const TAKEOVER_MARGIN: Duration = Duration::from_millis(100);
/// Sessions that one sweep takes over at most.
const TAKEOVERS: usize = 32;

/// A session that is to be taken over.
struct Dead {
    id: i64,
    owner: String,
    /// Before which time it must have expired.
    limit: i64,
    /// Somebody was ending it already.
    is_fenced: bool,
}

/// Who ended a session.
enum Ended {
    /// Another one that was at it too, or it goes on.
    ByOthers,
    /// Its own process, which was closing it and had handed back everything.
    Closed,
    TakenOver,
}

impl Inner {
    /// The part of a turn about other sessions and other clocks: takes over those that have
    /// expired, or whose process is dead. Its first read also fetches the pauses and rate limits.
    pub(crate) async fn look_around(
        &self,
        session: &mut SqliteSession,
        request: &TurnRequest<'_>,
        began: Instant,
        turn: &mut Turn,
    ) -> Result<()> {
        for look in 0..TAKEOVERS {
            let binds = Binds::default().with("session", session.id);
            let seen = self.read(&self.sql.fixed.look_around, binds).await?;
            if look == 0 {
                session.paused = Some(self.column(paused::read(&seen))?);
                if let Some(limits) = seen.get(3).filter(|_| self.builder.scheduling) {
                    turn.rate_limits =
                        Some(self.column(limits.rows.iter().map(rate_limit).collect())?);
                }
                let version = seen.get(2).and_then(|outcome| outcome.rows.first());
                let version = self.column(version.map(|row| row.try_get(0)).transpose())?;
                self.follow_the_schema(session, request, version.unwrap_or(0))
                    .await?;
                let newest = seen.get(1).and_then(|outcome| outcome.rows.first());
                let newest = newest.map(|row| Ok((row.try_get(0)?, row.try_get(1)?)));
                let newest: Option<(i64, i64)> = self.column(newest.transpose())?;
                let newest = newest.map(|(stored, seq)| (Timestamp::from_micros(stored), seq));
                self.follow_the_clock(&mut session.clock, request, newest, began)
                    .await?;
            }
            let others = rows(&seen);
            let Some(dead) = self.column(self.first_dead(others, request, session))? else {
                break;
            };
            match self
                .take_over(&dead, &session.after_crash, request.now)
                .await?
            {
                Ended::ByOthers => break,
                Ended::Closed => {}
                Ended::TakenOver => turn.taken_over += 1,
            }
        }
        Ok(())
    }

    /// Repairs what a restore may have changed: see the module above.
    async fn follow_the_schema(
        &self,
        session: &mut SqliteSession,
        request: &TurnRequest<'_>,
        version: i64,
    ) -> Result<()> {
        let has_changed: bool = version != session.schema_version;
        if has_changed {
            session.grace.start(request.steady);
            self.warn_about_foreign_keys().await;
        }
        if has_changed || session.has_missed {
            self.free_unknown(session, request.now).await?;
        }
        (session.schema_version, session.has_missed) = (version, false);
        Ok(())
    }

    /// Frees what the ended sessions of a handler still hold, which otherwise waits for a worker's sweep.
    pub(crate) async fn take_over_ended(&self, handler: &HandlerId, now: Timestamp) -> Result<()> {
        let binds = Binds::default().with("from", handler.as_str());
        for row in rows(&self.read(&self.sql.operate.sessions_with, binds).await?) {
            let dead = Dead {
                id: self.column(row.try_get(0))?,
                owner: self.column(row.try_get(1))?,
                limit: 0,
                is_fenced: self.column(row.try_get(2))?,
            };
            if dead.is_fenced {
                self.take_over(&dead, &AfterCrash::default(), now).await?;
            }
        }
        Ok(())
    }

    async fn take_over(&self, dead: &Dead, waits: &AfterCrash, now: Timestamp) -> Result<Ended> {
        if !self.fence(dead.id, dead.limit).await? {
            return Ok(Ended::ByOthers);
        }
        // It has expired for everybody now: the sign says nothing more.
        self.signs.remove(&dead.owner);
        let mut rows: Vec<HeldRow> = self
            .read_rows(&self.sql.fixed.orphans, Binds::default())
            .await?;
        HeldRow::crashed(&mut rows, waits, now);
        let has_ended = self.free(&rows, Freeing::Ended(dead.id), now).await?;
        self.held().retain(|(id, _, _), _| *id != dead.id);
        self.watchers.wake();
        let held = rows.iter().any(|row| row.session == dead.id);
        Ok(match has_ended {
            false => Ended::ByOthers,
            true if dead.is_fenced && !held => Ended::Closed,
            true => Ended::TakenOver,
        })
    }

    /// The first session that is to be taken over.
    fn first_dead(
        &self,
        others: &[SqliteRow],
        request: &TurnRequest<'_>,
        session: &mut SqliteSession,
    ) -> Result<Option<Dead>, sqlx::Error> {
        let SqliteSession { overdue, grace, .. } = session;
        let limit = request.steady.before(TAKEOVER_MARGIN).as_micros();
        overdue.retain(|id| others.iter().any(|row| row.try_get(0).ok() == Some(id)));
        for row in others {
            let id: i64 = row.try_get(0)?;
            let owner: String = row.try_get(1)?;
            let expires_at: i64 = row.try_get(2)?;
            let is_fenced = expires_at < 0;
            let may_be_late = || {
                (grace.covers(request.steady) && self.signs.may_be_alive(&owner))
                    || (!IS_LINUX && self.signs.is_alive_elsewhere(&owner))
            };
            let has_expired = expires_at < limit
                && (!may_be_late() || overdue.is_frozen(id, expires_at, request.steady));
            // An operator may have ended one whose dispatcher lives.
            if is_fenced
                || !request.living.contains(&owner) && (has_expired || self.signs.is_dead(&owner))
            {
                return Ok(Some(Dead {
                    id,
                    owner,
                    // A renewal since the read keeps an expired session.
                    limit: if has_expired {
                        expires_at + 1
                    } else {
                        i64::MAX
                    },
                    is_fenced,
                }));
            }
        }
        Ok(None)
    }

    /// Ends a session whose expiry is before `limit`: it claims and renews no more.
    pub(super) async fn fence(&self, session: i64, limit: i64) -> Result<bool> {
        let binds = Binds::default()
            .with("session", session)
            .with("limit", limit);
        let outcomes = self
            .write_one("end a session", &self.sql.fixed.fence_session, binds)
            .await?;
        Ok(outcomes.get(1).is_some_and(|outcome| outcome.changes > 0))
    }
}
