//! Compares the file's tables, views, triggers and indexes with those that `schema.sql` creates.
//!
//! `CREATE .. IF NOT EXISTS` would silently accept an unrelated table with the same name. The store therefore compares
//! each existing object before it writes anything. If one differs, the error shows its definition, and the file stays
//! unchanged.

use std::collections::BTreeMap;
use std::path::Path;

use relaybus::{Error, Result};
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, Executor, FromRow};

use crate::sqlite::connection::call::{Call, rows, run};
use crate::sqlite::encoding::args::Binds;
use crate::sqlite::sql::Sql;

/// Whether a check accepts a file that lacks the store's tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Missing {
    /// Missing tables are accepted, because `setup` will create them.
    Allowed,
    /// Missing tables are an error.
    Rejected,
}

/// Tables, views, triggers and indexes, keyed by their lowercase names.
pub(crate) type Objects = BTreeMap<String, Object>;

/// The type and the definition of a table, view, trigger or index.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Object {
    kind: String,
    /// The column list of a table, or the `CREATE` statement of any other object.
    definition: String,
}

/// Reads the schema objects whose names start with the store's table prefix.
pub(crate) async fn read_objects(
    connection: &mut SqliteConnection,
    sql: &Sql,
) -> Result<Objects, sqlx::Error> {
    let binds = Binds::default().with("prefix", sql.prefix());
    let outcomes = run(connection, Call::new(&sql.setup.own_tables, binds)).await?;
    rows(&outcomes)
        .iter()
        .map(|row| {
            let (name, kind, definition) = FromRow::from_row(row)?;
            Ok((name, Object { kind, definition }))
        })
        .collect()
}

/// Returns the schema objects that the store expects, by creating them in an in-memory database.
pub(crate) async fn expected(sql: &Sql) -> Result<Objects, sqlx::Error> {
    let options = SqliteConnectOptions::new()
        .in_memory(true)
        .disable_statement_logging();
    let mut connection = options.connect().await?;
    let schema = AssertSqlSafe(sql.setup.schema.text().to_owned());
    connection.execute(sqlx::raw_sql(schema)).await?;
    let objects = read_objects(&mut connection, sql).await?;
    connection.close().await?;
    Ok(objects)
}

/// Adapts the schema that this release expects to a file that a newer release has upgraded, so that comparing the two
/// succeeds. Such a file may have additional columns, and different views, triggers and indexes.
pub(crate) fn accept_additions(found: &Objects, expected: &mut Objects) {
    for (name, ours) in expected {
        let Some(theirs) = found.get(name).filter(|theirs| theirs.kind == ours.kind) else {
            continue;
        };
        let extended = format!("{}, ", ours.definition);
        if ours.kind != "table" || theirs.definition.starts_with(&extended) {
            ours.definition.clone_from(&theirs.definition);
        }
    }
}

/// Fails if an existing object has one of the store's names but a different definition. With [`Missing::Rejected`], it
/// also fails if an object is missing.
pub(crate) fn compare(
    path: &Path,
    found: &Objects,
    expected: &Objects,
    missing: Missing,
) -> Result<()> {
    let file = path.display();
    for (name, ours) in expected {
        match found.get(name) {
            None if missing == Missing::Allowed => {}
            None => {
                let is_for_timers: bool = name.ends_with("timers") || name.ends_with("timers_due");
                let flag: &str = if is_for_timers { " --timers" } else { "" };
                return Err(Error::configuration(format!(
                    "`{file}` has no {} `{name}`: call `setup`, or run `relaybus setup{flag}`",
                    ours.kind
                )));
            }
            Some(theirs) if theirs == ours => {}
            Some(theirs) => {
                return Err(Error::configuration(format!(
                    "`{file}` has a {} `{name}` that does not belong to this store (it is defined as `{}`, but the store expected the {} `{}`): rename it, or give the store another `table_prefix`",
                    theirs.kind, theirs.definition, ours.kind, ours.definition
                )));
            }
        }
    }
    Ok(())
}
