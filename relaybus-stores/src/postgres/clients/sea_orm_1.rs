//! The parts of the SeaORM adapter that are specific to SeaORM 1.

#[path = "sea_orm.rs"]
mod adapter;

use sea_orm_1::{
    self as client, ConnectionTrait, DatabaseConnection, DatabaseTransaction, DbErr, ExecResult,
    QueryResult, SqlxError, Statement,
};

use super::pool::PgClientPool;

async fn execute(tx: &DatabaseTransaction, sql: Statement) -> Result<ExecResult, DbErr> {
    tx.execute(sql).await
}

async fn query_all(tx: &DatabaseTransaction, sql: Statement) -> Result<Vec<QueryResult>, DbErr> {
    tx.query_all(sql).await
}

fn is_postgres(database: &DatabaseConnection) -> bool {
    matches!(database, DatabaseConnection::SqlxPostgresPoolConnection(_))
}

fn sqlstate(error: &SqlxError) -> Option<String> {
    sqlx_postgres_0_8::PgPool::sqlstate(error)
}
