//! Bringing tables of an earlier version to this one, inside the transaction of setup.

use relaybus::registry::HandlerId;
use relaybus::store::operate::ErrorId;
use sqlx::sqlite::SqliteConnection;
use sqlx::{AssertSqlSafe, Executor, Row};

use super::args::{Binds, JsonText, json_array};
use super::connection::call::{Call, rows, run};
use super::sql::Sql;
use crate::statements::Statement;

/// What changes the tables of a version, if it is an earlier one.
pub(super) fn upgrade_from<'s>(sql: &'s Sql, version: &str) -> Option<&'s Statement> {
    match version {
        "1" => Some(&sql.setup.upgrade_from_1),
        "2" => Some(&sql.setup.upgrade_from_2),
        _ => None,
    }
}

/// Changes tables of an earlier version, so that making the schema completes them.
pub(super) async fn upgrade(
    connection: &mut SqliteConnection,
    sql: &Sql,
    version: &str,
) -> sqlx::Result<()> {
    let Some(statement) = upgrade_from(sql, version) else {
        return Ok(());
    };
    let text = sqlx::raw_sql(AssertSqlSafe(statement.text().to_owned()));
    connection.execute(text).await?;
    set_error_ids(connection, sql).await
}

async fn set_error_ids(connection: &mut SqliteConnection, sql: &Sql) -> sqlx::Result<()> {
    let (mut seq, mut handler) = (i64::MIN, String::new());
    loop {
        let after = Binds::default()
            .with("seq", seq)
            .with("handler", handler.as_str());
        let found = run(connection, Call::new(&sql.setup.old_errors, after)).await?;
        let mut kinds = Vec::new();
        for row in rows(&found) {
            (seq, handler) = (row.try_get(0)?, row.try_get(1)?);
            let error = String::from_utf8_lossy(row.try_get_unchecked(2)?);
            let ErrorId(kind) = ErrorId::of(&HandlerId::stored(handler.clone()), &error);
            kinds.push(format!("[{seq},{},{kind}]", JsonText(&handler)));
        }
        if kinds.is_empty() {
            return Ok(());
        }
        let binds = Binds::default().with("rows", json_array(kinds.iter()));
        run(connection, Call::new(&sql.setup.set_error_ids, binds)).await?;
    }
}
