//! Reads the subscriptions and the server's clock for a publisher that has a transaction open.
//!
//! Normally the publisher reads the subscriptions in its own transaction, after it has read their version. That is not possible in
//! two cases: its database role may not see them all, or its transaction uses a single snapshot (`REPEATABLE READ` or
//! `SERIALIZABLE`) that predates their last change. The store then reads them on a second connection
//! (`second_connection`), and caches them with their version. The read continues even if the publisher times out, so
//! that the next publisher finds them in the cache.

use std::collections::HashMap;
use std::sync::Arc;

use relaybus::event::EventType;
use relaybus::store::AppendBatch;
use relaybus::store::subscriptions::{Subscription, Versioned};
use relaybus::{Error, Result, clock::Timestamp, registry::HandlerId};

use super::Publisher;
use super::Rows;
use crate::postgres::background::detach;
use crate::postgres::connection::handle::{PgColumn, PgHandle, number};
use crate::postgres::connection::second_connection::unavailable;
use crate::postgres::connection::values::{PgValue, Values};
use crate::statements::Statement;

impl Publisher {
    pub(crate) async fn server_time_in(&self, mut handle: PgHandle<'_>) -> Result<Timestamp> {
        let clock = &self.db.sql.clock_for_client;
        let rows = self
            .rows_in(&mut handle, clock, &Values::default(), &[PgColumn::Int8])
            .await?;
        number(rows.first().and_then(|row| row.first())).map(Timestamp::from_micros)
    }

    pub(crate) async fn subscriptions_in(
        self: &Arc<Self>,
        mut handle: PgHandle<'_>,
        batch: &AppendBatch,
    ) -> Result<Option<Versioned>> {
        let Some(first) = batch.events.first() else {
            return Ok(None);
        };
        self.require_open(&mut handle, Some(first), false).await?;
        let access: Rows = self
            .rows_in(
                &mut handle,
                &self.db.sql.subscriptions_access,
                &Values::default(),
                &[PgColumn::Int8; 5],
            )
            .await?;
        let column = |index: usize| number(access.first().and_then(|row| row.get(index))).ok();
        let [sees_all, has_one_snapshot, sees_meta, has_queues] =
            [1, 2, 3, 4].map(|index| column(index) == Some(1));
        let version: Option<i64> = column(0);
        let mut is_outdated: bool = false;
        if let Some(version) = version
            && sees_all
            && (sees_meta || !has_one_snapshot)
        {
            let check: &Statement = &self.db.sql.snapshot_has_subscriptions;
            is_outdated = has_one_snapshot
                && self
                    .rows_in(&mut handle, check, &Values::default(), &[PgColumn::Int8])
                    .await?
                    .is_empty();
            if !is_outdated {
                let subscriptions: Vec<Subscription> = self.list_in(&mut handle).await?;
                self.note_queues(has_queues);
                return Ok(Some((version, subscriptions)));
            }
        }
        match self.subscriptions_from_outside(version).await {
            Some(read) => read.map(Some),
            // No second connection was available to read the subscriptions, and this transaction's snapshot is too old
            // to see the current ones. A serialization failure makes the caller retry with a new snapshot.
            None if is_outdated => Err(Error::SerializationFailure {
                source: Some(unavailable().into()),
            }),
            None => Err(unavailable()),
        }
    }

    /// Reads the subscriptions in the publisher's transaction, and caches the number that identifies each subscribed
    /// handler in the tables. Other publishers need the cached numbers if their transaction's snapshot is too old to
    /// see those handlers.
    async fn list_in(&self, handle: &mut PgHandle<'_>) -> Result<Vec<Subscription>> {
        use PgColumn::{Int8, Text};
        let opened: u64 = self.db.connections.link().connection_epoch();
        let rows: Rows = self
            .rows_in(
                handle,
                &self.db.sql.subscriptions_for_client,
                &Values::default(),
                &[Int8, Text, Text, Int8, Int8, Text],
            )
            .await?;
        let (mut numbers, mut subscriptions) = (HashMap::<HandlerId, i16>::new(), Vec::new());
        for row in &rows {
            let [
                id,
                PgValue::Text(Some(name)),
                PgValue::Text(Some(event_type)),
                ready,
                seen_at,
                PgValue::Text(details),
            ] = row.as_slice()
            else {
                return Err(Error::store(
                    "one of the store's SQL statements did not return the expected `text` values: check the client's implementation of `PgClient`",
                    None,
                ));
            };
            let handler = HandlerId::stored(name.to_string());
            numbers.extend(i16::try_from(number(Some(id))?).map(|id| (handler.clone(), id)));
            let seen_at = Timestamp::from_micros(number(Some(seen_at))?);
            let subscription =
                Subscription::new(handler, EventType::stored(event_type.to_string()), seen_at);
            subscriptions.push(subscription.stored(number(Some(ready))? == 1, details.as_deref()));
        }
        self.db.schema.cache_numbers(&numbers, opened);
        Ok(subscriptions)
    }

    /// Switches to the statements for priorities and tenants if a publisher has found their columns. This process may
    /// never have set up or verified the schema.
    ///
    /// Also starts the full schema detection, which finds out whether the store can use its SQL functions and prepared
    /// statements. The detection needs another connection, so it runs in the background.
    fn note_queues(self: &Arc<Self>, has_queues: bool) {
        if self.db.sql.has_detected() {
            return;
        }
        if has_queues {
            self.db
                .sql
                .use_queues(&self.db.names, self.db.options.history);
        }
        let publisher: Arc<Self> = Arc::clone(self);
        // An error is ignored, because until the detection succeeds the store merely uses slower statements.
        detach(async move { drop(publisher.db.schema.detect_once().await) });
    }

    /// Gets the subscriptions for a publisher that cannot read them in its own transaction: from the store's cache if
    /// that has the current `version`, and otherwise on a second connection. Returns `None` if no connection was
    /// available in time.
    async fn subscriptions_from_outside(
        self: &Arc<Self>,
        version: Option<i64>,
    ) -> Option<Result<Versioned>> {
        let current =
            move |kept: &Option<Versioned>| kept.clone().filter(|(kept, _)| Some(*kept) == version);
        if let Some(kept) = self
            .subscriptions
            .try_lock()
            .ok()
            .and_then(|kept| current(&kept))
        {
            return Some(Ok(kept));
        }
        let publisher: Arc<Self> = Arc::clone(self);
        let reload = async move {
            // Concurrent publishers share one reload.
            let mut kept = publisher.subscriptions.lock().await;
            if let Some(kept) = current(&kept) {
                return Ok(kept);
            }
            let read: Versioned = (
                publisher.read_version().await?,
                publisher.read_subscriptions().await?,
            );
            publisher.db.schema.read_handlers().await?;
            Ok(kept.insert(read).clone())
        };
        self.db.connections.on_second_connection(reload).await
    }
}
