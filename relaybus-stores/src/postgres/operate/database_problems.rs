//! Reports missing indexes, and the transaction, replication slot or standby that has held back vacuum for long
//! enough to matter.
//!
//! Only the holder of the oldest transaction id is reported, because ending a younger one lets vacuum remove nothing
//! more. Its query text is never read, because that can contain the application's data.

use std::time::Duration;

use relaybus::__private::Escaped;
use relaybus::admin::words::{number, printable, rough_span};
use relaybus::store::operate::DatabaseProblem;
use relaybus::{Result, clock::Timestamp};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::Operator;
use super::held_locks::origin;
use crate::optional_steps::index_problem;
use crate::postgres::encoding::args::{Binds, Time};

/// A held-back vacuum is reported only when the deliveries table has at least this many dead tuples.
const MIN_DEAD_ROWS: u64 = 10_000;
const MIN_DURATION: Duration = Duration::from_secs(300);
/// A transaction is reported for holding back vacuum only if its snapshot is at least this many transaction ids old. A
/// long `READ COMMITTED` transaction whose current snapshot is younger does no harm.
const MIN_TRANSACTIONS: u64 = 1_000;
/// The age, in transaction ids, from which a held-back vacuum is reported if its duration is unknown. The server has no
/// start time for a replication slot or a standby, and hides the start time of another role's transaction.
const MIN_TRANSACTIONS_WITHOUT_TIME: u64 = 100_000;

const STANDBY_FIX: &str =
    "End the oldest transaction on the standby, or turn off its `hot_standby_feedback`.";

pub(super) async fn list(store: &Operator, now: Timestamp) -> Result<Vec<DatabaseProblem>> {
    let query = store.query(
        "check what holds back vacuum",
        &store.db.sql.vacuum_holder,
        Binds::default(),
    );
    let mut found = vec![index_problem(&store.db.schema.missing_index_names().await?)];
    match query.fetch(|row| problem(row, now)).await {
        Ok(holders) => found.extend(holders),
        // This check needs the server's statistics views, to which a server can deny access. Report the other problems
        // anyway.
        Err(error) => {
            tracing::debug!(error = %Escaped(&error), "could not check what holds back vacuum")
        }
    }
    Ok(found.into_iter().flatten().collect())
}

fn problem(row: &PgRow, now: Timestamp) -> sqlx::Result<Option<DatabaseProblem>> {
    let count = |column: &str| {
        row.try_get(column)
            .map(|value: i64| u64::try_from(value).unwrap_or(0))
    };
    let (transactions, dead_rows): (u64, u64) = (count("transactions")?, count("dead_rows")?);
    let since: Option<Time> = row.try_get_unchecked("since")?;
    let (is_old, age): (bool, String) = match since.map(|since| now.since(since.into())) {
        Some(open) => (
            open >= MIN_DURATION && transactions >= MIN_TRANSACTIONS,
            rough_span(open),
        ),
        None => (
            transactions >= MIN_TRANSACTIONS_WITHOUT_TIME,
            format!("{} transactions", number(transactions)),
        ),
    };
    if !is_old || dead_rows < MIN_DEAD_ROWS {
        return Ok(None);
    }
    let mut detail: String = format!(
        "The deliveries table has about {} dead rows, and keeps growing until vacuum can remove them. ",
        number(dead_rows)
    );
    detail += &origin(row)?;
    let (holder, fix): (String, String) = holder_and_fix(row)?;
    let headline: String = format!("{holder} has held back vacuum for {age}");
    Ok(Some(DatabaseProblem::new(headline, detail + &fix)))
}

fn holder_and_fix(row: &PgRow) -> sqlx::Result<(String, String)> {
    let name: String = printable(row.try_get("name")?);
    let literal: String = printable(row.try_get("literal")?);
    Ok(match row.try_get::<&str, _>("kind")? {
        "prepared" => (
            format!("Prepared transaction {literal}"),
            format!(
                "Let its coordinator finish it, or run `COMMIT PREPARED {literal}` or `ROLLBACK PREPARED {literal}` in its database."
            ),
        ),
        "slot" => (
            format!("Replication slot {name}"),
            format!(
                "Reconnect the slot's standby. If it no longer exists, run `SELECT pg_drop_replication_slot({literal})`."
            ),
        ),
        "active slot" => (
            format!("The standby on replication slot {name}"),
            STANDBY_FIX.to_owned(),
        ),
        "standby" => (
            format!("The standby served by process {name}"),
            STANDBY_FIX.to_owned(),
        ),
        _ => (
            format!("A transaction in process {name}"),
            format!("End the transaction, or abort it with `SELECT pg_terminate_backend({name})`."),
        ),
    })
}
