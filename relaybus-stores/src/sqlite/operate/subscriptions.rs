//! Durable subscriptions on SQLite. [`relaybus::store::subscriptions`] describes the protocol.
//!
//! The subscriptions have a version, by which a publisher detects that its cached list of handlers is outdated. A
//! publisher reads that version while it holds the only write lock, and keeps that lock until its transaction ends.
//! A change of the subscriptions advances the version under the same lock, so every later event has its deliveries, and a
//! mark needs no position.

use relaybus::event::{EventId, EventType};
use relaybus::store::operate::{Answer, Page};
use relaybus::store::subscriptions::{Decide, EventSummary, Scan, Subscription, SubscriptionStore};
use relaybus::store::{StoreTransaction, TransactionOptions};
use relaybus::{clock::Timestamp, registry::HandlerId};
use sqlx::Row;
use sqlx::sqlite::SqliteRow;

use super::Operator;
use super::cursor::PageCursor;
use super::rows::handlers;
use crate::ids::decode_id;
use crate::sqlite::connection::call::{Call, rows, run};
use crate::sqlite::encoding::args::{Binds, JsonText, integer, json_array, json_list};
use crate::statements::Statement;

const CHANGING: &str = "change the subscriptions";
const RENEWING: &str = "renew the subscriptions of the worker's handlers";
/// Each durable subscription is a row of the name-value table `meta`, whose name starts with this prefix. The event
/// type and the handler follow, separated by a space, which an event type cannot contain.
const PREFIX: &str = "subscription ";
/// The prefix of the pagination cursors of `scan_events`. It lets that list reject another list's cursor.
const SCAN: &str = "s";

impl SubscriptionStore for Operator {
    fn version(&self) -> Answer<'_, i64> {
        Box::pin(async {
            let statement = &self.db.sql.operate.subscriptions_version;
            let found = self.db.connections.read_as(statement, Binds::default());
            Ok(found.await?.pop().map_or(0, |(version,)| version))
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

    fn change_subscriptions<'a>(&'a self, decide: Decide<'a>) -> Answer<'a, ()> {
        Box::pin(async move {
            let sql = &self.db.sql.operate;
            let failed = |error| self.db.connections.error(CHANGING, error);
            let mut tx = self
                .transactions
                .begin(&TransactionOptions::default())
                .await?;
            let stored = run(&mut tx, Call::new(&sql.all_subscriptions, Binds::default())).await;
            let stored: sqlx::Result<Vec<Subscription>> = rows(&stored.map_err(failed)?)
                .iter()
                .map(subscription)
                .collect();
            let decision = decide(stored.map_err(failed)?, "");
            let put = Call::new(&sql.put_subscriptions, binds_of(&decision.changed));
            run(&mut tx, put).await.map_err(failed)?;
            if decision.concerns_publishers {
                let advance = Call::new(&sql.advance_version, Binds::default());
                run(&mut tx, advance).await.map_err(failed)?;
            }
            Ok(tx.commit().await?)
        })
    }

    fn renew_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        self.write(
            RENEWING,
            &self.db.sql.operate.renew_subscriptions,
            binds_of(subscriptions),
        )
    }

    fn remove_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        self.write(
            CHANGING,
            &self.db.sql.operate.remove_subscriptions,
            binds_of(subscriptions),
        )
    }

    fn advance_version(&self) -> Answer<'_, ()> {
        self.write(
            CHANGING,
            &self.db.sql.operate.advance_version,
            Binds::default(),
        )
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
        scan: Scan<'a>,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<EventSummary>> {
        Box::pin(async move {
            let (mut types, mut since): (Option<String>, Option<i64>) = (None, None);
            match scan {
                Scan::All => {}
                Scan::Waiting(all) => types = Some(json_list(all.iter().map(EventType::as_str))),
                Scan::Since(time) => since = Some(time.as_micros()),
                Scan::CommittedAfter(_) => {
                    return Ok(Page {
                        items: Vec::new(),
                        next: None,
                    });
                }
            }
            let binds = Binds::default()
                .with(
                    "seq",
                    PageCursor::read(SCAN, after)?.map_or(i64::MIN, |after| after.seq),
                )
                .with("limit", integer(limit.max(1)))
                .with("types", types)
                .with("since", since);
            let read = |row: &SqliteRow| {
                let (seq, is_last): (i64, bool) = (row.try_get("seq")?, row.try_get("is_last")?);
                let cursor = PageCursor::of_event(seq);
                Ok((summary(row)?, is_last.then(|| cursor.text(SCAN))))
            };
            let found = self
                .fetch(&self.db.sql.operate.scan_events, binds, read)
                .await?;
            Ok(Page {
                next: found.last().and_then(|(_, cursor)| cursor.clone()),
                items: found.into_iter().filter_map(|(event, _)| event).collect(),
            })
        })
    }
}

impl Operator {
    pub(super) fn write(
        &self,
        operation: &'static str,
        statement: &Statement,
        binds: Binds,
    ) -> Answer<'_, ()> {
        let written =
            (self.db.connections).write_together(operation, [Call::new(statement, binds)]);
        Box::pin(async { written.await.map(drop) })
    }
}

fn binds_of(subscriptions: &[Subscription]) -> Binds {
    let rows = subscriptions.iter().map(|one| {
        let (name, details) = (
            format!("{PREFIX}{} {}", one.event_type, one.handler),
            one.details(),
        );
        let (seen_at, is_ready) = (one.seen_at.as_micros(), u8::from(one.is_ready));
        format!(
            "[{},{seen_at},{is_ready},{}]",
            JsonText(&name),
            JsonText(&details)
        )
    });
    Binds::default().with("rows", json_array(rows))
}

fn subscription(row: &SqliteRow) -> sqlx::Result<Subscription> {
    let name: &str = row.try_get(0)?;
    let (event_type, handler) = name
        .strip_prefix(PREFIX)
        .and_then(|rest| rest.split_once(' '))
        .ok_or_else(|| sqlx::Error::Decode("the subscription's name has no handler".into()))?;
    let subscription = Subscription::new(
        HandlerId::stored(handler.to_owned()),
        EventType::stored(event_type.to_owned()),
        Timestamp::from_micros(row.try_get(2)?),
    );
    Ok(subscription.stored(row.try_get(1)?, row.try_get(3)?))
}

/// Returns `None` if the row is not selected, or if another program wrote an id that cannot be decoded.
fn summary(row: &SqliteRow) -> sqlx::Result<Option<EventSummary>> {
    let (Some(id), true) = (decode_id(row.try_get("id")?), row.try_get("is_selected")?) else {
        return Ok(None);
    };
    Ok(Some(EventSummary::new(
        EventId::stored(id),
        EventType::stored(row.try_get::<String, _>("type")?),
        Timestamp::from_micros(row.try_get("created_at")?),
        handlers(row, "handlers")?,
        row.try_get("headers")?,
    )))
}
