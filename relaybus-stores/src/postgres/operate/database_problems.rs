//! Reports missing indexes, transactions whose locks other sessions wait for, and the transaction, replication slot or
//! standby that has held back vacuum for long enough to matter.
//!
//! For vacuum, only the oldest holder is reported, because ending a younger one frees nothing. A holder's query is never
//! read, because it can contain the application's data.

use std::time::Duration;

use relaybus::__private::Escaped;
use relaybus::admin::words::{counted, number, printable, rough_span};
use relaybus::store::operate::{Count, DatabaseProblem, Effect};
use relaybus::{Result, clock::Timestamp};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::admin_query::AdminQuery;
use crate::optional_steps::index_problem;
use crate::postgres::args::{Binds, Time};
use crate::postgres::inner::Inner;
use crate::statements::Statement;

/// With fewer dead rows in the deliveries table, the store is not affected yet.
const MIN_DEAD_ROWS: u64 = 10_000;
const MIN_DURATION: Duration = Duration::from_secs(300);
/// A long `READ COMMITTED` transaction whose current snapshot is younger than this does no harm.
const MIN_TRANSACTIONS: u64 = 1_000;
/// The server has no start time for a slot or a standby, and hides that of another role's transaction.
const MIN_TRANSACTIONS_WITHOUT_TIME: u64 = 100_000;

const STANDBY_FIX: &str =
    "End the oldest transaction on the standby, or turn off its `hot_standby_feedback`.";

pub(super) async fn list(store: &Inner, now: Timestamp) -> Result<Vec<DatabaseProblem>> {
    let holders = async |what: &'static str, statement: &Statement, read: Read| {
        let query = AdminQuery::new(what, statement, Binds::default());
        // A server can deny access to its statistics.
        query.ask(store, |row| read(row, now)).await.unwrap_or_else(|error| {
            tracing::debug!(error = %Escaped(&error), "could not check the database for problems");
            Vec::new()
        })
    };
    let mut found = holders("check for lock waits", &store.sql.lock_holders, lock_holder).await;
    found.push(index_problem(&store.missing_index_names().await?));
    found.extend(
        holders(
            "check what holds back vacuum",
            &store.sql.vacuum_holder,
            problem,
        )
        .await,
    );
    Ok(found.into_iter().flatten().collect())
}

type Read = fn(&PgRow, Timestamp) -> sqlx::Result<Option<DatabaseProblem>>;

fn lock_holder(row: &PgRow, now: Timestamp) -> sqlx::Result<Option<DatabaseProblem>> {
    let table: Option<String> = row.try_get::<Option<&str>, _>("relation")?.map(printable);
    let what: String = table.map_or("a row".to_owned(), |name| format!("table {name}"));
    let (effect, what, consequence): (Effect, &str, &str) = if row.try_get("stops_workers")? {
        (
            Effect::StopsWorkers,
            &what,
            "Workers and publishers cannot continue, and workers can appear to be gone.",
        )
    } else if row.try_get("holds_key")? {
        (
            Effect::StopsPublishers,
            "an ordering key",
            "It has published with that key, so the key's other publishers wait or time out.",
        )
    } else {
        (
            Effect::MayStopHandlers,
            &what,
            "A handler that waits for it keeps its slot, which can stall the other handlers too.",
        )
    };
    let (holder, fix): (String, String) = match row.try_get::<i32, _>("blocker")? {
        0 => (
            "A prepared transaction".to_owned(),
            "Find it in `pg_prepared_xacts`, and let its coordinator finish it.".to_owned(),
        ),
        pid => (
            format!("A transaction in process {pid}"),
            format!("Let it finish, or roll it back with `SELECT pg_terminate_backend({pid})`."),
        ),
    };
    let since: Time = row.try_get_unchecked("since")?;
    let waiting = Count::Exact(row.try_get::<i64, _>("waiting")?.unsigned_abs());
    let detail: String = format!(
        "{} for it, the first for {}. {consequence} {}{fix}",
        counted(waiting, "connection is waiting", "connections are waiting"),
        rough_span(now.since(since.into())),
        origin(row)?
    );
    Ok(Some(
        DatabaseProblem::new(format!("{holder} holds a lock on {what}"), detail)
            .with_effect(effect),
    ))
}

/// A sentence about the holder's session, followed by a space. Empty if nothing is known.
fn origin(row: &PgRow) -> sqlx::Result<String> {
    let mut origin: Vec<String> = Vec::new();
    for column in ["role", "application", "database"] {
        let value: Option<&str> = row.try_get(column)?;
        origin.extend(value.map(|value| format!("{column} “{}”", printable(value))));
    }
    Ok(match origin.is_empty() {
        true => String::new(),
        false => format!("Origin: {}. ", origin.join(", ")),
    })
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
