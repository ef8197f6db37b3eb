//! Reads the subscriptions and their version on the store's own connections.

use relaybus::Error;
use relaybus::event::EventType;
use relaybus::registry::HandlerId;
use relaybus::store::operate::Answer;
use relaybus::store::subscriptions::Subscription;
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::Publisher;
use crate::postgres::encoding::decode;

pub(crate) const READING: &str = "read the subscriptions";

impl Publisher {
    pub(crate) fn read_version(&self) -> Answer<'_, i64> {
        self.db.connections.answer(async {
            self.db.schema.detect_once().await?;
            let read = |row: &PgRow| row.try_get::<Option<i64>, _>(0);
            let statement = &self.db.sql.subscriptions_version;
            let found = self.db.connections.fetch_with_retry(READING, statement, read);
            // From PostgreSQL 18 on, reading the version's sequence without the privilege returns null instead of an
            // error.
            found.await?.first().copied().flatten().ok_or_else(|| {
                Error::configuration(format!(
                    "the sequence {} has no readable value: grant `USAGE` on it to this role, or call `nextval` on it once if it was reset",
                    self.db.names.table("subscriptions_version")
                ))
            })
        })
    }

    pub(crate) fn read_subscriptions(&self) -> Answer<'_, Vec<Subscription>> {
        let (connections, statement) = (&self.db.connections, &self.db.sql.all_subscriptions);
        connections.answer(connections.fetch_with_retry(READING, statement, subscription))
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
