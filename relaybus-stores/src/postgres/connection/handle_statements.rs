//! Runs the store's statements through a handle, with any client, and fails them if the connection is silent.

use std::pin::pin;

use sqlx::{AssertSqlSafe, Executor, Row};

use super::handle::{Kind, PgAnswer, PgColumn, PgHandle, read_answer};
use super::pooler::ServerLink;
use super::silence::{Origin, upload_time};
use super::values::{PgValue, Values};
use crate::postgres::error::RunError;
use crate::statements::Statement;

impl PgHandle<'_> {
    /// Runs one of the store's statements, which is prepared if the store uses prepared statements.
    pub(crate) async fn run(
        &mut self,
        statement: &Statement,
        values: &Values<'_>,
        columns: &[PgColumn],
        link: &ServerLink,
    ) -> Result<PgAnswer, RunError> {
        let prepared = link.features().prepared;
        self.run_as(statement, values, columns, prepared, link)
            .await
    }

    pub(crate) async fn run_as(
        &mut self,
        statement: &Statement,
        values: &Values<'_>,
        columns: &[PgColumn],
        prepared: bool,
        link: &ServerLink,
    ) -> Result<PgAnswer, RunError> {
        let origin = Origin {
            upload: upload_time(values.size()),
            ..self.origin()
        };
        let result = link
            .watchdog
            .watch(
                origin,
                pin!(self.query(statement, values, columns, prepared)),
            )
            .await;
        self.unless_silent(result)
    }

    /// Runs SQL without parameters in one round trip, so that a pooler cannot split it between server sessions.
    pub(crate) async fn run_in_one_exchange(
        &mut self,
        text: &str,
        link: &ServerLink,
    ) -> Result<(), RunError> {
        let origin = self.origin();
        let call = async {
            match &mut self.0 {
                Kind::AppSqlx(connection)
                | Kind::Detached(connection)
                | Kind::StoreSqlx(connection, _) => {
                    let done = connection.execute(AssertSqlSafe(text)).await;
                    done.map(drop).map_err(RunError::Sqlx)
                }
                Kind::AppClient(client) | Kind::StoreClient(client, _) => {
                    let done = client.query_unprepared(text, &[], &[]).await;
                    done.map(drop).map_err(RunError::Foreign)
                }
            }
        };
        let result = link.watchdog.watch(origin, pin!(call)).await;
        self.unless_silent(result)
    }

    fn origin(&self) -> Origin {
        match &self.0 {
            Kind::StoreSqlx(_, state) | Kind::StoreClient(_, state) => state.origin,
            Kind::Detached(_) => Origin::now(),
            Kind::AppSqlx(_) | Kind::AppClient(_) => Origin::since(None),
        }
    }

    fn unless_silent<T>(&mut self, result: Option<Result<T, RunError>>) -> Result<T, RunError> {
        if let Some(state) = self.state() {
            state.lost |= result.is_none();
        }
        result.unwrap_or_else(RunError::silent)
    }

    async fn query(
        &mut self,
        statement: &Statement,
        values: &Values<'_>,
        columns: &[PgColumn],
        prepared: bool,
    ) -> Result<PgAnswer, RunError> {
        let text = statement.checked_sql(&values.names);
        let connection = match &mut self.0 {
            Kind::AppSqlx(connection)
            | Kind::Detached(connection)
            | Kind::StoreSqlx(connection, _) => &mut **connection,
            Kind::AppClient(client) | Kind::StoreClient(client, _) => {
                let running = match prepared {
                    true => client.query(&text, &values.all, columns),
                    false => client.query_unprepared(&text, &values.all, columns),
                };
                return running.await.map_err(RunError::Foreign);
            }
        };
        let query = sqlx::query_with(AssertSqlSafe(text), values.encode()).persistent(prepared);
        if columns.is_empty() {
            let done = query.execute(connection).await.map_err(RunError::Sqlx)?;
            return Ok(PgAnswer::affecting(done.rows_affected()));
        }
        let rows = query.fetch_all(connection).await.map_err(RunError::Sqlx)?;
        read_answer!(&rows, columns, try_get_unchecked).map_err(RunError::Sqlx)
    }
}
