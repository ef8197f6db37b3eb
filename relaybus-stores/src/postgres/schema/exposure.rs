//! Rejects tables that everyone can read or write, as through an HTTP API that serves the schema.

use std::collections::BTreeSet;

use relaybus::{Error, Result};
use sqlx::Row;

use super::Schema;
use crate::postgres::encoding::args::Binds;
use crate::postgres::encoding::decode::each_row;

const CHECKING: &str = "check who can access the tables";
/// The roles that Supabase, PostgREST and Neon use for requests without a login.
const ANONYMOUS_ROLES: &str = "anon web_anon anonymous";

impl Schema {
    pub(super) async fn check_exposure(&self) -> Result<()> {
        let binds = Binds::default().bind("tables", self.names.all_objects().join(" "));
        let binds = binds.bind("roles", ANONYMOUS_ROLES);
        let rows = self
            .connections
            .fetch(CHECKING, &self.sql.exposed_tables, binds)
            .await?;
        let exposed: Vec<(String, String)> = each_row(CHECKING, &rows, |row| {
            Ok((row.try_get(0)?, row.try_get(1)?))
        })?;
        if exposed.is_empty() {
            return Ok(());
        }
        let (tables, roles): (BTreeSet<_>, BTreeSet<_>) = exposed.into_iter().unzip();
        let [tables, roles] = [tables, roles].map(|names| Vec::from_iter(names).join(", "));
        Err(Error::configuration(format!(
            "{} are open to `{roles}`, so anyone can read or forge events: make sure that the service's role has its own grants, \
             then run `REVOKE ALL ON {tables} FROM {roles}` as their owner, and likewise for any role that those inherit from",
            self.tables()
        )))
    }
}
