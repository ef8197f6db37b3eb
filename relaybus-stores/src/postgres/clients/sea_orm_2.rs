//! The parts of the SeaORM adapter that are specific to SeaORM 2.

#[path = "sea_orm.rs"]
mod adapter;

use sea_orm::{
    self as client, ConnectionTrait, DatabaseConnection, DatabaseTransaction, DbErr, ExecResult,
    QueryResult, SqlxError, Statement,
};

use crate::postgres::{PgClientError, error};

async fn execute(tx: &DatabaseTransaction, sql: Statement) -> Result<ExecResult, DbErr> {
    tx.execute_raw(sql).await
}

async fn query_all(tx: &DatabaseTransaction, sql: Statement) -> Result<Vec<QueryResult>, DbErr> {
    tx.query_all_raw(sql).await
}

fn is_postgres(database: &DatabaseConnection) -> bool {
    matches!(
        database.inner,
        client::DatabaseConnectionType::SqlxPostgresPoolConnection(_)
    )
}

fn sqlstate(error: &SqlxError) -> Option<String> {
    error::sqlstate(error)
        .or_else(|| error::is_connection_lost(error).then(|| PgClientError::LOST.to_owned()))
}
