//! Fills sqlx's cache of types on a new connection that does not use prepared statements.

use sqlx::encode::IsNull;
use sqlx::error::BoxDynError;
use sqlx::postgres::{PgArgumentBuffer, PgConnection, PgTypeInfo};
use sqlx::{Encode, Postgres, Type};

/// Makes sqlx cache the types `tid` and `tid[]` (row locations) on a connection that does not use prepared statements.
/// Otherwise sqlx would look them up between parsing and running an unnamed statement, and that lookup would make the
/// server discard the statement.
pub(super) async fn cache_tid_types(connection: &mut PgConnection) -> sqlx::Result<()> {
    sqlx::raw_sql("BEGIN").execute(&mut *connection).await?;
    let learn = sqlx::query("SELECT $1::tid IS NULL AND $2::tid[] IS NULL").persistent(false);
    let learn = learn.bind(NullTid("tid")).bind(NullTid("tid[]"));
    learn.fetch_one(&mut *connection).await?;
    sqlx::raw_sql("COMMIT")
        .execute(connection)
        .await
        .map(|_| ())
}

/// A null parameter of the named type, `tid` or `tid[]`. sqlx does not know these types, so binding one by name makes
/// it look the type up on the server.
struct NullTid(&'static str);

impl Type<Postgres> for NullTid {
    fn type_info() -> PgTypeInfo {
        PgTypeInfo::with_name("tid")
    }
}

impl Encode<'_, Postgres> for NullTid {
    fn encode_by_ref(&self, _: &mut PgArgumentBuffer) -> Result<IsNull, BoxDynError> {
        Ok(IsNull::Yes)
    }

    fn produces(&self) -> Option<PgTypeInfo> {
        Some(PgTypeInfo::with_name(self.0))
    }
}
