//! Priorities and tenants on PostgreSQL.

use std::sync::Arc;

use relaybus::BoxError;
use relaybus::store::AnyStore;
use relaybus_stores::PostgresStore;

use super::report::{Goal, Report};
use super::server::Server;
use crate::scheduling::{Database, measure};

const DATABASE: &str = "relaybus_bench_scheduling";

pub(super) async fn run(server: &mut Server, smoke: bool) -> Result<Report, BoxError> {
    let mut report = Report::new("scheduling");
    for figure in measure(&mut *server, smoke).await? {
        let goal: Goal = if figure.unit == "ratio" {
            Goal::AtLeast(0.9)
        } else {
            Goal::None
        };
        report.add(figure, goal);
    }
    server.drop(DATABASE).await?;
    Ok(report)
}

pub(super) async fn ids(server: &mut Server, smoke: bool) -> Result<Report, BoxError> {
    let mut report = Report::new("ids");
    for figure in crate::ids::measure(&mut *server, smoke).await? {
        report.add(figure, Goal::None);
    }
    server.drop(DATABASE).await?;
    Ok(report)
}

impl Database for &mut Server {
    const EVENTS: usize = 10_000;

    async fn empty(&mut self) -> Result<(), BoxError> {
        self.fresh(DATABASE).await
    }

    async fn open(&self, scheduling: bool) -> Result<AnyStore, BoxError> {
        let builder = PostgresStore::builder(self.url(DATABASE)).scheduling(scheduling);
        Ok(AnyStore::new(Arc::new(builder.build()?)))
    }
}
