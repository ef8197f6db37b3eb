//! Takeover: releases the lanes and deliveries of a dead session to all other workers.
//!
//! `lanes/ended_sessions` decides which leases have expired, and `liveness_lock` detects dead processes.
//!
//! A takeover is one short READ COMMITTED transaction. It uses separate statements, so that each one sees
//! everything committed before it:
//!
//! 1. Lock the dead session's row, provided that its expiry has not changed since the session was judged dead. Skip
//!    the session if the row is already locked.
//! 2. Lock every handler row in which the session owns lanes.
//! 3. Lock the deliveries that the session may have been running. If one is already locked, its handler's
//!    transaction may still commit. In that case roll back, retry later, and continue with the next dead session.
//! 4. Increment `claims` on these deliveries, which invalidates their tokens. Count an attempt for each delivery
//!    that may have started: every delivery without a key, and the first of each key, unless `AfterCrash` spares it. From its second attempt on,
//!    such a delivery backs off as it would after a failure.
//! 5. Free the session's lanes and delete its row, which frees its session number.
//!
//! The worker that performs the takeover does not receive the deliveries; they are claimed as usual afterwards. If
//! that worker stalls in the middle, it blocks other workers for half a second, after which the server ends its
//! transaction.
//!
//! The lock order is the session, then handlers by number, then deliveries without waiting. A transaction that has
//! locked a delivery never waits for a session's row.

use std::time::Duration;

use relaybus::__private::Escaped;
use relaybus::store::AfterCrash;
use relaybus::{clock::Timestamp, registry::HandlerId};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::session::PostgresSession;
use crate::lanes::Mask;
use crate::lanes::takeover::may_have_started;
use crate::postgres::args::{Binds, Tid, Time};
use crate::postgres::background::{instant, passed_since};
use crate::postgres::connection::session_connection::SessionConnection;
use crate::postgres::error::store_error;
use crate::postgres::inner::Inner;
use crate::statements::Statement;

const TAKING_OVER: &str = "take over a session";
/// Dead sessions that one sweep takes over at most, and how long it may have taken when it goes on
/// with another one: a takeover walks over what is due, and the own lease must not end meanwhile.
const TAKEOVERS: usize = 32;
pub(super) const LONG: Duration = Duration::from_millis(500);
/// After a takeover that failed this many times as long as it took are left to the turns.
const PAUSE: u32 = 10;

/// Opens a transaction about lanes. Everybody who takes lanes waits for the rows that it locks, so
/// a process that is stopped in the middle of it must not keep them: the server ends it after half
/// a second without a word.
pub(crate) const BEGIN: &str =
    "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = '500ms'";

/// A row of `sessions`, locked.
pub(crate) struct Locked {
    pub(crate) owner: String,
    pub(crate) no: i16,
    pub(crate) in_flight: Vec<i64>,
    pub(crate) scan_to: Time,
}

impl Locked {
    pub(crate) fn read(row: &PgRow) -> std::result::Result<Self, sqlx::Error> {
        Ok(Self {
            owner: row.try_get_unchecked(0)?,
            no: row.try_get_unchecked(1)?,
            in_flight: row.try_get_unchecked(2)?,
            scan_to: row.try_get_unchecked(3)?,
        })
    }
}

/// A delivery that a session may be running, locked.
pub(crate) struct HeldRow {
    id: i64,
    tid: Tid,
    pub(crate) handler: i16,
    key: Option<i64>,
    sequence: i64,
    pub(crate) lane: i16,
    attempts: i32,
    claims: i32,
}

impl HeldRow {
    pub(crate) fn read(row: &PgRow) -> std::result::Result<Self, sqlx::Error> {
        Ok(Self {
            id: row.try_get_unchecked(0)?,
            tid: row.try_get_unchecked(1)?,
            handler: row.try_get_unchecked(2)?,
            key: row.try_get_unchecked(3)?,
            sequence: row.try_get_unchecked::<Option<i64>, _>(4)?.unwrap_or(0),
            lane: row.try_get_unchecked(5)?,
            attempts: row.try_get_unchecked(6)?,
            claims: row.try_get_unchecked(7)?,
        })
    }
}

impl HeldRow {
    /// Its key, and its place there.
    fn in_its_key(&self) -> (Option<(i16, i64)>, i64) {
        (self.key.map(|key| (self.handler, key)), self.sequence)
    }
}

