//! Reads and writes reports: the status and metrics that workers save in the store.

use std::ops::Range;

use relaybus::store::operate::{Existing, Report, ReportKind};
use relaybus::{Result, clock::Timestamp};
use sqlx::Row;

use super::{Operator, rows};
use crate::postgres::connection::admin_query::AdminQuery;
use crate::postgres::encoding::args::{Binds, Time};
use crate::postgres::encoding::decode;

/// Writes reports. Workers call this, so it bypasses `AdminQuery` and does not wait for running admin queries.
pub(super) async fn put(store: &Operator, reports: &[Report], existing: Existing) -> Result<()> {
    let (kinds, times, names, bodies): (Vec<_>, Vec<_>, Vec<_>, Vec<_>) = reports
        .iter()
        .map(|one| (one.kind as i16, Time::from(one.at), &*one.name, &*one.body))
        .collect();
    let binds = Binds::default()
        .bind("kinds", kinds)
        .bind("times", times)
        .bind("names", names)
        .bind("bodies", bodies);
    let statement = match existing {
        Existing::Replace => &store.db.sql.replace_reports,
        Existing::Keep => &store.db.sql.put_reports,
    };
    store
        .db
        .connections
        .fetch("write reports", statement, binds)
        .await
        .map(drop)
}

pub(super) async fn read(
    store: &Operator,
    kind: ReportKind,
    range: Range<Timestamp>,
    limit: usize,
) -> Result<Vec<Report>> {
    let binds = range_binds(kind, range).bind("limit", rows::bigint(limit));
    let reports = AdminQuery::new("read reports", &store.db.sql.read_reports, binds).fetch(
        &store.db.connections,
        |row| {
            Ok(Report {
                kind,
                at: decode::time(row, "at")?,
                name: row.try_get("name")?,
                body: row.try_get("body")?,
            })
        },
    );
    reports.await
}

pub(super) async fn time(
    store: &Operator,
    kind: ReportKind,
    skip: usize,
) -> Result<Option<Timestamp>> {
    let binds = Binds::default().bind("kind", kind as i16);
    let binds = binds.bind("newer", rows::bigint(skip));
    let query = AdminQuery::new("read reports", &store.db.sql.report_time, binds);
    Ok(query
        .fetch(&store.db.connections, |row| decode::time(row, "at"))
        .await?
        .pop())
}

pub(super) async fn delete(
    store: &Operator,
    kind: ReportKind,
    range: Range<Timestamp>,
    name: Option<&str>,
) -> Result<()> {
    let binds = range_binds(kind, range).bind("name", name);
    let query = AdminQuery::new("delete reports", &store.db.sql.delete_reports, binds);
    query
        .fetch(&store.db.connections, |_| Ok(()))
        .await
        .map(drop)
}

fn range_binds(kind: ReportKind, range: Range<Timestamp>) -> Binds {
    Binds::default()
        .bind("kind", kind as i16)
        .bind("from", Time::from(range.start))
        .bind("to", Time::from(range.end))
}
