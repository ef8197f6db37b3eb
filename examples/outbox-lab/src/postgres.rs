//! The lab's schemas in a PostgreSQL database. Their names are unique, so several labs can share one database.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use relaybus_stores::PostgresStore;
use sqlx::postgres::PgConnectOptions;
use sqlx::{AssertSqlSafe, ConnectOptions, Connection, PgConnection};

use crate::Result;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Schemas {
    options: PgConnectOptions,
    connection: PgConnection,
    prefix: String,
    created: BTreeSet<String>,
}

impl Schemas {
    pub(crate) async fn connect(url: &str) -> Result<Self> {
        // The parser's error can quote a part of the URL, which may be a part of the password.
        let options: PgConnectOptions = url.parse().map_err(|_| {
            "the PostgreSQL URL is invalid: write `postgres://user:password@host:port/database`, \
            and percent-encode special characters in the password"
        })?;
        let failed = |cause: String| -> String {
            format!(
                "could not connect to PostgreSQL ({cause}): check the URL and that the server is running"
            )
        };
        let connection: PgConnection = tokio::time::timeout(CONNECT_TIMEOUT, options.connect())
            .await
            .map_err(|_| failed(format!("no response within {CONNECT_TIMEOUT:?}")))?
            .map_err(|error| failed(error.to_string()))?;
        let random: u64 = RandomState::new().hash_one(std::process::id());
        Ok(Self {
            options,
            connection,
            prefix: format!("outbox_lab_{random:016x}_"),
            created: BTreeSet::new(),
        })
    }

    /// Opens a store in the schema of `service`. The search path puts the service's own tables in that schema too.
    pub(crate) async fn store(&mut self, service: &'static str) -> Result<PostgresStore> {
        let schema: String = format!("{}{service}", self.prefix);
        if !self.created.contains(&schema) {
            self.execute(format!("CREATE SCHEMA {schema}")).await.map_err(|error| {
                format!("could not create a schema ({error}): use a role with the `CREATE` privilege on the database")
            })?;
            self.created.insert(schema.clone());
        }
        let options: PgConnectOptions = self.options.clone().options([("search_path", &schema)]);
        Ok(PostgresStore::with_options(options)
            .schema(schema)
            .build()?)
    }

    pub(crate) async fn drop_all(mut self) -> Result {
        for schema in std::mem::take(&mut self.created) {
            let dropped: sqlx::Result<()> =
                self.execute(format!("DROP SCHEMA {schema} CASCADE")).await;
            dropped.map_err(|error| {
                format!(
                    "could not drop a schema ({error}): drop the schemas whose names start with `{}` yourself",
                    self.prefix
                )
            })?;
        }
        Ok(self.connection.close().await?)
    }

    async fn execute(&mut self, statement: String) -> sqlx::Result<()> {
        // Schema names consist of constants and hexadecimal digits, so they need no quoting.
        sqlx::raw_sql(AssertSqlSafe(statement))
            .execute(&mut self.connection)
            .await?;
        Ok(())
    }
}
