//! Durable subscriptions on PostgreSQL. [`relaybus::store::subscriptions`] describes the protocol.
//!
//! A publisher holds a `RowExclusiveLock` on the events table from before it reads the subscriptions version until its
//! transaction ends. After a change of the subscriptions, `pg_locks` therefore shows every open transaction that may
//! still publish with the earlier ones.

use std::time::Duration;

use relaybus::event::{EventId, EventType};
use relaybus::store::operate::{Answer, Page, invalid_cursor};
use relaybus::store::subscriptions::{EventSummary, Subscription, SubscriptionStore};
use relaybus::{Result, clock::Timestamp, registry::HandlerId};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::events::{decode_cursor, encode_cursor};
use super::{Operator, rows};
use crate::postgres::connection::admin_query::AdminQuery;
use crate::postgres::encoding::args::{Binds, Time, decode_id};
use crate::postgres::encoding::decode;
use crate::statements::Statement;

const CHANGING: &str = "change the subscriptions";
const RENEWING: &str = "renew the subscriptions of the worker's handlers";
const PREPARED: &str = "the prepared transaction";
const SCANNING: &str = "read events";

impl SubscriptionStore for Operator {
    fn version(&self) -> Answer<'_, i64> {
        self.publisher.read_version()
    }

    fn subscriptions(&self) -> Answer<'_, Vec<Subscription>> {
        self.publisher.read_subscriptions()
    }

    fn add_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        self.answer(self.change_all(CHANGING, &self.db.sql.add_subscriptions, subscriptions))
    }

    fn confirm_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        self.answer(self.change_all(RENEWING, &self.db.sql.confirm_subscriptions, subscriptions))
    }

    fn remove_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        self.answer(self.change_all(CHANGING, &self.db.sql.remove_subscriptions, subscriptions))
    }

    fn prepare_handlers<'a>(&'a self, handlers: &'a [HandlerId]) -> Answer<'a, ()> {
        self.answer(async {
            self.db
                .schema
                .handler_numbers(handlers.iter())
                .await
                .map(drop)
        })
    }

    fn advance_version(&self) -> Answer<'_, ()> {
        self.answer(async {
            self.db
                .connections
                .fetch(CHANGING, &self.db.sql.advance_version, Binds::default())
                .await
                .map(drop)
        })
    }

    fn open_transactions(&self) -> Answer<'_, Vec<String>> {
        self.answer(
            self.publisher
                .read_all(&self.db.sql.open_transactions, |row| {
                    let name: &str = row.try_get("virtualtransaction")?;
                    Ok(match row.try_get::<Option<i32>, _>("pid")? {
                        Some(pid) => {
                            format!(
                                "the transaction {name} of the PostgreSQL backend with pid {pid}"
                            )
                        }
                        None => format!("{PREPARED} {name} (see `pg_prepared_xacts`)"),
                    })
                }),
        )
    }

    fn prepared_transactions(&self) -> Answer<'_, Vec<String>> {
        Box::pin(async {
            let mut open = self.open_transactions().await?;
            open.retain(|name| name.starts_with(PREPARED));
            Ok(open)
        })
    }

    fn oldest_transaction(&self) -> Answer<'_, Option<Duration>> {
        self.answer(async {
            let found = self
                .publisher
                .read_all(&self.db.sql.oldest_transaction, |row| {
                    row.try_get::<Option<f64>, _>(0)
                })
                .await?;
            Ok(found
                .first()
                .and_then(|seconds| Duration::try_from_secs_f64((*seconds)?).ok()))
        })
    }

    fn scan_events<'a>(
        &'a self,
        since: Option<Timestamp>,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<EventSummary>> {
        if let Some(since) = since {
            return self.answer(self.scan_since(since, after, limit.max(1)));
        }
        self.answer(async move {
            let after: Vec<u8> = match after {
                Some(text) => decode_cursor(text).ok_or_else(|| invalid_cursor(text))?,
                None => Vec::new(),
            };
            let binds = Binds::default()
                .bind("after", after)
                .bind("limit", rows::bigint(limit.max(1)));
            let found = AdminQuery::new(SCANNING, &self.db.sql.scan_events, binds)
                .fetch(&self.db.connections, summary)
                .await?;
            let last = found.last().filter(|_| found.len() >= limit);
            Ok(Page {
                next: last.map(|(id, _)| encode_cursor(id)),
                items: found.into_iter().filter_map(|(_, event)| event).collect(),
            })
        })
    }

    fn recent_events(&self, since: Timestamp, limit: usize) -> Answer<'_, Vec<EventSummary>> {
        self.answer(async move {
            let binds = Binds::default()
                .bind("since", Time::from(since))
                .bind("limit", rows::bigint(limit));
            let query =
                AdminQuery::new(SCANNING, &self.db.sql.recent_events, binds).with_bitmap_scan();
            let found = query.fetch(&self.db.connections, summary).await?;
            Ok(found.into_iter().filter_map(|(_, event)| event).collect())
        })
    }
}

