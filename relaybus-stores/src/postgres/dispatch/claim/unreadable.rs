//! Dead-letters claimed deliveries whose events are missing or cannot be read. No handler can run these deliveries. If
//! they stayed pending, claims would keep finding them ahead of newer deliveries.

use relaybus::store::operate::ErrorId;
use relaybus::{Error, Result, clock::Timestamp, observe::ErrorInfo};
use sqlx::Row;
use sqlx::postgres::PgRow;

use crate::postgres::dispatch::Sessions;
use crate::postgres::dispatch::lease::session::{Held, PostgresSession};
use crate::postgres::encoding::args::{Binds, Tid, Time};
use crate::postgres::encoding::decode::each_row;
use crate::postgres::error::TURN;

/// The error message for a delivery whose event has been deleted.
const ORPHANED: &str =
    "the event of this delivery was deleted from the table of events: delete its deliveries too";

/// The error of a delivery whose event cannot be decoded.
const UNREADABLE: &str =
    "the event of this delivery cannot be read, because another program wrote it: publish it again";

/// A delivery that has just been dead-lettered because its event is missing or unreadable, and that now parks its key.
/// The same claim may have returned later deliveries of that key, which must not run.
pub(super) struct Parked {
    handler: i16,
    key: i64,
    sequence: i64,
}

impl Parked {
    pub(super) fn blocks(&self, held: &Held) -> bool {
        (held.handler, held.key) == (self.handler, Some(self.key)) && held.sequence > self.sequence
    }

    fn read(row: &PgRow) -> sqlx::Result<Self> {
        Ok(Self {
            handler: row.try_get(0)?,
            key: row.try_get(1)?,
            sequence: row.try_get(2)?,
        })
    }
}

impl Sessions {
    /// Dead-letters the deliveries whose events cannot be read.
    pub(super) async fn dead_letter_unreadable(
        &self,
        session: &mut PostgresSession,
        unreadable: &[(Tid, i64)],
        now: Timestamp,
    ) -> Result<Vec<Parked>> {
        let (at, ids): (Vec<Tid>, Vec<i64>) = unreadable.iter().copied().unzip();
        let binds = dead_letter_binds(session, UNREADABLE, now)
            .bind("at", at)
            .bind("ids", ids);
        let (plain, parking) = (
            &self.db.sql.dead_letter_unreadable,
            &self.db.sql.park_unreadable,
        );
        let (statement, binds) = session.dead_lettering(plain, parking, binds);
        parked_in(&session.query(TURN, statement, binds).await?)
    }

    /// Dead-letters the deliveries whose events another program has deleted.
    pub(super) async fn dead_letter_orphaned(
        &self,
        session: &mut PostgresSession,
        now: Timestamp,
    ) -> Result<Vec<Parked>> {
        let binds = dead_letter_binds(session, ORPHANED, now).bind("owner", session.owner.as_str());
        let (plain, parking) = (
            &self.db.sql.dead_letter_orphaned,
            &self.db.sql.park_orphaned,
        );
        let (statement, binds) = session.dead_lettering(plain, parking, binds);
        parked_in(&session.query(TURN, statement, binds).await?)
    }
}

/// The binds shared by the statements that dead-letter deliveries with a missing or unreadable event.
fn dead_letter_binds(session: &PostgresSession, why: &'static str, now: Timestamp) -> Binds {
    let error = ErrorInfo::of(&Error::store(why, None)).to_json();
    let all = session.handlers.iter();
    let groups = all.map(|own| (own.id, ErrorId::of(&own.name, &error).0));
    let (handlers, error_ids): (Vec<i16>, Vec<i32>) = groups.unzip();
    Binds::default()
        .bind("handlers", handlers)
        .bind("error_ids", error_ids)
        .bind("now", Time::from(now))
        .bind("error", error)
}

fn parked_in(rows: &[PgRow]) -> Result<Vec<Parked>> {
    let parked: Vec<Option<Parked>> = each_row(TURN, rows, |row| {
        let is_parked = row.try_get::<Option<bool>, _>(3)? == Some(true);
        is_parked.then(|| Parked::read(row)).transpose()
    })?;
    Ok(parked.into_iter().flatten().collect())
}