/// Why a session's deliveries become free.
#[derive(Clone, Copy)]
pub(crate) struct Freeing<'a> {
    /// It crashed: what it may have started is charged, and waits as this says. Nothing when it
    /// hands back what it holds.
    crash: Option<&'a AfterCrash>,
    now: Timestamp,
}

impl<'a> Freeing<'a> {
    pub(crate) fn closed(now: Timestamp) -> Self {
        Self { crash: None, now }
    }

    pub(crate) fn crashed(waits: &'a AfterCrash, now: Timestamp) -> Self {
        Self {
            crash: Some(waits),
            now,
        }
    }

    /// The attempts to add to a delivery that may have started, and its new due time if it has one.
    fn charge(
        &self,
        handler: &HandlerId,
        row: &HeldRow,
        held: usize,
    ) -> Option<(i32, Option<Time>)> {
        let attempts: u32 = u32::try_from(row.attempts).unwrap_or(0);
        let rules: &AfterCrash = self
            .crash
            .filter(|rules| rules.counts(handler, attempts, row.claims.into(), held))?;
        Some((
            1,
            rules
                .due_at(handler, attempts.saturating_add(1), self.now)
                .map(Time::from),
        ))
    }
}

/// A handler in whose lanes a session is, its row locked.
struct Pairs {
    handler: i16,
    name: HandlerId,
    /// The lanes of the session.
    lanes: Mask,
    /// The owners of all lanes without it.
    others: Vec<u8>,
}

impl Pairs {
    fn read(row: &PgRow, no: i16) -> std::result::Result<Self, sqlx::Error> {
        let owners: &[u8] = row.try_get_unchecked(1)?;
        let lanes = Mask::owned(owners, no);
        Ok(Self {
            handler: row.try_get_unchecked(0)?,
            name: HandlerId::stored(row.try_get_unchecked(2)?),
            lanes,
            others: lanes.freed_in(owners),
        })
    }
}

impl Inner {
    /// Takes over the sessions that have ended, or whose sign of life was missed long enough. How
    /// many. One of whose deliveries is being completed waits for the next look, and keeps nobody
    /// from the others. One that fails is tried again later: the turn goes on.
    pub(crate) async fn take_over_ended(
        &self,
        session: &mut PostgresSession,
        now: Timestamp,
    ) -> usize {
        let began = instant();
        let silent = session.missed.ripe();
        let silent = silent
            .iter()
            .map(|key| (&self.sql.lock_silent, Binds::default().bind("life", *key)));
        let ended = session.ended.iter().map(|dead| {
            let binds = Binds::default()
                .bind("owner", dead.owner.as_str())
                .bind("ends", dead.ends);
            (&self.sql.lock_ended, binds)
        });
        let mut taken = 0;
        let freeing = Freeing::crashed(&session.after_crash, now);
        let mut dead: Vec<_> = silent.chain(ended).collect();
        // Each look begins behind the last one: a session whose takeover takes long, or never
        // succeeds, keeps nobody from the others.
        let first = session.next_dead % dead.len().max(1);
        dead.rotate_left(first);
        for (lock, binds) in dead.into_iter().take(TAKEOVERS) {
            if passed_since(began) > LONG {
                break;
            }
            session.next_dead = session.next_dead.wrapping_add(1);
            match self
                .take_over_one(&mut session.connection, lock, binds, &freeing)
                .await
            {
                Ok(freed) => taken += usize::from(freed),
                Err(error) => {
                    // What is open ends with the connection.
                    session.connection.hang_up();
                    let pause = passed_since(began) * PAUSE;
                    session.no_takeover = Some((instant(), pause));
                    let error = store_error(TAKING_OVER, error);
                    tracing::warn!(error = %Escaped(&error), ?pause, "could not take over the deliveries of a dead worker: will try again");
                    break;
                }
            }
        }
        taken
    }

    /// Takes over the session that `lock` finds, which looks once more whether it is dead. Whether
    /// it did: something of it may be locked.
    async fn take_over_one(
        &self,
        connection: &mut SessionConnection,
        lock: &Statement,
        binds: Binds,
        freeing: &Freeing<'_>,
    ) -> std::result::Result<bool, sqlx::Error> {
        connection.run(BEGIN).await?;
        let rows = connection.rows(lock, binds).await?;
        // The sessions of a process have one sign. The time chooses among them, so that one with a
        // locked delivery keeps nobody from the others.
        let any = usize::from(freeing.now.as_micros().to_le_bytes()[0]) % rows.len().max(1);
        let freed = match rows.get(any) {
            Some(row) => self.free(connection, &Locked::read(row)?, freeing).await?,
            None => false,
        };
        connection
            .run(if freed { "COMMIT" } else { "ROLLBACK" })
            .await?;
        Ok(freed)
    }

