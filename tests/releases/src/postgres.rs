//! A PostgreSQL database for one test.

use std::sync::atomic::{AtomicUsize, Ordering};

use relaybus::BoxError;
use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection};

/// An empty database. It stays on the server for inspection unless [`Self::remove`] is called.
pub struct PostgresDatabase {
    server: String,
    name: String,
}

impl PostgresDatabase {
    /// Creates a database with a unique name.
    ///
    /// # Errors
    /// When the server rejects the statement.
    pub async fn create(server: &str) -> Result<Self, BoxError> {
        static CREATED: AtomicUsize = AtomicUsize::new(0);
        let number = CREATED.fetch_add(1, Ordering::Relaxed);
        let database = Self {
            server: server.to_owned(),
            name: format!("releases_{}_{number}", std::process::id()),
        };
        database
            .run(format!("DROP DATABASE IF EXISTS {}", database.name))
            .await?;
        database
            .run(format!("CREATE DATABASE {}", database.name))
            .await?;
        Ok(database)
    }

    /// The URL of the database.
    #[must_use]
    pub fn url(&self) -> String {
        let separator = if self.server.contains('?') { '&' } else { '?' };
        format!("{}{separator}dbname={}", self.server, self.name)
    }

    /// Drops the database and closes the connections to it.
    ///
    /// # Errors
    /// When the server rejects the statement.
    pub async fn remove(self) -> Result<(), BoxError> {
        self.run(format!("DROP DATABASE {} WITH (FORCE)", self.name))
            .await
    }

    async fn run(&self, statement: String) -> Result<(), BoxError> {
        let mut connection = PgConnection::connect(&self.server).await?;
        connection.execute(AssertSqlSafe(statement)).await?;
        Ok(connection.close().await?)
    }
}
