//! Tests the lab's nine checks and its command line, on SQLite and on PostgreSQL.
#![allow(clippy::unwrap_used, reason = "the helpers of tests fail by panicking")]

mod command_line;
mod guarantees;
mod scenarios;

use std::sync::LazyLock;

use outbox_lab::Result;
use outbox_lab::lab::Lab;
use outbox_lab::report::Report;
use relaybus_servers::postgres::SERVICE;

static POSTGRES_URL: LazyLock<String> = LazyLock::new(|| SERVICE.shared().unwrap());

/// Runs `test` on SQLite and PostgreSQL, removes the lab's data, and then fails if any result was unexpected.
async fn on_both_databases(test: impl AsyncFn(&mut Lab) -> Result<Report>) -> Vec<Report> {
    let mut reports: Vec<Report> = Vec::new();
    for mut lab in [
        Lab::sqlite().unwrap(),
        Lab::postgres(&POSTGRES_URL).await.unwrap(),
    ] {
        let database: &str = lab.database_name();
        let outcome: Result<Report> = test(&mut lab).await;
        lab.close().await.unwrap();
        let report: Report = outcome
            .map_err(|error| format!("on {database}: {error:?}"))
            .unwrap();
        assert_eq!(report.differences(), 0, "on {database}:\n{report}");
        reports.push(report);
    }
    reports
}
