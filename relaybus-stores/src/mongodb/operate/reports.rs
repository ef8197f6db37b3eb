//! The collection `reports`, which stores worker status and the built-in metrics. If two concurrent upserts collide in
//! its unique index, the server retries one of them, so the store needs no retry of its own. The durable
//! state shares the collection, and has the time `EPOCH`.

use std::ops::Range;

use mongodb::bson::{Document, doc};
use relaybus::store::operate::{Answer, Existing, Report, ReportKind};
use relaybus::store::{StateKind, StateStore};
use relaybus::{Result, clock::Timestamp};

use super::Operator;
use crate::mongodb::connection::Collection;
use crate::mongodb::connection::commands::Query;
use crate::mongodb::encoding::documents::{long, number_at};

const ALWAYS: Range<Timestamp> = Timestamp::EPOCH..Timestamp::MAX;

impl StateStore for Operator {
    fn read_state<'a>(
        &'a self,
        kind: StateKind,
        prefix: &'a str,
    ) -> Answer<'a, Vec<(String, String)>> {
        self.with_query_permit(async move {
            let names = doc! { "$gte": prefix, "$lt": format!("{prefix}\x7f") };
            let all = Query::on(
                Collection::REPORTS,
                doc! { "kind": kind as i32, "at": 0_i64, "name": names },
            );
            let found = self.admin_commands().fetch(vec![all]).await?;
            let texts = found
                .iter()
                .filter_map(|one| Some((one.get_str("name").ok()?, one.get_str("body").ok()?)));
            Ok(texts
                .map(|(name, body)| (name.into(), body.into()))
                .collect())
        })
    }

    fn write_state<'a>(
        &'a self,
        kind: StateKind,
        records: &'a [(&'a str, &'a str)],
        existing: Existing,
    ) -> Answer<'a, ()> {
        let row = |&(name, body)| (kind as i32, Timestamp::EPOCH, name, body);
        Box::pin(self.write_reports(records.iter().map(row).collect(), existing))
    }

    fn delete_state<'a>(&'a self, kind: StateKind, name: &'a str) -> Answer<'a, ()> {
        Box::pin(self.remove_reports(kind as i32, ALWAYS, Some(name)))
    }
}

impl Operator {
    /// Each row has a kind, a time, a name and a body.
    pub(super) async fn write_reports(
        &self,
        rows: Vec<(i32, Timestamp, &str, &str)>,
        existing: Existing,
    ) -> Result<()> {
        let set = match existing {
            Existing::Replace => "$set",
            Existing::Keep => "$setOnInsert",
        };
        let statements = Vec::from_iter(rows.into_iter().map(|(kind, at, name, body)| {
            let filter = doc! { "kind": kind, "at": at.as_micros(), "name": name };
            doc! { "q": filter, "u": { set: { "body": body } }, "upsert": true }
        }));
        let mut commands = self.db.connections.commands("write reports");
        commands
            .write_all("update", Collection::REPORTS, statements)
            .await
            .map(drop)
    }

    pub(super) async fn read_reports(
        &self,
        kind: ReportKind,
        range: Range<Timestamp>,
        limit: usize,
    ) -> Result<Vec<Report>> {
        let latest = Query::on(Collection::REPORTS, range_filter(kind as i32, range))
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
        let query = Query::on(Collection::REPORTS, doc! { "kind": kind as i32 })
            .top(newer + 1, doc! { "at": -1 })
            .then(doc! { "$skip": long(newer) });
        let found = self.admin_commands().fetch(vec![query]).await?.pop();
        Ok(found.and_then(|one| number_at(&one, "at").map(Timestamp::from_micros)))
    }

    pub(super) async fn remove_reports(
        &self,
        kind: i32,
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
            .write_all("delete", Collection::REPORTS, vec![statement])
            .await
            .map(drop)
    }
}

fn range_filter(kind: i32, range: Range<Timestamp>) -> Document {
    doc! { "kind": kind, "at": { "$gte": range.start.as_micros(), "$lt": range.end.as_micros() } }
}
