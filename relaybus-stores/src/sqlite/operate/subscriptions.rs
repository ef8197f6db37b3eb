//! Durable subscriptions on SQLite. [`relaybus::store::subscriptions`] describes the protocol.
//!
//! The subscriptions have a version, by which a publisher detects that its cached list of handlers is outdated. A
//! publisher reads that version while it holds the only write lock, and keeps that lock until its transaction ends.
//! Advancing the version needs the same lock, so afterwards no open transaction has read an earlier version.

use relaybus::event::{EventId, EventType};
use relaybus::store::operate::{Answer, Page};
use relaybus::store::subscriptions::{EventSummary, Subscription, SubscriptionStore};
use relaybus::{Result, clock::Timestamp, registry::HandlerId};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use super::Operator;
use super::cursor::{PageCursor, page_of, rows_for};
use super::rows::handlers;
use crate::ids::decode_id;
use crate::sqlite::connection::call::first_row;
use crate::sqlite::encoding::args::{Binds, JsonText, integer, json_array};
use crate::statements::Statement;

const CHANGING: &str = "change the subscriptions";
const RENEWING: &str = "renew the subscriptions of the worker's handlers";
/// Each durable subscription is a row of the name-value table `meta`, whose name starts with this prefix. The event
/// type and the handler follow, separated by a space, which an event type cannot contain.
const PREFIX: &str = "subscription ";
/// The prefix of the pagination cursors of `scan_events`. It lets that list reject another list's cursor.
const SCAN: &str = "s";
const BACKWARDS: &str = "backwards";

impl SubscriptionStore for Operator {
    fn version(&self) -> Answer<'_, i64> {
        Box::pin(async {
            let found = self
                .db
                .connections
                .read(&self.db.sql.operate.subscriptions_version, Binds::default())
                .await?;
            self.db
                .connections
                .column(first_row(&found).map_or(Ok(0), |row| row.try_get(0)))
        })
    }

    fn subscriptions(&self) -> Answer<'_, Vec<Subscription>> {
        let statement = &self.db.sql.operate.all_subscriptions;
        Box::pin(
            self.db
                .connections
                .read_all(statement, Binds::default(), subscription),
        )
    }

    fn add_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        Box::pin(self.change_all(
            CHANGING,
            &self.db.sql.operate.add_subscriptions,
            subscriptions,
        ))
    }

    fn confirm_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        let statement = &self.db.sql.operate.confirm_subscriptions;
        Box::pin(self.change_all(RENEWING, statement, subscriptions))
    }

    fn remove_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        let statement = &self.db.sql.operate.remove_subscriptions;
        Box::pin(self.change_all(CHANGING, statement, subscriptions))
    }

    fn advance_version(&self) -> Answer<'_, ()> {
        Box::pin(async {
            let advance = &self.db.sql.operate.advance_version;
            self.db
                .connections
                .write_one(CHANGING, advance, Binds::default())
                .await
                .map(drop)
        })
    }

    /// Switches the file to WAL mode during `bus.start()`, by opening the write connection. Normally `setup` has
    /// already switched it. But if a migration tool created the tables, the bus may only verify them, which does not
    /// change the journal mode.
    fn prepare_handlers<'a>(&'a self, _handlers: &'a [HandlerId]) -> Answer<'a, ()> {
        Box::pin(async {
            let opened = self.db.connections.writer().open().await;
            opened.map_err(|error| self.db.connections.error("open a connection", error))
        })
    }

    fn open_transactions(&self) -> Answer<'_, Vec<String>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn scan_events<'a>(
        &'a self,
        since: Option<Timestamp>,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<EventSummary>> {
        Box::pin(async move {
            // No index has the events' times, so a scan of recent events begins with the newest.
            let (list, statement, first) = match since {
                Some(_) => (
                    BACKWARDS,
                    &self.db.sql.operate.scan_events_backwards,
                    i64::MAX,
                ),
                None => (SCAN, &self.db.sql.operate.scan_events, i64::MIN),
            };
            let seq = PageCursor::read(list, after)?.map_or(first, |after| after.seq);
            let binds = Binds::default()
                .with("seq", seq)
                .with("limit", rows_for(limit.max(1)));
            let read = |row: &SqliteRow| {
                let cursor = PageCursor {
                    seq: row.try_get("seq")?,
                    ..PageCursor::default()
                };
                Ok((
                    (summary(row)?, row.try_get::<bool, _>("has_joined")?),
                    cursor,
                ))
            };
            let found = self.fetch(statement, binds, read).await?;
            let Page { items, next } = page_of(list, found, limit.max(1));
            let has_joined = items.iter().any(|(_, has_joined)| *has_joined);
            let items = Vec::from_iter(
                items
                    .into_iter()
                    .filter_map(|(event, _)| event)
                    .filter(|event| Some(event.stored_at) >= since),
            );
            // Publishers read the clock before they get the write lock, so one older event does not end the scan.
            // Nor does a delayed event, which moves to the end when it joins its key.
            let next = next.filter(|_| since.is_none() || has_joined || !items.is_empty());
            Ok(Page { items, next })
        })
    }

    fn recent_events(&self, since: Timestamp, limit: usize) -> Answer<'_, Vec<EventSummary>> {
        Box::pin(async move {
            let binds = Binds::default()
                .with("limit", integer(limit))
                .with("since", since.as_micros());
            let found = self
                .fetch(&self.db.sql.operate.recent_events, binds, summary)
                .await?;
            Ok(found.into_iter().flatten().collect())
        })
    }
}

impl Operator {
    async fn change_all(
        &self,
        operation: &'static str,
        statement: &Statement,
        subscriptions: &[Subscription],
    ) -> Result {
        let rows = subscriptions.iter().map(|one| {
            let name = format!("{PREFIX}{} {}", one.event_type, one.handler);
            format!("[{},{}]", JsonText(&name), one.seen_at.as_micros())
        });
        let binds = Binds::default().with("rows", json_array(rows));
        self.db
            .connections
            .write_one(operation, statement, binds)
            .await
            .map(drop)
    }
}

fn subscription(row: &SqliteRow) -> sqlx::Result<Subscription> {
    let name: &str = row.try_get(0)?;
    let (event_type, handler) = name
        .strip_prefix(PREFIX)
        .and_then(|rest| rest.split_once(' '))
        .ok_or_else(|| sqlx::Error::Decode("the subscription's name has no handler".into()))?;
    let mut subscription = Subscription::new(
        HandlerId::stored(handler.to_owned()),
        EventType::stored(event_type.to_owned()),
        Timestamp::from_micros(row.try_get(2)?),
    );
    subscription.is_ready = row.try_get(1)?;
    Ok(subscription)
}

/// Reads an event's summary from a row. Returns `None` if another program wrote an event id that cannot be decoded.
fn summary(row: &SqliteRow) -> sqlx::Result<Option<EventSummary>> {
    let event_type = EventType::stored(row.try_get::<String, _>("type")?);
    let stored_at = Timestamp::from_micros(row.try_get("created_at")?);
    let (id, handlers) = (decode_id(row.try_get("id")?), handlers(row)?);
    let headers: Option<&str> = row.try_get("headers")?;
    let event =
        id.map(|id| EventSummary::new(EventId::stored(id), event_type, stored_at, handlers));
    Ok(event.map(|event| event.with_headers(headers)))
}
