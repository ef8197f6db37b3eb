//! Durable subscriptions on MongoDB. [`relaybus::store::subscriptions`] describes the protocol.
//!
//! Each subscription is a document in `meta`: `{ _id: { h: <handler>, t: <type> }, ready, seen }`.

use std::time::Duration;

use futures_util::{FutureExt, TryStreamExt};
use mongodb::bson::{Bson, Document, RawDocument, doc};
use mongodb::options::{ReadConcern, ReadPreference, SelectionCriteria};
use relaybus::event::EventType;
use relaybus::store::operate::{Answer, Page};
use relaybus::store::subscriptions::{EventSummary, Subscription, SubscriptionStore};
use relaybus::{Result, clock::Timestamp, registry::HandlerId};

use super::Operator;
use super::cursor::IndexRange;
use crate::mongodb::connection::commands::Query;
use crate::mongodb::connection::server::TIMEOUT;
use crate::mongodb::encoding::documents::{Row, number_at};
use crate::mongodb::error::{UNAUTHORIZED, code_in, meta_error};

const CHANGING: &str = "change the subscriptions";
const RENEWING: &str = "renew the subscriptions of the worker's handlers";

impl SubscriptionStore for Operator {
    fn version(&self) -> Answer<'_, i64> {
        self.publisher.subscriptions_version().read().boxed()
    }

    fn subscriptions(&self) -> Answer<'_, Vec<Subscription>> {
        Box::pin(async {
            let all = Query::on(
                self.db.connections.meta(),
                doc! { "_id": { "$type": "object" } },
            );
            let mut commands = self.db.connections.commands("read the subscriptions");
            match commands.fetch(vec![all]).await {
                Ok(found) => Ok(found.iter().filter_map(|one| subscription(one)).collect()),
                Err(error) => Err(meta_error(self.db.connections.meta(), error)),
            }
        })
    }

    fn add_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        self.change_all(CHANGING, "update", subscriptions, |one| {
            let new = doc! { "$setOnInsert": { "ready": false, "seen": one.seen_at.as_micros() } };
            doc! { "u": new, "upsert": true }
        })
    }

    fn confirm_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        self.change_all(RENEWING, "update", subscriptions, |one| {
            doc! { "u": { "$set": { "ready": true, "seen": one.seen_at.as_micros() } } }
        })
    }

    fn remove_subscriptions<'a>(&'a self, subscriptions: &'a [Subscription]) -> Answer<'a, ()> {
        self.change_all(CHANGING, "delete", subscriptions, |_| doc! { "limit": 1 })
    }

    fn advance_version(&self) -> Answer<'_, ()> {
        self.publisher.subscriptions_version().advance().boxed()
    }

    fn open_transactions(&self) -> Answer<'_, Vec<String>> {
        let name = |found: &Document| {
            let session = match found.get("session") {
                Some(Bson::Binary(id)) => id.to_uuid().map(|id| id.to_string()).ok(),
                _ => None,
            };
            format!(
                "the transaction {} of the MongoDB session {} (see `db.currentOp()`)",
                found.get_i64("number").unwrap_or(0),
                session.unwrap_or_default()
            )
        };
        Box::pin(async move {
            Ok(self
                .visible_transactions()
                .await?
                .iter()
                .map(name)
                .collect())
        })
    }

    fn oldest_transaction(&self) -> Answer<'_, Option<Duration>> {
        Box::pin(async {
            let open = self.visible_transactions().await?;
            let micros = open
                .iter()
                .try_fold(0, |max, one| Some(one.get_i64("age").ok()?.max(max)));
            Ok(micros.map(|micros| Duration::from_micros(micros.unsigned_abs())))
        })
    }

    fn scan_events<'a>(
        &'a self,
        since: Option<Timestamp>,
        after: Option<&'a str>,
        limit: usize,
    ) -> Answer<'a, Page<EventSummary>> {
        let since = since.map_or(i64::MIN, Timestamp::as_micros);
        self.with_query_permit(self.summaries(since, 1, after, limit))
    }

    fn recent_events(&self, since: Timestamp, limit: usize) -> Answer<'_, Vec<EventSummary>> {
        self.with_query_permit(async move {
            Ok(self
                .summaries(since.as_micros(), -1, None, limit)
                .await?
                .items)
        })
    }
}

