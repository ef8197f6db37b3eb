//! The texts that create the tables and bring older ones to this version.
//!
//! A step of an upgrade is a text that may run again (`IF NOT EXISTS`), because it is part of what
//! `schema_sql` gives to other tools, and that workers of the version before survive: processes are
//! replaced one after the other.

use super::sql::Names;

/// Schema of the tables without one of your own.
pub const DEFAULT_SCHEMA: &str = "public";
/// What brings the tables from one version to the next, beginning with that of `sql/schema.sql`.
pub(super) const STEPS: &[&str] = &[
    // What an event takes in memory, in bytes, where that is much: see `append/texts`. The key whose
    // lock is a session's sign of life. By whose clock its lease is measured, as a number, how far
    // `lease_expires_at` is ahead of that clock in microseconds, and how long the lease is in
    // milliseconds: each turn writes the row anew, so it is kept small. Sessions of the version
    // before have none. Keys of transactions that have many: nothing of that outlives a crash, so
    // nothing of it is logged.
    "ALTER TABLE {deliveries} ADD COLUMN IF NOT EXISTS size integer; \
     ALTER TABLE {sessions} ADD COLUMN IF NOT EXISTS life bigint, ADD COLUMN IF NOT EXISTS clock integer, \
     ADD COLUMN IF NOT EXISTS ahead bigint NOT NULL DEFAULT 0, ADD COLUMN IF NOT EXISTS lease integer; \
     CREATE UNLOGGED TABLE IF NOT EXISTS {busy_keys} (slot integer PRIMARY KEY, owner xid8 NOT NULL)",
    include_str!("sql/version_3.sql").trim_ascii_end(),
];
/// The version that `sql/schema.sql` makes.
pub(super) const FIRST_VERSION: i64 = 1;

/// The version of the tables that code with these steps reads and writes.
pub(super) fn version_after(steps: &[&str]) -> i64 {
    FIRST_VERSION + i64::try_from(steps.len()).unwrap_or(0)
}

/// The steps that tables of version `from` need, and the marker behind them.
pub(super) fn upgrade_sql(names: &Names, steps: &[&str], from: i64) -> String {
    let done = usize::try_from(from - FIRST_VERSION).unwrap_or(0);
    let mut text: String = steps
        .iter()
        .skip(done)
        .map(|step| format!("{step};\n"))
        .collect();
    text.push_str(&format!(
        "UPDATE {{meta}} SET value = {0} WHERE name = 'version' AND value < {0};\n",
        version_after(steps)
    ));
    names.fill(&text)
}

/// The statements that create the tables, or bring older ones to this version.
pub(super) fn schema_sql(names: &Names, history: bool, steps: &[&str]) -> String {
    let mut text = String::new();
    if names.schema != DEFAULT_SCHEMA {
        text.push_str("CREATE SCHEMA IF NOT EXISTS {schema};\n");
    }
    text.push_str(include_str!("sql/schema.sql"));
    if history {
        text.push_str(include_str!("sql/history.sql"));
    }
    names.fill(&text) + &upgrade_sql(names, steps, FIRST_VERSION)
}
