//! Reads and writes reports: the status and metrics that workers save in the store. The durable state shares their
//! table, and has the time `EPOCH`.

use std::ops::Range;

use relaybus::store::operate::{Answer, Existing, Report, ReportKind};
use relaybus::store::{StateKind, StateStore};
use relaybus::{Result, clock::Timestamp};
use sqlx::Row;

use super::Operator;
use crate::postgres::encoding::args::{Binds, Time, bigint};
use crate::postgres::encoding::decode;

const ALWAYS: Range<Timestamp> = Timestamp::EPOCH..Timestamp::MAX;

impl StateStore for Operator {
    fn read_state<'a>(
        &'a self,
        kind: StateKind,
        prefix: &'a str,
    ) -> Answer<'a, Vec<(String, String)>> {
        let binds = Binds::default()
            .bind("kind", kind as i16)
            .bind("prefix", prefix);
        let query = self.query(
            "read the state in the reports table",
            &self.db.sql.read_state,
            binds,
        );
        self.answer(query.fetch(|row| Ok((row.try_get("name")?, row.try_get("body")?))))
    }

    fn write_state<'a>(
        &'a self,
        kind: StateKind,
        records: &'a [(&'a str, &'a str)],
        existing: Existing,
    ) -> Answer<'a, ()> {
        let statement = match existing {
            Existing::Replace => &self.db.sql.replace_state,
            Existing::Keep => &self.db.sql.put_state,
        };
        let row = |&(name, body)| (kind as i16, Time::from(Timestamp::EPOCH), name, body);
        let binds = put_binds(records.iter().map(row));
        self.answer(self.write("write the stored state", statement, binds))
    }

    fn delete_state<'a>(&'a self, kind: StateKind, name: &'a str) -> Answer<'a, ()> {
        self.answer(delete(self, kind as i16, ALWAYS, Some(name)))
    }
}

pub(super) async fn put(store: &Operator, reports: &[Report], existing: Existing) -> Result<()> {
    let rows = reports
        .iter()
        .map(|one| (one.kind as i16, Time::from(one.at), &*one.name, &*one.body));
    let binds = put_binds(rows);
    let statement = match existing {
        Existing::Replace => &store.db.sql.replace_reports,
        Existing::Keep => &store.db.sql.put_reports,
    };
    store.write("write reports", statement, binds).await
}

pub(super) async fn read(
    store: &Operator,
    kind: ReportKind,
    range: Range<Timestamp>,
    limit: usize,
) -> Result<Vec<Report>> {
    let binds = range_binds(kind as i16, range).bind("limit", bigint(limit));
    let query = store.query("read reports", &store.db.sql.read_reports, binds);
    let reports = query.fetch(|row| {
        Ok(Report {
            kind,
            at: decode::time(row, "at")?,
            name: row.try_get("name")?,
            body: row.try_get("body")?,
        })
    });
    reports.await
}

pub(super) async fn time(
    store: &Operator,
    kind: ReportKind,
    skip: usize,
) -> Result<Option<Timestamp>> {
    let binds = Binds::default().bind("kind", kind as i16);
    let binds = binds.bind("newer", bigint(skip));
    let query = store.query("read reports", &store.db.sql.report_time, binds);
    Ok(query.fetch(|row| decode::time(row, "at")).await?.pop())
}

pub(super) async fn delete(
    store: &Operator,
    kind: i16,
    range: Range<Timestamp>,
    name: Option<&str>,
) -> Result<()> {
    let binds = range_binds(kind, range).bind("name", name);
    let query = store.query("delete reports", &store.db.sql.delete_reports, binds);
    query.fetch(|_| Ok(())).await.map(drop)
}

fn put_binds<'a>(rows: impl IntoIterator<Item = (i16, Time, &'a str, &'a str)>) -> Binds {
    let (kinds, times, names, bodies): (Vec<_>, Vec<_>, Vec<_>, Vec<_>) =
        rows.into_iter().collect();
    Binds::default()
        .bind("kinds", kinds)
        .bind("times", times)
        .bind("names", names)
        .bind("bodies", bodies)
}

fn range_binds(kind: i16, range: Range<Timestamp>) -> Binds {
    Binds::default()
        .bind("kind", kind)
        .bind("from", Time::from(range.start))
        .bind("to", Time::from(range.end))
}
