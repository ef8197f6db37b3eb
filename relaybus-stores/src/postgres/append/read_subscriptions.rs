//! Reads the subscriptions and their version on the store's own connections.

use relaybus::event::EventType;
use relaybus::registry::HandlerId;
use relaybus::store::operate::Answer;
use relaybus::store::subscriptions::Subscription;
use relaybus::{Error, Result};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::Publisher;
use crate::postgres::encoding::decode;
use crate::postgres::encoding::decode::each_row;
use crate::statements::Statement;

const READING: &str = "read the subscriptions";

impl Publisher {
    pub(crate) fn read_version(&self) -> Answer<'_, i64> {
        self.db.connections.answer(async {
            self.db.schema.detect_once().await?;
            let read = |row: &PgRow| row.try_get::<Option<i64>, _>(0);
            let found = self.read_all(&self.db.sql.subscriptions_version, read).await?;
            // From PostgreSQL 18 on, reading the version's sequence without the privilege returns null instead of an
            // error.
            found.first().copied().flatten().ok_or_else(|| {
                Error::configuration(format!(
                    "the sequence {} has no readable value: grant `USAGE` on it to this role, or call `nextval` on it once if it was reset",
                    self.db.names.table("subscriptions_version")
                ))
            })
        })
    }

    pub(crate) fn read_subscriptions(&self) -> Answer<'_, Vec<Subscription>> {
        self.db
            .connections
            .answer(self.read_all(&self.db.sql.all_subscriptions, subscription))
    }

    pub(crate) async fn read_all<T>(
        &self,
        statement: &Statement,
        read: impl Fn(&PgRow) -> sqlx::Result<T>,
    ) -> Result<Vec<T>> {
        each_row(
            READING,
            &self
                .db
                .connections
                .fetch_with_retry(READING, statement)
                .await?,
            read,
        )
    }
}

pub(crate) fn subscription(row: &PgRow) -> sqlx::Result<Subscription> {
    let subscription = Subscription::new(
        HandlerId::stored(row.try_get("handler")?),
        EventType::stored(row.try_get::<String, _>("type")?),
        decode::time(row, "seen_at")?,
    );
    Ok(subscription.stored(row.try_get("ready")?, row.try_get("details")?))
}