    /// Frees everything of a session whose row is locked, and deletes the row. `false` when a
    /// delivery of it is locked.
    pub(crate) async fn free(
        &self,
        connection: &mut SessionConnection,
        dead: &Locked,
        freeing: &Freeing<'_>,
    ) -> std::result::Result<bool, sqlx::Error> {
        let rows = connection
            .rows(&self.sql.lock_pairs, Binds::default().bind("no", dead.no))
            .await?;
        let pairs = rows.iter().map(|row| Pairs::read(row, dead.no));
        let pairs = pairs.collect::<std::result::Result<Vec<_>, _>>()?;
        if !pairs.is_empty() {
            if !dead.in_flight.is_empty()
                && !self
                    .free_deliveries(connection, dead, &pairs, freeing)
                    .await?
            {
                return Ok(false);
            }
            let (ids, owners): (Vec<i16>, Vec<Vec<u8>>) = pairs
                .into_iter()
                .map(|pairs| (pairs.handler, pairs.others))
                .unzip();
            let binds = Binds::default()
                .bind("handlers", ids)
                .bind("owners", owners);
            connection.rows(&self.sql.free_pairs, binds).await?;
        }
        let binds = Binds::default().bind("owner", dead.owner.as_str());
        connection.rows(&self.sql.delete_session, binds).await?;
        Ok(true)
    }

    /// Gives each delivery that the session may have been running a new claim. `false` when one of
    /// them is locked.
    async fn free_deliveries(
        &self,
        connection: &mut SessionConnection,
        dead: &Locked,
        pairs: &[Pairs],
        freeing: &Freeing<'_>,
    ) -> std::result::Result<bool, sqlx::Error> {
        let ids: Vec<i16> = pairs.iter().map(|pairs| pairs.handler).collect();
        let binds = || {
            Binds::default()
                .bind("handlers", ids.as_slice())
                .bind("scan_to", dead.scan_to)
                .bind("in_flight", dead.in_flight.as_slice())
        };
        let held = if freeing.crash.is_some() {
            let held = read_held(&connection.rows(&self.sql.lock_held, binds()).await?, pairs)?;
            let there = connection.rows(&self.sql.count_held, binds()).await?;
            if read_held(&there, pairs)?.len() != held.len() {
                return Ok(false);
            }
            held
        } else {
            let rows = connection.rows(&self.sql.lock_held_waiting, binds());
            read_held(&rows.await?, pairs)?
        };
        let started = may_have_started(&held.iter().map(HeldRow::in_its_key).collect::<Vec<_>>());
        let charge = |(row, started): (&HeldRow, bool)| {
            let pairs = pairs
                .iter()
                .find(|pairs| started && pairs.handler == row.handler)?;
            freeing.charge(&pairs.name, row, held.len())
        };
        let (charges, dues): (Vec<i32>, Vec<Option<Time>>) = held
            .iter()
            .zip(started)
            .map(charge)
            .map(Option::unwrap_or_default)
            .unzip();
        let binds = Binds::default()
            .bind("at", held.iter().map(|row| row.tid).collect::<Vec<Tid>>())
            .bind("ids", held.iter().map(|row| row.id).collect::<Vec<i64>>())
            .bind("charges", charges)
            .bind("due", dues)
            .bind("now", Time::from(freeing.now));
        connection.rows(&self.sql.free_held, binds).await?;
        Ok(true)
    }
}

/// The deliveries in lanes that the session owns. What its row lists in others is another's by now.
fn read_held(rows: &[PgRow], pairs: &[Pairs]) -> std::result::Result<Vec<HeldRow>, sqlx::Error> {
    let all: std::result::Result<Vec<HeldRow>, _> = rows.iter().map(HeldRow::read).collect();
    let is_owned = |row: &HeldRow| {
        let pairs = pairs.iter().find(|pairs| pairs.handler == row.handler);
        pairs.is_some_and(|pairs| u8::try_from(row.lane).is_ok_and(|lane| pairs.lanes.has(lane)))
    };
    Ok(all?.into_iter().filter(is_owned).collect())
}
