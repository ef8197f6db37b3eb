//! Reports the transactions whose locks other database connections have been waiting for. Such a transaction's query
//! text is never read, because it can contain the application's data.
//!
//! A database that rejects writes is reported here too, because it stops the workers as a lock on the store's tables does.

use relaybus::admin::words::{counted, printable, rough_span};
use relaybus::store::operate::{Count, DatabaseProblem, Waiters};
use relaybus::{Result, clock::Timestamp};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::Operator;
use crate::postgres::encoding::args::{Binds, Time};

pub(super) async fn list(
    store: &Operator,
    now: Timestamp,
) -> Result<Vec<(Waiters, DatabaseProblem)>> {
    let query = store.query(
        "check for lock waits",
        &store.db.sql.lock_holders,
        Binds::default(),
    );
    let mut found = query.fetch(|row| lock_holder(row, now)).await?;
    // The check may read the store's tables, so it must not wait behind a lock on them.
    if found
        .iter()
        .all(|(waiters, _)| *waiters != Waiters::Workers)
    {
        found.extend(
            write_freeze(store, now)
                .await?
                .map(|problem| (Waiters::Workers, problem)),
        );
    }
    Ok(found)
}

async fn write_freeze(store: &Operator, now: Timestamp) -> Result<Option<DatabaseProblem>> {
    const CHECKING: &str = "check whether the database is read-only";
    let query = store.query(CHECKING, &store.db.sql.wraparound, Binds::default());
    if let Some(problem) = query.fetch(wraparound).await?.pop() {
        return Ok(Some(problem));
    }
    let query = store.query(CHECKING, &store.db.sql.write_freeze, Binds::default());
    let Some(problem) = query.fetch(read_only).await?.pop() else {
        return Ok(None);
    };
    // The workers' role may override the setting.
    let binds = Binds::default().bind("now", Time::from(now));
    let query = store.query(CHECKING, &store.db.sql.renewed_session, binds);
    let renewed = query.fetch(|_| Ok(())).await?;
    Ok(renewed.is_empty().then_some(problem))
}

fn wraparound(row: &PgRow) -> sqlx::Result<DatabaseProblem> {
    let detail = format!(
        "Workers and publishers cannot continue, and workers can appear to be gone. End old transactions, including prepared ones, \
         drop unused replication slots, and then run `VACUUM` in the database {}.",
        printable(row.try_get(0)?)
    );
    let headline = "The server rejects writes to avoid a transaction id wraparound";
    Ok(DatabaseProblem::new(headline, detail))
}

fn read_only(row: &PgRow) -> sqlx::Result<DatabaseProblem> {
    let fix = match row.try_get::<bool, _>(0)? {
        true => format!(
            "run `ALTER DATABASE {} RESET default_transaction_read_only` after `BEGIN READ WRITE`",
            printable(row.try_get(1)?)
        ),
        false => "turn it off in the server's configuration, and reload that".to_owned(),
    };
    let detail = format!(
        "`default_transaction_read_only` is on. Workers and publishers cannot continue, and workers can appear to be gone. \
         To allow writes again, {fix}."
    );
    Ok(DatabaseProblem::new("The database is read-only", detail))
}

fn lock_holder(row: &PgRow, now: Timestamp) -> sqlx::Result<(Waiters, DatabaseProblem)> {
    let table: Option<String> = row.try_get::<Option<&str>, _>("relation")?.map(printable);
    let what: String = table.map_or("a row".to_owned(), |name| format!("table {name}"));
    let (waiters, what, consequence): (Waiters, &str, &str) = if row.try_get("stops_workers")? {
        (
            Waiters::Workers,
            &what,
            "Workers and publishers cannot continue, and workers can appear to be gone.",
        )
    } else if let Some(table) = row.try_get("workers_table")? {
        (
            Waiters::Workers,
            &format!("a row of table {}", printable(table)),
            "A worker that waits for it handles no other deliveries, and can appear to be gone.",
        )
    } else if row.try_get("holds_key")? {
        (
            Waiters::Publishers,
            "an ordering key",
            "It has published with that key, so the key's other publishers wait or time out.",
        )
    } else {
        (
            Waiters::Application,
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
    Ok((
        waiters,
        DatabaseProblem::new(format!("{holder} holds a lock on {what}"), detail),
    ))
}

/// Returns a sentence for a problem report that names the role, application and database of the server connection in
/// `row`, which holds a lock or holds back vacuum. The sentence ends with a space, and is empty if all three are
/// unknown.
pub(super) fn origin(row: &PgRow) -> sqlx::Result<String> {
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
