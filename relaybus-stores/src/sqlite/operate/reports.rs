//! Stores, lists and deletes the reports of workers. The store treats a report's body as opaque text.

use std::ops::Range;

use relaybus::store::operate::{Existing, Report, ReportKind};
use relaybus::{Result, clock::Timestamp};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use super::Operator;
use crate::sqlite::encoding::args::{Binds, JsonText, integer, json_array};

pub(super) async fn put(store: &Operator, reports: &[Report], existing: Existing) -> Result<()> {
    if reports.is_empty() {
        return Ok(());
    }
    let row = |report: &Report| {
        let (kind, at) = (report.kind as i64, report.at.as_micros());
        let (name, body) = (JsonText(&report.name), JsonText(&report.body));
        format!("[{kind},{at},{name},{body}]")
    };
    let binds = Binds::default()
        .with("rows", json_array(reports.iter().map(row)))
        .with("replace", existing == Existing::Replace);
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
    let binds = range_binds(kind, range).with("limit", integer(limit));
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
    kind: ReportKind,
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

fn range_binds(kind: ReportKind, range: Range<Timestamp>) -> Binds {
    Binds::default()
        .with("kind", kind as i64)
        .with("since", range.start.as_micros())
        .with("until", range.end.as_micros())
}
