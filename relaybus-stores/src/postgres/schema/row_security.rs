//! Keeps row-level security from making rows look missing.
//!
//! A hidden delivery would never run, and retention would delete its event. The store therefore works under row-level
//! security only if policies give its role every row, without a condition. While no table uses row-level security, the
//! connections of dispatchers and admin actions set `row_security = off`, so that enabling it later causes an error
//! instead of empty results. While a table uses it, each sweep checks the policies again.

use relaybus::{Error, Result};

use super::Schema;
use crate::postgres::encoding::args::Binds;

const CHECKING: &str = "check the tables for row-level security";

impl Schema {
    /// Fails if row-level security can hide a table's rows from this role. Returns whether row-level security applies to
    /// this role on any of the store's tables.
    pub(crate) async fn check_row_security(&self) -> Result<bool> {
        let mut tables: Vec<String> = self.names.all_objects();
        if !self.options.timers {
            let timers: String = self.names.table("timers");
            tables.retain(|table| *table != timers);
        }
        let binds = Binds::default().bind("tables", tables.join(" "));
        let rows: Vec<(String, bool)> = self
            .fetch_as(CHECKING, &self.sql.row_security, binds)
            .await?;
        if let Some((table, _)) = rows.iter().find(|(_, shows_all)| !shows_all) {
            return Err(hidden(table));
        }
        self.connections.link().set_row_security(!rows.is_empty());
        Ok(!rows.is_empty())
    }
}

pub(crate) fn hidden(table: &str) -> Error {
    Error::configuration(format!(
        "row-level security can hide rows of `{table}` from this role: disable it on the store's tables, or give the role a policy `USING (true)` on each of them and exempt it from restrictive policies"
    ))
}
