//! Reports the transactions whose locks other database connections have been waiting for. Such a transaction's query
//! text is never read, because it can contain the application's data.

use relaybus::admin::words::{counted, printable, rough_span};
use relaybus::store::operate::{Count, DatabaseProblem, Waiters};
use relaybus::{Result, clock::Timestamp};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::admin_query::AdminQuery;
use crate::postgres::encoding::args::{Binds, Time};
use crate::postgres::inner::Inner;

pub(super) async fn list(store: &Inner, now: Timestamp) -> Result<Vec<(Waiters, DatabaseProblem)>> {
    let query = AdminQuery::new(
        "check for lock waits",
        &store.sql.lock_holders,
        Binds::default(),
    );
    query.fetch(store, |row| lock_holder(row, now)).await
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
