//! The collection `reports`, which stores worker status and the built-in metrics. If two concurrent upserts collide in
//! its unique index, the server retries one of them, so the store needs no retry of its own.

use std::ops::Range;

use mongodb::bson::{Document, doc};
use relaybus::store::operate::{Existing, Report, ReportKind};
use relaybus::{Result, clock::Timestamp};

use super::Operator;
use crate::mongodb::connection::commands::Query;
use crate::mongodb::encoding::documents::{long, number_at};

impl Operator {
    pub(super) async fn write_reports(&self, reports: &[Report], existing: Existing) -> Result<()> {
        let set = match existing {
            Existing::Replace => "$set",
            Existing::Keep => "$setOnInsert",
        };
        let mut statements = Vec::new();
        for Report {
            kind,
            at,
            name,
            body,
        } in reports
        {
            let filter = doc! { "kind": *kind as i32, "at": at.as_micros(), "name": name };
            statements.push(doc! { "q": filter, "u": { set: { "body": body } }, "upsert": true });
        }
        let mut commands = self.db.connections.commands("write reports");
        commands
            .write_all("update", self.db.connections.reports(), statements)
            .await
            .map(drop)
    }

    pub(super) async fn read_reports(
        &self,
        kind: ReportKind,
        range: Range<Timestamp>,
        limit: usize,
    ) -> Result<Vec<Report>> {
        let latest = Query::on(self.db.connections.reports(), range_filter(kind, range))
            .top(limit.max(1), doc! { "at": -1 });
        let found = self.admin_commands().fetch(vec![latest]).await?;
        let reports = found.iter().take(limit).filter_map(|report| {
            Some(Report {
                kind,
                at: Timestamp::from_micros(number_at(report, "at")?),
                name: report.get_str("name").ok()?.to_owned(),
                body: report.get_str("body").ok()?.to_owned(),
            })
        });
        Ok(reports.collect())
    }

    pub(super) async fn read_report_time(
        &self,
        kind: ReportKind,
        newer: usize,
    ) -> Result<Option<Timestamp>> {
        let query = Query::on(self.db.connections.reports(), doc! { "kind": kind as i32 })
            .top(newer + 1, doc! { "at": -1 })
            .then(doc! { "$skip": long(newer) });
        let found = self.admin_commands().fetch(vec![query]).await?.pop();
        Ok(found.and_then(|one| number_at(&one, "at").map(Timestamp::from_micros)))
    }

    pub(super) async fn remove_reports(
        &self,
        kind: ReportKind,
        range: Range<Timestamp>,
        name: Option<&str>,
    ) -> Result<()> {
        let mut filter = range_filter(kind, range);
        if let Some(name) = name {
            filter.insert("name", name);
        }
        let statement = doc! { "q": filter, "limit": 0 };
        let mut commands = self.db.connections.commands("delete reports");
        commands
            .write_all("delete", self.db.connections.reports(), vec![statement])
            .await
            .map(drop)
    }
}

fn range_filter(kind: ReportKind, range: Range<Timestamp>) -> Document {
    doc! { "kind": kind as i32, "at": { "$gte": range.start.as_micros(), "$lt": range.end.as_micros() } }
}