impl Operator {
    /// Scans by age. A cursor has the time and the id of a page's last event.
    async fn scan_since(
        &self,
        since: Timestamp,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Page<EventSummary>> {
        let parse = |text: &str| {
            let (micros, id) = text.split_once('_')?;
            Some((
                Timestamp::from_micros(micros.parse().ok()?),
                decode_cursor(id)?,
            ))
        };
        let (since, after) = match after {
            Some(text) => parse(text).ok_or_else(|| invalid_cursor(text))?,
            None => (since, Vec::new()),
        };
        let binds = Binds::default()
            .bind("since", Time::from(since))
            .bind("after", after)
            .bind("limit", rows::bigint(limit));
        let query =
            AdminQuery::new(SCANNING, &self.db.sql.scan_events_since, binds).with_bitmap_scan();
        let found = query
            .fetch(&self.db.connections, |row| {
                Ok((decode::time(row, "created_at")?, summary(row)?))
            })
            .await?;
        let last = found.last().filter(|_| found.len() >= limit);
        Ok(Page {
            next: last.map(|(at, (id, _))| format!("{}_{}", at.as_micros(), encode_cursor(id))),
            items: found
                .into_iter()
                .filter_map(|(_, (_, event))| event)
                .collect(),
        })
    }

    async fn change_all(
        &self,
        operation: &'static str,
        statement: &Statement,
        subscriptions: &[Subscription],
    ) -> Result {
        if subscriptions.is_empty() {
            return Ok(());
        }
        let names: Vec<HandlerId> = subscriptions
            .iter()
            .map(|one| one.handler.clone())
            .collect();
        let numbers = self.db.schema.handler_numbers(names.iter()).await?;
        let handlers = names.iter().filter_map(|name| numbers.get(name));
        let handlers: Vec<i16> = handlers.copied().collect();
        let types: Vec<&str> = subscriptions
            .iter()
            .map(|one| one.event_type.as_str())
            .collect();
        let seen: Vec<Time> = subscriptions.iter().map(|one| one.seen_at.into()).collect();
        let binds = Binds::default()
            .bind("types", types)
            .bind("handlers", handlers)
            .bind("seen", seen);
        self.db
            .connections
            .fetch(operation, statement, binds)
            .await
            .map(drop)
    }
}

/// Decodes a row into the stored id and the event's summary. The summary is `None` if another program wrote an id that
/// cannot be decoded.
fn summary(row: &PgRow) -> sqlx::Result<(Vec<u8>, Option<EventSummary>)> {
    let id: Vec<u8> = row.try_get("id")?;
    let event_type = EventType::stored(row.try_get::<String, _>("type")?);
    let (stored_at, handlers) = (decode::time(row, "created_at")?, rows::handlers(row)?);
    let event = decode_id(&id)
        .map(|id| EventSummary::new(EventId::stored(id), event_type, stored_at, handlers));
    let headers: Option<&str> = row.try_get("headers")?;
    Ok((id, event.map(|event| event.with_headers(headers))))
}
