//! Low-water marks: the times at which index scans start while vacuum cannot remove completed deliveries. This is pure
//! state without I/O.
//!
//! An old snapshot keeps the index entries of completed deliveries alive, so a scan from the beginning visits every one
//! of them. One statement, the *survey*, moves the marks forward over those entries once.
//!
//! **Invariant:** in the survey's snapshot, no pending delivery of a handler is due before its mark, and no lease ends
//! before the separate mark for the sessions table. A mark ignores lanes, leases and pauses, so a release, a takeover
//! or a resume cannot invalidate it. These things can, and the next survey accounts for each:
//!
//! - *An insert commits late, or with a due time in the past.* The survey reads new rows by id, which no clock affects.
//!   It remembers which transactions were open. When one has ended, it rereads every delivery id that this transaction
//!   may have inserted.
//! - *An admin action requeues or hands over deliveries.* Each of the action's transactions increments a count in the
//!   audit log. When the count has changed, the survey is *full*: it starts at the beginning. A transaction that concerns
//!   only other handlers has recorded that, and does not count.
//! - *The clock goes back*, and workers move due times with it. The survey is then full too.
//! - *A failover undoes completions.* The first survey on the new server is full.
//! - *Rows are edited by hand.* A survey is full every five minutes.

use std::collections::HashMap;
use std::time::Duration;

use relaybus::clock::Timestamp;
use sqlx::Row;
use sqlx::postgres::PgRow;

use crate::postgres::encoding::args::{Binds, Time};

/// The low-water mark of a scan that skips nothing.
pub(crate) const NO_MARK: Timestamp = Timestamp::from_micros(i64::MIN);
/// Low-water marks stay at least this far in the past. An event's timestamp is slightly older than its commit, and this
/// margin normally keeps that timestamp after the marks. A claim then finds a new event before the next survey.
const MARGIN: Duration = Duration::from_secs(1);
/// A survey normally moves the low-water marks forward from their old values. At this interval it recomputes them from
/// the beginning, which picks up rows that were edited by hand.
pub(crate) const FULL_EVERY: Duration = Duration::from_secs(300);
/// A survey (the query that computes the low-water marks) must look at deliveries that were uncommitted during the
/// previous one. The first survey cannot know their ids, and assumes that they are among this many most recently
/// allocated delivery ids.
const FIRST_OVERLAP: i64 = 1_000;

/// One handler's low-water marks: none of its pending unkeyed or keyed deliveries is due before the respective time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LowWaterMark {
    pub(crate) unkeyed: Timestamp,
    pub(crate) keyed: Timestamp,
    /// No publisher or operator has changed the keyed deliveries due before this time since the marks were last
    /// computed. Sweeps must reread the keyed deliveries from this time on.
    pub(crate) changed: Timestamp,
}

/// The low-water marks of the handlers and the sessions, with the state that the next survey needs to update them.
#[derive(Clone, Debug, Default)]
pub(crate) struct LowWaterMarks {
    handlers: HashMap<i16, LowWaterMark>,
    sessions: Option<Timestamp>,
    /// Surveys detect admin actions by counting the steps in the audit log, from the entry with this number on. The
    /// first survey chooses a number at or below the oldest unfinished action, which may still requeue deliveries.
    /// Later surveys keep the number until the next periodic full one, so that their counts are comparable.
    first_action: Option<i64>,
    /// How many steps (transactions) the admin actions from `first_action` on have committed. A step can make
    /// deliveries pending before the marks, so when this count changes, the marks are recomputed from the beginning.
    steps: Option<i64>,
    /// The server's start time, which reveals a restart or a failover.
    pub(crate) server: String,
    /// The last allocated delivery id at each of the last two surveys, oldest first. The next survey looks for new
    /// deliveries among the ids above the older value. The newer value would not be safe, because a transaction can
    /// allocate a delivery id before it has a transaction id. The last survey would then have counted that delivery id
    /// without listing the transaction in `writers`.
    numbers: [i64; 2],
    /// The transactions that were open at the last survey, each with a lower bound on the ids of the deliveries that it
    /// may have inserted. Once such a transaction has ended, the next survey checks the deliveries above that bound.
    writers: HashMap<i64, i64>,
    surveyed_at: Option<Timestamp>,
    full_at: Timestamp,
}