impl Operator {
    /// Sends an `update` or `delete` command with one statement for each subscription. The closure `statement` builds
    /// each statement, and this function adds the filter that selects the subscription's document.
    fn change_all<'a>(
        &'a self,
        operation: &'static str,
        command: &'static str,
        subscriptions: &[Subscription],
        statement: impl Fn(&Subscription) -> Document,
    ) -> Answer<'a, ()> {
        let statements = subscriptions.iter().map(|one| {
            let mut statement = statement(one);
            let id = doc! { "h": one.handler.as_str(), "t": one.event_type.as_str() };
            statement.insert("q", doc! { "_id": id });
            statement
        });
        let statements: Vec<Document> = statements.collect();
        Box::pin(async move {
            let mut commands = self.db.connections.commands(operation);
            commands
                .write_all(command, self.db.connections.meta(), statements)
                .await
                .map(drop)
        })
    }

    async fn visible_transactions(&self) -> Result<Vec<Document>> {
        match self.all_transactions(true).await {
            // Without the `inprog` privilege, a user sees only its own transactions.
            Err(error) if code_in(&error) == Some(UNAUTHORIZED) => {
                self.all_transactions(false).await
            }
            found => found,
        }
    }

    /// Describes each open transaction, in all databases. Registering a subscription waits for these transactions,
    /// because they may publish events that have no delivery for the newly subscribed handler. The server does not
    /// report what an idle transaction has written, so the list cannot be narrowed to publishers.
    async fn all_transactions(&self, all_users: bool) -> Result<Vec<Document>> {
        let pipeline = [
            doc! { "$currentOp": { "allUsers": all_users, "idleSessions": true } },
            doc! { "$match": { "transaction": { "$exists": true } } },
            doc! { "$project": { "session": "$lsid.id", "number": "$transaction.parameters.txnNumber", "age": { "$toLong": "$transaction.timeOpenMicros" } } },
        ];
        let admin = self.db.connections.database().client().database("admin");
        let listed = async {
            let primary = SelectionCriteria::ReadPreference(ReadPreference::Primary);
            let cursor = admin.aggregate(pipeline).selection_criteria(primary);
            cursor
                .read_concern(ReadConcern::local())
                .await?
                .try_collect()
                .await
        };
        self.db
            .connections
            .call("list the open transactions", TIMEOUT, listed.boxed())
            .await
    }

    /// Returns a page of the events that were stored at or after `since`. `direction` is 1 for oldest first, and -1 for
    /// newest first.
    async fn summaries(
        &self,
        since: i64,
        direction: i64,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Page<EventSummary>> {
        let by_age = IndexRange {
            index: "age",
            filter: doc! { "at": { "$gte": since } },
            order: &["at", "n"],
            direction,
        };
        let page = self
            .page_of(vec![by_age], doc! { "$unset": ["p"] }, after, limit)
            .await?;
        Ok(Page {
            items: page.items.into_iter().filter_map(summary).collect(),
            next: page.next,
        })
    }
}

fn subscription(document: &RawDocument) -> Option<Subscription> {
    let id = document.get_document("_id").ok()?;
    let mut subscription = Subscription::new(
        HandlerId::stored(id.get_str("h").ok()?.to_owned()),
        EventType::stored(id.get_str("t").ok()?.to_owned()),
        Timestamp::from_micros(number_at(document, "seen")?),
    );
    subscription.is_ready = document.get_bool("ready").unwrap_or(false);
    Some(subscription)
}

fn summary(row: Row) -> Option<EventSummary> {
    let event_type = EventType::stored(row.event_type);
    let event = EventSummary::new(row.event_id?, event_type, row.stored_at?, row.handlers);
    Some(event.with_headers(row.headers.as_deref()))
}
