//! Runs a statement in the way in which each client caches it, with a value of the enum type `mood` as `$1`.

use std::io::Write as _;

use diesel::pg::Pg;
use diesel::query_builder::{AstPass, QueryFragment, QueryId};
use futures_util::future::BoxFuture;
use relaybus_client_tests::clients::{Deadpool, Diesel, DieselAsync, SeaOrm, Sqlx08, Sqlx09};
use relaybus_client_tests::{Client, Fallible};
use sea_orm::{DbBackend, DbErr, FromQueryResult, QueryResult};
use tokio_postgres::types::private::BytesMut;
use tokio_postgres::types::{IsNull, Kind, ToSql, Type, WrongType};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Query {
    pub(crate) sql: &'static str,
    pub(crate) mood: Mood,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Mood(pub(crate) &'static str);

pub(crate) trait Caching: Client {
    fn run(tx: &mut Self::Handle, query: Query) -> BoxFuture<'_, Fallible>;
}

macro_rules! sqlx_client {
    ($client:ty, $sqlx:ident) => {
        impl $sqlx::Type<$sqlx::Postgres> for Mood {
            fn type_info() -> $sqlx::postgres::PgTypeInfo {
                $sqlx::postgres::PgTypeInfo::with_name("mood")
            }
        }

        impl $sqlx::Encode<'_, $sqlx::Postgres> for Mood {
            fn encode_by_ref(
                &self,
                buffer: &mut $sqlx::postgres::PgArgumentBuffer,
            ) -> Fallible<$sqlx::encode::IsNull> {
                $sqlx::Encode::<$sqlx::Postgres>::encode(self.0, buffer)
            }
        }

        impl Caching for $client {
            fn run(tx: &mut Self::Handle, query: Query) -> BoxFuture<'_, Fallible> {
                let query = $sqlx::query(query.sql).bind(query.mood);
                Box::pin(async move { Ok(query.execute(tx).await.map(drop)?) })
            }
        }
    };
}

sqlx_client!(Sqlx08, sqlx);
sqlx_client!(Sqlx09, sqlx_0_9);

struct AnyRow;

impl FromQueryResult for AnyRow {
    fn from_query_result(_: &QueryResult, _: &str) -> Result<Self, DbErr> {
        Ok(Self)
    }
}

impl Caching for SeaOrm {
    fn run(tx: &mut Self::Handle, query: Query) -> BoxFuture<'_, Fallible> {
        // SeaORM binds an enum as text, and casts it.
        let sql: String = query.sql.replace("$1", "$1::mood");
        let values = [query.mood.0.into()];
        let statement = sea_orm::Statement::from_sql_and_values(DbBackend::Postgres, sql, values);
        let rows = AnyRow::find_by_statement(statement);
        Box::pin(async move { Ok(rows.all(&*tx).await.map(drop)?) })
    }
}

impl ToSql for Mood {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Fallible<IsNull> {
        out.extend_from_slice(self.0.as_bytes());
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    /// Like the derived implementation, this checks the labels that the connection has cached.
    fn to_sql_checked(&self, kind: &Type, out: &mut BytesMut) -> Fallible<IsNull> {
        match kind.kind() {
            Kind::Enum(labels) if labels.iter().any(|one| one == self.0) => self.to_sql(kind, out),
            _ => Err(WrongType::new::<Self>(kind.clone()).into()),
        }
    }
}

impl Caching for Deadpool {
    fn run(tx: &mut Self::Handle, query: Query) -> BoxFuture<'_, Fallible> {
        Box::pin(async move {
            let statement = tx.prepare_cached(query.sql).await?;
            Ok(tx.execute(&statement, &[&query.mood]).await.map(drop)?)
        })
    }
}

#[derive(diesel::sql_types::SqlType)]
#[diesel(postgres_type(name = "mood"))]
struct MoodType;

impl diesel::serialize::ToSql<MoodType, Pg> for Mood {
    fn to_sql(&self, out: &mut diesel::serialize::Output<'_, '_, Pg>) -> diesel::serialize::Result {
        out.write_all(self.0.as_bytes())?;
        Ok(diesel::serialize::IsNull::No)
    }
}

/// Diesel caches this like a query of its DSL. It never caches a `sql_query`.
impl QueryFragment<Pg> for Query {
    fn walk_ast<'b>(&'b self, mut pass: AstPass<'_, 'b, Pg>) -> diesel::QueryResult<()> {
        let (before, after) = self.sql.split_once("$1").unwrap();
        pass.push_sql(before);
        pass.push_bind_param::<MoodType, _>(&self.mood)?;
        pass.push_sql(after);
        Ok(())
    }
}

impl QueryId for Query {
    type QueryId = ();
    const HAS_STATIC_QUERY_ID: bool = false;
}

impl Caching for Diesel {
    fn run(tx: &mut Self::Handle, query: Query) -> BoxFuture<'_, Fallible> {
        let done = tx.run(move |on| diesel::query_dsl::methods::ExecuteDsl::execute(query, on));
        Box::pin(async move { Ok(done.await.map(drop)?) })
    }
}

impl Caching for DieselAsync {
    fn run(tx: &mut Self::Handle, query: Query) -> BoxFuture<'_, Fallible> {
        let done = diesel_async::methods::ExecuteDsl::execute(query, tx);
        Box::pin(async move { Ok(done.await.map(drop)?) })
    }
}
