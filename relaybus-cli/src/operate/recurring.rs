//! Lists the schedules of recurring events.

use relaybus::admin::words::time;
use relaybus::admin::{Admin, RecurringSchedule};
use relaybus::clock::Timestamp;

use super::output::Output;
use super::tables::Tables;
use super::text::{self, Column};
use crate::outcome::Failure;

/// Runs `relaybus recurring`.
pub(super) async fn list(admin: &Admin, tables: Tables, out: &Output) -> Result<(), Failure> {
    let schedules: Vec<RecurringSchedule> = admin.recurring().await?;
    let columns = [
        "NAME",
        "SCHEDULE",
        "TIME ZONE",
        "EVENT TYPE",
        "LAST (UTC)",
        "NEXT (UTC)",
    ]
    .map(Column::Name);
    let tick =
        |at: Option<Timestamp>| at.map_or_else(|| "never".to_owned(), |at| time(at, tables.now));
    let rows = schedules.iter().map(|schedule| {
        [
            schedule.name.clone(),
            schedule.expression.clone(),
            schedule.time_zone.clone(),
            schedule.event_type.to_string(),
            tick(schedule.last_tick),
            if schedule.is_stopped(tables.now) {
                "stopped".to_owned()
            } else {
                tick(schedule.next_tick)
            },
        ]
    });
    out.show(
        &schedules,
        text::table(columns, rows, tables.width, "No recurring events."),
    )
}
