//! Rejects tables that everyone can read or write, as through an HTTP API that serves the schema.

use std::collections::BTreeSet;

use relaybus::{Error, Result};

use super::Schema;
use crate::postgres::encoding::args::Binds;

const CHECKING: &str = "check who can access the tables";
/// The roles that Supabase, PostgREST and Neon use for requests without a login.
const ANONYMOUS_ROLES: &str = "anon web_anon anonymous";

impl Schema {
    pub(super) async fn check_exposure(&self) -> Result<()> {
        let binds = Binds::default().bind("tables", self.names.all_objects().join(" "));
        let binds = binds.bind("roles", ANONYMOUS_ROLES);
        let exposed: Vec<(String, String)> = self
            .fetch_as(CHECKING, &self.sql.exposed_tables, binds)
            .await?;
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