impl LowWaterMarks {
    pub(crate) fn of(&self, handler: i16) -> Option<LowWaterMark> {
        self.handlers.get(&handler).copied()
    }

    pub(crate) fn sessions(&self) -> Timestamp {
        self.sessions.unwrap_or(NO_MARK)
    }

    /// Whether the marks must be recomputed before they are used at `now`.
    pub(crate) fn are_stale(&self, now: Timestamp) -> bool {
        self.went_back(now) || self.surveyed_at.is_none_or(|at| now.since(at) >= MARGIN)
    }

    fn went_back(&self, now: Timestamp) -> bool {
        self.surveyed_at
            .is_some_and(|at| now < at.before(MARGIN / 2))
    }

    /// Returns the binds of the query that recomputes the marks of the `wanted` handlers, or of all handlers for
    /// `None`.
    pub(crate) fn survey(
        &mut self,
        wanted: Option<Vec<i16>>,
        now: Timestamp,
        full_every: Duration,
    ) -> Binds {
        if self.went_back(now) || now.since(self.full_at) >= full_every {
            (self.steps, self.sessions, self.full_at) = (None, None, now);
            self.first_action = None;
        }
        let is_same = |ids: &Vec<i16>| {
            ids.len() == self.handlers.len() && ids.iter().all(|id| self.handlers.contains_key(id))
        };
        if !wanted.as_ref().is_none_or(is_same) {
            // The count is comparable only for the same handlers.
            self.steps = None;
        }
        let (writers, numbers): (Vec<i64>, Vec<i64>) = self.writers.iter().unzip();
        self.bind(
            Binds::default()
                .bind("wanted", wanted)
                .bind("ceiling", Time::from(now.before(MARGIN)))
                .bind("first_action", self.first_action)
                .bind("steps", self.steps)
                .bind("server", self.server.as_str())
                .bind("number", self.numbers[0])
                .bind("writers", writers)
                .bind("writer_numbers", numbers),
        )
    }

    /// Adds the marks to a statement's binds.
    pub(crate) fn bind(&self, binds: Binds) -> Binds {
        let column = |of: fn(&LowWaterMark) -> Timestamp| -> Vec<Time> {
            self.handlers.values().map(|mark| of(mark).into()).collect()
        };
        binds
            .bind(
                "marked",
                self.handlers.keys().copied().collect::<Vec<i16>>(),
            )
            .bind("unkeyed_marks", column(|mark| mark.unkeyed))
            .bind("keyed_marks", column(|mark| mark.keyed))
            .bind("sessions_mark", Time::from(self.sessions()))
    }

    /// Returns the new marks, given the `row` that the survey returned.
    pub(crate) fn after(&self, row: &PgRow, now: Timestamp) -> sqlx::Result<Self> {
        let times = |column: &str| row.try_get_unchecked::<Vec<Time>, _>(column);
        let columns = times("unkeyed")?.into_iter().zip(times("keyed")?);
        let marks = columns
            .zip(times("changed")?)
            .map(|((unkeyed, keyed), changed)| LowWaterMark {
                unkeyed: unkeyed.into(),
                keyed: keyed.into(),
                changed: changed.into(),
            });
        let handlers: Vec<i16> = row.try_get("handlers")?;
        let writers: Vec<i64> = row.try_get("writers")?;
        let below = |writer: i64| *self.writers.get(&writer).unwrap_or(&self.numbers[0]);
        let number: i64 = row.try_get("number")?;
        let earlier: i64 = match self.surveyed_at {
            Some(_) => self.numbers[1],
            None => number - FIRST_OVERLAP,
        };
        Ok(Self {
            handlers: handlers.into_iter().zip(marks).collect(),
            sessions: Some(row.try_get_unchecked::<Time, _>("sessions")?.into()),
            first_action: row.try_get("first")?,
            steps: row.try_get("steps")?,
            server: row.try_get("server")?,
            numbers: [earlier, number],
            writers: writers.into_iter().map(|id| (id, below(id))).collect(),
            surveyed_at: Some(now),
            full_at: self.full_at,
        })
    }
}
