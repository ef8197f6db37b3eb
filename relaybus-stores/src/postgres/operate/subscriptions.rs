//! Durable subscriptions on PostgreSQL. [`relaybus::store::subscriptions`] describes the protocol.
//!
//! A publisher holds a `RowExclusiveLock` on the events table from before it reads the subscriptions version until its
//! transaction ends. After a change of the subscriptions, `pg_locks` therefore shows every open transaction that may
//! still publish with the earlier ones.
//!
//! A subscription's mark is a snapshot, and each event has the id of its publishing transaction.

use relaybus::clock::Timestamp;
use relaybus::event::{EventId, EventType};
use relaybus::store::operate::{Answer, Page, invalid_cursor};
use relaybus::store::subscriptions::{Decide, EventSummary, Scan, Subscription, SubscriptionStore};
use relaybus::{Error, Result, registry::HandlerId};
use sqlx::Row;
use sqlx::postgres::PgRow;

use super::events::{decode_cursor, encode_cursor};
use super::{Operator, rows};
use crate::postgres::append::read_subscriptions::{READING, subscription};
use crate::postgres::encoding::args::{
    Binds, Time, bigint, decode_id, key_hash, key_lock_id, query,
};
use crate::postgres::encoding::decode::{self, each_row};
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

    fn change_subscriptions<'a>(&'a self, decide: Decide<'a>) -> Answer<'a, ()> {
        self.answer(async move {
            // A sequence is not transactional, so it must not advance before the commit.
            if self.change(decide).await? {
                self.advance_version().await?;
            }
            Ok(())
        })
    }

    fn renew_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        self.answer(self.change_all(RENEWING, &self.db.sql.renew_subscriptions, subscriptions))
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

    fn oldest_event_at(&self) -> Answer<'_, Option<Timestamp>> {
        let query = self.query(READING, &self.db.sql.oldest_event_at, Binds::default());
        let times = query.fetch(|row| row.try_get_unchecked::<Time, _>(0));
        self.answer(async { Ok(times.await?.pop().map(Timestamp::from)) })
    }

    fn advance_version(&self) -> Answer<'_, ()> {
        self.answer(self.write(CHANGING, &self.db.sql.advance_version, Binds::default()))
    }

    fn open_transactions(&self) -> Answer<'_, Vec<String>> {
        let read = |row: &PgRow| {
            let name: &str = row.try_get("virtualtransaction")?;
            Ok(match row.try_get::<Option<i32>, _>("pid")? {
                Some(pid) => {
                    format!("the transaction {name} of the PostgreSQL backend with pid {pid}")
                }
                None => format!("{PREPARED} {name} (see `pg_prepared_xacts`)"),
            })
        };
        let statement = &self.db.sql.open_transactions;
        self.answer((self.db.connections).fetch_with_retry(READING, statement, read))
    }

    fn prepared_transactions(&self) -> Answer<'_, Vec<String>> {
        Box::pin(async {
            let mut open = self.open_transactions().await?;
            open.retain(|name| name.starts_with(PREPARED));
            Ok(open)
        })
    }

    fn scan_events<'a>(
        &'a self,
        scan: Scan<'a>,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<EventSummary>> {
        self.answer(async move {
            let after: Vec<u8> = match after {
                Some(text) => decode_cursor(text).ok_or_else(|| invalid_cursor(text))?,
                None => Vec::new(),
            };
            let (mut types, mut since, mut mark) = (None, None, None);
            match scan {
                Scan::All => {}
                Scan::Waiting(all) => {
                    types = Some(Vec::from_iter(all.iter().map(EventType::as_str)))
                }
                Scan::Since(time) => since = Some(Time::from(time)),
                Scan::CommittedAfter(snapshot) => mark = Some(snapshot),
            }
            let binds = Binds::default()
                .bind("after", after)
                .bind("limit", bigint(limit.max(1)))
                .bind("types", types)
                .bind("since", since)
                .bind("mark", mark);
            let read = |row: &PgRow| {
                let cursor: String = encode_cursor(row.try_get("id")?);
                Ok((
                    summary(row)?,
                    row.try_get::<bool, _>("is_last")?.then_some(cursor),
                ))
            };
            let query = self.query(SCANNING, &self.db.sql.scan_events, binds);
            let found = query.fetch(read).await?;
            Ok(Page {
                next: found.iter().find_map(|(_, cursor)| cursor.clone()),
                items: found.into_iter().filter_map(|(event, _)| event).collect(),
            })
        })
    }
}

impl Operator {
    /// Returns whether the decision concerns publishers.
    async fn change(&self, decide: Decide<'_>) -> Result<bool> {
        let (connections, sql) = (&self.db.connections, &self.db.sql);
        let failed = |error| connections.failed(CHANGING, Some(error));
        let mut tx = connections.internal(CHANGING).await?;
        // A lock on the row of `meta` would make every publisher with an older snapshot distrust it.
        let class: i32 =
            self.db.names.lock_class() ^ key_lock_id(key_hash("relaybus subscriptions"));
        tx.begin_locked(class, 0).await.map_err(failed)?;
        let read = query(&sql.lock_subscriptions, Binds::default()).persistent(false);
        let stored = tx.run(|on| read.fetch_all(on)).await.map_err(failed)?;
        let snapshot = tx.send("SELECT pg_current_snapshot()::text").await;
        let snapshot: Vec<String> =
            each_row(CHANGING, &snapshot.map_err(failed)?, |row| row.try_get(0))?;
        let decision = decide(
            each_row(CHANGING, &stored, subscription)?,
            &snapshot.concat(),
        );
        let changed = || decision.changed.iter();
        let binds = Binds::default()
            .bind(
                "types",
                Vec::from_iter(changed().map(|one| one.event_type.as_str())),
            )
            .bind(
                "handlers",
                Vec::from_iter(changed().map(|one| one.handler.as_str())),
            )
            .bind(
                "seen",
                Vec::from_iter(changed().map(|one| Time::from(one.seen_at))),
            )
            .bind("ready", Vec::from_iter(changed().map(|one| one.is_ready)))
            .bind(
                "details",
                Vec::from_iter(changed().map(Subscription::details)),
            )
            .bind("concerns_publishers", decision.concerns_publishers);
        let write = query(&sql.put_subscriptions, binds).persistent(false);
        if tx
            .run(|on| write.fetch_all(on))
            .await
            .map_err(failed)?
            .len()
            < decision.changed.len()
        {
            self.db.schema.invalidate_numbers();
            return Err(Error::store_retryable(
                format!(
                    "could not {CHANGING}, because the tables were restored meanwhile: try again"
                ),
                "a handler has no number",
            ));
        }
        tx.commit().await.map_err(failed)?;
        Ok(decision.concerns_publishers)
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
        self.write(operation, statement, binds).await
    }
}

/// Returns `None` if the row is not selected, or if another program wrote an id that cannot be decoded.
fn summary(row: &PgRow) -> sqlx::Result<Option<EventSummary>> {
    let (Some(id), true) = (decode_id(row.try_get("id")?), row.try_get("is_selected")?) else {
        return Ok(None);
    };
    Ok(Some(EventSummary::new(
        EventId::stored(id),
        EventType::stored(row.try_get::<String, _>("type")?),
        decode::time(row, "created_at")?,
        rows::handlers(row, "handlers")?,
        row.try_get("headers")?,
    )))
}
