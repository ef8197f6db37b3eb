//! Stores, lists and deletes the reports of workers. The store treats a report's body as opaque text. The
//! durable state shares their table, and has the time `EPOCH`.

use std::ops::Range;

use relaybus::store::operate::{Answer, Existing, Report, ReportKind};
use relaybus::store::{StateKind, StateStore};
use relaybus::{Result, clock::Timestamp};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use super::Operator;
use crate::sqlite::encoding::args::{Binds, JsonText, integer, json_array};

const ALWAYS: Range<Timestamp> = Timestamp::EPOCH..Timestamp::MAX;

impl StateStore for Operator {
    fn read_state<'a>(
        &'a self,
        kind: StateKind,
        prefix: &'a str,
    ) -> Answer<'a, Vec<(String, String)>> {
        let binds = Binds::default()
            .with("kind", kind as i64)
            .with("prefix", prefix.to_owned());
        let read = |row: &SqliteRow| Ok((row.try_get(0)?, row.try_get(1)?));
        Box::pin(self.fetch(&self.db.sql.operate.state, binds, read))
    }

    fn write_state<'a>(
        &'a self,
        kind: StateKind,
        records: &'a [(&'a str, &'a str)],
        existing: Existing,
    ) -> Answer<'a, ()> {
        let row = |&(name, body)| (kind as i64, Timestamp::EPOCH, name, body);
        let binds = put_binds(records.iter().map(row), existing);
        self.write(
            "write the stored state",
            &self.db.sql.operate.put_reports,
            binds,
        )
    }

    fn delete_state<'a>(&'a self, kind: StateKind, name: &'a str) -> Answer<'a, ()> {
        Box::pin(delete(self, kind as i64, ALWAYS, Some(name)))
    }
}

pub(super) async fn put(store: &Operator, reports: &[Report], existing: Existing) -> Result<()> {
    if reports.is_empty() {
        return Ok(());
    }
    let rows = reports
        .iter()
        .map(|one| (one.kind as i64, one.at, &*one.name, &*one.body));
    let binds = put_binds(rows, existing);
    let statement = &store.db.sql.operate.put_reports;
    store
        .db
        .connections
        .write_one("write reports", statement, binds)
        .await?;
    Ok(())
}

pub(super) async fn list(
    store: &Operator,
    kind: ReportKind,
    range: Range<Timestamp>,
    limit: usize,
) -> Result<Vec<Report>> {
    let binds = range_binds(kind as i64, range).with("limit", integer(limit));
    let report = |row: &SqliteRow| {
        Ok(Report {
            kind,
            at: Timestamp::from_micros(row.try_get(0)?),
            name: row.try_get(1)?,
            body: row.try_get(2)?,
        })
    };
    store
        .fetch(&store.db.sql.operate.reports, binds, report)
        .await
}

pub(super) async fn delete(
    store: &Operator,
    kind: i64,
    range: Range<Timestamp>,
    name: Option<&str>,
) -> Result<()> {
    let binds = range_binds(kind, range).with("name", name);
    let statement = &store.db.sql.operate.delete_reports;
    store
        .db
        .connections
        .write_one("delete reports", statement, binds)
        .await?;
    Ok(())
}

fn put_binds<'a>(
    rows: impl IntoIterator<Item = (i64, Timestamp, &'a str, &'a str)>,
    existing: Existing,
) -> Binds {
    let rows = rows.into_iter().map(|(kind, at, name, body)| {
        format!(
            "[{kind},{},{},{}]",
            at.as_micros(),
            JsonText(name),
            JsonText(body)
        )
    });
    Binds::default()
        .with("rows", json_array(rows))
        .with("replace", existing == Existing::Replace)
}

fn range_binds(kind: i64, range: Range<Timestamp>) -> Binds {
    Binds::default()
        .with("kind", kind)
        .with("since", range.start.as_micros())
        .with("until", range.end.as_micros())
}
